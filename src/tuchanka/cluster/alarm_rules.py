"""The alarms: each is defined once, for ``tuchanka alarms``, the monitors and Prometheus. Pure.

A failover is over in seconds, and is no alarm. What it leaves, a node that has to be restored, is one alarm, and not
one for each thing that the node had.
"""

from dataclasses import dataclass, replace
from typing import Literal

from tuchanka.base.advice import Advice, advise
from tuchanka.base.findings import Code

STATUS, RESTORE = ("tuchanka", "status"), ("tuchanka", "restore", "CLUSTER")
TOP = ("tuchanka", "top", "ABOUT")


@dataclass(frozen=True, slots=True)
class Alarm:
    """An alarm is active while its ``metric`` ``compares`` with the ``threshold``, and is sent after ``seconds``.

    ``help`` describes the metric. If the alarm ``counts`` a code, its metric is the number of an instance's findings
    with that code, and those findings stop no operation; ``alarms.py`` measures every other metric.
    ``says`` completes the name of what is measured. The alarm is inactive while the same cluster has one of the
    alarms in ``unless``, which must precede it in ``ALARMS``.
    """

    name: str
    severity: Literal["critical", "warning"]
    metric: str
    compares: Literal["==", "!=", ">"]
    threshold: float
    seconds: int
    help: str
    says: str
    advice: Advice
    counts: Code | None = None
    unless: tuple[str, ...] = ()

    @property
    def hint(self) -> str:
        """The sentence that says what to do about this alarm, whatever its cause."""
        return self.advice.hint

    def fill_names(self, cluster: str, about: str) -> "Alarm":
        """Return the alarm with these names in place of CLUSTER and ABOUT in its advice."""
        hint, *remedy = (
            part.replace("CLUSTER", cluster).replace("ABOUT", about) for part in (self.hint, *self.advice.remedy)
        )
        return replace(self, advice=Advice(hint, tuple(remedy)))


