"""Faults of processes: the programs of a node, each killed and frozen.

``transition-delay`` would prevent the fencing after a killed controller, but would slow every failover. A second
``freeze-pacemakerd`` within 10 s causes a failover. During ``freeze-postmaster``, sessions keep working; Patroni
monitors through such a session, and so restarts nothing. PostgreSQL never ends a frozen WAL receiver; first aid does.
"""

import json
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Literal

from tuchanka.base.errors import MachineError
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.machines.base import Machine, Node, Power
from tuchanka.topology.prediction import Reaction
from tuchanka.topology.traits import StackName
from tuchanka.trials.faults.fault import Fault, HealRank, Scope, Spot, Target
from tuchanka.trials.faults.inside import run_inside
from tuchanka.trials.faults.inside.signals import NOT_FOUND, Processes

Verb = Literal["kill", "freeze", "wake"]


@dataclass(frozen=True, slots=True)
class Expected:
    """What should happen, in words, and what is predicted of it."""

    words: str
    predicts: Reaction | None


@dataclass(frozen=True, slots=True)
class Program:
    """What can be killed and frozen, and what should happen then."""

    name: str
    what: str
    processes: Callable[[Spot], tuple[Processes, ...]]
    killed: Expected
    frozen: Expected
    proves: str
    scope: Scope = "node"
    role: Literal["standby"] | None = None
    stack: StackName | None = None


def processes_of(path: str, title: str = "") -> Callable[[Spot], tuple[Processes, ...]]:
    """Return a selector of the processes that run the program ``path``, with ``title`` in their command line."""
    return lambda _: (Processes(program=path, folder="", title=title),)


def of_instances(title: str = "") -> Callable[[Spot], tuple[Processes, ...]]:
    """Return a selector of the PostgreSQL processes of a target's instance, or of all instances if it has none.

    ``title`` is a pattern that their command line must match.

    A server and its children all have the data directory as their current directory, even with the postmaster dead.
    """

    def choose(target: Spot) -> tuple[Processes, ...]:
        topology = target.deployment.topology
        every = [instance for cluster in topology.clusters for instance in cluster.instances]
        all_paths = [one.paths for one in ([target.instance] if target.instance else every)]
        return tuple(
            Processes(program=f"{paths.programs}/postgres", folder=paths.data, title=title) for paths in all_paths
        )

    return choose


PYTHON = "/usr/bin/python3.13"
"""What runs Patroni on the machines' Debian."""
RESET_FIRST = (
    "PostgreSQL keeps running until the watchdog resets the node, shortly before the leader key "
    "expires; without a watchdog, there are two primaries until the restore, and commits on the old "
    "primary are lost"
)
SELF_FENCE = "the watchdog resets the node, and a standby is promoted"
RESTARTED = "pacemakerd restarts the daemon within a second; clients are not affected"
# The DC may look before the controller is back (it ends with the executor), and finds a peer without one.
RACES = "pacemakerd restarts the daemon within a second, unless the DC fences the node first"

