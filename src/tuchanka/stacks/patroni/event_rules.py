"""The lines of Patroni, and of systemd about Patroni and etcd, that are events. Pure."""

from tuchanka.node.events.rules import EventRule

PATRONI = r"patroni(?:@\d+-INSTANCE)?"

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
)
