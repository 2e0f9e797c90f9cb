"""Stock Debian servers on this machine, for whatever reaches servers by SSH.

As root, from the project's root; `bed` stands for `.venv/bin/python -m tests.real.bed`:

bed up NAME[:12]…          make those that are missing (Debian 13, or 12), switch all on, print the ssh_config
bed up NAME:VARIANT…       the same, in the shape of another system: el9, ubuntu24 or ubuntu26
bed up --lived-in NAME…    the same, and each new server runs the scripts in lived-in/, also after a wipe
bed up --routed NAME…      the same, and each new server is in the second subnet, 10.77.1.0/24
bed add NAME…              like up, but the other servers stay on or off
bed off|on|cycle NAME…     their power: off is a cut, which loses unsynced writes; cycle a cut and a boot
bed freeze|thaw NAME…      a system that hangs; its watchdog goes on
bed unplug|plug NAME…      its network cable
bed wipe NAME…             a new installation of its system, on empty disks
bed console NAME COMMAND…  run it as root in front of the server, not by SSH
bed inside COMMAND…        run it on this machine, in the servers' network: a client
bed status                 power, watchdog and address of each
bed down                   remove all of it

A server that is switched on with WATCHDOG_FACTOR=2 is reset after twice its watchdog's timeout.
With BOOT_DELAY=60, it stays silent for 60 s before each boot.
With INSTALLED=pacemaker or patroni, new servers named pg1, pg2 … and qw start from a cached snapshot that has the
stack's packages, also after a wipe. Lived-in servers always start from the stock system.
Another word in $BED makes another bed. What the next one starts from is kept in /var/tmp/tuchanka-servers/kept.

The variants are Debian 13's programs under another system's names and paths. They ignore INSTALLED, and cannot be
lived-in. None has that system's kernel, systemd, C library, patches, network configuration, SELinux or AppArmor.

el9 resembles a minimal Rocky Linux 9 with PGDG's repositories; building it needs micromamba. It has dnf, a running
firewalld and Python 3.9, but neither Perl nor tar. el9/packages.toml lists the RPMs, and single-el.sh makes a server
to take over. `dnf config-manager --set-enabled highavailability pgdg-rhel9-extras` offers both stacks, and enabling
`updates` offers newer releases of the same programs. These things are not faithful:
- Pacemaker is 3.0, pcs 0.12, etcd 3.5 and vip-manager 3.0. PAF is Debian's. There is no pcsd and no JIT compiler.
- Shared libraries and most Perl modules are always present. There are no signatures, dnf modules or EPEL.
- SELinux's tools are stand-ins, which report that it is disabled. The journal is persistent.
- /var/lib/postgresql exists, because the data disk is mounted there.

ubuntu24 and ubuntu26 have Ubuntu's packages of resource and fence agents, needrestart in automatic mode,
unattended-upgrades and the blacklist of softdog. `sed -i /^Enabled/d /etc/apt/sources.list.d/updates.sources` offers
newer releases. All versions are Debian 13's, so ubuntu24 resembles a server with PGDG's repository. ubuntu26 adds
sudo-rs and uutils, both older than Ubuntu's.
"""

# ruff: noqa: T201, ASYNC221
import asyncio
import fcntl
import json
import logging
import os
import shutil
import subprocess
import sys
from collections.abc import Awaitable, Callable
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

from tests.long.lane import BEDS, locate_bed
from tests.real.bed import snapshots
from tests.real.bed.variants import VARIANTS
from tests.real.network import confine
from tuchanka.base.errors import TuchankaError
from tuchanka.base.files import File
from tuchanka.machines.providers import bridge, cgroups
from tuchanka.machines.providers.bmc import control, daemon
from tuchanka.machines.providers.nspawn import disks
from tuchanka.machines.providers.nspawn.machine import NspawnMachine, end_processes
from tuchanka.machines.providers.paths import DATA, LabPaths
from tuchanka.topology.failover import BMC_USER
from tuchanka.topology.machines import Limits

KEPT = BEDS / "kept"
BED = locate_bed(os.environ.get("BED", "bed"))
LIST, SSH_CONFIG, BASTION = BED / "servers.json", BED / "ssh_config", BED / "bastion"


async def wipe(server: NspawnMachine) -> None:
    await server.power_off()
    await server.rollback(None)
    await server.seed(seed(server.name))
    await server.power_on()
    await server.wait_ready()
    await finish_first_boot(server)