PROGRAMS = (
    Program(
        "corosync",
        "corosync",
        processes_of("/usr/sbin/corosync"),
        killed=Expected(SELF_FENCE, "failover"),
        frozen=Expected(SELF_FENCE, "failover"),
        proves="A node that has lost its cluster membership cannot remain the primary.",
        stack="pacemaker",
    ),
    Program(
        "pacemaker-based",
        "Pacemaker's CIB manager",
        processes_of("/usr/lib/pacemaker/pacemaker-based"),
        killed=Expected(
            "Pacemaker's controller also exits, so the other nodes fence the node; a standby is promoted",
            "controller lost",
        ),
        frozen=Expected(
            "pacemaker-watch kills the hung daemon; the result is that of kill-pacemaker-based", "controller hung"
        ),
        proves="A node is fenced if Pacemaker's configuration manager crashes or hangs.",
        stack="pacemaker",
    ),
    # The other daemons: pacemakerd looks after them, and clients should notice nothing.
    *(
        Program(
            f"pacemaker-{name}",
            f"Pacemaker's {part}",
            processes_of(f"/usr/lib/pacemaker/pacemaker-{name}"),
            killed=Expected(killed, "daemon lost"),
            frozen=Expected(
                "pacemakerd kills the hung daemon after about 30 s; clients are not affected", "daemon hung"
            ),
            proves="Pacemaker restarts a crashed or hung daemon, or fences the daemon's node.",
            stack="pacemaker",
        )
        for name, part, killed in (
            ("controld", "controller", RACES),
            ("attrd", "attribute manager", RESTARTED),
            ("fenced", "fencer", RESTARTED),
            ("execd", "executor of resource agents", RACES),
            ("schedulerd", "scheduler", RESTARTED),
        )
    ),
    Program(
        "pacemakerd",
        "pacemakerd only",
        processes_of("/usr/sbin/pacemakerd"),
        killed=Expected(
            "systemd restarts pacemakerd, which adopts the running daemons; clients are not affected",
            "supervisor lost",
        ),
        frozen=Expected(
            (
                "pacemaker-watch kills the hung pacemakerd, and systemd restarts it; if that takes too long, "
                f"{SELF_FENCE}"
            ),
            "supervisor hung",
        ),
        proves="A failure of pacemakerd, which supervises the other daemons, is itself detected.",
        stack="pacemaker",
    ),
    Program(
        "postgres",
        "all PostgreSQL processes of the instance",
        of_instances(),
        killed=Expected("postgres-watch restarts PostgreSQL on the same node, in the same role", "crash"),
        frozen=Expected(
            "connections hang until postgres-watch kills PostgreSQL and restarts it on the same node", "hang"
        ),
        proves=(
            "The trial measures the outage of a crashed or hung PostgreSQL server, "
            "and checks that blocked clients are disconnected."
        ),
    ),
    Program(
        "postmaster",
        "the postmaster only",
        of_instances("^/"),
        killed=Expected("the child processes exit, and postgres-watch restarts PostgreSQL on the same node", "crash"),
        frozen=Expected(
            "open sessions keep working and new connections hang, until postgres-watch restarts PostgreSQL", "hang"
        ),
        proves="A server that serves existing sessions but accepts no new connections is detected.",
    ),
    Program(
        "qdevice",
        "both processes of corosync-qdevice",
        processes_of("/usr/sbin/corosync-qdevice"),
        killed=Expected(
            "systemd restarts corosync-qdevice; meanwhile the nodes' own votes provide quorum", "unnoticed"
        ),
        frozen=Expected("the nodes' own votes provide quorum; clients are not affected", "unnoticed"),
        proves="The quorum device is not a single point of failure.",
        stack="pacemaker",
    ),
    Program(
        "qnetd",
        "corosync-qnetd on the witness",
        processes_of("/usr/bin/corosync-qnetd"),
        killed=Expected(
            "systemd restarts corosync-qnetd, and the nodes reconnect; clients are not affected", "unnoticed"
        ),
        frozen=Expected(
            "the clusters continue without the witness's vote; clients are not affected unless a node also fails",
            "unnoticed",
        ),
        proves="The machine with the tie-breaking vote is not a single point of failure.",
        scope="witness",
        stack="pacemaker",
    ),
    Program(
        "sbd",
        "all processes of sbd",
        processes_of("/usr/sbin/sbd"),
        killed=Expected(
            f"systemd stops Pacemaker to restart sbd, and the watchdog is not fed meanwhile; {SELF_FENCE}",
            "self-fence",
        ),
        frozen=Expected(f"sbd stops feeding the watchdog; {SELF_FENCE}", "self-fence"),
        proves="No node keeps running without sbd; if sbd is frozen, the watchdog resets the node.",
        stack="pacemaker",
    ),
    Program(
        "patroni",
        "the Patroni process only",
        processes_of(PYTHON, "/usr/bin/patroni "),
        killed=Expected(RESET_FIRST, "self-fence"),
        frozen=Expected(RESET_FIRST, "self-fence"),
        proves=(
            "With a watchdog, no primary outlives its leader key; without a watchdog, "
            "the trial measures the lost commits."
        ),
        stack="patroni",
    ),
    Program(
        "etcd",
        "etcd",
        processes_of("/usr/bin/etcd"),
        killed=Expected(
            "systemd restarts etcd, and Patroni uses another member; clients are not affected", "unnoticed"
        ),
        frozen=Expected(
            "the other members elect a leader, and Patroni uses another member; clients are not affected", "unnoticed"
        ),
        proves="No etcd member is a single point of failure.",
        stack="patroni",
    ),
    Program(
        "vip-manager",
        "vip-manager",
        processes_of("/usr/bin/vip-manager"),
        killed=Expected("systemd restarts vip-manager, and the VIP stays on its node", "unnoticed"),
        frozen=Expected("the VIP stays on its node, even if the primary moves", "unnoticed"),
        proves="Clients do not depend on vip-manager while the primary stays on its node.",
        stack="patroni",
    ),
    Program(
        "walreceiver",
        "a standby's walreceiver",
        of_instances("^postgres: .*walreceiver"),
        killed=Expected(
            "a new walreceiver starts after wal_retrieve_retry_interval, and synchronous commits then continue", None
        ),
        frozen=Expected(
            "the primary drops the standby after wal_sender_timeout; first aid then restarts the standby",
            None,
        ),
        proves="The trial measures how long a failed walreceiver delays replication and synchronous commits.",
        role="standby",
    ),
)


