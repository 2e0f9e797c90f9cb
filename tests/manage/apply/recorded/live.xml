<cib crm_feature_set="3.20.0" validate-with="pacemaker-4.0" epoch="22" num_updates="1" admin_epoch="0" cib-last-written="Fri Dec 25 02:50:26 2026" update-origin="tuchanka2a" update-client="root" update-user="root" have-quorum="1" dc-uuid="2">
  <configuration>
    <crm_config>
      <cluster_property_set id="cib-bootstrap-options">
        <nvpair id="cib-bootstrap-options-stonith-watchdog-timeout" name="stonith-watchdog-timeout" value="4300ms"/>
        <nvpair id="cib-bootstrap-options-stonith-enabled" name="stonith-enabled" value="true"/>
        <nvpair id="cib-bootstrap-options-fence-reaction" name="fence-reaction" value="panic"/>
        <nvpair id="cib-bootstrap-options-no-quorum-policy" name="no-quorum-policy" value="fence"/>
        <nvpair id="cib-bootstrap-options-dc-deadtime" name="dc-deadtime" value="2s"/>
        <nvpair id="cib-bootstrap-options-load-threshold" name="load-threshold" value="0%"/>
        <nvpair id="cib-bootstrap-options-have-watchdog" name="have-watchdog" value="true"/>
        <nvpair id="cib-bootstrap-options-dc-version" name="dc-version" value="3.0.0-3.0.0"/>
        <nvpair id="cib-bootstrap-options-cluster-infrastructure" name="cluster-infrastructure" value="corosync"/>
        <nvpair id="cib-bootstrap-options-cluster-name" name="cluster-name" value="tuchanka2"/>
      </cluster_property_set>
    </crm_config>
    <nodes>
      <node id="1" uname="tuchanka2a">
        <instance_attributes id="nodes-1">
          <nvpair id="nodes-1-master-krogan2" name="master-krogan2" value="1001"/>
        </instance_attributes>
      </node>
      <node id="2" uname="tuchanka2b">
        <instance_attributes id="nodes-2">
          <nvpair id="nodes-2-master-krogan2" name="master-krogan2" value="1000"/>
        </instance_attributes>
      </node>
    </nodes>
    <resources>
      <clone id="krogan2-clone">
        <primitive id="krogan2" class="ocf" type="pgsqlms" provider="tuchanka">
          <instance_attributes id="krogan2-instance_attributes">
            <nvpair id="krogan2-instance_attributes-bindir" name="bindir" value="/usr/lib/postgresql/17/bin"/>
            <nvpair id="krogan2-instance_attributes-datadir" name="datadir" value="/var/lib/postgresql/17/krogan2"/>
            <nvpair id="krogan2-instance_attributes-pgdata" name="pgdata" value="/etc/postgresql/17/krogan2"/>
            <nvpair id="krogan2-instance_attributes-pghost" name="pghost" value="/run/postgresql"/>
            <nvpair id="krogan2-instance_attributes-pgport" name="pgport" value="5432"/>
          </instance_attributes>
          <operations>
            <op name="demote" timeout="1800s" interval="0s" id="krogan2-demote-interval-0s"/>
            <op name="methods" interval="0s" timeout="5" id="krogan2-methods-interval-0s"/>
            <op name="monitor" interval="2s" timeout="33s" role="Promoted" id="krogan2-monitor-interval-2s"/>
            <op name="monitor" interval="3s" timeout="33s" role="Unpromoted" id="krogan2-monitor-interval-3s"/>
            <op name="notify" timeout="10s" interval="0s" id="krogan2-notify-interval-0s"/>
            <op name="promote" timeout="1800s" interval="0s" id="krogan2-promote-interval-0s"/>
            <op name="reload" interval="0s" timeout="20" id="krogan2-reload-interval-0s"/>
            <op name="start" timeout="30s" interval="0s" id="krogan2-start-interval-0s"/>
            <op name="stop" timeout="10s" interval="0s" id="krogan2-stop-interval-0s"/>
          </operations>
        </primitive>
        <meta_attributes id="krogan2-clone-meta_attributes">
          <nvpair id="krogan2-clone-meta_attributes-clone-max" name="clone-max" value="2"/>
          <nvpair id="krogan2-clone-meta_attributes-clone-node-max" name="clone-node-max" value="1"/>
          <nvpair id="krogan2-clone-meta_attributes-notify" name="notify" value="true"/>
          <nvpair id="krogan2-clone-meta_attributes-promotable" name="promotable" value="true"/>
          <nvpair id="krogan2-clone-meta_attributes-promoted-max" name="promoted-max" value="1"/>
          <nvpair id="krogan2-clone-meta_attributes-promoted-node-max" name="promoted-node-max" value="1"/>
        </meta_attributes>
      </clone>
      <primitive id="krogan2-vip" class="ocf" type="IPaddr2" provider="heartbeat">
        <instance_attributes id="krogan2-vip-instance_attributes">
          <nvpair id="krogan2-vip-instance_attributes-cidr_netmask" name="cidr_netmask" value="24"/>
          <nvpair id="krogan2-vip-instance_attributes-ip" name="ip" value="192.168.89.103"/>
        </instance_attributes>
        <operations>
          <op name="monitor" interval="3s" timeout="10s" id="krogan2-vip-monitor-interval-3s"/>
          <op name="start" timeout="10s" interval="0s" id="krogan2-vip-start-interval-0s"/>
          <op name="stop" timeout="10s" interval="0s" id="krogan2-vip-stop-interval-0s"/>
        </operations>
      </primitive>
      <primitive id="krogan2s1-vip" class="ocf" type="IPaddr2" provider="heartbeat">
        <instance_attributes id="krogan2s1-vip-instance_attributes">
          <nvpair id="krogan2s1-vip-instance_attributes-cidr_netmask" name="cidr_netmask" value="24"/>
          <nvpair id="krogan2s1-vip-instance_attributes-ip" name="ip" value="192.168.89.104"/>
        </instance_attributes>
        <meta_attributes id="krogan2s1-vip-meta_attributes">
          <nvpair id="krogan2s1-vip-meta_attributes-critical" name="critical" value="false"/>
        </meta_attributes>
        <operations>
          <op name="monitor" interval="3s" timeout="10s" id="krogan2s1-vip-monitor-interval-3s"/>
          <op name="start" timeout="10s" interval="0s" id="krogan2s1-vip-start-interval-0s"/>
          <op name="stop" timeout="10s" interval="0s" id="krogan2s1-vip-stop-interval-0s"/>
        </operations>
      </primitive>
    </resources>
    <constraints>
      <rsc_colocation rsc="krogan2-vip" with-rsc="krogan2-clone" score="INFINITY" rsc-role="Started" with-rsc-role="Promoted" id="colocation-krogan2-vip-krogan2-clone-INFINITY"/>
      <rsc_order first="krogan2-clone" then="krogan2-vip" kind="Mandatory" first-action="promote" then-action="start" symmetrical="false" id="order-krogan2-clone-krogan2-vip-Mandatory"/>
      <rsc_order first="krogan2-clone" then="krogan2-vip" kind="Optional" first-action="demote" then-action="stop" symmetrical="false" id="order-krogan2-clone-krogan2-vip-Optional"/>
      <rsc_colocation rsc="krogan2s1-vip" with-rsc="krogan2-clone" score="INFINITY" id="colocation-krogan2s1-vip-krogan2-clone-INFINITY"/>
      <rsc_colocation rsc="krogan2s1-vip" with-rsc="krogan2-clone" score="-10000" rsc-role="Started" with-rsc-role="Promoted" id="colocation-krogan2s1-vip-krogan2-clone--10000"/>
      <rsc_order first="krogan2-clone" then="krogan2s1-vip" kind="Mandatory" first-action="start" then-action="start" symmetrical="false" id="order-krogan2-clone-krogan2s1-vip-Mandatory"/>
      <rsc_order first="krogan2-vip" then="krogan2s1-vip" kind="Optional" first-action="start" then-action="stop" symmetrical="false" id="order-krogan2-vip-krogan2s1-vip-Optional"/>
    </constraints>
    <rsc_defaults>
      <meta_attributes id="rsc_defaults-meta_attributes">
        <nvpair id="rsc_defaults-meta_attributes-resource-stickiness" name="resource-stickiness" value="10"/>
        <nvpair id="rsc_defaults-meta_attributes-migration-threshold" name="migration-threshold" value="5"/>
        <nvpair id="rsc_defaults-meta_attributes-failure-timeout" name="failure-timeout" value="60s"/>
      </meta_attributes>
    </rsc_defaults>
  </configuration>
  <status>
    <node_state id="1" uname="tuchanka2a" in_ccm="1798167016" crmd="1798167016" crm-debug-origin="controld_update_resource_history" join="member" expected="member">
      <lrm id="1">
        <lrm_resources>
          <lrm_resource id="krogan2-vip" class="ocf" provider="heartbeat" type="IPaddr2">
            <lrm_rsc_op id="krogan2-vip_last_0" operation_key="krogan2-vip_start_0" operation="start" crm-debug-origin="controld_update_resource_history" crm_feature_set="3.20.0" transition-key="32:3:0:c6efe13e-516f-424c-8abc-d514c408932a" transition-magic="0:0;32:3:0:c6efe13e-516f-424c-8abc-d514c408932a" exit-reason="" on_node="tuchanka2a" call-id="21" rc-code="0" op-status="0" interval="0" last-rc-change="1798167024" exec-time="448" queue-time="0" op-digest="03a9c35796fc3a1b4f0cd63d2fcd9239"/>
            <lrm_rsc_op id="krogan2-vip_monitor_3000" operation_key="krogan2-vip_monitor_3000" operation="monitor" crm-debug-origin="controld_update_resource_history" crm_feature_set="3.20.0" transition-key="33:3:0:c6efe13e-516f-424c-8abc-d514c408932a" transition-magic="0:0;33:3:0:c6efe13e-516f-424c-8abc-d514c408932a" exit-reason="" on_node="tuchanka2a" call-id="22" rc-code="0" op-status="0" interval="3000" last-rc-change="1798167024" exec-time="527" queue-time="0" op-digest="1539467a11cc042155a6f13eb68ad924"/>
          </lrm_resource>
          <lrm_resource id="krogan2" class="ocf" provider="tuchanka" type="pgsqlms">
            <lrm_rsc_op id="krogan2_last_0" operation_key="krogan2_promote_0" operation="promote" crm-debug-origin="controld_update_resource_history" crm_feature_set="3.20.0" transition-key="3:3:0:c6efe13e-516f-424c-8abc-d514c408932a" transition-magic="0:0;3:3:0:c6efe13e-516f-424c-8abc-d514c408932a" exit-reason="" on_node="tuchanka2a" call-id="18" rc-code="0" op-status="0" interval="0" last-rc-change="1798167023" exec-time="510" queue-time="0" op-digest="e2de3121118e9018e23fba9cee84dbe1" op-force-restart="  recovery_template datadir pgdata  " op-restart-digest="f749d02875a5c13697d1a87fac25b77f"/>
            <lrm_rsc_op id="krogan2_monitor_2000" operation_key="krogan2_monitor_2000" operation="monitor" crm-debug-origin="controld_update_resource_history" crm_feature_set="3.20.0" transition-key="4:3:8:c6efe13e-516f-424c-8abc-d514c408932a" transition-magic="0:8;4:3:8:c6efe13e-516f-424c-8abc-d514c408932a" exit-reason="" on_node="tuchanka2a" call-id="20" rc-code="8" op-status="0" interval="2000" last-rc-change="1798167026" exec-time="2516" queue-time="0" op-digest="0067785c9a5c46356df25bd399af3d1c"/>
          </lrm_resource>
          <lrm_resource id="krogan2s1-vip" class="ocf" provider="heartbeat" type="IPaddr2">
            <lrm_rsc_op id="krogan2s1-vip_last_0" operation_key="krogan2s1-vip_monitor_0" operation="monitor" crm-debug-origin="controld_update_resource_history" crm_feature_set="3.20.0" transition-key="1:2:7:c6efe13e-516f-424c-8abc-d514c408932a" transition-magic="0:7;1:2:7:c6efe13e-516f-424c-8abc-d514c408932a" exit-reason="" on_node="tuchanka2a" call-id="14" rc-code="7" op-status="0" interval="0" last-rc-change="1798167020" exec-time="358" queue-time="0" op-digest="0f2d2c128ba643f362fad76ae4c2f264"/>
          </lrm_resource>
        </lrm_resources>
      </lrm>
      <transient_attributes id="1">
        <instance_attributes id="status-1">
          <nvpair id="status-1-.feature-set" name="#feature-set" value="3.20.0"/>
        </instance_attributes>
      </transient_attributes>
    </node_state>
    <node_state id="2" uname="tuchanka2b" in_ccm="1798167016" crmd="1798167016" crm-debug-origin="controld_update_resource_history" join="member" expected="member">
      <lrm id="2">
        <lrm_resources>
          <lrm_resource id="krogan2-vip" class="ocf" provider="heartbeat" type="IPaddr2">
            <lrm_rsc_op id="krogan2-vip_last_0" operation_key="krogan2-vip_monitor_0" operation="monitor" crm-debug-origin="controld_update_resource_history" crm_feature_set="3.20.0" transition-key="5:1:7:c6efe13e-516f-424c-8abc-d514c408932a" transition-magic="0:7;5:1:7:c6efe13e-516f-424c-8abc-d514c408932a" exit-reason="" on_node="tuchanka2b" call-id="9" rc-code="7" op-status="0" interval="0" last-rc-change="1798167019" exec-time="594" queue-time="0" op-digest="03a9c35796fc3a1b4f0cd63d2fcd9239"/>
          </lrm_resource>
          <lrm_resource id="krogan2" class="ocf" provider="tuchanka" type="pgsqlms">
            <lrm_rsc_op id="krogan2_last_0" operation_key="krogan2_start_0" operation="start" crm-debug-origin="controld_update_resource_history" crm_feature_set="3.20.0" transition-key="5:2:0:c6efe13e-516f-424c-8abc-d514c408932a" transition-magic="0:0;5:2:0:c6efe13e-516f-424c-8abc-d514c408932a" exit-reason="" on_node="tuchanka2b" call-id="15" rc-code="0" op-status="0" interval="0" last-rc-change="1798167020" exec-time="990" queue-time="0" op-digest="e2de3121118e9018e23fba9cee84dbe1" op-force-restart="  recovery_template datadir pgdata  " op-restart-digest="f749d02875a5c13697d1a87fac25b77f"/>
            <lrm_rsc_op id="krogan2_monitor_3000" operation_key="krogan2_monitor_3000" operation="monitor" crm-debug-origin="controld_update_resource_history" crm_feature_set="3.20.0" transition-key="7:3:0:c6efe13e-516f-424c-8abc-d514c408932a" transition-magic="0:0;7:3:0:c6efe13e-516f-424c-8abc-d514c408932a" exit-reason="" on_node="tuchanka2b" call-id="21" rc-code="0" op-status="0" interval="3000" last-rc-change="1798167024" exec-time="1281" queue-time="2" op-digest="0067785c9a5c46356df25bd399af3d1c"/>
          </lrm_resource>
          <lrm_resource id="krogan2s1-vip" class="ocf" provider="heartbeat" type="IPaddr2">
            <lrm_rsc_op id="krogan2s1-vip_last_0" operation_key="krogan2s1-vip_start_0" operation="start" crm-debug-origin="controld_update_resource_history" crm_feature_set="3.20.0" transition-key="34:3:0:c6efe13e-516f-424c-8abc-d514c408932a" transition-magic="0:0;34:3:0:c6efe13e-516f-424c-8abc-d514c408932a" exit-reason="" on_node="tuchanka2b" call-id="18" rc-code="0" op-status="0" interval="0" last-rc-change="1798167022" exec-time="956" queue-time="0" op-digest="0f2d2c128ba643f362fad76ae4c2f264"/>
            <lrm_rsc_op id="krogan2s1-vip_monitor_3000" operation_key="krogan2s1-vip_monitor_3000" operation="monitor" crm-debug-origin="controld_update_resource_history" crm_feature_set="3.20.0" transition-key="35:3:0:c6efe13e-516f-424c-8abc-d514c408932a" transition-magic="0:0;35:3:0:c6efe13e-516f-424c-8abc-d514c408932a" exit-reason="" on_node="tuchanka2b" call-id="19" rc-code="0" op-status="0" interval="3000" last-rc-change="1798167023" exec-time="391" queue-time="0" op-digest="40c69ce5fd4debbcf56bdf94a916c3f2"/>
          </lrm_resource>
        </lrm_resources>
      </lrm>
      <transient_attributes id="2">
        <instance_attributes id="status-2">
          <nvpair id="status-2-.feature-set" name="#feature-set" value="3.20.0"/>
        </instance_attributes>
      </transient_attributes>
    </node_state>
  </status>
</cib>
