"""The settings of an instance that writes log files with ``logging_collector``. Pure.

The server logs to the journal as well: the resource agent, ``status`` and the trials read its lines there.
"""

from tuchanka.postgres.effective import boolean
from tuchanka.topology.instance import Instance

JOURNAL = "syslog"
FORMATS = ("stderr", "csvlog", "jsonlog")
# A file for each day of the week. Source: PostgreSQL, "Error Reporting and Logging", log_truncate_on_rotation.
WEEKLY = {"log_filename": "postgresql-%a.log", "log_truncate_on_rotation": "on", "log_rotation_size": "0"}


def has_collector(instance: Instance) -> bool:
    """Say whether the instance's settings turn ``logging_collector`` on."""
    return boolean(instance.settings.get("logging_collector", "off")) != "off"


def default_settings(instance: Instance) -> dict[str, str]:
    """Return the parameters for log files that the instance's settings leave open.

    The files are outside the data directory, so base backups and pg_rewind don't copy them. An instance that names
    its files gets PostgreSQL's own rotation, which overwrites nothing.
    """
    if not has_collector(instance):
        return {}
    defaults = {"log_directory": instance.paths.log_files}
    if "log_filename" not in instance.settings:
        defaults |= WEEKLY
    return {name: value for name, value in defaults.items() if name not in instance.settings}


def destinations(instance: Instance) -> dict[str, str]:
    """Return ``log_destination`` with syslog added; empty unless the instance sets it or ``logging_collector``."""
    if not has_collector(instance) and "log_destination" not in instance.settings:
        return {}
    files = (_formats(instance) or ["stderr"]) if has_collector(instance) else []
    return {"log_destination": ",".join([*files, JOURNAL])}


def find_problem(instance: Instance) -> tuple[str, str] | None:
    """Return what is wrong with the instance's ``log_destination``, and what to do."""
    formats = _formats(instance)
    if unknown := [name for name in formats if name not in FORMATS]:
        return f"{unknown[0]} is not a log destination", f"choose from: {', '.join(FORMATS)}"
    if formats and not has_collector(instance):
        return f"{formats[0]} is written only by the logging collector", "set logging_collector = true"
    return None


def _formats(instance: Instance) -> list[str]:
    """Return the distinct entries of the instance's ``log_destination``, except syslog."""
    names = (name.strip().lower() for name in instance.settings.get("log_destination", "").split(","))
    return [name for name in dict.fromkeys(names) if name not in {"", JOURNAL}]
