"""What a machine can do: small capabilities, each of which a provider may or may not have.

A stage or a fault asks for the capability it needs and nothing more, so that it runs on every provider that has it.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, Protocol, TypeAlias, runtime_checkable

from tuchanka.base.files import File
from tuchanka.base.runner import Runner
from tuchanka.machines.recipe import Recipe
from tuchanka.node.links.settings import NetworkName

# As an end of a ``Cut``, this name stands for all clients of the lab.
CLIENT = "client"
# What a BMC's name ends with there; no machine's name has a dot.
BMC = ".bmc"


def bmc_of(machine: str) -> str:
    """Return what a machine's BMC is called as an end of a ``Cut``."""
    return f"{machine}{BMC}"


@dataclass(frozen=True, slots=True)
class Cut:
    """``destination`` doesn't hear ``source``; each is a machine's name, ``bmc_of`` one, or ``CLIENT``.

    With ``tcp_port`` only TCP from or to that port is lost. ``loss_percent`` is how much of it, drawn at random.
    """

    source: str
    destination: str
    tcp_port: int | None = None
    loss_percent: int = 100
    network: NetworkName | None = None
    """The only network that is cut; by default, all are."""


@runtime_checkable
class Traffic(Protocol):
    """Loses what one machine sends to another. Cuts stay until they are taken back, whatever becomes of a machine."""

    async def block(self, name: str, cuts: Sequence[Cut]) -> float:
        """Put the cuts in force under a name, in place of what was there. Returns when, in monotonic seconds."""

    async def unblock(self, name: str | None = None) -> None:
        """Take back the cuts of a name, or all; safe to repeat."""

    async def blocked(self) -> tuple[str, ...]:
        """Return the names that have cuts in force."""


@runtime_checkable
class Latency(Protocol):
    """Delays what a machine hears, until it is taken back or the machine boots again."""

    async def delay(self, machine: str, milliseconds: int) -> float:
        """Delay the machine's incoming packets. Returns when that began, in monotonic seconds."""

    async def undelay(self, machine: str) -> None:
        """Take the delay back; safe to repeat."""


class Network(Traffic, Latency, Protocol):
    """Everything that can be done to a lab's network."""


SECOND_CARD = "host1"
"""The interface of a lab's machine on its second network."""
PowerState = Literal["on", "off"]
WatchdogState = Literal["armed", "disarmed", "absent", "unknown"]
BmcBehaviour = Literal["works", "off", "slow", "refuses", "lies", "wrong node", "forgot"]
"""How a machine's BMC (its management controller, which a fence agent asks) behaves.

``off``: it has no power. ``slow``: each answer takes longer than any level of fencing waits. ``refuses``: it tells
the state, and obeys no command. ``lies``: it obeys none, and says ``off`` after it was told to switch off.
``wrong node``: it tells the state of another machine, and switches that one, as where two addresses were mixed up.
``forgot``: it says ``off`` whatever the machine does, as one whose machine was moved to another slot.
"""


@runtime_checkable
class Ready(Protocol):
    """Says when the machine takes commands."""

    async def wait_ready(self) -> None:
        """Wait until the machine has booted; return immediately if it already has.

        Raises:
            MachineError: the machine is off.
            DeadlineExceeded: it isn't up in time.
        """


@runtime_checkable
class Login(Protocol):
    """A machine reached by a login, which is slow to open and closes when the machine stops responding."""

    async def log_in(self) -> None:
        """Log in, unless that is done.

        Raises:
            MachineError: the machine can't be reached, or doesn't let us be root.
        """


@runtime_checkable
class Liveness(Protocol):
    """A machine that can be told from a lost one without running a command on it."""

    async def is_alive(self) -> bool:
        """Say at once whether the machine is running and within reach, however slow it is."""


@runtime_checkable
class Power(Protocol):
    """Switches the machine; each verb is safe to repeat, and returns when it took effect."""

    async def power_on(self) -> None:
        """Power the machine on, or end a pause. Its system takes commands later: see ``Ready``."""

    async def power_off(self, reason: str = "power-off") -> float:
        """Cut the power, without an orderly stop of anything. Returns when, in monotonic seconds.

        ``reason`` is what the power log says.
        """

    async def reset(self, reason: str = "reset") -> float:
        """Cut the power and switch it on again, without waiting for it. Returns when the power went."""

    async def shut_down(self) -> None:
        """Ask the system to stop, and wait until it is off."""

    async def power_state(self) -> PowerState:
        """Say whether the machine is powered on."""


@runtime_checkable
class Link(Protocol):
    """Takes the machine's network link down and up; a pulled cable stays pulled whatever happens to the machine."""

    async def link(self, *, up: bool) -> float:
        """Set the link, also of a machine that is off. Returns when, in monotonic seconds."""


