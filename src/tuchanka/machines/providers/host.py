"""What a provider says about this host, and the looking that it takes. Nothing that is tried leaves a trace."""

import os
import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from tuchanka.base.child_environment import make_environment
from tuchanka.machines.base import Bmc, Latency, Missing, Traffic
from tuchanka.machines.providers.paths import PROBE_PREFIX

PROBE_TIMEOUT_S = 15
SYSTEM_FOLDERS = ("/usr/local/sbin", "/usr/sbin", "/sbin", "/usr/local/bin", "/usr/bin", "/bin")
"""Looked through after PATH, which hasn't got the sbin folders for an ordinary user."""


@dataclass(frozen=True)
class HostCheck:
    """One thing of the host that was looked at.

    ``found`` says what is there, ``remedy`` is the command (or the step) that puts it right: empty where ``ok``.
    ``package`` is the package that ``remedy`` installs, empty where it isn't about a package.
    """

    name: str
    ok: bool
    found: str
    needed_for: str
    remedy: str = ""
    package: str = ""


def search_path() -> str:
    """Return PATH with the system's folders after it."""
    return os.pathsep.join((os.environ.get("PATH", ""), *SYSTEM_FOLDERS))


def read(path: str) -> str:
    """The text of a file in /proc, /sys or /etc; empty where it isn't there."""
    try:
        return Path(path).read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""


def nearest(folder: Path) -> Path:
    """``folder``, or the nearest folder above it that exists."""
    while not folder.is_dir():
        folder = folder.parent
    return folder


def attempt(command: list[str], cwd: str | None = None) -> str:
    """Run a probe; return an empty string if it succeeds, or else its first line of output or another reason."""
    try:
        done = subprocess.run(
            command,
            cwd=cwd,
            env=make_environment(PATH=search_path(), LC_ALL="C"),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            timeout=PROBE_TIMEOUT_S,
            check=False,
        )
    except FileNotFoundError:
        return f"{command[0]} is missing"
    except subprocess.TimeoutExpired:
        return f"no answer within {PROBE_TIMEOUT_S} s"
    if done.returncode == 0:
        return ""
    lines = [line.strip() for line in done.stdout.splitlines() if line.strip()]
    return lines[0] if lines else f"status {done.returncode}"


# Every systemd takes about ten of them, and all machines of all labs share root's.
INOTIFY_WANTED = 512
CONTROLLERS_WANTED = ("memory", "pids")


def of_kernel(feature: str, complaint: str, needed_for: str, module: str = "") -> HostCheck:
    """Return the check of a kernel feature; ``complaint`` is the error of its probe, empty after a success."""
    remedy = f"modprobe {module}" if module else "use a kernel or a container that provides this feature"
    return HostCheck(feature, not complaint, complaint or "works", needed_for, remedy if complaint else "")


def of_cgroups(mountinfo: str, unified_controllers: str) -> HostCheck:
    """Return the host check of the memory and pids controllers, on cgroup v2 or v1 (also beside v2, "hybrid").

    ``mountinfo`` is the text of ``/proc/self/mountinfo``, ``unified_controllers`` that of ``cgroup.controllers``
    at the root of the v2 tree, empty where there is none.
    """
    in_v1: set[str] = set()
    for line in mountinfo.splitlines():
        kind, _, rest = line.partition(" - ")[2].partition(" ")
        if kind == "cgroup":
            in_v1.update(rest.split()[-1].split(","))
    needed_for = "memory and process limits of the machines"
    for version, there in (("v2", set(unified_controllers.split())), ("v1", in_v1)):
        lacking = [name for name in CONTROLLERS_WANTED if name not in there]
        if not lacking:
            return HostCheck("cgroups", ok=True, found=f"{version} with memory and pids", needed_for=needed_for)
        if len(lacking) < len(CONTROLLERS_WANTED):
            remedy = "add " + " ".join(f"cgroup_enable={name}" for name in lacking) + " to the kernel's command line"
            found = f"{version} without {', '.join(lacking)}"
            return HostCheck("cgroups", ok=False, found=found, needed_for=needed_for, remedy=remedy)
    remedy = "mount -t cgroup2 none /sys/fs/cgroup"
    found = "no memory and pids controllers"
    return HostCheck("cgroups", ok=False, found=found, needed_for=needed_for, remedy=remedy)