async def signal(machine: Node, verb: Verb, chosen: tuple[Processes, ...]) -> float | None:
    """Kill, freeze or wake the chosen processes.

    Returns when the signal was sent, in seconds of CLOCK_MONOTONIC; ``None`` where no such process runs.

    Raises:
        MachineError: one would not stop, or the machine can't be reached.
    """
    done = await run_inside(machine, "signals", verb, json.dumps(chosen))
    if done.status == NOT_FOUND:
        return None
    if done.status != 0:
        why = done.stderr.strip().rpartition("\n")[2] or "one would not stop"
        raise MachineError(
            f"can't {verb} processes: {why}", where=machine.name, hint="see 'tuchanka exec NODE -- ps -ef'"
        )
    return time.monotonic() - float(done.stdout.split()[1])


async def send_signal(verb: Verb, program: Program, target: Spot) -> float:
    """Signal the program on every machine of the target; return the monotonic time of the first signal."""
    moments = await together(*(signal(machine, verb, program.processes(target)) for machine in target.machines))
    hits = [moment for moment in moments if moment is not None]
    if not hits:
        raise MachineError(f"no process to {verb}: {program.what}", where=target.name, hint="choose another target")
    return min(hits)


async def wake(target: Target) -> None:
    """Resume every process that a fault may have frozen on the target; a supervisor or restore handles kills."""
    everything = tuple(
        processes for program in PROGRAMS for processes in program.processes(replace(target, instance=None))
    )

    async def on_machine(machine: Machine) -> None:
        if await machine.power_state() == "on":
            await machine.wait_ready()  # a fault may have reset it
            await signal(machine, "wake", everything)

    services = {machine.name for machine in target.deployment.topology.services}  # they may have no Python
    await together(*(on_machine(machine) for machine in target.machines if machine.name not in services))


def _fault(program: Program, verb: Literal["kill", "freeze"]) -> Fault:
    by, expected = ("SIGKILL", program.killed) if verb == "kill" else ("SIGSTOP", program.frozen)
    return Fault(
        name=f"{verb}-{program.name}",
        family="processes",
        scope=program.scope,
        needs=(Runner, Power),
        does=f"sends {by} to {program.what}",
        expect=expected.words,
        proves=program.proves,
        apply=partial(send_signal, verb, program),
        heal=wake,
        heal_rank=HealRank.PROCESSES,
        role=program.role,
        stack=program.stack,
        predicts=expected.predicts,
        needs_command=(verb, program.name) == ("kill", "patroni"),  # its unit has Restart=no
    )


FAULTS = tuple(_fault(program, verb) for program in PROGRAMS for verb in ("kill", "freeze"))
