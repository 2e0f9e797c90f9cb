"""What a node knows when it restores itself: its settings, its cluster stack and servers, its primaries from outside.

It is no superuser of another node's server. So it asks for what the replication protocol says: who takes writes, how
far, and on which timeline; not for which files of its log the primary still has, and not how much its data takes,
which only the start of a base backup tells.

Source: PostgreSQL, "Streaming Replication Protocol" (``SHOW``, ``IDENTIFY_SYSTEM``, ``TIMELINE_HISTORY``,
``BASE_BACKUP``).
"""

import json
import shlex
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from typing import Any

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, UnknownName
from tuchanka.base.instance_paths import PGPASS, InstancePaths
from tuchanka.base.quorum import QuorumState
from tuchanka.base.runner import Runner
from tuchanka.base.sections import MARK_TIMEOUT, TIMED_OUT, limited, read_sections, side_by_side
from tuchanka.node.crm import CrmView, parse, read_quorum
from tuchanka.node.postgres.controldata import parse_history
from tuchanka.node.postgres.identity import refuse_other_server
from tuchanka.node.postgres.psql import AS_POSTGRES, command
from tuchanka.node.postgres.replicator import tablespaces
from tuchanka.node.restore.copy_facts import (
    has_other_log,
    look_at_copy,
    look_at_room,
    look_at_tail,
    with_expected_wal,
)
from tuchanka.node.restore.plan import NO_PRIMARY, Method, Mode, PrimarySeen, Seen


@dataclass(frozen=True, slots=True)
class KeptInstance:
    """An instance that the node keeps, and the major version of its PostgreSQL.

    ``others`` maps the other nodes that keep it to their addresses; ``home`` is the node that it was made on.
    ``directories`` are those that the topology names.
    """

    name: str
    postgresql: int
    port: int
    others: dict[str, str]
    home: str = ""
    directories: dict[str, str] = field(default_factory=dict)

    @property
    def paths(self) -> InstancePaths:
        """Its folders."""
        return InstancePaths(self.postgresql, self.name, found=self.directories)


@dataclass(frozen=True, slots=True)
class NodeSettings:
    """The node and its part of the cluster. ``services`` are in order of start."""

    node: str
    cluster: str
    witness: bool
    services: tuple[str, ...]
    instances: tuple[KeptInstance, ...]

    def instance(self, name: str) -> KeptInstance:
        """Return the instance of this name.

        Raises:
            UnknownName: the node doesn't keep it.
        """
        for kept in self.instances:
            if kept.name == name:
                return kept
        raise UnknownName("instance", name, [kept.name for kept in self.instances])


def write_settings(settings: NodeSettings) -> str:
    """Return the file's text."""
    fields = asdict(settings)
    for kept in fields["instances"]:
        if not kept["directories"]:  # the program of an earlier version takes no key that it doesn't know
            del kept["directories"]
    return json.dumps(fields, indent=2) + "\n"


def read_settings(text: str) -> NodeSettings:
    """Read what ``write_settings`` wrote."""
    fields: dict[str, Any] = json.loads(text)
    fields["services"] = tuple(fields["services"])
    fields["instances"] = tuple(KeptInstance(**kept) for kept in fields["instances"])
    return NodeSettings(**fields)


LOOK_S = 15.0
ASK_S = 8.0
SQL = "select pg_is_in_recovery(), (select status from pg_stat_wal_receiver), pg_last_wal_replay_lsn()"


@dataclass(frozen=True, slots=True)
class Server:
    """The node's own server of an instance; ``in_recovery`` is ``None`` where it doesn't answer."""

    in_recovery: bool | None = None
    streams: bool = False
    position: str = ""


NO_SERVER = Server()


@dataclass(frozen=True, slots=True)
class Here:
    """The node as it sees itself; without a cluster stack it sees nothing of the cluster (``crm`` is ``None``)."""

    node: str
    stack_running: bool
    crm: CrmView | None
    quorum: QuorumState
    servers: dict[str, Server]
    timed_out: frozenset[str] = frozenset()

    def is_unknown(self, instance: str) -> bool:
        """Say whether a probe without an answer leaves open if the instance's copy needs a restore."""
        if self.timed_out & {"stack", "crm", "quorum"}:
            return True
        is_started = self.crm is not None and (instance, self.node) in self.crm.roles
        return f"sql {instance}" in self.timed_out and is_started and instance not in self.failed

    @property
    def primaries(self) -> list[str]:
        """The instances whose primary Pacemaker keeps here."""
        roles = self.crm.roles if self.crm else {}
        return [name for name in self.servers if roles.get((name, self.node)) == "Promoted"]

    @property
    def failed(self) -> list[str]:
        """The resources of which Pacemaker counts failures here."""
        return [name for name, node in (self.crm.fail_counts if self.crm else ()) if node == self.node]

    @property
    def mode(self) -> Mode:
        """Why Pacemaker would start nothing here."""
        node = self.crm.nodes.get(self.node) if self.crm else None
        if node and node.standby:
            return "standby"
        return "maintenance" if self.crm and (self.crm.maintenance or (node and node.maintenance)) else ""


