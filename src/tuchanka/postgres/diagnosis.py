"""The settings that make a new instance ready for a diagnosis. Pure."""

from tuchanka.topology.inheritance import PRELOADED, split_list
from tuchanka.topology.instance import Instance

STATEMENTS = "pg_stat_statements"
OF_STATEMENTS = {
    PRELOADED: STATEMENTS,
    f"{STATEMENTS}.track_utility": "off",  # it would keep the password of ALTER ROLE, in a file too
}
OF_SERVER = {
    "track_io_timing": "on",
    "log_lock_waits": "on",
    "log_min_duration_statement": "1s",
    "log_parameter_max_length": "0",
    "log_line_prefix": "%m [%p] %quser=%u,db=%d ",  # ``node.events.rules`` finds a session's lines by "user="
}


def choose_settings(instance: Instance) -> dict[str, str]:
    """Return those that the topology leaves open; none for a server that is taken over, which keeps its own."""
    if instance.data_from:
        return {}
    has_statements = STATEMENTS in split_list(instance.settings.get(PRELOADED, STATEMENTS))
    settings = (OF_STATEMENTS if has_statements else {}) | OF_SERVER
    return {name: value for name, value in settings.items() if name not in instance.settings}
