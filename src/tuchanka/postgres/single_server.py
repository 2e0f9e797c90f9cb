"""Reads a running PostgreSQL server that belongs to no cluster. Nothing is changed.

Its configuration may contain secrets, so the answers bypass the log.
"""

import json
import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from tuchanka.base.connections import RESET_LOGGING, RESET_TIMEOUTS
from tuchanka.base.directories import belongs_to_postgres, parent_of
from tuchanka.base.errors import DeploymentError
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.runner import Runner
from tuchanka.base.sections import read_sections, side_by_side
from tuchanka.base.system_paths import PATHS
from tuchanka.machines.providers.machine import Executor
from tuchanka.machines.systems.system import System
from tuchanka.node.postgres.psql import ANSWER_S, command
from tuchanka.node.postgres.replicator import why_not_in
from tuchanka.node.postgres.streaming import STREAMS
from tuchanka.postgres.dependencies import Dependency, read_port_inventory
from tuchanka.topology.inheritance import split_list

MARK = "tuchanka"
"""The comment on the cluster's roles, and at the end of the lines in pg_hba.conf, that ``apply`` adds."""
OF_SERVER = f"""\
{RESET_TIMEOUTS}
{RESET_LOGGING}
reset default_transaction_isolation;
select json_build_object(
 'in_recovery', pg_is_in_recovery(),
 'running', (select json_object_agg(lower(name), current_setting(name)) from pg_settings),
 'lines', array(select json_build_array(lower(name), setting, sourcefile) from pg_file_settings
   where name is not null and setting is not null order by seqno),
 'options', (select coalesce(json_object_agg(lower(name), current_setting(name)), '{{}}') from pg_settings
   where source = 'command line'),
 'errors', array(select concat_ws(':', sourcefile, sourceline) from pg_file_settings wrong
     where error is not null and sourcefile is not null
     and not exists (select from pg_settings where name = wrong.name and pending_restart)
   union all select concat_ws(':', current_setting('hba_file'), line_number) from pg_hba_file_rules
     where error is not null),
 'directories', (select json_object_agg(name, setting) from pg_config),
 'databases', array(select datname from pg_database where datallowconn order by 1),
 'roles', array(select rolname from pg_roles where shobj_description(oid, 'pg_authid') is distinct from '{MARK}'),
 'tablespaces', array(select pg_tablespace_location(oid) from pg_tablespace order by 1),
 'senders', (select count(*) from pg_stat_replication
   where shobj_description(usesysid, 'pg_authid') is distinct from '{MARK}'),
 'system', (select system_identifier::text from pg_control_system()),
 'is_streaming', {STREAMS},
 'rows', (select json_object_agg(lower(name), json_build_array(coalesce(reset_val, ''), vartype, coalesce(unit, ''),
   context, source, coalesce(boot_val, ''))) from pg_settings),
 'slots', array(select json_build_array(slot_name, coalesce(plugin, ''), coalesce(pg_wal_lsn_diff(
     case when not pg_is_in_recovery() then pg_current_wal_lsn() end, restart_lsn), 0)::bigint,
     to_jsonb(slot) @> '{{"failover": true}}')
   from pg_replication_slots slot where not temporary order by slot_name));
"""  # noqa: S608 - of constants
CERTIFICATE_FILES = ("ssl_cert_file", "ssl_key_file", "ssl_ca_file", "ssl_crl_file", "ssl_dh_params_file")
LOCKS = (
    f'for lock in {PG_SOCKETS}/.s.PGSQL.*.lock; do [ ! -e "/proc/$(head -n 1 "$lock")/cwd" ] || echo "$lock"; done'
)


