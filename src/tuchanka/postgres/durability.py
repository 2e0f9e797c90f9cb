"""Finds the settings of a running server that let a synchronous instance lose acknowledged commits. Pure."""

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from tuchanka.base.findings import Finding
from tuchanka.postgres.effective import GUARDED
from tuchanka.postgres.readiness import Facts

RELOAD = "'select pg_reload_conf()' on that server"


def find_unsafe_settings(server: Facts, accepted: Collection[str] = ()) -> Iterator[Finding]:
    """Yield a finding for each setting that can lose acknowledged commits, except ``accepted`` parameters.

    The settings of roles, databases and subscriptions are replicated, so they are reported for the primary only.
    """
    in_files = (server.files or {}).get("durability_in_files", ())
    reported = set()
    for setting in (*in_files, *server.durability):
        name, target = setting["name"], _format_target(setting)
        value = GUARDED[name].read(setting["value"])
        loss = GUARDED[name].losses.get(value or "")
        if loss is None or name in accepted or (name, target) in reported:
            continue
        if target and server.in_recovery:
            continue
        reported.add((name, target))
        scope = "every role" if target == "role all" else f"the {target or 'whole server'}"
        hint = f"run 'alter {target} reset {name}', then reconnect the clients" if target else _advise_reset(setting)
        yield Finding("durability", f"has {name} = {value} for {scope} ({loss.consequence})", hint)
    if "synchronous_commit" not in accepted and not server.in_recovery:
        yield from _find_unsafe_subscriptions(server)


def _find_unsafe_subscriptions(server: Facts) -> Iterator[Finding]:
    """Yield the subscriptions with an unsafe ``synchronous_commit``; each has its own, ``off`` by default."""
    guarded = GUARDED["synchronous_commit"]
    for subscription in server.subscriptions:
        name, database, value = subscription["name"], subscription["database"], guarded.read(subscription["value"])
        if value in guarded.losses:
            yield Finding(
                "durability",
                f"has synchronous_commit = {value} for the subscription {name} in the database {database} (it "
                "confirms rows before they are on a standby's disk, and its publisher does not send them again)",
                f"run 'alter subscription {name} set (synchronous_commit = on)' in the database {database}",
            )


def _format_target(setting: Mapping[str, Any]) -> str:
    """Return the object of the ALTER statement that made a setting; empty for a setting of the server."""
    if setting["source"] != "catalog":
        return ""
    role, database = setting["role"], setting["database"]
    if role and database:
        return f"role {role} in database {database}"
    return f"database {database}" if database else f"role {role or 'all'}"


def _advise_reset(setting: Mapping[str, Any]) -> str:
    """Return how to remove a setting of the server; only privileged roles see its file."""
    reset, file = f"run 'alter system reset {setting['name']}'", setting["file"]
    if setting["source"] == "command line":
        return "remove it from the server's command line, and restart the server"
    if not file:
        return f"{reset} or remove it from postgresql.conf, then run {RELOAD}"
    if file.endswith("/postgresql.auto.conf"):
        return f"{reset} and {RELOAD}"
    return f"remove it from {file} (under Patroni, with 'patronictl edit-config'), then run {RELOAD}"