@runtime_checkable
class TwoLinks(Protocol):
    """A machine that can have a cable to each of two networks. ``Link`` pulls both, and puts both back."""

    async def unplug(self, network: NetworkName) -> float:
        """Pull one cable. Returns when, in monotonic seconds."""

    async def rewire(self) -> None:
        """Give a running machine the second interface that the topology wants, or take that interface away."""


@runtime_checkable
class Console(Protocol):
    """Shows what the machine wrote to its console."""

    def console_log(self) -> str:
        """Return the console's output so far; old output may be missing."""


@runtime_checkable
class Watchdog(Protocol):
    """Has a hardware watchdog, or something that acts as one."""

    async def watchdog(self) -> WatchdogState:
        """Say whether the watchdog would reset the machine if it weren't fed."""


@runtime_checkable
class Pause(Protocol):
    """Stops the whole machine with its watchdog, as a hypervisor pauses a virtual one, and lets it go on afterwards.

    Power off, reset and power on end a pause; the machine boots running.
    """

    async def pause(self) -> float:
        """Pause the machine. Returns when all its processes had stopped, in monotonic seconds.

        Raises:
            MachineError: the machine is off, or the host can't pause it.
        """

    async def resume(self) -> float:
        """Let it go on; safe where it isn't paused. Returns when, in monotonic seconds."""

    async def paused(self) -> bool:
        """Say whether it is paused, or stalled."""


@runtime_checkable
class Stall(Protocol):
    """Stops the whole machine while its watchdog goes on counting, as hardware does, and resets it."""

    async def stall(self) -> float:
        """Pause the machine. Returns when all its processes had stopped, in monotonic seconds.

        Raises:
            MachineError: the machine is off, or the host can't stall it.
        """

    async def end_stall(self) -> None:
        """Let it go on, if its watchdog hasn't reset it already; safe to repeat."""


@runtime_checkable
class DiskHang(Protocol):
    """Lets whatever is written to the machine's data disk wait, without an error.

    Power off and reset end that, too: what waits for the disk can't end before.
    """

    async def hang_disk(self) -> float:
        """Let the disk hang. Returns when, in monotonic seconds.

        Raises:
            MachineError: the machine is off.
        """

    async def release_disk(self) -> None:
        """Let it go on; safe where it doesn't hang."""


@dataclass(frozen=True, slots=True)
class Stop:
    """When (monotonic seconds) and why a machine stopped running, or lost its power.

    ``frozen``, ``thawed``: its last pause or stall since it had booted; it may have stopped without going on.
    """

    t: float
    reason: str
    frozen: float | None = None
    thawed: float | None = None


@runtime_checkable
class PowerLog(Protocol):
    """Remembers when the machine stopped."""

    def stops(self) -> tuple[Stop, ...]:
        """Every stop, the oldest first."""


@runtime_checkable
class Bmc(Protocol):
    """May have a BMC at an address of its own, with power of its own, that works or fails as it is told."""

    async def set_bmc(self, behaviour: BmcBehaviour, other: str = "") -> float:
        """Let it behave so from now on, whatever becomes of the machine. Returns when, in monotonic seconds.

        ``other`` is the machine that one of the ``wrong node`` switches.

        Raises:
            MachineError: the machine has none.
        """

    async def bmc(self) -> BmcBehaviour | None:
        """Say how it behaves; ``None``: the machine has none."""

    def bmc_password(self) -> str:
        """Return the password of the user who may switch the machine, generated when it is first asked for."""


@runtime_checkable
class WatchdogFailure(Protocol):
    """Lets the machine's watchdog fail, so that it takes what feeds it and never fires."""

    async def disable_watchdog(self) -> float:
        """Let it fail until ``enable_watchdog``, also over resets. Returns when, in monotonic seconds."""

    async def enable_watchdog(self) -> None:
        """Let it work again; safe to repeat."""


@runtime_checkable
class Panic(Protocol):
    """Has a kernel of its own, which can end in a panic. Nothing but its watchdog, or its power, boots it again."""

    async def panic(self) -> float:
        """Let it. Returns when, in monotonic seconds.

        Raises:
            MachineError: the machine is off.
        """


@runtime_checkable
class OwnClock(Protocol):
    """Has a clock of its own, which can be set apart from the other machines'.

    The clock stays wrong until ``correct_clock``, or until the machine boots again.
    """

    async def step_clock(self, seconds: float) -> float:
        """Set it forward, or back where ``seconds`` are negative. Returns when, in monotonic seconds."""

    async def skew_clock(self, ppm: int) -> float:
        """Let it run faster by so many microseconds a second, or slower; its monotonic clock does so, too.

        Returns when that began, in monotonic seconds.
        """

    async def correct_clock(self) -> None:
        """Let it agree with ours again, and be kept right; safe to repeat."""


