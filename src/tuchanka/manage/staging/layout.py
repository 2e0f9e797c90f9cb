"""The directories, configuration and unit of a staging copy. Pure.

A refresh fills the generation that is not in use. The unit's file says which generation serves.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import ip_network

from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.sizes import size
from tuchanka.base.system_paths import PATHS
from tuchanka.machines.systems.system import UNITS
from tuchanka.manage.staging.logins import narrow_rules
from tuchanka.node.archive import apart
from tuchanka.node.archive.restore import RESERVE_BYTES
from tuchanka.postgres import standalone
from tuchanka.postgres.config import list_secret_settings
from tuchanka.postgres.proxy_access import list_client_rules
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology
from tuchanka.topology.values import controlled

GENERATIONS = ("a", "b")
SECRETS = "/run/staging-secrets"
OF_MACHINE = re.compile(
    r"include|ssl|krb_|huge_page|shared_buffers|logging_collector|log_(destination|directory|error_verbosity)|lc_messages"
    r"|wal_keep_size"
)
"""How the parameters begin that depend on production's machines."""
OF_APPLICATIONS = frozenset({"timezone", "log_timezone", "search_path", "wal_level", "password_encryption"})
CLOSED_HBA = "local all postgres peer\n"
"""The only rule until the user's script has succeeded."""
UNIT = """\
[Unit]
Description=Staging copy of {source}
After=network.target
RequiresMountsFor={data}

[Service]
Type=notify
User=postgres
# ALTER SYSTEM can't override these options.
ExecStart={programs}/postgres -D {config} {switches}
ExecReload=/bin/kill -HUP $MAINPID
KillMode=mixed
KillSignal=SIGINT
TimeoutSec=infinity
OOMPolicy=continue
TasksMax=infinity
{confinement}
TemporaryFileSystem={secrets}:ro

[Install]
WantedBy=multi-user.target
"""


@dataclass(frozen=True, slots=True)
class StagingCopy:
    """The copy of a ``deployment``'s instance on the SSH ``host``; any ``networks`` replace production's rules."""

    deployment: str
    instance: Instance
    host: str
    port: int
    directory: str
    networks: tuple[str, ...]
    version: int = 0
    """The major version of the backup, once that is known."""
    databases: tuple[str, ...] = ()
    """The databases that the copy is limited to; without any, it has all."""

    @property
    def source(self) -> str:
        """The text "DEPLOYMENT/INSTANCE", which names what this staging copy is a copy of."""
        return f"{self.deployment}/{self.instance.name}"

    @property
    def marker(self) -> str:
        """The path of the symlink that marks the directory as a staging copy's; nothing is deleted without it."""
        return f"{self.directory}/staging-copy-of"

    @property
    def script(self) -> str:
        """The path of the user's SQL script, which runs in each refreshed staging copy before clients may connect."""
        return f"{self.directory}/staging.sql"

    @property
    def databases_file(self) -> str:
        """The path of the JSON list of the chosen databases, so that a refresh without the option adds no others."""
        return f"{self.directory}/databases.json"

    @property
    def passwords_file(self) -> str:
        """The path of the JSON object with the passwords that the declared roles have in the copy."""
        return f"{self.directory}/passwords.json"

    @property
    def name(self) -> str:
        """The name of the copy on its host."""
        return f"staging-{self.deployment}-{self.instance.name}"

    @property
    def unit_file(self) -> str:
        """The path of the staging copy's systemd unit."""
        return f"{UNITS}/{self.name}.service"

    @property
    def secrets(self) -> str:
        """The directory that has the archive's secrets during a refresh."""
        return f"{SECRETS}/{self.name}"

    def locate(self, generation: str) -> InstancePaths:
        """Return the paths of ``generation``, one of the two subdirectories between which refreshes alternate."""
        directories = {name: f"{self.directory}/{generation}/{name}" for name in ("data", "config")}
        return InstancePaths(self.version or self.instance.postgresql, f"{self.name}.{generation}", found=directories)


def describe_copy(
    deployment: str, instance: Instance, host: str, port: int | None, directory: str, networks: tuple[str, ...]
) -> StagingCopy:
    """Return the staging copy that the user's options describe; raise ``InputError`` if an option is invalid."""
    if not re.fullmatch(r"\w[\w.@:-]*", host, re.ASCII):
        raise InputError(f"{host!r} is not an SSH host", hint="pass the name by which ssh reaches the server")
    directory = directory or f"{PATHS.home}/staging/{deployment}-{instance.name}"
    if not re.fullmatch(r"(/\w[\w.-]*){2,}/?", directory, re.ASCII):
        hint = "pass an absolute path without special characters, such as /srv/staging/shop"
        raise InputError(f"{directory!r} can't hold a copy", where="--directory", hint=hint)
    try:
        allowed = tuple(str(ip_network(network)) for network in networks)
    except ValueError as error:
        raise InputError(str(error), where="--allow", hint="pass a network such as 10.1.0.0/16") from error
    return StagingCopy(deployment, instance, host, port or instance.port, directory.rstrip("/"), allowed)


