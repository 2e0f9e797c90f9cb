"""Where everything of a lab is: one place for names, so that ``destroy`` finds what ``up`` made.

All names follow from the lab's state folder alone: two labs never share one, and a lab can be taken away even when
its topology file is gone.
"""

import hashlib
import os
import re
from dataclasses import dataclass
from pathlib import Path

from tuchanka.base.system_paths import PATHS
from tuchanka.machines.providers.bridge import namespace_file

PROBE_PREFIX = ".tuchanka-probe-"
"""Of the temporary directories in which the host's file systems are tried."""
# An ordinary user has a folder of his own that is gone when the host restarts.
RUN = (
    Path("/run" if os.geteuid() == 0 else os.environ.get("XDG_RUNTIME_DIR", f"/run/user/{os.geteuid()}")) / "tuchanka"
)
DATA = PATHS.home
"""Where a machine has its second disk."""


@dataclass(frozen=True, slots=True)
class MachinePaths:
    """The folders and files of one machine.

    ``disk`` has its layers (see ``providers.layers``) and is kept, ``run`` is gone when the host restarts.
    """

    disk: Path
    run: Path

    @property
    def mounts(self) -> Path:
        """Where the supervisor mounts the disks, in a mount namespace of its own."""
        return self.run / "mounts"

    @property
    def console(self) -> Path:
        """What the machine wrote to its console."""
        return self.disk / "console.log"

    @property
    def log(self) -> Path:
        """The log of the machine's boots and power cuts, as JSON lines; see ``providers.powerlog``."""
        return self.disk / "supervisor.log"

    @property
    def control(self) -> Path:
        """The supervisor's socket."""
        return self.run / "control"

    @property
    def unlinked(self) -> Path:
        """The marker file that exists while a fault keeps the machine's network links down."""
        return self.run / "unlinked"

    def locate_unplugged(self, port: str) -> Path:
        """Return the marker file that exists while a fault keeps only the link at this bridge port down."""
        return Path(f"{self.unlinked}.{port}")

    @property
    def watchdog_fails(self) -> Path:
        """The marker file that exists while a fault keeps the machine's watchdog from firing."""
        return self.run / "watchdog-fails"

    @property
    def bmc_password(self) -> Path:
        """The file with the password of the machine's emulated BMC."""
        return self.disk / "bmc.password"

    @property
    def watchdog(self) -> Path:
        """The FIFO that is the machine's watchdog device."""
        return self.run / "watchdog"


@dataclass(frozen=True, slots=True)
class LabPaths:
    """The names of one lab. ``folder`` is its state folder, absolute."""

    folder: Path

    @property
    def label(self) -> str:
        """The lab's name on this host: the folder's name, and a hash of its whole path."""
        readable = re.sub(r"[^a-z0-9]+", "-", self.folder.name.lower()).strip("-")[:20]
        return f"{readable or 'lab'}-{hashlib.sha256(str(self.folder).encode()).hexdigest()[:8]}"

    @property
    def namespace(self) -> str:
        """The network namespace, as ``ip netns`` shows it."""
        return f"tuchanka-{self.label}"

    @property
    def namespace_file(self) -> Path:
        """The file that holds the network namespace."""
        return namespace_file(self.namespace)

    @property
    def run(self) -> Path:
        """The lab's runtime directory, for sockets and FIFOs; a reboot of the host removes it."""
        return RUN / self.label

    @property
    def group(self) -> str:
        """The lab's control group below the root of each hierarchy."""
        return f"tuchanka/{self.label}"

    @property
    def ssh(self) -> Path:
        """The lab's SSH key pair, host keys and client configuration."""
        return self.folder / "ssh"

    @property
    def libvirt(self) -> Path:
        """The runtime directory of the lab's private libvirt, if its virtual machines need one."""
        return self.run / "libvirt"

    @property
    def bmcs(self) -> Path:
        """The runtime directory of the machines' emulated BMCs."""
        return self.run / "bmcs"

    @property
    def ports(self) -> Path:
        """The directory with each bridge port's traffic-shaping script, and markers for delayed ports."""
        return self.run / "ports"

    @property
    def image_versions(self) -> Path:
        """The file with the PostgreSQL versions of the machines' image, if the topology now names others."""
        return self.folder / "image-versions"

    def machine(self, name: str) -> MachinePaths:
        """Return the paths of the machine called ``name``."""
        return MachinePaths(self.folder / "machines" / name, self.run / name)
