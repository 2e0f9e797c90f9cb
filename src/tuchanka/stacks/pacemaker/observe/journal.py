"""What lines of the nodes' journals mean, the last fencings that they tell of, and what is kept of a failed trial.

Pure. To follow another wording of Pacemaker, Corosync, PAF or PostgreSQL, change the rules and nothing else.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from tuchanka.base.system_paths import PATHS
from tuchanka.measure.events.journal import (
    ANEW,
    ENDED,
    FENCING_ASKED,
    FENCING_DONE,
    MEMBERSHIP,
    MONITOR,
    PROMOTION_DONE,
    PROMOTION_STARTED,
    RECOVERED,
    REQUESTED,
    RESETS,
    STARTED,
    STOPPED,
    SURE,
    TOKEN_LOST,
    TOLD,
    VIP_UP,
    VOTED,
    WANTED,
    Fencing,
    JournalRule,
    fencings,
)

FENCER = r"pacemaker-fenced"
# A node that is to be fenced at its own wish has another do it, whose fencer then names itself as the client.
CLIENT = r"for (?:pacemaker-fenced|(?P<client>[^\s.@:]+))[^\s:]*"
FENCINGS: tuple[JournalRule, ...] = (
    JournalRule(
        WANTED, FENCER, r"Client (?P<client>[^\s.]+)\S* wants to fence \((?:reboot|off)\) (?P<target>\S+) ", of="any"
    ),
    JournalRule(REQUESTED, FENCER, r"Requesting peer fencing \((?:reboot|off)\) targeting (?P<target>\S+)", of="any"),
    JournalRule(
        TOLD,
        FENCER,
        r"Operation '(?:reboot|off)' \[\d+\] targeting (?P<target>\S+) using (?P<device>\S+) "
        r"returned (?P<status>-?\d+)",
        of="any",
    ),
    JournalRule(SURE, r"fence_\w+_at_once", r"^fencing: (?P<words>(?P<target>\S+) is .*)", of="any"),
    JournalRule(SURE, FENCER, r"(?P<words>Waiting \S+ for (?P<target>\S+) to self-fence)", of="any"),
    JournalRule(
        ENDED,
        FENCER,
        rf"Operation '(?:reboot|off)' targeting (?P<target>\S+) (?:by (?P<by>.*?) )?{CLIENT}(?: \(merged\))?: "
        r"(?!Result arrived too late)(?P<result>.*)",
        of="any",
    ),
    JournalRule(
        ENDED,
        FENCER,
        rf"Self-fencing \((?:reboot|off)\) by (?P<target>\S+) {CLIENT} (?P<result>assumed complete)",
        of="any",
    ),
    JournalRule(RESETS, FENCER, r"Signaling sbd\S* to panic|Panicking the system directly", of="any"),
    JournalRule(ANEW, FENCER, r"Starting Pacemaker fencer", of="any"),
)
"""Which lines tell of a fencing, from the request to the end; see ``events.journal``."""

RULES: tuple[JournalRule, ...] = (
    JournalRule(
        MONITOR,
        r"pacemaker-controld",
        r"Result of monitor operation for INSTANCE(?::\d+)? on \S+: (?!OK|ok|0\b|8\b|Promoted|promoted)",
        of="any",
    ),
    JournalRule(MONITOR, r"pgsqlms\(INSTANCE\)", r"first aid: the server", of="any"),
    JournalRule(TOKEN_LOST, r"corosync", r"A processor failed, forming new configuration"),
    JournalRule(MEMBERSHIP, r"corosync", r"\[TOTEM\s*\] A new membership", after=TOKEN_LOST),
    JournalRule(
        VOTED,
        r"corosync",
        r"This node is within the primary component|\[QUORUM\s*\] Members\[\d+\]",
        after=TOKEN_LOST,
    ),
    JournalRule(
        VOTED,
        r"pacemakerd|pacemaker-controld",
        r"Quorum (?:acquired|retained|regained)",
        after=TOKEN_LOST,
    ),
    JournalRule(
        FENCING_ASKED, r"pacemaker-fenced|pacemaker-controld", r"Requesting .*fencing .*(?:targeting|of) TARGET\b"
    ),
    JournalRule(
        FENCING_DONE,
        r"pacemaker-fenced|pacemaker-controld",
        r"Operation .?(?:reboot|off).? .*(?:targeting|of) TARGET\b.*: OK\b(?! \((?!Done|complete))"
        r"|Self-fencing \((?:reboot|off)\) by TARGET\b.* assumed complete"
        r"|TARGET was (?:terminated|fenced) \((?:reboot|off)\).*\bOK"
        r"|\bTARGET was (?:terminated|fenced) \((?:reboot|off)\)(?!.*(?:[Ff]ailed|rror))",
    ),
    JournalRule(
        RECOVERED, r"postgres-INSTANCE", r"database system is ready to accept connections", after=MONITOR, of="hit"
    ),
    JournalRule(
        STOPPED,
        r"pacemaker-controld",
        r"Result of stop operation for INSTANCE(?::\d+)? on \S+: (?:OK|ok|0)\b",
        of="any",
    ),
    JournalRule(
        STARTED,
        r"pacemaker-controld",
        r"Result of start operation for INSTANCE(?::\d+)? on \S+: (?:OK|ok|0)\b",
        of="any",
    ),
    JournalRule(
        PROMOTION_STARTED,
        r"pacemaker-controld",
        r"Requesting local execution of promote operation for INSTANCE\b",
        of="any",
    ),
    JournalRule(
        PROMOTION_DONE,
        r"pacemaker-controld",
        r"Result of promote operation for INSTANCE(?:[:-]\S*)? on \S+: (?:OK|ok|0)\b",
        of="any",
    ),
    JournalRule(
        VIP_UP,
        r"pacemaker-controld",
        r"Result of start operation for VIP-vip on \S+: (?:OK|ok|0)\b",
        of="any",
    ),
    *FENCINGS,
)


SHOWN = 3
"""So many are shown."""
LINE = re.compile(r"(?P<t>\d+\.\d+) (?P<node>\S+) (?P<unit>[^\s\[:]+)(?:\[\d+\])?: (?P<message>.*)")


@dataclass(frozen=True, slots=True)
class Written:
    """A line of ``journalctl --output=short-unix``."""

    t: float
    node: str
    unit: str
    message: str


def recent_fencings(texts: Iterable[str]) -> tuple[Fencing, ...]:
    """Return the last fencings that the nodes' journals tell of, the oldest first; times in seconds since 1970."""
    lines = [
        Written(float(match["t"]), match["node"], match["unit"], match["message"])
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