SPECIFIC = (
    Alarm(
        *("Unread", "critical", "tuchanka_cluster_unread", "==", 1, 60),
        help="1 if the state of the cluster or a primary is unknown; unknown metrics are absent.",
        says="can't be monitored: a fault would go unnoticed",
        advice=advise("run {} for the cause", *STATUS),
    ),
    Alarm(
        *("NoQuorum", "critical", "tuchanka_cluster_quorate", "==", 0, 30),
        help="1 if the cluster has quorum.",
        says="has no quorum: PostgreSQL is stopped or read-only to prevent split brain",
        advice=advise(
            "run 'tuchanka status' to find the missing nodes, and {} to start them", "tuchanka", "up", "CLUSTER"
        ),
    ),
    Alarm(
        *("NoPrimary", "critical", "tuchanka_instance_primaries", "!=", 1, 30),
        help="Nodes that accept writes; should be 1.",
        says="has no primary, or more than one",
        advice=advise("run {} for the cause", *STATUS),
        unless=("NoQuorum",),
    ),
    Alarm(
        *("CommitsBlocked", "critical", "tuchanka_instance_commits_blocked", "==", 1, 30),
        help="1 while commits wait for a synchronous standby that does not confirm them.",
        says="blocks commits: they wait for a synchronous standby that does not confirm them",
        advice=advise("run {} for the cause and the remedy", *STATUS),
    ),
    Alarm(
        *("PairWaiting", "critical", "tuchanka_pair_waiting", "==", 1, 30),
        help="1 if the pair takes no commits until this copy's node is back.",
        says="is the copy that its synchronous pair is waiting for: no commit is acknowledged without it",
        advice=advise("run {}; if that copy is permanently lost, add --force to accept the loss", *RESTORE),
    ),
    Alarm(
        *("VipAway", "critical", "tuchanka_vip_nodes", "!=", 1, 60),
        help="Nodes that hold the VIP; should be 1.",
        says="is not on exactly one node: clients can't reach the right server",
        advice=advise("run {} for the cause", *STATUS),
        unless=("NoQuorum", "NoPrimary"),
    ),
    Alarm(
        *("ClientNetworkDown", "critical", "tuchanka_cluster_client_network_down", ">", 0, 30),
        help="1 if no node reaches another machine on the client network.",
        says="has no node with a working client network: a failover would not help",
        advice=advise("check the switches of that network; {} shows each link", *STATUS),
    ),
    Alarm(
        *("LinkDown", "warning", "tuchanka_cluster_links_down", ">", 0, 30),
        help="Links with a fault, in a cluster with two networks.",
        says="has a fault on one of its two networks: the next fault may cause an outage",
        advice=advise("run {} for the node and the link", *STATUS),
        unless=("ClientNetworkDown",),
    ),
    Alarm(
        *("StandbyAhead", "critical", "tuchanka_instance_standbys_ahead", ">", 0, 30),
        help="Standbys with WAL that the primary lacks.",
        says="has a standby with WAL that the primary lacks: commits may be missing on the primary",
        advice=advise(
            "run 'tuchanka status' for the amount; {} saves that WAL and then discards it from the standby", *RESTORE
        ),
    ),
    Alarm(
        *("CommitsLost", "critical", "tuchanka_copy_lost_commits", "==", 1, 30),
        help="1 if a former primary has commits that were lost in a failover.",
        says="has lost commits in a failover",
        advice=advise("run 'tuchanka status' for their number, and {} to save their WAL", *RESTORE),
    ),
    Alarm(
        *("OtherServer", "critical", "tuchanka_instance_other_servers", ">", 0, 30),
        help="Nodes on which another PostgreSQL server has the instance's port.",
        says="has another PostgreSQL server on its port",
        advice=advise("run 'tuchanka status' to identify that server, stop it, then run {}", *RESTORE),
    ),
    Alarm(
        *("NeedsAdministrator", "warning", "tuchanka_node_needs_administrator", "==", 1, 60),
        help="1 if the node's automatic rejoin waits for an administrator.",
        says="does not rejoin its cluster without an administrator",
        advice=advise("run {} for the reason and the remedy", *STATUS),
    ),
    Alarm(
        *("StandbyMissing", "warning", "tuchanka_instance_standbys_missing", ">", 0, 300),
        help="Standbys in the topology that are not streaming.",
        says="is missing a standby: the next fault may cause an outage",
        advice=advise("Pacemaker retries a failed server after a minute; run {} for a lost node", *RESTORE),
        unless=("NoQuorum", "NoPrimary"),
    ),
    Alarm(
        *("CommitsAtRisk", "warning", "tuchanka_instance_unsafe_settings", ">", 0, 30),
        help="Settings that let a synchronous instance lose acknowledged commits.",
        counts="durability",
        says="has a weakened synchronous_commit or fsync: a failover can lose acknowledged commits",
        advice=advise("run {} for each setting and the command that removes it", *STATUS),
    ),
    Alarm(
        *("RunningAlone", "warning", "tuchanka_pair_alone", "==", 1, 60),
        help="1 while the pair's primary acknowledges commits without its standby.",
        says="is running alone: new commits are on one node only, and its standby would not be promoted",
        advice=advise("run 'tuchanka status' for the cause and its start, and {} for a lost standby", *RESTORE),
    ),
    Alarm(
        *("NotReady", "warning", "tuchanka_copy_ready", "==", 0, 30),
        help="1 if the standby could be promoted now, and would start after a restart.",
        says="is not ready for the next failover",
        advice=advise("run {} for the cause and the remedy", *STATUS),
        unless=("NoQuorum", "NoPrimary", "CommitsBlocked"),
    ),
    Alarm(
        *("SlotFailing", "warning", "tuchanka_copy_slots_failing", ">", 0, 60),
        help="Replication slots that have lost WAL, or soon will.",
        says="has a replication slot that has lost required WAL, or soon will",
        advice=advise("run {} to identify the slot, then reconnect its client or drop the slot", *STATUS),
    ),
    Alarm(
        *("SlotAtRisk", "warning", "tuchanka_instance_slots_at_risk", ">", 0, 300),
        help="Failover slots that would not survive a failover.",
        says="has a failover slot that would not survive a failover: its consumer would have to be reinitialised",
        advice=advise("run {} to identify the slot and the cause", *STATUS),
        unless=("NoQuorum", "NoPrimary"),
    ),
    Alarm(
        *("ChecksumFailure", "critical", "tuchanka_instance_damaged_databases", ">", 0, 30),
        help="Databases with a checksum failure in the last 28 days, on all copies.",
        counts="checksum",
        says="has read pages with wrong checksums: data is damaged",
        advice=advise("run {} to identify the copy, check its disk, and replace that copy", *STATUS),
    ),
    Alarm(
        *("BackupFaulty", "critical", "tuchanka_instance_backup_problems", ">", 0, 60),
        help="Faulty backups, and failures of the archive or of its scheduled checks.",
        counts="backup",
        says="may not be recoverable: a backup, the archive's verification or a test restore has failed",
        advice=advise("run {} for the cause and the remedy", *STATUS),
    ),
    Alarm(
        *("ArchiveBehind", "warning", "tuchanka_instance_archive_behind", ">", 0, 30),
        help="1 if WAL has waited for the archive for more than five minutes.",
        counts="archive",
        says="has WAL that does not reach the archive: a recovery would lack the latest commits",
        advice=advise(
            "run {}, and check the repository's disk and the network connection to it",
            "tuchanka",
            "archive",
            "status",
        ),
    ),
    Alarm(
        *("ReplicaBehind", "warning", "tuchanka_instance_replicas_behind", ">", 0, 300),
        help="Replicas that do not answer, do not follow, or lag beyond their delay.",
        counts="replica",
        says="has a replica that does not follow the primary: its readers see old data",
        advice=advise("run {} for the cause", "tuchanka", "replicas"),
    ),
    Alarm(
        *("CertificateExpiring", "warning", "tuchanka_instance_certificates_expiring", ">", 0, 60),
        help="Certificates that have expired, or soon will, on all copies.",
        counts="expiry",
        says="has a certificate that has expired, or soon will: standbys and clients then can't connect",
        advice=advise("run {} to identify the certificate, renew it, and reload the servers", *STATUS),
    ),
    Alarm(
        *("VacuumHeldBack", "warning", "tuchanka_instance_slots_holding_vacuum", ">", 0, 600),
        help="Replication slots that hold back VACUUM, on all copies.",
        counts="vacuum",
        says="has a replication slot that holds back VACUUM: dead rows accumulate",
        advice=advise("run {} to identify the slot, then let its client catch up or drop the slot", *STATUS),
    ),
    Alarm(
        *("FreezeOverdue", "warning", "tuchanka_instance_databases_unfrozen", ">", 0, 600),
        help="Databases that autovacuum should have frozen long ago.",
        counts="freeze",
        says="has a database whose transaction IDs are running out: writes stop at an age of 2.1 billion",
        advice=advise("run {} for the database, and find out what holds back autovacuum", *STATUS),
    ),
    Alarm(
        *("LockWait", "warning", "tuchanka_instance_lock_waits", ">", 0, 20),
        help="1 while sessions wait long for a lock, or for an old transaction.",
        counts="lock-wait",
        says="has sessions that wait behind a lock: their application may hang",
        advice=advise("run {} to see the sessions and their blockers", *TOP),
    ),
    Alarm(
        *("TransactionOpen", "warning", "tuchanka_instance_transactions_left_open", ">", 0, 20),
        help="Above 0 while a transaction has been idle for ten minutes, or prepared for an hour.",
        counts="open-transaction",
        says="has a transaction that was left open: it holds locks, and dead rows accumulate",
        advice=advise("run {} to see its last statement", *TOP),
    ),
    Alarm(
        *("ConnectionsRunningOut", "warning", "tuchanka_instance_connections_scarce", ">", 0, 20),
        help="Above 0 while 90 % of the primary's connections are in use, or a pool is full.",
        counts="connections",
        says="is running out of connections: new clients may wait, or be refused",
        advice=advise("run {} to see who has them", *TOP),
    ),
    Alarm(
        *("CommitsSlow", "warning", "tuchanka_instance_commits_slow", ">", 0, 20),
        help="1 while commits wait ten seconds or more for a synchronous standby.",
        counts="slow-commits",
        says="has commits that wait long for the standby: writers may time out",
        advice=advise("run {} for the cause", *STATUS),
    ),
    Alarm(
        *("DatabaseMissing", "critical", "tuchanka_instance_databases_missing", ">", 0, 30),
        help="Declared databases that have existed, and are gone.",
        counts="vanished",
        says="has lost a database that the topology declares",
        advice=advise("run {} for its name, and recover it from the archive", *STATUS),
    ),
    Alarm(
        *("ChecksLate", "warning", "tuchanka_instance_checks_late", ">", 0, 900),
        help="1 if a check of a running server has failed or timed out; else absent.",
        says="was not checked for faulty backups, expiring certificates or old slots: a check has failed",
        advice=advise("check the nodes' load and storage, then run {}", *STATUS),
    ),
    Alarm(
        *("SettingsDiffer", "warning", "tuchanka_instance_settings_differing", ">", 0, 300),
        help="Settings of ALTER SYSTEM that a failover would change, on all standbys.",
        counts="drift",
        says="has ALTER SYSTEM settings that differ between its nodes: a failover would change them",
        advice=advise("run {} to identify the parameters, then set them in the topology or on every node", *STATUS),
    ),
    Alarm(
        *("ChangeUnfinished", "warning", "tuchanka_cluster_changes_unfinished", ">", 0, 30),
        help="Changes whose command has failed, or has ended before its last step.",
        says="has a change that no command is working on",
        advice=advise("run {} for the commands that continue the change and that go back", *STATUS),
    ),
    Alarm(
        *("ConstraintLeft", "warning", "tuchanka_cluster_constraints", ">", 0, 30),
        help="Constraints left by commands such as 'pcs resource ban'.",
        says="has a constraint left by 'pcs resource ban' or 'move': the next failover may find no eligible node",
        advice=advise("run {} for the command that removes the constraint", *STATUS),
    ),
    Alarm(
        *("Unmanaged", "warning", "tuchanka_cluster_unmanaged", ">", 0, 300),
        help="Resources that Pacemaker does not manage.",
        says="has unmanaged resources: Pacemaker would not recover them after a fault",
        advice=advise("run {} for the commands that let Pacemaker manage them again", *STATUS),
    ),
    Alarm(
        *("QuorumDeviceSilent", "warning", "tuchanka_cluster_quorum_device", "==", 0, 300),
        help="1 if the quorum device gives its vote to every node.",
        says="gets no vote from the quorum device",
        advice=advise("check the witness and the network connection to it, then run {}", *STATUS),
        unless=("NoQuorum",),
    ),
    Alarm(
        *("PairNotReady", "warning", "tuchanka_pair_synchronous", "==", 0, 60),
        help="1 if the pair's commits wait for its standby, and either node could go on alone.",
        says="would block commits after the loss of a node",
        advice=advise("run {} for the node and the cause", *STATUS),
        unless=("NoQuorum", "NoPrimary", "CommitsBlocked", "PairWaiting", "RunningAlone", "QuorumDeviceSilent"),
    ),
    Alarm(
        *("EtcdSilent", "warning", "tuchanka_cluster_etcd_silent", ">", 0, 300),
        help="etcd members that don't respond.",
        says="has an etcd member that does not respond: losing another member may leave no primary",
        advice=advise("run 'tuchanka status' to identify the member, and {} to start or replace it", *RESTORE),
        unless=("NoQuorum", "StandbyMissing", "QuorumDeviceSilent"),
    ),
    Alarm(
        *("EtcdFull", "critical", "tuchanka_cluster_etcd_full", "==", 1, 60),
        help="1 if etcd has reached its space quota, or is about to.",
        says="has an etcd at or near its space quota: failover is impossible once etcd refuses writes",
        advice=advise("run {} to free space in etcd", *RESTORE),
    ),
    Alarm(
        *("WatchdogOff", "warning", "tuchanka_node_watchdog", "==", 0, 300),
        help="1 if the watchdog of an online node is armed.",
        says="has no armed watchdog: watchdog fencing would not work",
        advice=advise("run {} on ABOUT", "systemctl", "status", "sbd"),
    ),
    Alarm(
        *("FencingOff", "critical", "tuchanka_cluster_fencing", "==", 0, 300),
        help="1 if fencing is enabled.",
        says="has fencing disabled: the next fault may leave two primaries, or none",
        advice=advise("run {} on a node", "pcs", "property", "set", "stonith-enabled=true"),
        unless=("NoQuorum",),
    ),
    Alarm(
        *("FencingDeviceSilent", "warning", "tuchanka_node_fencing_device", "==", 0, 300),
        help="1 if the node's fencing device responds.",
        says="has a fencing device that does not respond",
        advice=advise(
            "check the BMC and the network connection to it; run {} as a test",
            "tuchanka",
            "fence",
            "ABOUT",
            "--dry-run",
        ),
    ),
    Alarm(
        *("FailuresCounted", "warning", "tuchanka_node_failures", ">", 0, 300),
        help="Failed resources on the node that have not recovered, or would soon move.",
        says="has recorded resource failures: another failure may move the resources",
        advice=advise("find the cause, then run {} on the node", "pcs", "resource", "cleanup"),
        unless=("StandbyMissing",),
    ),
    Alarm(
        *("Maintenance", "warning", "tuchanka_cluster_maintenance", "==", 1, 3600),
        help="1 while the cluster is in maintenance mode.",
        says="is in maintenance mode: automatic failover is disabled",
        advice=advise("run {} when the work is done", "tuchanka", "maintenance", "off", "CLUSTER"),
    ),
    Alarm(
        *("JobStuck", "warning", "tuchanka_instance_jobs_stuck", ">", 0, 60),
        help="Jobs whose last run failed or did not start on schedule.",
        says="has a job that failed or did not run on schedule",
        advice=advise("run {} for details", "tuchanka", "jobs"),
    ),
    Alarm(
        *("ServiceFailing", "warning", "tuchanka_machine_problems", ">", 0, 300),
        help="Number of problems with the services of a running machine.",
        says="has a service that is failing, or is about to fail",
        advice=advise("run {} for the service and the cause", *STATUS),
    ),
    Alarm(
        *("DiskFilling", "warning", "tuchanka_machine_disks_filling", ">", 0, 300),
        help="Disks that will soon be full at their present growth.",
        says="has a disk that will soon be full at its present growth",
        advice=advise("add disk space, or find out what grows; {} shows the result", *STATUS),
    ),
    Alarm(
        *("UpdatesPending", "warning", "tuchanka_machine_updates_pending", ">", 0, 3600),
        help="1 if the cluster's packages lack security updates, or that is unknown.",
        says="may lack security updates of the packages that are excluded from automatic updates",
        advice=advise("run {}", "tuchanka", "update", "CLUSTER", "--dry-run"),
    ),
)
LINK_ALARMS = ("ClientNetworkDown", "LinkDown")
OUTLOOK_ALARMS = ("DiskFilling", "UpdatesPending")
UNHEALTHY = Alarm(
    *("Unhealthy", "warning", "tuchanka_cluster_other_problems", ">", 0, 900),
    help="Problems of a cluster that has no other alarm about its failover.",
    says="has a problem that no other alarm reports",
    advice=advise("run {} for the cause", *STATUS),
)
ALARMS = (*SPECIFIC, UNHEALTHY)
ALARM_OF = {alarm.metric: alarm.name for alarm in ALARMS}
"""The name of a metric → the name of its alarm."""
ADVISORY = {alarm.counts: alarm.name for alarm in ALARMS if alarm.counts}
"""The code of a copy's finding that is reported, but stops no operation → its alarm."""
