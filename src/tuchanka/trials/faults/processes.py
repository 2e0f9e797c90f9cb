"""Faults of processes: the programs of a node, each killed and frozen."""

import json
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from typing import Literal

from tuchanka.errors import MachineError
from tuchanka.machines.base import Machine, Node, Power, Runner
from tuchanka.prediction import Reaction
from tuchanka.topology.traits import StackName
from tuchanka.trials.faults.fault import Fault, HealRank, Scope, Spot, Target
from tuchanka.trials.faults.inside import run_inside
from tuchanka.trials.faults.inside.signals import NOT_FOUND, Processes
from tuchanka.waiting import together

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
    """Choose every process of one program, or those whose command line has the pattern ``title``."""
    return lambda _: (Processes(program=path, folder="", title=title),)


def of_instances(title: str = "") -> Callable[[Spot], tuple[Processes, ...]]:
    """Choose the processes of the target's instance, or of every instance where none is named.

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
    "the server goes on without it, until the watchdog resets the node, shortly before the lease is over; without a "
    "watchdog there are two primaries until the restore, and what is written to the old one is lost"
)
SELF_FENCE = "the watchdog resets the node, and a standby takes over as after a power loss"
RESTARTED = "pacemakerd starts it again within a second; the database and its clients notice nothing"
# The DC may look before the controller is back (it ends with the executor), and finds a peer without one.
RACES = "pacemakerd starts it again within a second, nobody notices; or the DC is quicker, and fences the node"

PROGRAMS = (
    Program(
        "corosync",
        "corosync",
        processes_of("/usr/sbin/corosync"),
        killed=Expected(SELF_FENCE, "failover"),
        frozen=Expected(SELF_FENCE, "failover"),
        proves="that a node without membership can't go on as a primary",
        stack="pacemaker",
    ),
    Program(
        "pacemaker-based",
        "Pacemaker's keeper of the configuration",
        processes_of("/usr/lib/pacemaker/pacemaker-based"),
        killed=Expected(
            "the controller ends with it, the others see that and fence the node; a standby is promoted",
            "controller lost",
        ),
        frozen=Expected(
            "the watch finds that it hangs, and kills it; then as kill-pacemaker-based", "controller hung"
        ),
        proves="that a node whose Pacemaker has no configuration any more is given up, frozen or dead",
        stack="pacemaker",
    ),
    # The other daemons: pacemakerd looks after them, and nobody else should notice.
    *(
        Program(
            f"pacemaker-{name}",
            f"Pacemaker's {part}",
            processes_of(f"/usr/lib/pacemaker/pacemaker-{name}"),
            killed=Expected(killed, "daemon lost"),
            frozen=Expected("pacemakerd kills it after half a minute; nobody notices", "daemon hung"),
            proves="that Pacemaker heals or gives up a node whose daemon is dead or hangs",
            stack="pacemaker",
        )
        for name, part, killed in (
            ("controld", "controller", RACES),
            ("attrd", "keeper of attributes", RESTARTED),
            ("fenced", "fencer", RESTARTED),
            ("execd", "executor of resource agents", RACES),
            ("schedulerd", "scheduler", RESTARTED),
        )
    ),
    Program(
        "pacemakerd",
        "Pacemaker's first process alone",
        processes_of("/usr/sbin/pacemakerd"),
        killed=Expected(
            "systemd starts it again, and it takes over the daemons that still run; nobody notices", "supervisor lost"
        ),
        frozen=Expected(
            f"the watch finds that it hangs, and kills it; then as kill-pacemakerd. If too late, {SELF_FENCE}",
            "supervisor hung",
        ),
        proves="that the one who watches the daemons is watched",
        stack="pacemaker",
    ),
    Program(
        "postgres",
        "all processes of the instance",
        of_instances(),
        killed=Expected("the watch sees it end, and starts it again where it was, as what it was", "crash"),
        frozen=Expected(
            "connections hang; the watch sees it stopped, kills it and starts it again where it was", "hang"
        ),
        proves="what a dead or hanging database costs, and that clients on hanging connections get away",
    ),
    Program(
        "postmaster",
        "the first process of the instance alone",
        of_instances("^/"),
        killed=Expected("its children notice and end; then as kill-postgres", "crash"),
        frozen=Expected("open sessions work on, new ones hang; then as freeze-postgres", "hang"),
        proves="that a database which only serves old sessions is found",
    ),
    Program(
        "qdevice",
        "corosync-qdevice, both processes",
        processes_of("/usr/sbin/corosync-qdevice"),
        killed=Expected("systemd starts it again; the node has quorum by the other's vote meanwhile", "unnoticed"),
        frozen=Expected(
            "the node's side of the quorum device is silent; the others' votes suffice, nobody notices", "unnoticed"
        ),
        proves="that the quorum device isn't a single point of failure",
        stack="pacemaker",
    ),
    Program(
        "qnetd",
        "corosync-qnetd on the witness",
        processes_of("/usr/bin/corosync-qnetd"),
        killed=Expected(
            "systemd starts it again, and the clusters' quorum devices connect anew; nobody notices", "unnoticed"
        ),
        frozen=Expected(
            "the clusters lose its vote and go on without; nobody notices until a node is lost, too", "unnoticed"
        ),
        proves="that the witness isn't a single point of failure",
        scope="witness",
        stack="pacemaker",
    ),
    Program(
        "sbd",
        "sbd, all its processes",
        processes_of("/usr/sbin/sbd"),
        killed=Expected(
            f"systemd stops Pacemaker, to start sbd again, and nobody feeds the watchdog meanwhile; {SELF_FENCE}",
            "self-fence",
        ),
        frozen=Expected(f"nobody feeds the watchdog any more; {SELF_FENCE}", "self-fence"),
        proves="that no node goes on without sbd; frozen, that the watchdog is armed and fires by itself",
        stack="pacemaker",
    ),
    Program(
        "patroni",
        "Patroni, and leaves its server alone",
        processes_of(PYTHON, "/usr/bin/patroni "),
        killed=Expected(RESET_FIRST, "self-fence"),
        frozen=Expected(RESET_FIRST, "self-fence"),
        proves="that no primary outlives its lease; without a watchdog, what that costs",
        stack="patroni",
    ),
    Program(
        "etcd",
        "etcd",
        processes_of("/usr/bin/etcd"),
        killed=Expected("systemd starts it again; Patroni asks another member, and nobody notices", "unnoticed"),
        frozen=Expected("the others elect a leader; Patroni asks another member, and nobody notices", "unnoticed"),
        proves="that no member of etcd is a single point of failure",
        stack="patroni",
    ),
    Program(
        "vip-manager",
        "vip-manager",
        processes_of("/usr/bin/vip-manager"),
        killed=Expected("systemd starts it again, and the address stays where it is", "unnoticed"),
        frozen=Expected("the address stays where it is, also if the primary moves meanwhile", "unnoticed"),
        proves="that the service doesn't need it for as long as the primary stays",
        stack="patroni",
    ),
    Program(
        "walreceiver",
        "the process of a standby that receives the log",
        of_instances("^postgres: .*walreceiver"),
        killed=Expected(
            "the standby starts another after wal_retrieve_retry_interval; commits that wait for it go on then", None
        ),
        frozen=Expected(
            "the primary drops the standby after wal_sender_timeout; first aid starts it again, and it catches up",
            None,
        ),
        proves="how long replication, and with synchronous replication every commit, waits for a broken receiver",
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


def send_signal(verb: Verb, program: Program) -> Callable[[Spot], Awaitable[float]]:
    """Return the function that does it on every machine of a target, and says when the first was hit."""

    async def act(target: Spot) -> float:
        moments = await together(*(signal(machine, verb, program.processes(target)) for machine in target.machines))
        hits = [moment for moment in moments if moment is not None]
        if not hits:
            raise MachineError(
                f"no process to {verb}: {program.what}", where=target.name, hint="choose another target"
            )
        return min(hits)

    return act


async def wake(target: Target) -> None:
    """Wake everything that one of these faults may have frozen. What was killed has a supervisor, or the restore."""
    everything = tuple(
        processes for program in PROGRAMS for processes in program.processes(replace(target, instance=None))
    )

    async def on_machine(machine: Machine) -> None:
        if await machine.power_state() == "on":
            await machine.wait_ready()  # a fault may have reset it
            await signal(machine, "wake", everything)

    await together(*(on_machine(machine) for machine in target.machines))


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
        apply=send_signal(verb, program),
        heal=wake,
        heal_rank=HealRank.PROCESSES,
        role=program.role,
        stack=program.stack,
        predicts=expected.predicts,
    )


FAULTS = tuple(_fault(program, verb) for program in PROGRAMS for verb in ("kill", "freeze"))
