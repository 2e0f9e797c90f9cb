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
    """Return the name of a machine's BMC as the source or destination of a rule that drops traffic (``Cut``)."""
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
        """Drop the traffic that ``cuts`` describe, replacing the rules called ``name``; return the monotonic time."""

    async def unblock(self, name: str | None = None) -> None:
        """Remove the traffic-dropping rules called ``name``, or all of them; safe to repeat."""

    async def blocked(self) -> tuple[str, ...]:
        """Return the names of the active rule sets that drop traffic, as given to ``block``."""


@runtime_checkable
class Latency(Protocol):
    """Delays what a machine hears, until it is taken back or the machine boots again."""

    async def delay(self, machine: str, milliseconds: int) -> float:
        """Delay the machine's incoming packets. Returns when that began, in monotonic seconds."""

    async def undelay(self, machine: str) -> None:
        """Remove the injected delay of the machine's incoming packets; safe to repeat."""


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
        """Cut the power and switch it on again, without waiting for the boot; return the monotonic time of the cut.

        ``reason`` is what the power log says.
        """

    async def shut_down(self) -> None:
        """Shut the machine's operating system down in an orderly way, and wait until the machine is off."""

    async def power_state(self) -> PowerState:
        """Say whether the machine is powered on."""


@runtime_checkable
class Link(Protocol):
    """Takes the machine's network link down and up; a pulled cable stays pulled whatever happens to the machine."""

    async def link(self, *, up: bool) -> float:
        """Plug in (``up``) or pull the machine's network cable, even while it is off; return the monotonic time."""


@runtime_checkable
class TwoLinks(Protocol):
    """A machine that can have a cable to each of two networks. ``Link`` pulls both, and puts both back."""

    async def unplug(self, network: NetworkName) -> float:
        """Pull the machine's cable to this one of its two networks, and return the monotonic time."""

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
        """Let a paused machine continue, and return the monotonic time; safe if it isn't paused."""

    async def paused(self) -> bool:
        """Say whether the machine is frozen, by ``pause`` or by ``stall``."""


@runtime_checkable
class Stall(Protocol):
    """Stops the whole machine while its watchdog goes on counting, as hardware does, and resets it."""

    async def stall(self) -> float:
        """Freeze the machine while its watchdog keeps counting; return the monotonic time at which all had stopped.

        Raises:
            MachineError: the machine is off, or the host can't stall it.
        """

    async def end_stall(self) -> None:
        """Let a machine that ``stall`` has frozen continue, unless its watchdog has reset it; safe to repeat."""


@runtime_checkable
class DiskHang(Protocol):
    """Lets whatever is written to the machine's data disk wait, without an error.

    Power off and reset end that, too: what waits for the disk can't end before.
    """

    async def hang_disk(self) -> float:
        """Make writes to the machine's data disk wait, without an error; return the monotonic time.

        Raises:
            MachineError: the machine is off.
        """

    async def release_disk(self) -> None:
        """Let the I/O on a data disk that ``hang_disk`` has blocked continue; safe if the disk doesn't hang."""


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
        """Return when and why the machine has stopped or lost its power, oldest first."""


@runtime_checkable
class Bmc(Protocol):
    """May have a BMC at an address of its own, with power of its own, that works or fails as it is told."""

    async def set_bmc(self, behaviour: BmcBehaviour, other: str = "") -> float:
        """Make the machine's simulated BMC work or fail as specified, across power cycles; return the monotonic time.

        With the behaviour ``wrong node``, the BMC controls the machine ``other`` instead.

        Raises:
            MachineError: the machine has none.
        """

    async def bmc(self) -> BmcBehaviour | None:
        """Return how the machine's simulated BMC works or fails; ``None`` if the machine has no BMC."""

    def bmc_password(self) -> str:
        """Return the password of the user who may switch the machine, generated when it is first asked for."""


@runtime_checkable
class WatchdogFailure(Protocol):
    """Lets the machine's watchdog fail, so that it takes what feeds it and never fires."""

    async def disable_watchdog(self) -> float:
        """Keep the watchdog from firing, also after resets, until ``enable_watchdog``; return the monotonic time."""

    async def enable_watchdog(self) -> None:
        """Let the machine's watchdog fire again after ``disable_watchdog``; safe to repeat."""


