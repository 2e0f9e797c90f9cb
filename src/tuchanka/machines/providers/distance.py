"""The distance between a lab's sites, and the delay of the fault ``latency``. Both act on what a machine receives.

nftables gives each frame that comes from another site the class ``FAR``; its rules match the bridge's ports by name,
so they also hold for a VIP and behind the router. Each port has an htb with that class and the class ``NEAR``. A
class is delayed by netem, or is diverted to ``delay_line.py`` if the kernel has none. A boot replaces the port, so
``watch_ports.sh`` shapes each new port again. Sources: tc-htb(8), tc-netem(8), tc-mirred(8).
"""

import json
import shlex
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from tuchanka.base.files import write_atomically
from tuchanka.machines import programs
from tuchanka.machines.providers.bridge import BridgeTraffic, find_routed_addresses, interface, list_ports, port_name
from tuchanka.machines.providers.host import has_netem
from tuchanka.machines.providers.paths import LabPaths
from tuchanka.topology.types import Topology

NEAR, FAR = 1, 2
TABLE = "bridge distance"
QUEUE_S = 0.03
"""How long frames wait for a congested link at least, before further frames are dropped."""
FRAME_BITS, UNLIMITED_FRAMES = 8 * 1500, 100_000
DELAY_LINE, WATCH_PORTS = (str(Path(__file__).with_name(name)) for name in ("delay_line.py", "watch_ports.sh"))
DETACH = 'setsid --fork sh "$0" "$1" < /dev/null > /dev/null 2>&1'
SHAPE_S = 60.0
BASE, SLOWED = "dl-", "d{}-"
"""How the names of a machine's delay lines begin: that of the distance, and those of the fault for each class."""


@dataclass(frozen=True, slots=True)
class Line:
    """One direction of a link; a ``rate`` in bits per second of 0 is unlimited."""

    delay_s: float = 0.0
    rate: int = 0

    @property
    def queue_s(self) -> float:
        """The seconds for which a frame may queue at a congested link; TCP needs a round trip's worth to fill it."""
        return max(QUEUE_S, 2 * self.delay_s)


def find_site_line(topology: Topology) -> Line:
    """Return the one-way delay (s) and the bandwidth (bit/s) between two sites of the topology. Pure."""
    return Line(topology.network.round_trip_ms / 2000, topology.network.bandwidth_mbit * 10**6)


def render_classification(topology: Topology) -> str:
    """Return the input for nft that marks each frame with its site, and classifies those for another site. Pure."""
    sites = {site.name: number for number, site in enumerate(topology.sites, 1)}
    ports = {interface(machine.name): sites[machine.site] for machine in topology.machines}
    marking = (f'iifname "{port}" meta mark set {site}' for port, site in ports.items())
    far = (f'oifname "{port}" meta mark != {{ 0, {site} }} meta priority set 1:{FAR}' for port, site in ports.items())
    lines = [f"table {TABLE}", f"delete table {TABLE}", f"table {TABLE} {{"]
    for hook, rules in (("prerouting", marking), ("postrouting", far)):
        lines += (f"chain {hook} {{", f"type filter hook {hook} priority 0;", *rules, "}")
    return "\n".join([*lines, "}", ""])


def render_port(machine: str, site_line: Line, added_s: float, *, has_netem: bool) -> str:
    """Return the shell script that sets the delay and bandwidth of a machine's bridge port with tc. Pure.

    Frames from other sites get ``site_line``'s delay and rate, and all frames the extra delay ``added_s``. Unless the
    kernel ``has_netem``, they are diverted through ``delay_line.py``.
    """
    port = interface(machine)
    lines = {FAR: replace(site_line, delay_s=site_line.delay_s + added_s)} if site_line != Line() else {}
    lines |= {NEAR: Line(added_s)} if added_s else {}
    devices = {kind: port_name(SLOWED.format(kind) if added_s else BASE, machine) for kind in lines}
    script = [] if has_netem else [_render_delay_line(devices[kind], port, line) for kind, line in lines.items()]
    script.append(f"ip link show {port} > /dev/null 2>&1 || exit 0")
    script.append(f"tc qdisc delete dev {port} root 2> /dev/null || true")
    commands = [f"qdisc add dev {port} root handle 1: htb"] if lines else []
    for kind, line in lines.items():
        commands.append(f"class add dev {port} parent 1: classid 1:{kind} htb rate 100gbit quantum 65536 burst 10m")
        commands += _render_netem(port, kind, line) if has_netem else _render_diversion(port, kind, devices[kind])
    if NEAR in lines:
        commands.append(f"filter add dev {port} parent 1: u32 match u32 0 0 flowid 1:{NEAR}")
    return "".join(f"{line}\n" for line in (*script, "tc -batch - <<END", *commands, "END"))


