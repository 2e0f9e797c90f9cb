"""The last fencings in the nodes' journals, and what is kept of a failed trial. Pure."""

import re
from collections.abc import Iterable, Mapping

from tuchanka.base.system_paths import PATHS
from tuchanka.measure.events.journal import Entry, Fencing, fencings
from tuchanka.stacks.pacemaker.observe.event_rules import FENCINGS

SHOWN = 3
"""So many are shown."""
LINE = re.compile(r"(?P<t>\d+\.\d+) (?P<node>\S+) (?P<unit>[^\s\[:]+)(?:\[\d+\])?: (?P<message>.*)")


def recent_fencings(texts: Iterable[str]) -> tuple[Fencing, ...]:
    """Return the last fencings that the nodes' journals tell of, the oldest first; times in seconds since 1970."""
    lines = [
        Entry(float(match["t"]), match["node"], match["unit"], match["message"])
        for text in texts
        for match in map(LINE.fullmatch, text.splitlines())
        if match
    ]
    return fencings(lines, FENCINGS)[-SHOWN:]


LOG_BYTES = 4 << 20

# File → the command whose output it holds. Each has its own deadline: a daemon that hangs hides nothing but itself.
EVIDENCE: Mapping[str, str] = {
    "pcs-status.txt": "pcs status --full",
    "crm_mon.txt": "crm_mon --one-shot --inactive --group-by-node --failcounts --operations --show-node-attributes",
    "cib.xml": "cibadmin --query || cat /var/lib/pacemaker/cib/cib.xml",
    "fencing.txt": "stonith_admin --history '*' --verbose",
    "quorum.txt": "corosync-quorumtool -s; corosync-qdevice-tool -sv; corosync-qnetd-tool -lv",
    "corosync-rings.txt": "corosync-cfgtool -n; corosync-cmapctl -m stats",
    "journal.txt": f"journalctl --no-pager --output=short-precise | tail -c {LOG_BYTES}",
    "corosync.log": "journalctl --no-pager --output=short-precise -t corosync -t corosync-qdevice -t corosync-qnetd",
    "postgres.log": "journalctl --no-pager --output=short-precise SYSLOG_FACILITY=16 + _COMM=postgres",
    "pacemaker.log": f"tail -c {LOG_BYTES} /var/log/pacemaker/pacemaker.log",
    "processes.txt": "ps axfo pid,ppid,stat,wchan:20,etime,rss,args",
    "host.txt": "uptime; free -m; df -h; df -i; ip -d address; ip neighbour; nft list ruleset",
    "data.txt": f'ls -la {PATHS.home}/*/; for d in {PATHS.home}/*/*/; do echo "$d";'
    f' {PATHS.programs.format(version="*")}/pg_controldata -D "$d" | grep -v nonce; done',
}