@runtime_checkable
class DiskFaults(Protocol):
    """Has a data disk that can fail, or be slow, until ``heal_disk`` or until the machine boots again."""

    async def fail_disk(self) -> float:
        """Let every access end with an I/O error. Returns when that began, in monotonic seconds."""

    async def slow_disk(self, milliseconds: int) -> float:
        """Let every access take so much longer. Returns when that began, in monotonic seconds."""

    async def heal_disk(self) -> None:
        """Let it work again; safe to repeat. A file system that has given up stays so until the machine boots."""


@runtime_checkable
class SlowSystemDisk(Protocol):
    """Has a disk below its system that can take few writes a second, until ``free_system_disk``."""

    async def slow_system_disk(self, writes: int) -> float:
        """Let it take so many writes a second. Returns when that began, in monotonic seconds."""

    async def free_system_disk(self) -> None:
        """Let it take what it can; safe to repeat."""


Missing: TypeAlias = Mapping[type, str]
"""Capability → why it can't be had."""


class Node(Runner, Ready, Protocol):
    """What every machine can do, also a server that isn't ours to switch off."""

    async def put(self, files: Mapping[str, File]) -> None:
        """Write the files (path → content) durably, making folders that are missing."""

    async def get(self, path: str) -> bytes:
        """Read a file."""


class Machine(Node, Power, Link, Console, Watchdog, Pause, Stall, DiskHang, Bmc, WatchdogFailure, Protocol):
    """A machine as every lab provider makes them.

    One with a kernel of its own has ``Panic``, ``OwnClock`` and ``DiskFaults``, too: ask it by ``isinstance``.
    """

    async def seed(self, files: Mapping[str, File]) -> None:
        """Have the files (path → content), all of them root's, on the machine from its first boot on.

        The machine's disk must be empty.
        """

    def snapshots(self) -> tuple[str, ...]:
        """Return the names of the snapshots, oldest first."""

    async def snapshot(self, name: str) -> None:
        """Keep the disk as it is now; the machine must be off."""

    async def rollback(self, name: str | None) -> None:
        """Go back to a snapshot (``None``: to the empty disk), forgetting the later ones; it must be off."""


async def make_ready(machine: Node) -> None:
    """Switch the machine on, where it has a power switch of ours, and wait until it takes commands."""
    if isinstance(machine, Power):
        await machine.power_on()
    await machine.wait_ready()


class Provider(Protocol):
    """Makes machines and the network between them, and takes all of it away again."""

    @property
    def network(self) -> Network:
        """What can be done to the network between the machines."""

    def missing(self) -> Missing:
        """Return the capabilities that this host can't give, and why."""

    @property
    def recipes(self) -> tuple[Recipe, ...]:
        """Those of the images that the lab's machines are made from."""

    async def make_image(self, note: Callable[[str], None]) -> None:
        """Make what machines are made from, if it isn't there; ``note`` is told what is going on."""

    async def prepare(self) -> None:
        """Make what all machines share (network, folders); safe to repeat."""

    async def tidy(self) -> None:
        """End what an earlier, killed command has left running in the machines; the caller holds the lab's lock."""

    def machine(self, name: str) -> Machine:
        """Return the machine called ``name``; it need not exist yet."""

    def inside(self, argv: Sequence[str]) -> list[str]:
        """Return the command of this host that runs ``argv`` where the lab's addresses can be reached."""


# --- What only virtual machines can do beside ``base.Machine``: ask one by ``isinstance``


@runtime_checkable
class LiveSnapshots(Protocol):
    """Can be on while ``Machine.snapshot`` keeps its disk, as it is after a power cut at that moment."""

    async def settle(self) -> None:
        """Have everything on the disk that was written so far."""


async def come_to_rest(machine: Machine) -> None:
    """Bring the machine to where a snapshot of its disk is whole: it is shut down, unless it can stay on."""
    if isinstance(machine, LiveSnapshots):
        await machine.settle()
    else:
        await machine.shut_down()


@runtime_checkable
class RunningSnapshots(Protocol):
    """Keeps states of the running machine, its memory too, beside the snapshots of its disk.

    Several machines that are to agree with each other are paused before, and let go on together afterwards.
    """

    async def save(self, name: str) -> None:
        """Keep the machine, which is paused and stays so, as it is now.

        Raises:
            MachineError: it is off, or can't be kept.
        """

    def saved(self) -> tuple[str, ...]:
        """The names of the snapshots that were taken so, oldest first."""

    async def restore(self) -> None:
        """Let the machine, which is off, be as in its latest snapshot: paused, with its memory.

        Raises:
            MachineError: that one has no memory, or can't be used.
        """
