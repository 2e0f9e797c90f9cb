"""What is kept of a failed trial. Pure."""

from collections.abc import Mapping

from tuchanka.base.system_paths import PATHS
from tuchanka.stacks.patroni.names import AS_ETCD_CLIENT, NAMESPACE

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
