<?xml version="1.0"?>
<!-- SPDX-License-Identifier: MIT -->
<!-- OCF 1.1 would replace the action reload, which pcs has written to the CIB of existing clusters. -->
<resource-agent name="pgsqlms">
  <version>1.0</version>
  <longdesc lang="en">Runs PostgreSQL as a promotable clone with notify=true: one primary, and standbys that stream from it.</longdesc>
  <shortdesc lang="en">PostgreSQL with streaming replication</shortdesc>
  <parameters>
    <parameter name="system_user" unique="0" required="0">
      <longdesc lang="en">The user that owns the data directory and runs the server. The agent logs in as the role of that name.</longdesc>
      <shortdesc lang="en">Operating system user</shortdesc>
      <content type="string" default="postgres"/>
    </parameter>
    <parameter name="bindir" unique="0" required="0">
      <longdesc lang="en">The directory of postgres, pg_ctl, pg_isready, pg_waldump and psql.</longdesc>
      <shortdesc lang="en">Program directory</shortdesc>
      <content type="string" default="/usr/bin"/>
    </parameter>
    <parameter name="pgdata" unique="1" required="0">
      <longdesc lang="en">The directory of postgresql.conf.</longdesc>
      <shortdesc lang="en">Configuration directory</shortdesc>
      <content type="string" default="/var/lib/pgsql/data"/>
    </parameter>
    <parameter name="datadir" unique="1" required="0">
      <longdesc lang="en">The data directory, if it differs from pgdata.</longdesc>
      <shortdesc lang="en">Data directory</shortdesc>
      <content type="string" default="PGDATA"/>
    </parameter>
    <parameter name="pghost" unique="0" required="0">
      <longdesc lang="en">The socket directory or the local address by which the agent connects.</longdesc>
      <shortdesc lang="en">Socket directory</shortdesc>
      <content type="string" default="/var/run/postgresql"/>
    </parameter>
    <parameter name="pgport" unique="0" required="0">
      <longdesc lang="en">The port of the server.</longdesc>
      <shortdesc lang="en">Port</shortdesc>
      <content type="integer" default="5432"/>
    </parameter>
    <parameter name="maxlag" unique="0" required="0">
      <longdesc lang="en">A standby that lacked more bytes of WAL at the primary's last monitor is not promoted. 0 is no limit.</longdesc>
      <shortdesc lang="en">Greatest lag in bytes</shortdesc>
      <content type="integer" default="0"/>
    </parameter>
    <parameter name="recovery_template" unique="1" required="0">
      <longdesc lang="en">Ignored, because PostgreSQL 12 and later have no recovery.conf.</longdesc>
      <shortdesc lang="en">Unused</shortdesc>
      <content type="string" default="PGDATA/recovery.conf.pcmk"/>
    </parameter>
    <parameter name="start_opts" unique="0" required="0">
      <longdesc lang="en">Further command-line options of postgres, quoted as for a shell.</longdesc>
      <shortdesc lang="en">Server options</shortdesc>
      <content type="string" default=""/>
    </parameter>
  </parameters>
  <actions>
    <action name="start" timeout="60"/>
    <action name="stop" timeout="60"/>
    <action name="reload" timeout="20"/>
    <action name="promote" timeout="30"/>
    <action name="demote" timeout="120"/>
    <action name="monitor" timeout="10" depth="0" interval="15"/>
    <action name="monitor" timeout="10" depth="0" interval="15" role="Promoted"/>
    <action name="monitor" timeout="10" depth="0" interval="16" role="Unpromoted"/>
    <action name="notify" timeout="60"/>
    <action name="meta-data" timeout="5"/>
    <action name="validate-all" timeout="5"/>
    <action name="methods" timeout="5"/>
  </actions>
</resource-agent>
