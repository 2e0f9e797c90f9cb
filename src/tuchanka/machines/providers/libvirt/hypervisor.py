"""The lab's own libvirt: one process per lab that keeps it, and writes down what becomes of its machines.

libvirt has its places in the file system built in. Here it has a mount namespace in which these are the lab's
folders, so that the host's own libvirt, its networks and its machines are never touched.

Started as ``python -m tuchanka.machines.providers.libvirt.hypervisor FOLDER`` with the lab's state folder. It
outlives the command that started it. When it is killed its daemons end, and the machines run on: the next one finds
them.
"""

import asyncio
import contextlib
import os
import re
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from tuchanka.base.child_environment import make_environment
from tuchanka.base.errors import HostError
from tuchanka.base.waiting import truth, wait_until
from tuchanka.machines import programs
from tuchanka.machines.providers import cgroups, linux, powerlog
from tuchanka.machines.providers.paths import LabPaths

CACHE = Path("/var/cache/tuchanka/libvirt")
"""What libvirt found out about the host's QEMU, for all labs: it takes seconds."""


@dataclass(frozen=True, slots=True)
class LibvirtPaths:
    """The folders of one lab's libvirt, all gone when the host restarts; ``folder`` is below the lab's ``run``."""

    folder: Path

    @property
    def places(self) -> dict[str, Path]:
        """Folder or file of the host → what the lab's libvirt sees there."""
        return {
            "/run/libvirt": self.folder / "run",
            "/etc/libvirt": self.folder / "etc",
            "/var/lib/libvirt": self.folder / "lib",
            "/var/log/libvirt": self.folder / "log",
            "/var/cache/libvirt": CACHE,
            "/etc/passwd": self.folder / "passwd",
            "/etc/group": self.folder / "group",
        }

    @property
    def socket(self) -> Path:
        """The Unix socket of the lab's libvirtd."""
        return self.folder / "run" / "libvirt-sock"

    @property
    def log(self) -> Path:
        """The file with the output of the lab's libvirt daemons."""
        return self.folder / "daemons.log"

    def process(self, machine: str) -> Path:
        """Return the file with the PID of a machine's QEMU."""
        return self.folder / "run" / "qemu" / f"{machine}.pid"


# --- What the lab's own libvirt is told. Pure

USER = "libvirt-qemu"
"""Whom Debian's libvirt looks for when it starts, even where its machines run as root."""
USER_ID = 64055
"""As in Debian (base-passwd, users-and-groups)."""
ACCOUNT = {"passwd": f"{USER}:x:{USER_ID}:{USER_ID}::/:/usr/sbin/nologin", "group": f"{USER}:x:{USER_ID}:"}
FILES = {
    "libvirtd.conf": """\
auth_unix_ro = "none"
auth_unix_rw = "none"
unix_sock_rw_perms = "0700"
""",
    # The lab's control group and namespaces hold all of it together already.
    "qemu.conf": """\
user = "root"
group = "root"
security_driver = "none"
namespaces = []
cgroup_controllers = []
dynamic_ownership = 0
remember_owner = 0
""",
    "virtlogd.conf": """\
max_size = 2097152
max_backups = 1
""",
}


def with_account(text: str, entry: str) -> str:
    """Return the text of /etc/passwd or /etc/group with ``entry`` appended, unless it has libvirt's account."""
    there = any(line.startswith(f"{USER}:") for line in text.splitlines())
    return text if there else f"{text}{entry}\n"


# --- The lab's own libvirt, asked by virsh(1)

ANSWER_S = 30.0


def virsh_command(socket: Path, *words: str) -> list[str]:
    """Return the command that asks the libvirt behind the socket."""
    return ["virsh", "--quiet", "--connect", f"qemu+unix:///system?socket={socket}", *words]


async def virsh(socket: Path, *words: str, seconds: float = ANSWER_S) -> str:
    """Run virsh on the libvirt at ``socket``, and return its output; raise if it fails or exceeds ``seconds``."""
    command = [*programs.WITH_PARENT, *virsh_command(socket, *words)]
    done = await programs.run(command, seconds=seconds, check=False)
    if done.status:
        reason = " ".join(line.removeprefix("error: ") for line in done.stderr.splitlines() if line)
        raise HostError(f"'virsh {words[0]}' failed: {reason}")
    return done.stdout.strip()


# --- What libvirt says of its machines, as lines of their power logs. Pure
#
# Source: virsh(1), ``event``; libvirt's ``virDomainEventType`` has the words of the event ``lifecycle``.

EVENT = re.compile(r"event '(?P<event>[\w-]+)' for domain '(?P<machine>[^']+)'(?:: (?P<details>.*))?")
LogEntry = tuple[str, dict[str, str]]
BIOS_S = 2.0
"""A machine's BIOS resets it once or twice more after a reset, to be sure of its hardware: all that is one."""


class Listener:
    """Understands one line after the other."""

    def __init__(self) -> None:
        self._resets: dict[str, float] = {}

    def understood(self, line: str, moment: float) -> tuple[str, tuple[LogEntry, ...]] | None:
        """Parse a line of ``virsh event`` into the machine and its power log entries; ``None`` if irrelevant.

        ``moment`` is when the line came, in monotonic seconds.
        """
        parsed = EVENT.search(line)
        if not parsed:
            return None
        machine, event = parsed["machine"], parsed["event"]
        if event == "reboot":
            before, self._resets[machine] = self._resets.get(machine), moment
            if before is not None and moment - before < BIOS_S:
                return None
        return machine, tuple(_meaning(event, parsed["details"] or ""))