@runtime_checkable
class Panic(Protocol):
    """Has a kernel of its own, which can end in a panic. Nothing but its watchdog, or its power, boots it again."""

    async def panic(self) -> float:
        """Crash the machine with a kernel panic, and return the monotonic time.

        Raises:
            MachineError: the machine is off.
        """


@runtime_checkable
class OwnClock(Protocol):
    """Has a clock of its own, which can be set apart from the other machines'.

    The clock stays wrong until ``correct_clock``, or until the machine boots again.
    """

    async def step_clock(self, seconds: float) -> float:
        """Move the machine's clock by ``seconds``, back if negative; return this host's monotonic time."""

    async def skew_clock(self, ppm: int) -> float:
        """Make the machine's clocks, also the monotonic one, run faster by ``ppm``, or slower if that is negative.

        Return this host's monotonic time at which that began.
        """

    async def correct_clock(self) -> None:
        """Set the machine's clock to this host's, and resume its time synchronization; safe to repeat."""


@runtime_checkable
class DiskFaults(Protocol):
    """Has a data disk that can fail, or be slow, until ``heal_disk`` or until the machine boots again."""

    async def fail_disk(self) -> float:
        """Make every access to the machine's data disk fail with an I/O error; return the monotonic time."""

    async def slow_disk(self, milliseconds: int) -> float:
        """Delay every access to the machine's data disk by ``milliseconds``; return the monotonic time."""

    async def heal_disk(self) -> None:
        """End the data disk's injected errors or delay; safe to repeat. A failed file system needs a reboot."""


@runtime_checkable
class SlowSystemDisk(Protocol):
    """Has a disk below its system that can take few writes a second, until ``free_system_disk``."""

    async def slow_system_disk(self, writes: int) -> float:
        """Limit the machine's root disk to so many ``writes`` per second; return the monotonic time."""

    async def free_system_disk(self) -> None:
        """Remove the write limit that ``slow_system_disk`` has put on the machine's root disk; safe to repeat."""


Missing: TypeAlias = Mapping[type, str]
"""Capability → why it can't be had."""


class Node(Runner, Ready, Protocol):
    """What every machine can do, also a server that isn't ours to switch off."""

    async def put(self, files: Mapping[str, File]) -> None:
        """Write the files (path → content) durably, making folders that are missing."""

    async def get(self, path: str) -> bytes:
        """Read a file."""

    async def interactive_command(self, argv: Sequence[str]) -> list[str]:
        """Return ``command`` for a program that has this process's standard streams, which may be a terminal."""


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
        """Take a snapshot of the machine's disk under this name; the machine must be off."""

    async def rollback(self, name: str | None) -> None:
        """Return the powered-off machine's disk to a snapshot (``None``: empty), and delete the later snapshots."""


async def make_ready(machine: Node) -> None:
    """Switch the machine on, where it has a power switch of ours, and wait until it takes commands."""
    if isinstance(machine, Power):
        await machine.power_on()
    await machine.wait_ready()


class Provider(Protocol):
    """Makes machines and the network between them, and takes all of it away again."""

    @property
    def network(self) -> Network:
        """The interface that drops or delays traffic between the lab's machines."""

    def missing(self) -> Missing:
        """Return each machine capability (a protocol class) that this host can't provide → the reason."""

    @property
    def recipes(self) -> tuple[Recipe, ...]:
        """The build recipes (Debian suite, packages, commands) of the base images for the lab's machines."""

    async def make_image(self, note: Callable[[str], None]) -> None:
        """Build the base images for the lab's machines, unless they exist; ``note`` gets progress messages."""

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
        """Flush the running machine's file systems, so that a snapshot of its disk has all that was written."""


async def come_to_rest(machine: Machine) -> None:
    """Prepare a consistent disk snapshot: flush a machine that supports live snapshots, and shut any other down."""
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
        """Take a snapshot of the paused machine's disk and memory under this name; the machine stays paused.

        Raises:
            MachineError: the machine is off, or its state could not be saved.
        """

    def saved(self) -> tuple[str, ...]:
        """Return the names of the snapshots that include the machine's memory, oldest first."""

    async def restore(self) -> None:
        """Start the powered-off machine, paused, from the disk and the memory of its latest snapshot.

        Raises:
            MachineError: that snapshot has no memory, or is unusable.
        """