def script(settings: NodeSettings) -> str:
    """Return the shell script that shows all of ``Here``."""
    sections = {
        "stack": limited(3, "systemctl is-active corosync pacemaker"),
        "quorum": limited(3, "corosync-quorumtool -s"),
        "crm": limited(5, "crm_mon --output-as=xml --one-shot --failcounts --show-node-attributes"),
    } | {
        f"sql {kept.name}": limited(5, f"{AS_POSTGRES} {shlex.join(command(kept.port))} <<'END'\n{SQL}\nEND")
        for kept in settings.instances
    }
    return side_by_side({name: f"{probe}\n{MARK_TIMEOUT}" for name, probe in sections.items()})


def read_here(settings: NodeSettings, text: str) -> Here:
    """Read what the script wrote."""
    sections = read_sections(text)
    return Here(
        node=settings.node,
        stack_running=sections.get("stack", "").split() == ["active", "active"],
        crm=parse(sections.get("crm", "")),
        quorum=read_quorum(sections.get("quorum", ""), witness=settings.witness),
        servers={kept.name: _server(sections.get(f"sql {kept.name}", "")) for kept in settings.instances},
        timed_out=frozenset(name for name, body in sections.items() if TIMED_OUT in body),
    )


def _server(text: str) -> Server:
    in_recovery, separator, rest = text.partition("|")
    receiver, _, position = rest.partition("|")
    return Server(in_recovery == "t", receiver == "streaming", position) if separator else NO_SERVER


async def look_here(machine: Runner, settings: NodeSettings) -> Here:
    """Look at the node itself."""
    done = await machine.run(["sh"], stdin=script(settings).encode(), timeout=LOOK_S, check=False)
    return read_here(settings, done.stdout)


async def look_at_instance(
    machine: Runner, settings: NodeSettings, kept: KeptInstance, here: Here, tried: Mapping[str, frozenset[Method]]
) -> Seen:
    """See one instance here, and then on its primary, so that the primary can only seem further on."""
    if here.is_unknown(kept.name):
        what = f"the state of {kept.name} is unknown: Pacemaker or PostgreSQL did not answer in time"
        raise DeploymentError(what, where=settings.node, hint="check the node's load, then repeat the command")
    await refuse_other_server(machine, kept.paths, kept.port)
    copy = await look_at_copy(machine, kept.paths)
    server = here.servers.get(kept.name, NO_SERVER)
    streaming = bool(server.in_recovery) and server.streams
    primary: str | None = None
    found: PrimarySeen | None = None
    if kept.name in here.primaries:
        primary = settings.node
    elif not streaming:
        primary = await find_primary(machine, settings, kept)
        found = await look_at_primary(machine, kept, primary) if primary else None
    seen = Seen(
        kept.name,
        settings.node,
        replace(copy, room=await look_at_room(machine, kept.paths, copy, found)),
        primary,
        found or NO_PRIMARY,
        streaming=streaming,
        stack_running=here.stack_running,
        takes_writes=server.in_recovery is False,
        tried=tried.get(kept.name, frozenset()),
        tail=await look_at_tail(machine, kept.paths, copy, found),
        other_log=await has_other_log(machine, kept.paths, copy, found, kept.others.get(str(primary), ""), kept.port),
    )

    async def ask_position() -> str:
        return (await look_at_primary(machine, kept, str(primary))).position

    return await with_expected_wal(seen, kept.paths, ask_position)


async def find_primary(machine: Runner, settings: NodeSettings, kept: KeptInstance) -> str | None:
    """Return the node that takes writes, if there is one.

    Raises:
        DeploymentError: there are two.
    """
    answers = {node: await ask(machine, kept, node, "SHOW transaction_read_only") for node in kept.others}
    found = [node for node, answer in answers.items() if answer == "off"]
    if len(found) > 1:
        raise DeploymentError(
            f"{kept.name} has two primaries, {' and '.join(found)}",
            where=settings.cluster,
            hint="power off one of the two nodes first",
        )
    return found[0] if found else None


async def look_at_primary(machine: Runner, kept: KeptInstance, primary: str) -> PrimarySeen:
    """Ask the primary how far it is, and where it comes from.

    Raises:
        DeploymentError: it doesn't say.
    """
    identity = (await ask(machine, kept, primary, "IDENTIFY_SYSTEM")).split("|")
    if len(identity) < 3:
        raise DeploymentError(
            f"the primary {primary} of {kept.name} does not answer IDENTIFY_SYSTEM",
            where=machine.name,
            hint="allow replication from this node in the primary's pg_hba.conf",
        )
    system, timeline, position = identity[:3]
    # The first timeline has no history, and the question would be an error.
    history = await ask(machine, kept, primary, f"TIMELINE_HISTORY {timeline}") if timeline != "1" else ""
    return PrimarySeen(
        timeline=int(timeline),
        position=position,
        history=parse_history(history.partition("|")[2]),
        system=system,
        segments=None,
        tablespaces=dict.fromkeys(await tablespaces(machine, kept.others[primary], kept.port), 0),
    )


async def ask(machine: Runner, kept: KeptInstance, node: str, *questions: str) -> str:
    """Ask another node's server over its replication protocol; empty where it doesn't answer."""
    server = f"host={kept.others[node]} port={kept.port} user=replicator dbname=replication replication=true"
    argv = ["psql", "-XAtqw", "-d", f"{server} passfile={PGPASS} connect_timeout=3"]
    argv += [word for question in questions for word in ("-c", question)]
    try:
        return (await machine.run(argv, user="postgres", timeout=ASK_S, check=False)).stdout.strip()
    except DeadlineExceeded:
        return ""