def find_serving_generation(copy: StagingCopy, facts: Mapping[str, str]) -> str:
    """Return which of a staging copy's two alternating directories its unit runs, or "" if it has no unit.

    ``facts`` are the host's command outputs from ``host.read_facts``.

    Raises:
        DeploymentError: the host, the directory or the unit is not this copy's.
    """
    if facts["deployed"]:
        hint = (
            "choose a server outside every deployment, or use 'tuchanka archive restore INSTANCE --aside NODE:PORT'"
        )
        raise DeploymentError("is a machine of a deployment", where=copy.host, hint=hint, code="other-deployment")
    if facts["entries"] and facts["marker"] != copy.source:
        what, hint = (
            f"{copy.directory} has other files than a staging copy of {copy.source}",
            "pass another --directory",
        )
        raise DeploymentError(what, where=copy.host, hint=hint, code="directory-not-empty")
    for generation in GENERATIONS:
        if f" -D {copy.locate(generation).config} " in facts["unit"]:
            return generation
    if facts["unit"]:
        what, hint = f"{copy.unit_file} runs a server outside {copy.directory}", "pass the same --directory as before"
        raise DeploymentError(what, where=copy.host, hint=hint, code="foreign-data")
    return ""


def has_space_for_both(copy: StagingCopy, needed: int, free: int, used: int) -> bool:
    """Say whether a new copy fits beside the ``used`` bytes of the old; refuse a copy that never fits."""
    if free + used < needed + RESERVE_BYTES:
        what = (
            f"the backup needs {size(needed + RESERVE_BYTES)}, but {copy.directory} has space for {size(free + used)}"
        )
        raise DeploymentError(what, where=copy.host, hint="free disk space, or pass --directory", code="no-space")
    return free >= needed + RESERVE_BYTES


def select_settings(text: str) -> str:
    """Return the part of a production configuration that a copy takes over: none of its secrets, files or peers."""
    settings = standalone.drop_cluster_settings(dict(standalone.parse_assignments(text)))
    dropped = {*filter(controlled, settings), *filter(OF_MACHINE.match, settings), *list_secret_settings(settings)}
    dropped -= OF_APPLICATIONS
    return standalone.render_settings({name: value for name, value in settings.items() if name not in dropped})


def select_recovery_settings(text: str) -> str:
    """Return what pgBackRest has added to postgresql.auto.conf."""
    settings = standalone.parse_assignments(text)
    return standalone.render_settings(
        {name: value for name, value in settings if name.startswith(("recovery_target", "restore_"))}
    )


def render_conf(copy: StagingCopy, paths: InstancePaths, production: str, port: int, *, serves: bool) -> str:
    """Return a staging copy's postgresql.conf, derived from the text of ``production``'s.

    It is for serving clients if ``serves`` is set, and otherwise for the WAL replay before that.
    """
    defaults = {
        "listen_addresses": "*",
        "ssl": "on",
        "ssl_cert_file": f"{copy.directory}/server.crt",
        "ssl_key_file": f"{copy.directory}/server.key",
        "include_if_exists": f"{copy.directory}/staging.conf",
    }
    fixed = {"data_directory": paths.data, "port": str(port), "unix_socket_directories": paths.sockets, **apart.ALONE}
    if not serves:
        fixed |= {"hot_standby": "off", "lc_messages": "C", "logging_collector": "off", "log_destination": "stderr"}
        fixed |= {"event_triggers": "off"} if paths.version >= 17 else {}
        fixed |= {"vacuum_defer_cleanup_age": "0"} if paths.version < 16 else {}
    heading = f"# A refresh replaces this file. Put your own settings in {copy.directory}/staging.conf.\n"
    return heading + select_settings(production) + standalone.render_settings(defaults | fixed)


def render_hba(copy: StagingCopy, topology: Topology) -> str:
    """Return pg_hba.conf, which admits the copy's ``networks``, or else at most production's clients."""
    allowed = [f"hostssl all all {network} scram-sha-256" for network in copy.networks]
    rules = allowed or narrow_rules(list_client_rules(topology, copy.instance))
    return "".join(f"{rule}\n" for rule in ("local all all peer", *rules))


def render_unit(copy: StagingCopy, paths: InstancePaths) -> str:
    """Return the unit of a server that runs no jobs, opens no connection, and writes only to its own directories."""
    return UNIT.format(
        source=copy.source,
        secrets=SECRETS,
        data=paths.data,
        config=paths.config,
        programs=paths.programs,
        switches=" ".join(f"--{name}={value}" for name, value in apart.ALONE.items()),
        confinement="\n".join(f"{name}={value}" for name, value in apart.list_confinement(paths).items()),
    )