@dataclass(frozen=True, slots=True)
class Slot:
    """A replication slot; a physical slot has no ``plugin``. It keeps so many bytes of WAL."""

    name: str
    plugin: str
    kept_bytes: int
    failover: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class SingleServer:
    """What a server has told of itself.

    ``running`` has every parameter as ``SHOW`` prints it, ``configured`` those of the files and the command line, and
    ``altered`` those of ``ALTER SYSTEM``. ``needs`` maps each other file that the data or the configuration uses to
    its package, or to an empty string. ``roles`` lacks those that ``apply`` has created.
    ``wal`` is the target of ``pg_wal`` if that is a link; ``is_fixed``: postgres can't rename the data directory.
    ``rows`` are those of pg_settings. ``dependents`` are the units and files that use the server's ``name``.
    """

    in_recovery: bool
    running: Mapping[str, str]
    configured: Mapping[str, str]
    altered: Mapping[str, str]
    errors: tuple[str, ...]
    hba: tuple[str, ...]
    ident: tuple[str, ...]
    databases: tuple[str, ...]
    roles: tuple[str, ...]
    tablespaces: tuple[str, ...]
    slots: tuple[Slot, ...]
    senders: int
    extensions: tuple[str, ...]
    locales: tuple[str, ...]
    has_icu: bool
    needs: Mapping[str, str]
    wal: str
    is_fixed: bool
    environment: tuple[str, ...]
    system: str
    is_streaming: bool
    rows: Mapping[str, Sequence[str]]
    dependents: tuple[str, ...]
    unit: str = ""

    @property
    def version(self) -> int:
        """The major version."""
        return int(self.running["server_version_num"]) // 10000

    @property
    def data(self) -> str:
        """The data directory."""
        return self.running["data_directory"].rstrip("/")

    @property
    def application_name(self) -> str:
        """The name under which the server streams as a replica."""
        found = re.search(r"\bapplication_name\s*=\s*'?([^\s'&]+)", self.running["primary_conninfo"])
        return found[1] if found else self.running["cluster_name"] or "walreceiver"

    @property
    def name(self) -> str:
        """The system's name for the server, or the name of its ``unit``; empty if the system doesn't manage it."""
        pattern = rf"{PATHS.config}/{self.version}/([\w.-]+)/postgresql\.conf"
        found = re.fullmatch(pattern, self.running["config_file"], re.ASCII)
        if self.unit:
            return self.unit if self.running["config_file"] == f"{self.data}/postgresql.conf" else ""
        return found[1] if found else ""


async def find_ports(machine: Executor) -> list[int]:
    """Return the ports of the servers that have a socket in the usual directory."""
    locks = (await machine.run(["sh", "-c", LOCKS], check=False)).stdout
    return sorted(map(int, re.findall(r"\.(\d+)\.lock$", locks, re.MULTILINE)))


async def read_single_server(system: System, machine: Executor, port: int) -> SingleServer:
    """Read the server on a port; raise ``DeploymentError`` if no server lets the user postgres in there."""
    (told,) = await _ask(machine, port, OF_SERVER)
    running = told["running"]
    configured = {name: value for name, value, _ in told["lines"]} | told["options"]
    slots = tuple(Slot(*row) for row in told["slots"])
    inventory = await read_port_inventory(machine, port, told["directories"]["BINDIR"])
    if inventory.unknown:
        hint = "check that the user postgres can connect to every database"
        raise DeploymentError(inventory.unknown, where=machine.name, hint=hint)
    used = inventory.dependencies
    shown = await _look_at_files(system, machine, running)
    return SingleServer(
        in_recovery=told["in_recovery"],
        running=running,
        configured=configured,
        altered={name: value for name, value, file in told["lines"] if file.endswith("/postgresql.auto.conf")},
        errors=tuple(told["errors"]),
        hba=read_rules(await read_as_postgres(machine, running["hba_file"])),
        ident=read_rules(await read_as_postgres(machine, running["ident_file"])),
        databases=tuple(told["databases"]),
        roles=tuple(told["roles"]),
        tablespaces=tuple(location for location in told["tablespaces"] if location.startswith("/")),
        slots=slots,
        senders=told["senders"],
        extensions=tuple(sorted({own.name.partition("--")[0] for own in used if own.kind == "extension"})),
        locales=tuple(sorted(own.name for own in used if own.kind == "locale")),
        has_icu=any(own.kind == "icu" for own in used),
        needs=await find_packages(system, machine, (own for own in used if own.user != "timezone")),
        wal=shown["wal"].rstrip("/"),
        is_fixed=bool(shown["fixed"]),
        environment=tuple(shown["environment"].split()),
        system=told["system"],
        is_streaming=told["is_streaming"],
        rows=told["rows"],
        dependents=tuple(sorted({*shown["dependents"].splitlines()})),
        unit=shown["unit"],
    )


