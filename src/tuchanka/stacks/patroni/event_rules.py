"""The lines of Patroni, vip-manager and systemd that are events, or steps of a failover. Pure."""

from tuchanka.measure.events.journal import PROMOTION_DONE, PROMOTION_STARTED, TOKEN_LOST, VIP_UP, VOTED
from tuchanka.node.events.rules import CANNOT_START, EARLY_ERROR, EventRule, match_step

PATRONI = r"patroni(?:@\d+-INSTANCE)?"
LEASE_ENDED = match_step(TOKEN_LOST, "vip-manager", r"Current leader from DCS:\s*$", of="survivors")
RACE = match_step(TOKEN_LOST, PATRONI, r"Got response from ", of="survivors")
"""Where vip-manager asks Patroni instead of etcd, only the standbys' race for the key shows the end of the lease."""
ELECTED = match_step(VOTED, PATRONI, r"promoted self to leader")
VIP_ADDED = match_step(VIP_UP, "vip-manager", r"Configuring address ")

EVENT_RULES = (
    EventRule(
        "crash",
        PATRONI,
        r"INFO: starting (?:primary after failure|as readonly because i had the session lock)",
        "the primary has crashed, and Patroni starts it again",
    ),
    EventRule(
        "quorum-lost",
        PATRONI,
        r"INFO: demot(?:ing|ed) self because (?P<why>DCS is not accessible|failed to update leader lock)",
        "{node} cannot renew its leader key in etcd, and demotes its primary ({why})",
    ),
    EventRule(
        "resource-failed",
        PATRONI,
        r"(?:INFO|ERROR): (?P<what>failed to start postgres|Error when calling pg_controldata)",
        "Patroni cannot run PostgreSQL: {what}",
    ),
    EventRule("restore", PATRONI, r"INFO: running pg_rewind from (?P<source>\S+)$", "Patroni rewinds from {source}"),
    EventRule("restore", PATRONI, r"INFO: Removing data directory: (?P<path>.*)", "Patroni deletes {path}"),
    EventRule(
        "restore",
        PATRONI,
        r"INFO: replica has been created using (?P<how>\S+)",
        "Patroni has copied the data ({how})",
    ),
    EventRule("discarded", PATRONI, r"INFO: Dropped .*slot '(?P<slot>\w+)'", "Patroni has dropped the slot {slot}"),
    EventRule(
        "daemon-failed",
        "systemd",
        r"^(?P<unit>patroni\S*|etcd)\.service: Main process exited, code=(?:killed|dumped), status=(?P<signal>.*)",
        "{unit} was terminated by signal {signal}",
    ),
    EventRule("cluster-stopped", "systemd", r"^Stopping (?:patroni@|Patroni for)", "Patroni was told to stop"),
    EventRule("cluster-started", "systemd", r"^Started (?:patroni@|Patroni for)", "Patroni starts"),
    EventRule("start-failed", PATRONI, EARLY_ERROR, CANNOT_START),
    LEASE_ENDED,
    RACE,
    match_step(TOKEN_LOST, "patroni-guard", r"stopping PostgreSQL and Patroni", of="hit"),
    ELECTED,
    match_step(PROMOTION_STARTED, "postgres-INSTANCE", r"received promote request", after=VOTED),
    match_step(PROMOTION_DONE, "postgres-INSTANCE", r"archive recovery complete", after=VOTED),
    VIP_ADDED,
)