def _render_netem(port: str, kind: int, line: Line) -> list[str]:
    """Return the tc command that gives the port's htb class ``kind`` the delay and the rate of ``line``, by netem."""
    # netem's limit includes the frames that are under way.
    limit = max(round(line.rate * (line.delay_s + line.queue_s) / FRAME_BITS), 32) if line.rate else UNLIMITED_FRAMES
    rate = f" rate {line.rate}bit" if line.rate else ""
    return [f"qdisc add dev {port} parent 1:{kind} netem limit {limit} delay {round(line.delay_s * 1e6)}us{rate}"]


def _render_diversion(port: str, kind: int, device: str) -> list[str]:
    """Return the tc commands that redirect a class to ``device``; only a class with a child can have a filter."""
    return [
        f"class add dev {port} parent 1:{kind} classid 1:{kind}0 htb rate 100gbit quantum 65536",
        f"filter add dev {port} parent 1:{kind} u32 match u32 0 0 action mirred egress redirect dev {device}",
    ]


def _render_delay_line(device: str, port: str, line: Line) -> str:
    """Return the shell code that starts ``delay_line.py`` on ``device`` if needed; it stands in for netem."""
    words = (sys.executable, "-IS", DELAY_LINE, device, port, line.delay_s, line.rate, line.queue_s)
    start = f"{shlex.join(map(str, words))}; ip link set {device} addrgenmode none"
    return f"ip link show {device} > /dev/null 2>&1 || {{ {start}; }}\nip link set {device} up txqueuelen 5000"


class ShapedTraffic(BridgeTraffic):
    """``Traffic`` and ``Latency`` at a lab's bridge, and the distance between its sites."""

    def __init__(self, paths: LabPaths, topology: Topology, enter: Callable[[], Sequence[str]]) -> None:
        """``enter`` returns the beginning of a command that runs in the lab's network and control group."""
        super().__init__(paths.namespace_file, find_routed_addresses(topology), list_ports(topology))
        self.folder, self.topology, self.enter = paths.ports, topology, enter

    async def set_sites_apart(self) -> None:
        """Apply the latency and bandwidth between sites, now and after each boot; a shaped port stays as it is."""
        self.folder.mkdir(exist_ok=True)
        for machine in self.topology.machines:
            write_atomically(self.folder / interface(machine.name), self._render(machine.name, 0))
        await self._do("nft", "--file", "-", stdin=render_classification(self.topology))
        queues = await self._read_queues()
        for machine in self.topology.machines:
            if queues.get(interface(machine.name)) != "htb":
                await self._shape(machine.name, 0)
        await programs.run([*self.enter(), "sh", "-c", DETACH, WATCH_PORTS, str(self.folder)], seconds=SHAPE_S)

    async def delay(self, machine: str, milliseconds: int) -> float:
        """Delay all that the machine receives, until ``undelay`` or its next boot; return the monotonic time."""
        await self.undelay(machine)
        self.folder.mkdir(exist_ok=True)
        self._locate_mark(machine).touch()
        await self._shape(machine, milliseconds / 1000)
        return time.monotonic()

    async def undelay(self, machine: str) -> None:
        """Remove the delay that ``delay`` has added to a machine; the latency between sites stays."""
        if not self.namespace.exists():
            return
        if self._locate_mark(machine).exists():
            self.folder.mkdir(exist_ok=True)
            await self._shape(machine, 0)
            for device in (port_name(SLOWED.format(kind), machine) for kind in (NEAR, FAR)):
                await self._do("sh", "-c", '! ip link show "$0" 2> /dev/null || ip link delete "$0"', device)
            self._locate_mark(machine).unlink(missing_ok=True)

    def _locate_mark(self, machine: str) -> Path:
        """Return the file whose existence records that ``delay`` was applied to the machine."""
        return self.folder / f"delayed.{machine}"

    def _render(self, machine: str, added_s: float) -> str:
        """Return the tc script for the machine's port: the delay between sites, plus ``added_s`` for all frames."""
        return render_port(machine, find_site_line(self.topology), added_s, has_netem=has_netem())

    async def _shape(self, machine: str, added_s: float) -> None:
        """Apply the delay between sites, plus ``added_s`` seconds, to the machine's bridge port, under a lock."""
        locked = ("flock", "--close", str(self.folder), "sh", "-ec", self._render(machine, added_s))
        await programs.run([*self.enter(), *locked], seconds=SHAPE_S)

    async def _read_queues(self) -> Mapping[str, str]:
        """Return device → the kind of its root qdisc."""
        queues = json.loads(await self._do("tc", "-json", "qdisc", "show"))
        return {queue["dev"]: queue["kind"] for queue in queues if queue.get("root")}