def _meaning(event: str, details: str) -> list[LogEntry]:
    """Return the power log entries for a libvirt event; none if it is no start, stop or reset."""
    match event, details.split():
        case "watchdog", _:
            return [("power cut", {"reason": "watchdog"})] if details == "reset" else []
        case "reboot", _:
            return [("ended", {"how": "reset"}), ("booted", {})]
        case "lifecycle", ["Started", *how]:
            return [("booted", {"how": " ".join(how)})]
        case "lifecycle", ["Stopped", "Saved"]:
            return []  # it goes on at once, or is rolled back to later
        case "lifecycle", ["Stopped", *how]:
            return [("ended", {"how": " ".join(how)})]
        case _:
            return []


# The first one on a host looks at every QEMU there is.
START_S = 30.0


def furnish(paths: LibvirtPaths) -> None:
    """Create the directories, account files and configuration of the lab's private libvirt."""
    for name, entry in ACCOUNT.items():
        (paths.folder / name).write_text(with_account(Path("/etc", name).read_text(), entry))
    for place, ours in paths.places.items():
        if not ours.is_file():
            ours.mkdir(parents=True, exist_ok=True)
            # libvirtd would make them, too.
            Path(place).mkdir(parents=True, exist_ok=True)
    for name, text in FILES.items():
        (paths.places["/etc/libvirt"] / name).write_text(text)


def isolate(paths: LibvirtPaths, network: Path) -> None:
    """Enter the lab's network namespace, and bind-mount the lab's directories over libvirt's system paths."""
    linux.own_mount_namespace()
    linux.enter_network_namespace(network)
    # It shows the devices of the network namespace in which it was mounted.
    linux.mount_sysfs(Path("/sys"))
    for place, ours in paths.places.items():
        linux.mount_bind(ours, Path(place))


async def keep_daemons(lab: LabPaths, paths: LibvirtPaths) -> None:
    """Run virtlogd, libvirtd and the listener for their events; return when one of them ends."""
    paths.socket.unlink(missing_ok=True)
    daemons = [
        await asyncio.create_subprocess_exec(
            *(*programs.WITH_PARENT, name, "--pid-file", str(paths.folder / f"{name}.pid")),
            stdin=asyncio.subprocess.DEVNULL,
            # The host's systemd would take the machines out of the lab's control group.
            env=make_environment(DBUS_SYSTEM_BUS_ADDRESS="disabled:"),
        )
        for name in ("virtlogd", "libvirtd")
    ]
    listening = asyncio.create_task(listen(lab, paths))
    ends = [asyncio.create_task(daemon.wait()) for daemon in daemons]
    await asyncio.wait([listening, *ends], return_when=asyncio.FIRST_COMPLETED)


async def listen(lab: LabPaths, paths: LibvirtPaths) -> None:
    """Follow libvirt's events, and record the machines' starts, stops and resets in their power logs."""
    await wait_until(truth(paths.socket.exists), deadline_s=START_S, interval_s=0.02, what="the start of libvirtd")
    listener = Listener()
    # It would keep back what it says until there is more of it.
    unbuffered = ("stdbuf", "--output=L")
    process = await asyncio.create_subprocess_exec(
        *programs.WITH_PARENT,
        *unbuffered,
        *virsh_command(paths.socket, "event", "--all", "--loop"),
        env=make_environment(),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
    )
    while process.stdout and (line := await process.stdout.readline()):
        if parsed := listener.understood(line.decode(errors="replace"), time.monotonic()):
            machine, entries = parsed
            for what, details in entries:
                powerlog.record(lab.machine(machine).log, what, **details)


async def runs(paths: LibvirtPaths) -> bool:
    """Say whether a daemon listens on the socket."""
    try:
        _, writer = await asyncio.open_unix_connection(paths.socket)
    except FileNotFoundError, ConnectionRefusedError:
        return False
    writer.close()
    return True


async def ensure(lab: LabPaths) -> None:
    """Start the lab's libvirt unless it runs, or raise ``DeadlineExceeded``; it takes over running machines."""
    paths = LibvirtPaths(lab.libvirt)
    if await runs(paths):
        return
    paths.folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    group = f"{lab.group}/libvirt"
    cgroups.make(group)
    enter = cgroups.entering(group, [])
    await programs.start_daemon(
        "tuchanka.machines.providers.libvirt.hypervisor", lab.folder, enter=enter, log=paths.log
    )

    async def answers() -> bool:
        if await runs(paths):
            # The part for QEMU comes a moment later; its log says why it doesn't.
            with contextlib.suppress(HostError):
                await virsh(paths.socket, "list")
                return True
        return False

    await wait_until(
        answers, deadline_s=START_S, interval_s=0.1, what="the start of the lab's libvirt", hint=f"see {paths.log}"
    )


def main() -> None:
    """Become the daemon of the lab whose state folder is in ``argv``."""
    lab = LabPaths(Path(sys.argv[1]))
    paths = LibvirtPaths(lab.libvirt)
    furnish(paths)
    isolate(paths, lab.namespace_file)
    os.chdir("/")
    asyncio.run(keep_daemons(lab, paths))


if __name__ == "__main__":
    main()
