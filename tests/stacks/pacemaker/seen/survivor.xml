<pacemaker-result api-version="2.38" request="crm_mon --output-as=xml --one-shot --failcounts">
  <summary>
    <stack type="corosync" pacemakerd-state="running"/>
    <current_dc present="true" version="3.0.0-3.0.0" name="tuchanka2b" id="2" with_quorum="true" mixed_version="false"/>
    <nodes_configured number="2"/>
    <resources_configured number="4" disabled="0" blocked="0"/>
    <cluster_options stonith-enabled="true" symmetric-cluster="true" no-quorum-policy="stop" maintenance-mode="false" stop-all-resources="false" stonith-timeout-ms="60000" priority-fencing-delay-ms="0"/>
  </summary>
  <nodes>
    <node name="tuchanka2a" id="1" online="false" standby="false" standby_onfail="false" maintenance="false" pending="false" unclean="true" health="green" shutdown="false" expected_up="true" is_dc="false" resources_running="0" type="member"/>
    <node name="tuchanka2b" id="2" online="true" standby="false" standby_onfail="false" maintenance="false" pending="false" unclean="false" health="green" feature_set="3.20.0" shutdown="false" expected_up="true" is_dc="true" resources_running="3" type="member"/>
  </nodes>
  <resources>
    <clone id="krogan2-clone" multi_state="true" unique="false" maintenance="false" managed="true" disabled="false" failed="false" failure_ignored="false">
      <resource id="krogan2" resource_agent="ocf:heartbeat:pgsqlms" role="Promoted" active="true" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="1">
        <node name="tuchanka2b" id="2" cached="true"/>
      </resource>
      <resource id="krogan2" resource_agent="ocf:heartbeat:pgsqlms" role="Stopped" target_role="Started" active="false" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="0"/>
    </clone>
    <resource id="krogan2-vip" resource_agent="ocf:heartbeat:IPaddr2" role="Started" active="true" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="1">
      <node name="tuchanka2b" id="2" cached="true"/>
    </resource>
    <resource id="krogan2s1-vip" resource_agent="ocf:heartbeat:IPaddr2" role="Stopped" active="false" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="0"/>
  </resources>
  <node_history>
    <node name="tuchanka2b">
      <resource_history id="krogan2" orphan="false" migration-threshold="5" fail-count="2" last-failure="Sun Nov 22 20:51:02 2026">
        <operation_history call="30" task="monitor" rc="8" rc_text="Promoted" interval="3000ms" exec-time="101ms" queue-time="0ms"/>
      </resource_history>
      <resource_history id="krogan2s1-vip" orphan="false" migration-threshold="5" fail-count="INFINITY" last-failure="Sun Nov 22 20:51:04 2026">
        <operation_history call="31" task="start" rc="1" rc_text="Error occurred" exec-time="61ms" queue-time="0ms"/>
      </resource_history>
    </node>
  </node_history>
  <failures>
    <failure op_key="krogan2s1-vip_start_0" node="tuchanka2b" exitstatus="Error occurred" exitreason="" exitcode="1" call="31" status="complete" queued="0" exec="61" interval="0" task="start"/>
  </failures>
  <status code="0" message="OK"/>
</pacemaker-result>
