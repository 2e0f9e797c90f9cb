"""Which lines of Patroni, vip-manager and PostgreSQL mark which point of a reaction, and what is kept as evidence.

Pure. To follow another wording of theirs, change ``RULES`` and nothing else.
"""

from collections.abc import Mapping

from tuchanka.base.system_paths import PATHS
from tuchanka.measure.events.journal import PROMOTION_DONE, PROMOTION_STARTED, TOKEN_LOST, VIP_UP, VOTED, JournalRule
from tuchanka.stacks.patroni.names import AS_ETCD_CLIENT, NAMESPACE

RULES: tuple[JournalRule, ...] = (
    # The key of the lease is empty: it is over. Where vip-manager asks Patroni (a required watchdog), the
    # standbys' race tells it: they ask each other who has most.
    JournalRule(TOKEN_LOST, r"vip-manager", r"Current leader from DCS:\s*$"),
    JournalRule(TOKEN_LOST, r"patroni@\d+-INSTANCE", r"Got response from "),
    JournalRule(TOKEN_LOST, r"patroni-guard", r"stopping PostgreSQL and Patroni", of="hit"),
    JournalRule(VOTED, r"patroni@\d+-INSTANCE", r"promoted self to leader by acquiring session lock", of="any"),
    JournalRule(PROMOTION_STARTED, r"postgres-INSTANCE", r"received promote request", after=VOTED, of="any"),
    JournalRule(PROMOTION_DONE, r"postgres-INSTANCE", r"archive recovery complete", after=VOTED, of="any"),
    JournalRule(VIP_UP, r"vip-manager", r"Configuring address ", of="any"),
)

LOG_BYTES = 4 << 20
EVIDENCE: Mapping[str, str] = {
    "patroni.txt": "for file in /etc/patroni/*-*.yml; do patronictl -c $file list --extended;"
    " patronictl -c $file history; patronictl -c $file show-config; done",
    "etcd.txt": f"{AS_ETCD_CLIENT}etcdctl member list --write-out=table;"
    " etcdctl endpoint status --cluster --write-out=table;"
    f" etcdctl get --prefix {NAMESPACE}",
    "journal.txt": f"journalctl --no-pager --output=short-precise | tail -c {LOG_BYTES}",
    "postgres.log": "journalctl --no-pager --output=short-precise SYSLOG_FACILITY=16 + _COMM=postgres",
    "processes.txt": "ps axfo pid,ppid,stat,wchan:20,etime,rss,args",
    "host.txt": "uptime; free -m; df -h; df -i; ip -d address; ip neighbour; nft list ruleset",
    "data.txt": f'ls -la {PATHS.home}/*/; for d in {PATHS.home}/*/*/; do echo "$d";'
    f' {PATHS.programs.format(version="*")}/pg_controldata -D "$d" | grep -v nonce; done',
}
"""File → the command whose output it holds: what a node can say about a failed trial."""
