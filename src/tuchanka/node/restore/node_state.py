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
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, UnknownName
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Completed, Runner
from tuchanka.base.sections import MARK_TIMEOUT, TIMED_OUT, limited, read_sections, side_by_side
from tuchanka.node.crm import CrmView, parse, read_quorum
from tuchanka.node.postgres.controldata import lsn, parse_history
from tuchanka.node.postgres.psql import AS_POSTGRES, command
from tuchanka.node.postgres.replicator import locate_server, tablespaces
from tuchanka.node.postgres.streaming import STREAMS
from tuchanka.node.restore.facts import NodeSeen, PrimarySeen, ServerSeen

SETTINGS = "/etc/tuchanka/restore.json"


@dataclass(frozen=True, slots=True)
class KeptInstance:
    """An instance that the node keeps, and the major version of its PostgreSQL.

    ``others`` maps the other nodes that keep it to their addresses; ``home`` is the node that it was made on.
    ``directories`` are those that the topology names. The rest is set for a node that starts by itself: it discards
    its own commits only while ``needed_standbys`` other nodes stream from the primary, and with ``None`` never. It
    discards commits that a subscription has confirmed only if it ``accepts_loss``.
    """

    name: str
    postgresql: int
    port: int
    others: dict[str, str]
    home: str = ""
    directories: dict[str, str] = field(default_factory=dict)
    is_archived: bool = False
    needed_standbys: int | None = None
    accepts_loss: bool = False

    @property
    def paths(self) -> InstancePaths:
        """The instance's directories and files on this node."""
        return InstancePaths(self.postgresql, self.name, found=self.directories)


@dataclass(frozen=True, slots=True)
class NodeSettings:
    """The node and its part of the cluster. ``services`` are in order of start.

    A node that ``rejoins`` by itself knows the number of ``nodes``, and how long its peers need to fence it.
    """

    node: str
    cluster: str
    witness: bool
    services: tuple[str, ...]
    instances: tuple[KeptInstance, ...]
    rejoins: bool = False
    nodes: int = 0
    fenced_s: float = 0.0
    has_commit_fence: bool = False

    def instance(self, name: str) -> KeptInstance:
        """Return the instance of this name, or raise ``UnknownName`` if the node has no copy of it."""
        for kept in self.instances:
            if kept.name == name:
                return kept
        raise UnknownName("instance", name, [kept.name for kept in self.instances])


def write_settings(settings: NodeSettings) -> str:
    """Return the JSON text of restore.json, from which a node restores itself; nothing is written."""
    return json.dumps(asdict(settings), indent=2) + "\n"


def read_settings(text: str) -> NodeSettings:
    """Read what ``write_settings`` wrote."""
    fields: dict[str, Any] = json.loads(text)
    fields["services"] = tuple(fields["services"])
    fields["instances"] = tuple(KeptInstance(**kept) for kept in fields["instances"])
    return NodeSettings(**fields)


def load_settings(path: str) -> NodeSettings:
    """Read the node's settings, or raise ``DeploymentError``."""
    try:
        return read_settings(Path(path).read_text(encoding="utf-8"))
    except OSError as error:
        raise DeploymentError(
            f"{path} can't be read: {error.strerror}", hint="run 'tuchanka apply' to install the file"
        ) from error


PROBE_S, LOOK_S = 30, 45.0
"""Short limits would make a starved node repeat its probes without end, and starve it further."""
ASK_S = 8.0
SQL = f"select pg_is_in_recovery(), case when {STREAMS} then 'streaming' end, pg_last_wal_replay_lsn()"
TITLE = 'pgrep --full --parent "$(head -n 1 {data}/postmaster.pid)" "walreceiver +streaming"'
"""A standby streams without accepting logins until a transaction with many subtransactions has ended."""


async def observe_node(machine: Runner, settings: NodeSettings) -> NodeSeen:
    """Return the node's state, as its Corosync, Pacemaker and PostgreSQL servers report it."""
    sections = {
        "stack": limited(PROBE_S, "systemctl is-active corosync pacemaker"),
        "quorum": limited(PROBE_S, "corosync-quorumtool -s"),
        "crm": limited(PROBE_S, "crm_mon --output-as=xml --one-shot --failcounts --show-node-attributes"),
    } | {
        f"sql {kept.name}": limited(PROBE_S, f"{AS_POSTGRES} {shlex.join(command(kept.port))} <<'END'\n{SQL}\nEND")
        for kept in settings.instances
    }
    sections |= {
        f"title {kept.name}": limited(PROBE_S, TITLE.format(data=kept.paths.data)) for kept in settings.instances
    }
    script = side_by_side({name: f"{probe}\n{MARK_TIMEOUT}" for name, probe in sections.items()})
    done = await machine.run(["sh"], stdin=script.encode(), timeout=LOOK_S, check=False)
    unanswered = {"stack": TIMED_OUT}  # a script that was killed must not pass for a stopped stack
    return read_node(settings, unanswered | read_sections(done.stdout))


