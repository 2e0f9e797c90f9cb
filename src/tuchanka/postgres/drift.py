"""Finds the settings that a failover would change, because ALTER SYSTEM is not replicated. Pure."""

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from tuchanka.base.findings import Finding
from tuchanka.postgres.readiness import Facts

OF_ROLE = frozenset(
    {"primary_conninfo", "primary_slot_name", "synchronous_standby_names", "synchronized_standby_slots"}
    | {"cluster_name", "data_directory", "external_pid_file", "hba_file", "ident_file", "recovery_min_apply_delay"}
)
"""Parameters that differ by design; other checks find their harmful values."""
OF_NODE = frozenset({"listen_addresses", "ssl_cert_file", "ssl_key_file"})
"""Parameters that may have another value on each node, as long as each node has one."""


def find_drift(standby: Facts, primary: Facts, accepted: Collection[str] = ()) -> Iterator[Finding]:
    """Yield each parameter that ALTER SYSTEM has set on either server, and whose value differs on the other."""
    of_standby, of_primary = ((server.files or {}).get("settings") for server in (standby, primary))
    if of_standby is None or of_primary is None:
        return
    for name in sorted({*of_standby, *of_primary} - OF_ROLE - {*map(str.lower, accepted)}):
        local, remote = of_standby.get(name, {}), of_primary.get(name, {})
        altered = [who for who, setting in (("this node", local), ("the primary", remote)) if setting.get("altered")]
        if not altered or name.startswith("recovery_target") or (name in OF_NODE and len(altered) == 2):
            continue
        if (local.get("value"), local.get("digest")) != (remote.get("value"), remote.get("digest")):
            yield Finding(
                "drift",
                f"would change {name} in a failover{_format_values(remote, local)}, because of ALTER SYSTEM on "
                + " and ".join(altered),
                "set it in the topology and reset it on the nodes, or set the same value on every node; if the "
                "difference is intended, list the parameter in the instance's 'accept'",
            )


def _format_values(before: Mapping[str, Any], after: Mapping[str, Any]) -> str:
    """Return " from X to Y" for a setting; empty for a string, which may be secret and is sent as a digest."""
    if before.get("digest") or after.get("digest"):
        return ""
    return f" from {before.get('value', 'the default')} to {after.get('value', 'the default')}"
