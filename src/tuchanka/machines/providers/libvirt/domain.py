"""A virtual machine as libvirt is told of it: its network cards, its disks, and the whole as XML."""

import shutil
import tempfile
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Any
from xml.sax.saxutils import escape

from tuchanka.machines import programs
from tuchanka.machines.providers import layers
from tuchanka.machines.providers.bridge import BRIDGE, interface, port_name
from tuchanka.machines.providers.disk_images import Boot
from tuchanka.services.templating import fill

MANAGEMENT_BRIDGE = "mg0"
"""The bridge of the second cards."""
MANAGEMENT_PORT = "mg-"
"""What a machine's port there begins with."""
# Both bits are right in 0x52: for one card, and not given out by a maker (IEEE 802, 8.2).
LAB, MANAGEMENT = bytes.fromhex("5254"), bytes.fromhex("5255")


def _mac(kind: bytes, address: IPv4Address) -> str:
    return (kind + address.packed).hex(":")


def lab_mac(address: IPv4Address) -> str:
    """Return the hardware address of a machine's card in the lab's network."""
    return _mac(LAB, address)


def management_mac(address: IPv4Address) -> str:
    """Return that of its card for commands."""
    return _mac(MANAGEMENT, address)


def management_address(address: IPv4Address) -> IPv6Address:
    """Return the link-local address that the card for commands has (RFC 4291, appendix A)."""
    card = MANAGEMENT + address.packed
    identifier = bytes([card[0] ^ 2, *card[1:3], 0xFF, 0xFE, *card[3:]])
    return IPv6Address(bytes.fromhex("fe80") + bytes(6) + identifier)


# --- The disks of a virtual machine: in each layer a qcow2 file upon the one before, the first on the image

ROOT, DATA = "root.qcow2", "data.qcow2"
MEMORY = "memory"
"""The file in a layer that has the memory of a machine that was kept while it ran."""
LINKS = "open"
"""The folder of a machine with the names by which its QEMU knows its disks."""
MAKE_S = 30.0


def make_layer(machine: Path, boot: Boot, folder: Path) -> None:
    """Make the empty files of both disks in a new layer's folder, upon the machine's last frozen layer.

    Raises:
        HostError: qemu-img failed.
    """
    below = layers.frozen(machine)
    for name, image in ((ROOT, boot.root), (DATA, boot.data)):
        backing, kind = (below[-1] / name, "qcow2") if below else (image, "raw")
        command = ["qemu-img", "create", "-q", "-f", "qcow2", "-b", str(backing), "-F", kind, str(folder / name)]
        programs.run_now(command, seconds=MAKE_S, where=str(folder / name))


def forget_links(machine: Path) -> None:
    """Remove the links that a QEMU which has ended knew the disks by."""
    shutil.rmtree(machine / LINKS, ignore_errors=True)


def links(machine: Path) -> Path:
    """Return a new folder with links to the disks that are written to, by which QEMU is to know them.

    QEMU opens a file by its name again when it is written to no longer, and by then a layer's own folder is another
    one's: it would read the new layer in place of the frozen one.
    """
    (machine / LINKS).mkdir(parents=True, exist_ok=True)
    folder = Path(tempfile.mkdtemp(dir=machine / LINKS))
    for name in (ROOT, DATA):
        (folder / name).hardlink_to(layers.upper(machine) / name)
    return folder


def onto(folder: Path, seen: Sequence[Mapping[str, Any]]) -> list[dict[str, object]]:
    """Return the actions by which a running machine writes to the disks in the folder from one moment on. Pure.

    ``seen`` is what QEMU answers to ``query-block``. Source: its QMP reference, ``blockdev-snapshot-sync``.
    """
    devices = {"virtio-disk0": folder / ROOT, "virtio-disk1": folder / DATA}
    return [
        {
            "type": "blockdev-snapshot-sync",
            "data": {
                "node-name": block["inserted"]["node-name"],
                "snapshot-file": str(file),
                "snapshot-node-name": f"{device}-{uuid.uuid4().hex[:8]}",
                "format": "qcow2",
                "mode": "existing",
            },
        }
        for block in seen
        for device, file in devices.items()
        if f"/{device}/" in block.get("qdev", "")
    ]


# A panic lasts until the watchdog, or a person, ends it. What protects users from each other costs an emulated
# processor a third of its speed.
OPTIONS = "console=ttyS0 quiet net.ifnames=0 mitigations=off init_on_alloc=0 audit=0 panic=0"
# The lab has a deadline for a boot. With systemd's own, for a disk or a service, an emulated machine on a busy host
# ends in emergency mode.
PATIENCE = "systemd.default_device_timeout_sec=600 systemd.default_timeout_start_sec=600"
EMULATED = "Nehalem"
"""The least processor that Debian's programs are fast on: what it has more, the emulation pays for."""


@dataclass(frozen=True, slots=True)
class Card:
    """A network card: its hardware address, and the bridge and the port that it hangs on."""

    mac: str
    bridge: str
    port: str
    up: bool = True


@dataclass(frozen=True, slots=True)
class Domain:
    """One machine. ``lab`` is the lab's name on this host, ``memory`` in bytes; the rest are files."""

    lab: str
    name: str
    address: IPv4Address
    memory: int
    kvm: bool
    boot: Boot
    root: Path
    data: Path
    seed: Path
    console: Path
    link_up: bool = True
    watchdog_works: bool = True

    @property
    def cards(self) -> tuple[Card, Card]:
        """Its card in the lab's network, and the one for commands."""
        mine = management_mac(self.address)
        return (
            Card(lab_mac(self.address), BRIDGE, interface(self.name), self.link_up),
            Card(mine, MANAGEMENT_BRIDGE, port_name(MANAGEMENT_PORT, self.name)),
        )


def render(domain: Domain) -> str:
    """Return the XML."""
    return fill(
        "tuchanka.machines.providers.libvirt",
        "domain.j2",
        domain=domain,
        # Always the same, as of one computer: systemd makes the machine's ID of it.
        uuid=uuid.uuid5(uuid.NAMESPACE_URL, f"tuchanka:{domain.lab}/{domain.name}"),
        options=f"{OPTIONS} {PATIENCE}",
        emulated=EMULATED,
        text=_text,
    )


def _text(file: Path) -> str:
    """Return a file's name for an element or an attribute: a lab's folder may be called anything."""
    return escape(str(file), {'"': "&quot;"})