async def read_as_postgres(machine: Executor, path: str) -> str:
    """Return a text file that the server's configuration names; root would read more than postgres may.

    Raises:
        DeploymentError: postgres can't read it.
    """
    status, content, _ = await machine.execute(["cat", "--", path], b"", "postgres", ANSWER_S)
    if status:
        raise DeploymentError(f"postgres can't read {path}", where=machine.name, hint="correct the server's settings")
    return content.decode(errors="replace")


async def _ask(machine: Executor, port: int, statements: str) -> list[Any]:
    status, answer, complaint = await machine.execute(command(port), statements.encode(), "postgres", 2 * ANSWER_S)
    if status:
        said = complaint.decode(errors="replace")
        why = why_not_in(said) or said.strip().rpartition("\n")[2]
        hint = f"start the server, and check that 'psql -h {PG_SOCKETS} -p {port}' works for the user postgres"
        raise DeploymentError(f"can't read the server on port {port}: {why}", where=machine.name, hint=hint)
    return [json.loads(line) for line in answer.decode().split("\n") if line]


async def _look_at_files(system: System, machine: Executor, running: Mapping[str, str]) -> dict[str, str]:
    data, config = shlex.quote(running["data_directory"]), shlex.quote(running["config_file"].rpartition("/")[0])
    parent = parent_of(running["data_directory"].rstrip("/"))
    is_given = belongs_to_postgres(f"{parent}/")  # by the installation
    may_rename = "true" if is_given else f"runuser -u postgres -- test -w {shlex.quote(parent)}"
    sections = {
        "wal": f"test -L {data}/pg_wal && readlink {data}/pg_wal",
        "fixed": f"{{ test -L {data} || mountpoint -q {data} || ! {may_rename}; }} && echo fixed",
        "environment": rf"sed -n 's/^\s*\(\w\+\)\s*=.*/\1/p' {config}/environment",
        "unit": shlex.join(["sh", "-c", system.commands.find_server_unit, "unit", running["data_directory"]]),
        "dependents": shlex.join(
            ["sh", "-c", system.commands.find_dependents, "find", "", *running["config_file"].split("/")[-3:-1]]
        ),
    }
    done = await machine.run(["sh"], stdin=side_by_side(sections).encode(), timeout=ANSWER_S)
    return dict.fromkeys(sections, "") | read_sections(done.stdout)


async def find_packages(system: System, machine: Runner, dependencies: Iterable[Dependency]) -> dict[str, str]:
    """Return the path of each dependency that is a file → the package that has brought it, or an empty string."""
    paths = sorted({dependency.path for dependency in dependencies if dependency.path.startswith("/")})
    script = f'for path; do echo "$([ -d "$path" ] || {system.commands.find_package})"; done'
    done = await machine.run(["sh", "-c", script, "packages", *paths], timeout=2 * ANSWER_S)
    return dict(zip(paths, done.stdout.splitlines(), strict=True))


def list_other_sockets(settings: Mapping[str, str]) -> list[str]:
    """Return the directories of ``unix_socket_directories`` other than the distribution's. Pure."""
    directories = (path.rstrip("/") for path in split_list(settings.get("unix_socket_directories", "")))
    return [path for path in directories if path.removeprefix("/var") != PG_SOCKETS]


def read_rules(text: str) -> tuple[str, ...]:
    """Return the rules of pg_hba.conf or pg_ident.conf, one to a line, without those of ``apply``. Pure."""
    lines = (line.strip() for line in re.sub(r"\\\r?\n", "", text).split("\n"))
    return tuple(line for line in lines if line and not line.startswith("#") and not line.endswith(f"# {MARK}"))