def of_inotify(text: str) -> HostCheck:
    """Return the check of the limit on inotify instances; ``text`` is that of ``max_user_instances``."""
    limit = int(text) if text.strip().isdigit() else 0
    ok = limit >= INOTIFY_WANTED
    remedy = "" if ok else f"sysctl -w fs.inotify.max_user_instances={INOTIFY_WANTED}"
    return HostCheck("inotify instances", ok, f"{limit} for a user", "the systemd of every machine", remedy)


def try_links() -> str:
    """Create a bridge and a veth pair in a temporary network namespace; return the error, or an empty string."""
    script = "ip link add probe0 type bridge && ip link add probe1 type veth peer name probe2"
    return attempt(["unshare", "--net", "--", "sh", "-c", script])


def try_namespaces() -> str:
    """Start a process in each kind of namespace that a machine has; return the error, or an empty string."""
    return attempt(["unshare", "--mount", "--net", "--pid", "--ipc", "--uts", "--fork", "--", "true"])


def try_overlay(folder: Path) -> str:
    """Mount a temporary overlay on the file system of ``folder``; return the error, or an empty string.

    It has to be tried on the very file system: an overlay can't be the upper layer of another one, which is
    what a container engine often gives.
    """
    script = (
        "mkdir lower upper work merged && "
        "mount -t overlay overlay -o lowerdir=lower,upperdir=upper,workdir=work merged"
    )
    return _try_mount(folder, script)


def try_loop(folder: Path) -> str:
    """Loop-mount a temporary file on the file system of ``folder``; return the error, or an empty string."""
    script = "truncate -s 8M disk && mkfs.ext4 -q disk && mkdir mounted && mount -t ext4 -o loop disk mounted"
    return _try_mount(folder, script)


def _try_mount(folder: Path, script: str) -> str:
    """Run a script in a temporary directory and mount namespace; return the error, or an empty string."""
    try:
        with tempfile.TemporaryDirectory(prefix=PROBE_PREFIX, dir=nearest(folder)) as directory:
            return attempt(["unshare", "--mount", "--", "sh", "-c", script], cwd=directory)
    except OSError as error:
        return error.strerror or str(error)


# --- Which capabilities this host can't give machines of any provider that uses a bridge, and why

SIMULATOR = "ipmi_sim"
NO_SIMULATOR = f"{SIMULATOR} is missing (package openipmi)"
NETEM = "tc qdisc add dev lo root netem delay 1ms"
DELAY_LINE = (
    "ip tuntap add probe mode tap && "
    "tc filter add dev lo parent 1: u32 match u32 0 0 action mirred egress redirect dev probe"
)
SHAPING = f"{{ {NETEM} || is_plain=yes; }} && tc qdisc replace dev lo root handle 1: htb"
SHAPING += f' && {{ [ -z "$is_plain" ] || {{ {DELAY_LINE}; }}; }}'
NO_SHAPING = "the kernel has no htb (sch_htb), or neither netem (sch_netem) nor tun, cls_u32 and act_mirred"
NFTABLES = "nft 'add table bridge probe; add chain bridge probe forward { type filter hook forward priority 0; }'"


@cache
def missing() -> Missing:
    """Return each lab capability that this host lacks → why, by probes in temporary network namespaces.

    A module that could be loaded counts as there, and is loaded by that.
    """
    probes: tuple[tuple[type, str, str], ...] = (
        (Latency, SHAPING, NO_SHAPING),
        (Traffic, NFTABLES, "the kernel has no nftables for bridges (NF_TABLES_BRIDGE)"),
    )
    known: Missing = {} if shutil.which(SIMULATOR) else {Bmc: NO_SIMULATOR}
    if not _works("true"):  # an ordinary user may make no namespace here, and learns nothing
        return known
    return {**known, **{capability: why for capability, script, why in probes if not _works(script)}}


@cache
def has_netem() -> bool:
    """Say whether the kernel can delay packets by itself."""
    return _works(NETEM)


def _works(script: str) -> bool:
    """Return whether a shell script succeeds in a temporary network namespace."""
    unshare = ["unshare", "--net"] if os.geteuid() == 0 else ["unshare", "--user", "--map-root-user", "--net"]
    return not attempt([*unshare, "--", "sh", "-c", script])