async def finish_first_boot(server: NspawnMachine) -> None:
    """Unmask a snapshot's units, or give a lived-in server its history, in the order of the scripts' names."""
    if "snapshot" in SERVERS[server.name]:
        await server.run(["systemctl", "--quiet", "unmask", *snapshots.HELD_UNITS])
        await server.run(["sync", "--file-system", "/"], timeout=900)
    if SERVERS[server.name].get("lived_in"):
        for script in sorted(Path(__file__).with_name("lived-in").glob("*.sh")):
            await server.run(["bash", "-ec", script.read_text(), script.name], timeout=900)
        await server.run(["sync", "--file-system", "/", DATA], timeout=900)


def add_huge_pages(count: int) -> None:
    """Change the host's limit, of which other beds have their shares."""
    with (KEPT / "huge-pages.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        HUGE_PAGES.write_text(str(max(0, int(HUGE_PAGES.read_text()) + count)))


def allow_huge_pages() -> None:
    """Let the servers, which share this kernel, take huge pages on demand; `down` takes that back."""
    if not HUGE_PAGES_ADDED.exists():
        add_huge_pages(MOST_HUGE_PAGES)
        HUGE_PAGES_ADDED.touch()


POWER: dict[str, Callable[[NspawnMachine], Awaitable[object]]] = {
    "off": lambda server: server.power_off(),
    "on": lambda server: server.power_on(),
    "cycle": lambda server: server.reset(),
    "wipe": wipe,
    "freeze": lambda server: server.stall(),
    "thaw": lambda server: server.end_stall(),
    "unplug": lambda server: server.link(up=False),
    "plug": lambda server: server.link(up=True),
}
OTHERS = ("up", "add", "console", "inside", "status", "down", "bmcs")


PATHS = LabPaths(BED)
LIMITS = Limits(
    memory_bytes=2 << 30,
    processes=4000,
    root_disk_bytes=8 << 30,
    data_disk_bytes=4 << 30,
    watchdog_factor=float(os.environ.get("WATCHDOG_FACTOR", "1")),
    boot_delay_s=int(os.environ.get("BOOT_DELAY", "0")),
)
SUITES = {"12": "bookworm", "13": "trixie"}
NET, ROUTED_NET, GATE = "10.77.0", "10.77.1", "10.77.0.254"
APT_PORT = 3142
BMC_PASSWORD = "calvin"
INOTIFY = Path("/proc/sys/fs/inotify/max_user_instances")
HUGE_PAGES, HUGE_PAGES_ADDED = Path("/proc/sys/vm/nr_overcommit_hugepages"), PATHS.run / "huge-pages"
MOST_HUGE_PAGES = LIMITS.memory_bytes // (2 << 20)
"""Enough for three nodes, each of which gives a quarter of its memory to shared buffers, and needs a little more."""
LIVED_IN, ROUTED = "--lived-in", "--routed"
SERVERS: dict[str, Any] = (
    json.loads(LIST.read_text()) if LIST.exists() else {"bastion": {"debian": "13", "number": 10}}
)


def subnet(name: str) -> str:
    return ROUTED_NET if SERVERS[name].get("routed") else NET


def address(name: str, plus: int = 0) -> str:
    return f"{subnet(name)}.{SERVERS[name]['number'] + plus}"


def machine(name: str) -> NspawnMachine:
    if name not in SERVERS:
        sys.exit(f"bed: there is no {name}, only {', '.join(SERVERS)}")
    base = KEPT / (SERVERS[name].get("tree") or SERVERS[name].get("snapshot", SERVERS[name]["debian"]))
    return NspawnMachine(PATHS, name, base=base, limits=LIMITS, watchdog_s=None, has_bmc=True)


def make_key(file: Path, comment: str) -> None:
    with (KEPT / "keys.lock").open("w") as lock:  # all beds share the user's key
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not file.exists():
            subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", comment, "-f", file], check=True)


def seed(name: str) -> dict[str, File]:
    """What its owner told Debian's installer: a name, an address, a proxy for packages; and its own key."""
    key = BED / "keys" / name
    key.parent.mkdir(exist_ok=True)
    make_key(key, f"root@{name}")
    card = f"auto host0\niface host0 inet static\n\taddress {address(name)}/24\n\tgateway {subnet(name)}.254\n"
    proxy = {"/etc/apt/apt.conf": File(f'Acquire::http::Proxy "http://{GATE}:{APT_PORT}";\n')}
    return {
        "/etc/hostname": File(f"{name}\n"),
        "/etc/hosts": File(f"127.0.0.1\tlocalhost\n127.0.1.1\t{name}.example.com\t{name}\n"),
        "/etc/network/interfaces": File(
            f"source /etc/network/interfaces.d/*\n\nauto lo\niface lo inet loopback\n\n{card}"
        ),
        **({} if SERVERS[name].get("variant") == "el9" else proxy),
        "/etc/ssh/ssh_host_ed25519_key": File(key.read_text(), mode=0o600),
        "/etc/ssh/ssh_host_ed25519_key.pub": File(key.with_suffix(".pub").read_text()),
    }


def write_ssh_config() -> None:
    """The others are behind the bastion. The key belongs to who called sudo."""
    (BED / "known_hosts").write_text(
        "".join(f"{name} {(BED / 'keys' / f'{name}.pub').read_text()}" for name in SERVERS)
    )
    ways = dict.fromkeys(SERVERS, "ProxyJump bastion") | {"bastion": f"ProxyCommand socat - UNIX-CONNECT:{BASTION}"}
    hosts = [
        f"Host {name}\n  HostName {address(name)}\n  HostKeyAlias {name}\n  {way}\n" for name, way in ways.items()
    ]
    who = f"User admin\n  IdentityFile {BED}/id\n  IdentitiesOnly yes\n  UserKnownHostsFile {BED}/known_hosts\n"
    SSH_CONFIG.write_text("".join([*hosts, f"Host {' '.join(SERVERS)}\n  {who}  ConnectTimeout 20\n"]))
    shutil.copy(KEPT / "id", BED / "id")
    os.chown(BED / "id", int(os.environ.get("SUDO_UID", "0")), -1)


def start(group: str, *argv: str) -> None:
    """Start what outlives this command and ends with `down`."""
    cgroups.make(f"{PATHS.group}/{group}")
    with (BED / f"{group}.log").open("ab") as log:
        command = cgroups.entering(f"{PATHS.group}/{group}", ["setsid", "--fork", *map(str, argv)])
        subprocess.run(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=True)


def start_relays() -> None:
    """Let SSH in, and apt out: by sockets that are files, for these belong to no network."""
    inside = confine(PATHS.namespace_file, "socat")
    start("relays", *inside, f"UNIX-LISTEN:{BASTION},unlink-early,mode=666,fork", f"TCP:{address('bastion')}:22")
    start("relays", "socat", f"UNIX-LISTEN:{PATHS.run}/apt,unlink-early,fork", "TCP:deb.debian.org:80")
    start("relays", *inside, f"TCP-LISTEN:{APT_PORT},bind={GATE},reuseaddr,fork", f"UNIX-CONNECT:{PATHS.run}/apt")


def choose_snapshots(stack: str) -> None:
    """Let the servers that have no disk yet start with the stack's packages."""
    if not stack:
        return
    if stack not in snapshots.STACKS:
        sys.exit(f"bed: INSTALLED is {' or '.join(snapshots.STACKS)}, not {stack}")
    for name, server in SERVERS.items():
        packages = snapshots.list_packages(name, stack, server["debian"])
        is_stock = not server.get("lived_in") and not server.get("variant")
        if packages and is_stock and not machine(name).paths.disk.exists():
            server["snapshot"] = snapshots.ensure_snapshot(KEPT / server["debian"], packages).name


def add_servers(wanted: tuple[str, ...]) -> None:
    for name, _, system in (server.partition(":") for server in wanted if server not in {LIVED_IN, ROUTED}):
        known = [*SUITES] if LIVED_IN in wanted else [*SUITES, *VARIANTS]
        if system and system not in known:
            sys.exit(f"bed: {name}: the system is {' or '.join(known)}, not {system}")
        new = {"number": 10 + len(SERVERS), "lived_in": LIVED_IN in wanted, "routed": ROUTED in wanted}
        base = {"debian": "13", "variant": system} if system in VARIANTS else {"debian": system or "13"}
        SERVERS.setdefault(name, new | base)


def build_variants() -> None:
    """Give each new server of a variant its tree, which it keeps when the variant's sources change."""
    for server in SERVERS.values():
        if "variant" in server and "tree" not in server:
            server["tree"] = VARIANTS[server["variant"]](KEPT / server["debian"]).name


async def up(*wanted: str, others: bool = True) -> None:
    add_servers(wanted)
    make_key(KEPT / "id", "bed")
    for debian in {server["debian"] for server in SERVERS.values()}:
        if not (KEPT / debian).exists():
            print(f"building Debian {debian}, once", file=sys.stderr)
            stock: list[str | Path] = [
                Path(__file__).with_name("stock.sh"),
                SUITES[debian],
                KEPT / debian,
                KEPT / "id.pub",
            ]
            subprocess.run(["flock", KEPT / "lock", *stock], stdout=sys.stderr, check=True)
    build_variants()
    choose_snapshots(os.environ.get("INSTALLED", ""))
    BED.mkdir(exist_ok=True)
    LIST.write_text(json.dumps(SERVERS, indent=1))
    PATHS.run.mkdir(parents=True, exist_ok=True, mode=0o700)
    await bridge.make_network(PATHS.namespace, IPv4Network(f"{NET}.0/24"), IPv4Address(GATE))
    if ROUTED in wanted:
        route = f"ip address replace {ROUTED_NET}.254/24 dev {bridge.BRIDGE}\n{bridge.FORWARD}"
        subprocess.run(confine(PATHS.namespace_file, "sh", "-ec", route), check=True)
    if int(INOTIFY.read_text()) < 512:  # the kernel's 128 are soon used up: every systemd takes some
        INOTIFY.write_text("512")
    if not cgroups.processes(f"{PATHS.group}/relays"):
        start_relays()
    if LIVED_IN in wanted:
        allow_huge_pages()

    async def switch_on(name: str) -> None:
        server = machine(name)
        is_new = not server.paths.disk.exists()
        if is_new:
            await server.seed(seed(name))
            server.paths.bmc_password.write_text(BMC_PASSWORD)
        await server.power_on()
        await server.wait_ready()
        if is_new:
            await finish_first_boot(server)

    named = {server.partition(":")[0] for server in wanted}
    await asyncio.gather(*(switch_on(name) for name in SERVERS if others or name in named))
    await cgroups.kill(f"{PATHS.group}/bmcs")
    start("bmcs", *confine(PATHS.namespace_file, sys.executable, "-m", "tests.real.bed", "bmcs"))
    write_ssh_config()
    print(SSH_CONFIG)


async def bmcs() -> None:
    """Be the servers' BMCs; `up` starts this."""
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    PATHS.bmcs.mkdir(exist_ok=True)
    addresses = {name: f"{address(name, 100)}/24" for name in SERVERS}
    await daemon.run(
        control.BmcSpec("", "", 0, str(PATHS.bmcs), addresses), cast("Any", SimpleNamespace(machine=machine))
    )


async def status() -> None:
    for name, server in SERVERS.items():
        power, watchdog = await machine(name).power_state(), await machine(name).watchdog()
        system = server.get("variant", f"Debian {server['debian']}")
        print(f"{name:12} {power:3}  {system:9}  {address(name)}  watchdog {watchdog}")
    print(f"BMCs at + 100: user {BMC_USER}, password {BMC_PASSWORD}, lanplus=1 cipher=3; SSH: {SSH_CONFIG}")


async def down() -> None:
    await end_processes(PATHS.group, PATHS.folder / "machines")
    await disks.released(PATHS.folder / "machines")
    await bridge.remove_network(PATHS.namespace)
    await cgroups.remove(PATHS.group)
    if HUGE_PAGES_ADDED.exists():
        add_huge_pages(-MOST_HUGE_PAGES)
    for folder in (PATHS.run, BED):
        shutil.rmtree(folder, ignore_errors=True)


async def main(verb: str, *words: str) -> list[str]:
    if verb in POWER:
        await asyncio.gather(*(POWER[verb](machine(name)) for name in words))
    elif verb == "console":
        return await machine(words[0]).command(words[1:])
    elif verb == "inside":
        return confine(PATHS.namespace_file, *words)
    elif verb in {"up", "add"}:
        await up(*words, others=verb == "up")
    else:
        await {"down": down, "status": status, "bmcs": bmcs}[verb]()
    return []


if __name__ == "__main__":
    if os.geteuid() != 0 or len(sys.argv) < 2 or sys.argv[1] not in {*POWER, *OTHERS}:
        sys.exit(__doc__)
    if not shutil.which("socat"):
        sys.exit("bed: install socat")
    KEPT.mkdir(parents=True, exist_ok=True)
    try:
        command = asyncio.run(main(*sys.argv[1:]))
    except TuchankaError as error:
        sys.exit(f"bed: {error}")
    if command:
        os.execvp(command[0], command)  # noqa: S606 - what the caller has asked for