def read_node(settings: NodeSettings, sections: Mapping[str, str]) -> NodeSeen:
    """Parse probe name → output (systemctl, crm_mon, quorum, SQL) into the state of the node and its servers. Pure.

    While Pacemaker is stopped, the state has no roles, fail counts or quorum.
    """
    node, crm = settings.node, parse(sections.get("crm", "")) or CrmView()
    member, failed = crm.nodes.get(node), [name for name, place in crm.fail_counts if place == node]
    is_stack_silent = any(TIMED_OUT in sections.get(probe, "") for probe in ("stack", "crm", "quorum"))
    servers, backlog = {}, {}
    for name in (kept.name for kept in settings.instances):
        answer, role = sections.get(f"sql {name}", ""), crm.roles.get((name, node))
        recovery, receiver, position, *_ = f"{answer}||".split("|")
        is_silent = TIMED_OUT in answer and role is not None and name not in failed
        streams = receiver == "streaming" if recovery else sections.get(f"title {name}", "").isdecimal()
        primary = node if role == "Promoted" else None
        in_recovery = {"t": True, "f": False}.get(recovery)
        servers[name] = ServerSeen(primary, in_recovery, streams, streams, position, is_stack_silent or is_silent)
        if position and not streams and TIMED_OUT not in answer:
            backlog[name] = -lsn(position)
    return NodeSeen(
        node,
        servers,
        stack_running=sections.get("stack", "").split() == ["active", "active"],
        can_stop=read_quorum(sections.get("quorum", ""), witness=settings.witness).spares(1),
        failed=failed,
        is_in_standby=bool(member and member.standby),
        is_in_maintenance=crm.maintenance or bool(member and member.maintenance),
        backlog=backlog,
    )


async def find_primary(machine: Runner, settings: NodeSettings, kept: KeptInstance) -> str | None:
    """Return the other node on which the instance ``kept`` accepts writes, or ``None``; raise if two nodes do."""
    answers = {node: await ask(machine, kept, node, "SHOW transaction_read_only") for node in kept.others}
    primaries = [node for node, answer in answers.items() if answer == "off"]
    if len(primaries) > 1:
        what = f"{kept.name} has two primaries, {' and '.join(primaries)}"
        hint = "power off one of the two nodes first"
        raise DeploymentError(what, where=settings.cluster, hint=hint, code="two-primaries")
    return primaries[0] if primaries else None


async def inspect_peer(machine: Runner, kept: KeptInstance, primary: str) -> PrimarySeen:
    """Ask the node ``primary`` for the LSN, history and tablespaces of the instance ``kept``.

    This uses a replication connection from ``machine``, and raises ``DeploymentError`` without an answer.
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
        tablespaces=dict.fromkeys(await tablespaces(machine, kept.paths, kept.others[primary], kept.port), 0),
    )


async def ask(machine: Runner, kept: KeptInstance, node: str, *questions: str) -> str:
    """Run commands on the instance ``kept`` at ``node`` by a replication connection; return psql's output.

    The output is empty on failure.
    """
    return (await run_psql(machine, kept, node, *questions)).stdout.strip()


async def run_psql(machine: Runner, kept: KeptInstance, node: str, *questions: str) -> Completed:
    """Run commands on the instance ``kept`` at ``node``, by a replication connection from ``machine``.

    Return psql's status and output, in English. Nothing is raised for a failure; a timeout has status 2.
    """
    server = await locate_server(machine, kept.paths, kept.others[node], kept.port)
    server += " dbname=replication replication=true"
    argv = [f"{kept.paths.programs}/psql", "-XAtqw", "-d", f"{server} passfile={kept.paths.pgpass} connect_timeout=3"]
    argv += [word for question in questions for word in ("-c", question)]
    try:
        return await machine.run(argv, user="postgres", timeout=ASK_S, check=False)
    except DeadlineExceeded as error:
        return Completed(2, "", error.what)
