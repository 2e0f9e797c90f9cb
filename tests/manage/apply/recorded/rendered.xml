<cib crm_feature_set="3.20.0" validate-with="pacemaker-4.0" epoch="14" num_updates="0" admin_epoch="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="cib-bootstrap-options">
        <nvpair id="cib-bootstrap-options-stonith-watchdog-timeout" name="stonith-watchdog-timeout" value="4300ms"/>
        <nvpair id="cib-bootstrap-options-stonith-enabled" name="stonith-enabled" value="true"/>
        <nvpair id="cib-bootstrap-options-fence-reaction" name="fence-reaction" value="panic"/>
        <nvpair id="cib-bootstrap-options-no-quorum-policy" name="no-quorum-policy" value="fence"/>
        <nvpair id="cib-bootstrap-options-dc-deadtime" name="dc-deadtime" value="2s"/>
        <nvpair id="cib-bootstrap-options-load-threshold" name="load-threshold" value="0%"/>
      </cluster_property_set>
    </crm_config>
    <nodes/>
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
  <status/>
</cib>
