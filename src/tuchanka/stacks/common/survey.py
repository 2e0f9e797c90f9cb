"""The questions to the servers of an existing cluster of any stack, and the reading of their answers. Pure."""

import json
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Interface
from posixpath import join, normpath
from typing import Any, Literal

from tuchanka.base.connections import RESET_LOGGING, format_conninfo
from tuchanka.base.errors import DeploymentError, Problem
from tuchanka.base.sections import knock, limited
from tuchanka.node.postgres.psql import as_account, skip_to_json
from tuchanka.node.slots.timeouts import SERVER_TIMEOUT_MS
from tuchanka.topology.values import SECRET_NAME, is_setting

Table = dict[str, Any]
ASK_S = 15
SECTIONS = {"name": "uname -n", "user": "id -un", "addresses": "ip -4 -oneline address show scope global"}
"""Section → the shell command that shows it, on any server."""
# Through a socket the settings of TCP show as 0.
SQL = f"""
{RESET_LOGGING}
select json_build_object(
 'primary', not pg_is_in_recovery(),
 'standbys', array(select application_name from pg_stat_replication),
 'locale', (select datcollate from pg_database where datname = 'template1'),
 'values', (select json_object_agg(lower(name), case name when 'wal_sender_timeout' then {SERVER_TIMEOUT_MS}::text
    else setting end) from pg_settings where name in ('TimeZone', 'archive_mode',
    'wal_sender_timeout', 'wal_receiver_timeout', 'wal_retrieve_retry_interval', 'synchronous_standby_names')),
 'settings', (select json_object_agg(lower(name),
    case when name ~ '^tcp_' then reset_val else current_setting(name) end order by lower(name)) from pg_settings
    where source in ('configuration file', 'command line') and reset_val is distinct from boot_val
    and name !~ '{SECRET_NAME}'))
"""  # noqa: S608 - of constants
OLDEST, NEWEST = 13, 19
"""The major versions of PostgreSQL that a topology can have."""
FILES = "files"
"""The section that only a host has which stands for files, not for a server."""
USED, DIFFERING = "used files", "differing files"
"""Sections of such a host: the files that were read, and those that contradict another node's file."""
PLACEHOLDERS = IPv4Address("192.0.2.0")
"""The addresses after this one, which are reserved for documentation, stand for those that files don't have."""
SYNCHRONOUS = re.compile(r"\s*(?:(first|any)\s+)?(\d+)\s*\(", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Host:
    """A server, by what SSH calls it, and section → what it has shown."""

    ssh: str
    shown: Mapping[str, str]

    def __getitem__(self, section: str) -> str:
        """Return the output of the named survey command on this host; empty if there is none."""
        return self.shown.get(section, "")

    @property
    def interfaces(self) -> tuple[IPv4Interface, ...]:
        """The host's IPv4 addresses with their networks, from the output of ``ip address``."""
        return tuple(map(IPv4Interface, re.findall(r"\binet ([\d./]+)", self["addresses"])))

    def has(self, address: str) -> bool:
        """Say whether one of the host's interfaces has this IPv4 address."""
        return any(str(interface.ip) == address for interface in self.interfaces)

    def resolve(self, name: str) -> str:
        """Return the IPv4 address to which this host resolved a name in the survey; empty if it could not."""
        return name if re.fullmatch(r"[\d.]+", name) else self[f"resolve {name}"].partition(" ")[0]

    def server(self, instance: str) -> Table:
        """Return the host's PostgreSQL role and settings for an instance; empty if the server did not answer."""
        text = skip_to_json(self[f"postgres {instance}"])
        return dict(json.loads(text)) if text.endswith("}") else {}


@dataclass(frozen=True, slots=True)
class Member:
    """A node: its name in the topology and in its stack, its address, and what it has shown, if it was asked."""

    name: str
    known_as: str
    address: str
    host: Host | None


class Unseen(str):
    """A note on something that the survey could not read; with such a note, an adoption is not whole."""

    __slots__ = ()


def note_unseen(what: str) -> Unseen:
    """Return the note that the survey could not read something."""
    return Unseen(f"not seen: {what}")


def report_risk(what: str, hint: str, severity: Literal["error", "warning"] = "error") -> Problem:
    """Return a problem found on an existing cluster's servers, which belongs to no key of the topology file.

    The severity "error" means that a failover would fail, or do harm.
    """
    return Problem("", what, hint, severity)


@dataclass(slots=True)
class Account:
    """A cluster in the words of a topology, as a stack fills it in.

    ``cluster`` and ``top`` are keys of the cluster's table and of the file. ``notes`` is what these can't say.
    ``unknown`` is what affects a failover and is not understood. ``no_failover`` maps a node to why its loss ends the
    service.
    """

    members: Sequence[Member]
    cluster: Table = field(default_factory=dict)
    top: Table = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    risks: list[Problem] = field(default_factory=list)
    unknown: list[str] = field(default_factory=list)
    no_failover: dict[str, str] = field(default_factory=dict)
    files: Host | None = None

    @property
    def hosts(self) -> dict[str, Host]:
        """Node name → the host with its survey output, for the nodes that were surveyed."""
        return {member.name: member.host for member in self.members if member.host}

    def node(self, known_as: str) -> str | None:
        """Return the topology's name of the node that the stack calls ``known_as``; ``None`` if there is none."""
        return next((member.name for member in self.members if member.known_as == known_as), None)


def plain_name(text: str, taken: Iterable[str] = (), joint: str = "-") -> str:
    """Return the nearest name that a topology accepts, and that isn't taken."""
    name = re.sub(r"[^a-z0-9]+", joint, text.lower()).strip(joint)
    name = (name if name[:1].isalpha() else f"pg{name}")[:28].rstrip(joint)
    used = set(taken)
    choices = (name, *(f"{name}{joint}{number + 2}" for number in range(len(used))))
    return next(choice for choice in choices if choice not in used)


def begin_account(places: Mapping[str, str], hosts: Sequence[Host]) -> Account:
    """Start the description of an existing cluster with its nodes, from what the surveyed ``hosts`` have shown.

    ``places`` maps the failover manager's node names to host names or addresses. A host may stand for a set of
    configuration files; missing addresses and contradicting files are then noted.
    """
    files = next((host for host in hosts if host[FILES]), None)
    account = Account(members_of(places, hosts), files=files)
    if lacking := [place for place in places.values() if files and not address_of(place, hosts)]:
        account.notes.append(f"the files have no address of {', '.join(lacking)}; the addresses are placeholders")
    for name in files[DIFFERING].splitlines() if files else ():
        account.unknown.append(f"{name} differs from the same file of another node")
    return account


def address_of(name: str, hosts: Iterable[Host]) -> str:
    """Return the first address other than loopback to which a host resolves the name; empty if there is none."""
    known = filter(None, (host.resolve(name) for host in hosts))
    return next((address for address in known if not IPv4Address(address).is_loopback), "")


def members_of(places: Mapping[str, str], hosts: Sequence[Host]) -> list[Member]:
    """Return an existing cluster's nodes, each with a topology name, its address, and its surveyed host if any.

    ``places`` maps the failover manager's node names to the host names or addresses in its configuration.

    Raises:
        DeploymentError: one has no IPv4 address.
    """
    members: list[Member] = []
    for known_as, place in places.items():
        address, short = address_of(place, hosts), known_as.partition(".")[0]
        named = (host for host in hosts if host["name"].partition(".")[0] == short)
        host = next((host for host in hosts if host.has(address)), None) or next(named, None)
        if hosts[0][FILES]:
            host, address = None, address or str(PLACEHOLDERS + len(members) + 1)
        if short.isdecimal():  # the stack knows the node by its address
            short = host["name"].partition(".")[0] if host else f"node-{known_as.rpartition('.')[2]}"
        if not address and host and host.interfaces:
            address = str(host.interfaces[0].ip)
        if not address:
            raise DeploymentError(
                f"no IPv4 address of {place} is known", where=known_as, hint="specify that node too"
            )
        members.append(Member(plain_name(short, (member.name for member in members)), known_as, address, host))
    return members


def network_sections(places: Iterable[str], ports: Iterable[int]) -> dict[str, str]:
    """Return name → shell command that resolves each host name in ``places``, or tests a TCP port there."""
    sections = {}
    for place in places:
        sections[f"resolve {place}"] = limited(3, f"getent ahostsv4 {shlex.quote(place)}")
        sections |= {f"knock {place} {port}": knock(place, port) for port in ports}
    return sections


def firewalls(account: Account, places: Mapping[str, str], ports: Iterable[int]) -> Iterator[Problem]:
    """Yield a problem for each port that a node can reach on itself, but other nodes cannot.

    ``account`` has the surveyed nodes, and ``places`` their addresses. A port test ("knock") prints only a failure.
    """
    for port in ports:
        for member in account.members:
            place = places[member.known_as]
            section = f"knock {place} {port}"
            barred = [name for name, host in account.hosts.items() if host[section] and host.resolve(place)]
            if member.host and not member.host[section] and barred:
                what = f"{' and '.join(barred)} can't reach port {port} of {member.name}, which is open there"
                yield report_risk(what, "open the port in the firewall between them")


def becoming(user: str) -> str:
    """Return a shell prefix that runs a command as ``user`` (shell-quoted) under root, and is otherwise empty."""
    return f'$([ "$(id -u)" != 0 ] || echo {as_account(user)})'


def postgres_sections(instance: str, found: Table) -> dict[str, str]:
    """Return section → shell command for an instance's version, socket and settings, by its postmaster.pid."""
    data, programs = found["data"], found["programs"]
    pid = shlex.quote(f"{data}/postmaster.pid")
    sockets = f'"$(cd {shlex.quote(data)} && readlink -m "$(sed -n 5p {pid})")"'
    database = shlex.quote(f"dbname=postgres {format_conninfo()}")
    psql = f'{shlex.quote(programs)}/psql -XAtqw -d {database} -p "$(sed -n 4p {pid})" -h {sockets}'
    become = becoming(shlex.quote(found.get("user") or "postgres"))
    return {
        f"version {instance}": f"cat {shlex.quote(data)}/PG_VERSION || {shlex.quote(programs)}/pg_ctl --version",
        f"sockets {instance}": f"sed -n 5p {pid}",
        f"postgres {instance}": f"test -e {pid} && " + limited(ASK_S, f"{become} {psql} 2>&1 <<'END'{SQL}END"),
    }


def leading(account: Account, instance: str) -> tuple[str | None, Table]:
    """Return (node, its server's role and settings) for the primary of an instance in a surveyed cluster.

    Without a primary, any server that answered is returned; without any, ``(None, {})``.
    """
    answers = [(name, answer) for name, host in account.hosts.items() if (answer := host.server(instance))]
    return max(answers, key=lambda pair: pair[1]["primary"]) if answers else (None, {})


def instance_table(account: Account, instance: str, nodes: Sequence[str], found: Table) -> Table:
    """Return the topology file's table for an existing instance on ``nodes``, from its surveyed servers.

    ``found`` has its paths and user. The cluster's description ``account`` gets notes, the locale and the time zone.
    """
    hosts = {name: host for name, host in account.hosts.items() if name in nodes}
    home, answer = leading(account, instance)
    sockets = next(filter(None, (host[f"sockets {instance}"] for host in hosts.values())), found.get("sockets"))
    settings = {name: value for name, value in (answer.get("settings") or {}).items() if is_setting(name, value)}
    values = answer.get("values", {})
    account.notes += _of_copies(instance, hosts, answer.get("settings") or {}, found.get("user") or "postgres")
    if values.get("archive_mode", "off") != "off":
        account.notes.append(f"{instance} has its own WAL archiving")
    if answer:
        account.top = {"locale": answer["locale"], "timezone": values["timezone"]} | account.top
    return {
        "home": home if home in nodes else nodes[0],
        "nodes": list(nodes) if len(nodes) < len(account.members) else None,
        "postgresql": _read_version(account, instance, hosts.values(), found),
        "synchronous": synchronous(values.get("synchronous_standby_names", "")),
        "found": found
        | {
            "sockets": sockets and normpath(join(found["data"], sockets)),
            "user": None if found.get("user") == "postgres" else found.get("user"),
            "replication": found.get("replication", None if answer else "unknown"),
        },
        "settings": settings or None,
    }


def _read_version(account: Account, instance: str, hosts: Iterable[Host], found: Table) -> int | None:
    """Return an existing instance's major version from PG_VERSION or pg_ctl, else from the paths in ``found``.

    If it is unknown, that is noted in ``account``, and ``None`` returned. An unsupported one raises
    ``DeploymentError``.
    """
    shown = re.search(r"\d+", " ".join(host[f"version {instance}"] for host in hosts))
    named = re.search(r"(?<=[/a-z-])(9(?=\.\d)|[12]\d)(?=[./-]|$)", f"{found['programs']}/ {found['data']}/")
    if not (version := shown or named):
        account.notes.append(note_unseen(f"the PostgreSQL version of {instance}; add the key postgresql"))
        return None
    if not OLDEST <= int(version[0]) <= NEWEST:
        what = f"runs PostgreSQL {version[0]}, but tuchanka can adopt only versions {OLDEST} to {NEWEST}"
        raise DeploymentError(what, where=instance, hint="'tuchanka measure' needs no topology")
    return int(version[0])


def _of_copies(instance: str, hosts: Mapping[str, Host], settings: Mapping[str, str], user: str) -> Iterator[str]:
    """Yield notes on settings that a topology can't hold, that differ between copies, or that were unreadable."""
    if others := [name for name, value in settings.items() if not is_setting(name, value)]:
        yield f"{instance} also sets {', '.join(others)}"
    for node, host in hosts.items():
        if answer := host.server(instance):
            node_settings = answer["settings"] or {}
            for name in sorted({*node_settings, *settings}):
                if node_settings.get(name) != settings.get(name) and is_setting(name, ""):
                    yield f"{instance} on {node} has a different {name}: {node_settings.get(name, 'the default')}"
        elif host["user"] in {"root", user}:
            why = host[f"postgres {instance}"].partition("\n")[0] or "its server is not running"
            yield note_unseen(f"the settings of {instance} on {node}: {why}")
        else:
            yield note_unseen(f"the settings of {instance} on {node}: use sudo, or log in as {user}")


def synchronous(standby_names: str) -> Table | None:
    """Return the method and count of a ``synchronous_standby_names`` value; ``None`` if the value is empty."""
    if counted := SYNCHRONOUS.match(standby_names):
        return {"method": (counted[1] or "FIRST").upper(), "count": int(counted[2])}
    return {"method": "FIRST", "count": 1} if standby_names.strip() else None
