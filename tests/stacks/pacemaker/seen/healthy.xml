<pacemaker-result api-version="2.38" request="crm_mon --output-as=xml --one-shot --failcounts">
  <summary>
    <stack type="corosync" pacemakerd-state="running"/>
    <current_dc present="true" version="3.0.0-3.0.0" name="tuchanka2a" id="1" with_quorum="true" mixed_version="false"/>
    <nodes_configured number="2"/>
    <resources_configured number="4" disabled="0" blocked="0"/>
    <cluster_options stonith-enabled="true" symmetric-cluster="true" no-quorum-policy="stop" maintenance-mode="false" stop-all-resources="false" stonith-timeout-ms="60000" priority-fencing-delay-ms="0"/>
  </summary>
  <nodes>
    <node name="tuchanka2a" id="1" online="true" standby="false" standby_onfail="false" maintenance="false" pending="false" unclean="false" health="green" feature_set="3.20.0" shutdown="false" expected_up="true" is_dc="true" resources_running="2" type="member"/>
    <node name="tuchanka2b" id="2" online="true" standby="false" standby_onfail="false" maintenance="false" pending="false" unclean="false" health="green" feature_set="3.20.0" shutdown="false" expected_up="true" is_dc="false" resources_running="2" type="member"/>
  </nodes>
  <resources>
    <clone id="krogan2-clone" multi_state="true" unique="false" maintenance="false" managed="true" disabled="false" failed="false" failure_ignored="false">
      <resource id="krogan2" resource_agent="ocf:heartbeat:pgsqlms" role="Unpromoted" active="true" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="1">
        <node name="tuchanka2b" id="2" cached="true"/>
      </resource>
      <resource id="krogan2" resource_agent="ocf:heartbeat:pgsqlms" role="Promoted" active="true" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="1">
        <node name="tuchanka2a" id="1" cached="true"/>
      </resource>
    </clone>
    <resource id="krogan2-vip" resource_agent="ocf:heartbeat:IPaddr2" role="Started" active="true" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="1">
      <node name="tuchanka2a" id="1" cached="true"/>
    </resource>
    <resource id="krogan2s1-vip" resource_agent="ocf:heartbeat:IPaddr2" role="Started" active="true" orphaned="false" blocked="false" maintenance="false" managed="true" failed="false" failure_ignored="false" nodes_running_on="1">
      <node name="tuchanka2b" id="2" cached="true"/>
    </resource>
  </resources>
  <node_attributes>
    <node name="tuchanka2a">
      <attribute name="master-krogan2" value="1001"/>
    </node>
    <node name="tuchanka2b">
      <attribute name="master-krogan2" value="1000"/>
    </node>
  </node_attributes>
  <node_history>
    <node name="tuchanka2b">
      <resource_history id="krogan2s1-vip" orphan="false" migration-threshold="5">
        <operation_history call="18" task="start" rc="0" rc_text="OK" exec-time="154ms" queue-time="0ms"/>
      </resource_history>
      <resource_history id="krogan2" orphan="false" migration-threshold="5">
        <operation_history call="21" task="monitor" rc="0" rc_text="OK" interval="4000ms" exec-time="172ms" queue-time="0ms"/>
      </resource_history>
    </node>
    <node name="tuchanka2a">
      <resource_history id="krogan2" orphan="false" migration-threshold="5">
        <operation_history call="20" task="monitor" rc="8" rc_text="Promoted" interval="3000ms" exec-time="372ms" queue-time="0ms"/>
      </resource_history>
    </node>
  </node_history>
  <status code="0" message="OK"/>
</pacemaker-result>
