"""Decides which of a single server's settings the cluster keeps, and words the changes. Pure."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.manage.apply.planning.compare import mask_secrets
from tuchanka.manage.apply.planning.server import PERSONAL, Setting
from tuchanka.postgres.config import SECRET_PARAMETER
from tuchanka.postgres.known import amount
from tuchanka.postgres.single_server import CERTIFICATE_FILES, SingleServer, list_other_sockets
from tuchanka.postgres.sizing import SLOT_BOUND, UNSIZED
from tuchanka.postgres.standalone import has_former_certificate
from tuchanka.topology.inheritance import FOR_REWIND, OF_ARCHIVE, list_own_settings
from tuchanka.topology.instance import Instance
from tuchanka.topology.single_server import Inheritance
from tuchanka.topology.values import controlled

OF_APPLICATIONS = OF_ARCHIVE | {"client_min_messages", "log_timezone", "search_path", "timezone"}
"""No topology may set these parameters, but clients or backups rely on the server's values."""
OF_LAYOUT = frozenset(
    {"cluster_name", "config_file", "data_directory", "external_pid_file", "hba_file", "ident_file", "port"}
)
MINIMUMS = {
    "max_active_replication_origins": 20,
    "max_logical_replication_workers": 16,
    "max_replication_slots": 20,
    "wal_keep_size": 256,
}
"""The cluster's own values, which replace lower values; sizes are in MB."""
REASONS = {
    "authentication_timeout": "a silent client must not delay a stop",
    "lc_messages": "the cluster reads its messages",
    "listen_addresses": "standbys and VIPs need it; see the instance's listen_addresses",
    "log_destination": "the cluster reads the journal",
    "password_encryption": "the cluster's roles use SCRAM; existing passwords stay valid",
    "ssl": "replication is encrypted",
    "synchronous_standby_names": "see the instance's synchronous",
    "wal_level": "moves and upgrades use logical replication",
    "wal_sender_timeout": "a lost standby must be noticed; subscribers get 60 s",
    FOR_REWIND: "pg_rewind needs it",
    SLOT_BOUND: "a lost standby must not fill the disk; this also limits the existing slots",
}
"""Why the cluster changes these parameters."""


@dataclass(frozen=True, slots=True)
class SettingChange:
    """A parameter that has another value after the hand-over."""

    name: str
    current: str
    becomes: str
    reason: str


def derive_inheritance(server: SingleServer, instance: Instance, *, needs_hints: bool) -> Inheritance:
    """Return the settings, rules, slots and packages that an instance inherits from a standalone server.

    Values are raised to the cluster's minimums. ``needs_hints`` says that the stack turns ``wal_log_hints`` on.
    """
    settings = {name: server.running[name] for name in UNSIZED}  # nothing is sized anew
    settings |= {name: value for name, value in server.configured.items() if _is_kept(server, name)}
    for name, least in MINIMUMS.items():
        inherited = amount(settings.get(name, "0"), "MB" if name == "wal_keep_size" else "", whole=True)
        if name == "max_replication_slots" and inherited + 2 * len(instance.nodes) > least:
            settings[name] = str(int(inherited) + 2 * len(instance.nodes))
        elif inherited <= least:
            settings.pop(name, None)
    # A higher value would stop every replica, also one that is away or reads an archive.
    for name in ("max_wal_senders", "max_worker_processes"):
        if amount(settings.get(name, "0"), "", whole=True) <= int(server.running[name]):
            settings[name] = server.running[name]
    if needs_hints or server.running["data_checksums"] == "off":
        settings[FOR_REWIND] = "on"
    if others := list_other_sockets(server.configured):
        settings["unix_socket_directories"] = ",".join((PG_SOCKETS, *others))
    if server.running["logging_collector"] == "on":
        settings |= {name: server.running[name] for name in ("log_directory", "log_filename")}
    packages = {
        re.sub(rf"(-|_|sql){server.version}\b", r"\1{}", name, count=1) for name in server.needs.values() if name
    }
    return Inheritance(
        server.name,
        server.version,
        dict(sorted(settings.items())),
        server.hba,
        server.ident,
        tuple(slot.name for slot in server.slots if not slot.plugin),
        tuple(sorted(packages)),
        server.running["hba_file"],
        server.configured.get("wal_level", "replica").lower(),
    )


def _is_kept(server: SingleServer, name: str) -> bool:
    """Say whether the cluster inherits this parameter from the single server's configuration."""
    if name in {"ssl", "ssl_cert_file", "ssl_key_file"} and has_former_certificate(server.running):
        return False
    if name == "ssl" or name in CERTIFICATE_FILES:
        return server.running["ssl"] == "on"
    if name == SLOT_BOUND:
        return server.running[name] != "-1"
    return name in OF_APPLICATIONS or not (controlled(name) or name in {"authentication_timeout", "lc_messages"})


def list_overruled(server: SingleServer, instance: Instance) -> list[str]:
    """Return the parameters that must leave postgresql.auto.conf, where they would override the cluster's values."""
    return [
        name
        for name, value in server.altered.items()
        if instance.settings.get(name) != value or name == "log_destination"  # the cluster adds the journal
    ]


def list_changes(server: SingleServer, instance: Instance, rendered: Mapping[str, str]) -> Iterator[SettingChange]:
    """Yield every parameter that gets another value than the server runs with, except its files' locations."""
    topology_settings = list_own_settings(instance)
    for name in sorted({*server.configured, *rendered} - OF_LAYOUT - {"unix_socket_directories"}):
        configured, becomes = server.configured.get(name), rendered.get(name)
        setting = Setting(name, *server.rows.get(name, [""]))
        is_kept = setting.means_the_same(configured, becomes)
        is_visible = name in server.rows and setting.source not in PERSONAL
        if setting.runs_with(becomes) if is_visible else is_kept:
            continue
        reason = REASONS.get(name, "the cluster needs this value" if name in MINIMUMS else "the cluster sets it")
        if name in topology_settings:
            reason = "the topology sets it"
        elif is_kept:
            reason = "the server's own files have this value already"
        current = server.running[name] if is_visible else configured or ""
        yield SettingChange(
            name, _mask(name, current), "the default" if becomes is None else _mask(name, becomes), reason
        )


def _mask(name: str, value: str) -> str:
    """Return a parameter's value for display: ``*`` if the parameter may hold a secret, else with secrets masked."""
    is_secret = name.endswith(("_conninfo", "_command")) or SECRET_PARAMETER.search(name)
    return "*" if value and is_secret else mask_secrets(value)
