"""The recommended pair on plain servers: all of tuchanka is real, but systemd, Corosync and Pacemaker are not."""

import asyncio
import os
import re
import shutil
import signal
import socket
import stat
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from itertools import product
from pathlib import Path
from unittest.mock import patch

import psycopg

from tests.random.days.commands import Interruption, Outcome
from tests.random.days.site import REPLICA, Site, render_pair
from tests.random.ground import running
from tests.random.plain.pacemaker import Pacemaker, read_option
from tests.random.plain.provider import PlainMachine, use_plain_servers
from tests.random.plain.server import OF_COMMANDS, Server, ServerOff, send_signal
from tests.random.plain.units import REJOIN, Answer, Units, run_in_background
from tests.random.plain.versions import IN_IMAGE, ensure_layers
from tests.real.lab import CLUSTER, INSTANCE, NODES, VIPS, wait_for
from tuchanka.machines.providers import registry
from tuchanka.node.common.files import PAUSED, STANDALONE
from tuchanka.node.postgres.pg_ctl import start_command
from tuchanka.topology import archive_places, load
from tuchanka.topology.types import Topology

HERE, MEMORY, PREFIX = Path(__file__).parent, Path("/dev/shm"), "tuchanka-plain-"  # noqa: S108 - for mkdtemp
ARCHIVE = 'archive = { directory = "/site/archive", full = "1d", differential = "6h", block_incremental = false }\n'
REAL_UNITS = "pair-keeper@|archive-keeper|tuchanka-(replica|rescued|rejoin)"
ECONOMISE = """
sed -i 's/ sslmode=[^ ]* sslrootcert=[^ ]*pem//' postgresql.conf; rm -f /etc/tuchanka/replication-*.pem
printf '%s\\n' ssl=off autovacuum=off wal_retrieve_retry_interval=20s >>postgresql.conf
sed -i 's/peer$/trust/; s/scram-sha-256$/trust/; /^hostnossl/d; s/^hostssl/host/' pg_hba.conf
"""
"""Logins, and standbys that poll the archive, would take most of a day's CPU time."""
INITDB = '#!/bin/sh\ncase $2 in */trial-*) exit 1 ;; esac\nexec "$0.real" "$@" --wal-segsize=4\n'
"""No day damages the configuration, so a restore can do without its trial server."""
TOOLS = (
    *("systemctl", "systemd-run", "journalctl", "crm_mon", "crm_attribute", "crm_node", "crm_resource", "cibadmin"),
    *("attrd_updater", "corosync-quorumtool", "corosync-cmapctl", "corosync-cpgtool", "corosync-qdevice-tool"),
)
STATEMENT_S = 60.0
DEVICES = {"null": 3, "zero": 5, "full": 7, "random": 8, "urandom": 9}
PACKAGE = "/usr/lib/tuchanka/node/tuchanka/node"
ADDITIONS = {
    "pair/corosync.py": "from tuchanka.node.plain_corosync import Corosync",
    "pair/keeper.py": "TICK_S = 0.5",
    "pair/lease.py": "Lease.keep = lambda self: self.settings.lease_ms  # no packets of Corosync, and no cuts",
    "main.py": """
if sys.argv[0].endswith(("/rejoin", "/replica")):
    from tuchanka.node.plain_clock import hasten_clock
    hasten_clock("/site/busy", *[40] * sys.argv[0].endswith("/rejoin"))""",
}
"""What is appended to the nodes' modules. The rejoin gives way to the administrator after 40 s of waiting."""


def load_topology(version: int) -> Topology:
    with patch.object(archive_places, "_check_directory", return_value=()):  # these machines do share a file system
        return load.parse(ARCHIVE + render_pair(version), "plain")


class PlainSite(Site):
    """``log`` has the journals of all servers, and the commands."""

    def __init__(
        self, folder: Path, version: int, list_layers: Callable[[str], Sequence[Path]], stack: ExitStack
    ) -> None:
        super().__init__(folder / "lab", load_topology(version), partial(use_plain_servers, folder))
        self.folder, shared = folder, folder / "shared"
        self.log = stack.enter_context((folder / "log").open("ab", buffering=0))
        self.servers: dict[str, Server] = {}
        self.units: dict[str, Units] = {}
        self.journal: list[tuple[str, str, int, float, str]] = []
        self.real_units = REAL_UNITS
        self._sessions: dict[str, psycopg.Connection] = {}
        self._power = threading.RLock()
        (shared / "groups").mkdir(parents=True)
        for name in (machine.name for machine in self.topology.machines):
            network = stack.enter_context(running(["unshare", "--net", "sh", "-c", "echo ready; exec cat"]))
            self.servers[name] = Server(folder / name, list_layers(name), network)
            self._listen(stack, shared / f"{name}.log", socket.SOCK_DGRAM, partial(self._keep_journal, name))
        self._connect_servers()
        self._listen(stack, shared / "requests", socket.SOCK_STREAM, self._accept_requests)
        self.pacemaker = Pacemaker(self.instance, self.servers, shared, self.record, self._move_vip, self._reset)
        self._transitions = threading.Thread(target=self.pacemaker.run, daemon=True)
        self._transitions.start()
        stack.callback(self._end)

    def machine(self, name: str) -> PlainMachine:
        return PlainMachine(self.folder, name)

    def record(self, text: str) -> None:
        self.log.write(f"{time.time() % 1000:7.3f} {text.rstrip()}\n".encode())

    def read_log(self) -> str:
        return (self.folder / "log").read_text(errors="replace")

    def read_file(self, name: str, path: str) -> str:
        with suppress(ServerOff, FileNotFoundError):
            return self.servers[name].locate(path).read_text()
        return ""

    def ask(self, name: str, *statements: str) -> str | None:
        """Keep a session for each server, because psql would take ten times as long."""
        lines = []
        try:
            session = self._connect(name)
            limit = threading.Timer(STATEMENT_S, send_signal, [[self._locate_backend(name)], signal.SIGTERM])
            limit.start()
            try:
                results = [session.execute(text).pgresult for text in (*statements, "reset all")]
            finally:
                limit.cancel()
        except (ServerOff, psycopg.Error) as error:
            self.record(f"{name} SQL: {error}")
            if session := self._sessions.pop(name, None):  # it may be in a failed transaction
                session.close()
            return None
        for result in results:
            columns = range(result.nfields)
            lines += (
                b"|".join(result.get_value(row, column) or b"" for column in columns) for row in range(result.ntuples)
            )
        return b"\n".join(lines).decode().strip()

    def _connect(self, name: str) -> psycopg.Connection:
        if session := self._sessions.get(name):
            with suppress(psycopg.Error):
                return session.execute("").connection
            session.close()
        sockets = str(self.servers[name].locate("/run/postgresql"))
        self._sessions[name] = psycopg.connect(
            host=sockets, port=self.instance.port, user="postgres", autocommit=True, prepare_threshold=None
        )
        return self._sessions[name]

    def _locate_backend(self, name: str) -> Path:
        return self.servers[name].locate(f"/proc/{self._sessions[name].info.backend_pid}")

    def tuchanka(self, *words: str, interruption: Interruption | None = None) -> Outcome:
        outcome = super().tuchanka(*words, interruption=interruption)
        if words == ("up", CLUSTER) and self.has_replica:  # it has written the replica's configuration again
            self.holds(REPLICA, f"cd {self.instance.paths.config}{ECONOMISE}pkill -HUP -ox postgres")
        return outcome

    def has_clients(self, node: str) -> bool:
        return node == self.pacemaker.vip or self.units[node].is_active(STANDALONE.replace("*", INSTANCE))

    def switch_archive(self, *, is_on: bool) -> None:
        (self.folder / "shared/archive").chmod(0o755 if is_on else 0)

    def settle(self) -> None:
        if self.pacemaker.vip and not self.find_primary():  # in place of postgres-watch
            self.pacemaker.wake(monitors=True)
        self.pacemaker.settle()

    def pass_time(self) -> None:
        """Let each timer elapse, in the least favourable order: the archive's keeper comes before the monitor."""
        self.run_archive_keepers()
        self.pacemaker.forget_failures()
        self.pacemaker.wake(monitors=True)
        self.settle()
        primary = self.find_primary()
        working = {primary, *self.list_followers(primary)} if primary else set()
        waiting = (node for node in self.list_running() if node not in working)
        self.run_rejoin(*(node for node in waiting if not self.servers[node].locate(PAUSED).exists()))

    def run_rejoin(self, *nodes: str) -> None:
        for node in nodes:
            self.units[node].start(REJOIN)
        wait_for(lambda: not any(self.units[node].is_active(REJOIN) for node in nodes), "the rejoin", every=0.1)
        self.settle()

    # --- Power and network

    def _switch_on(self, name: str) -> None:
        with self._power:
            if not (server := self.servers[name]).first:
                server.boot()
                self._route(name, "del")
                self.units[name] = Units(
                    server, self.log, partial(self.pacemaker.switch, name), re.compile(self.real_units)
                )
                if name == REPLICA and server.locate(self.instance.paths.data).exists():
                    self.units[name].start(f"tuchanka-replica@{INSTANCE}.service")

    def _switch_off(self, name: str) -> None:
        with self._power:
            if self.servers[name].first:
                self.units[name].started.clear()
                self.servers[name].kill()
                self._route(name, "add")
                self.pacemaker.lose(name)

    def _reset(self, name: str) -> None:
        self._switch_off(name)
        self._switch_on(name)

    def _end(self) -> None:
        self.pacemaker.has_ended = True
        for name in self.servers:
            self._switch_off(name)
        self.pacemaker.wake()
        self._transitions.join()
        for session in self._sessions.values():
            session.close()

    def _connect_servers(self) -> None:
        """The witness has the bridge. What is off has no route, so that nothing waits for a TCP timeout."""
        addresses = {name: self.topology.machine(name).address for name in self.copies}
        links = (
            f"link add {name} up master hub type veth peer eth0 netns {self.servers[name].network}"
            for name in addresses
        )
        self.servers["witness"].change_network("link add hub up type bridge", *links)
        for name, own in addresses.items():
            absent = (f"route add unreachable {address}" for address in (*addresses.values(), VIPS[INSTANCE]))
            lines = ("link set lo up", "link set eth0 up", f"address add {own}/24 dev eth0", *absent)
            self.servers[name].change_network(*lines)

    def _route(self, name: str, verb: str) -> None:
        for peer in {*self.copies} - {name} if name != "witness" else ():
            self.servers[peer].change_network(f"route {verb} unreachable {self.topology.machine(name).address}")

    def _move_vip(self, node: str) -> None:
        vip = VIPS[INSTANCE]
        route = f"{vip} via {self.topology.machine(node).address}" if node else f"unreachable {vip}"
        for name in self.copies:
            lines = [f"address del {vip}/32 dev eth0"] * (name == self.pacemaker.vip)
            lines += [f"address add {vip}/32 dev eth0" if name == node else f"route replace {route}"]
            self.servers[name].change_network(*lines)

    # --- Requests of the servers and of commands

    def _listen(self, stack: ExitStack, path: Path, kind: int, serve: Callable[[socket.socket], None]) -> None:
        listener = stack.enter_context(socket.socket(socket.AF_UNIX, kind))
        listener.bind(str(path))
        path.chmod(0o666)
        if kind == socket.SOCK_STREAM:
            listener.listen()
        thread = threading.Thread(target=serve, args=(listener,), daemon=True)
        thread.start()
        stack.callback(thread.join)
        stack.callback(listener.shutdown, socket.SHUT_RDWR)

    def _keep_journal(self, name: str, listener: socket.socket) -> None:
        while message := listener.recv(1 << 16).decode(errors="replace"):
            if "skipping missing" not in message and (found := re.match(r"<(\d+)>.{16}([^:\[]+)\S*: (.*)", message)):
                self.journal.append((name, found[2], int(found[1]) & 7, time.time(), found[3]))
                self.record(f"{name} {found[2]}: {found[3]}")

    def _accept_requests(self, listener: socket.socket) -> None:
        with suppress(OSError):  # the site has ended
            while True:
                run_in_background(self._serve_request, listener.accept()[0])

    def _serve_request(self, client: socket.socket) -> None:
        with client, client.makefile("rb") as file, suppress(ConnectionError):
            if request := file.read().decode():
                name, program, *words = request.split("\0")
                status, text = self._answer(name, program, words) or (0, "")
                client.sendall(f"{status}\n{text}".encode())

    def _answer(self, name: str, program: str, words: Sequence[str]) -> Answer | None:
        answers: dict[str, Callable[[], Answer | None]] = {
            "power-on": lambda: self._switch_on(name),
            "power-off": lambda: self._switch_off(name),
            "tidy": self._end_commands,
            "systemctl": lambda: self.units[name].answer_systemctl(words),
            "systemd-run": lambda: self.units[name].answer_systemd_run(words),
            "journalctl": lambda: self._answer_journalctl(name, words),
        }
        if program.startswith("corosync-"):
            return self.pacemaker.answer_corosync(name, program)
        return answers.get(program, lambda: self.pacemaker.answer_pacemaker(name, program, words))()

    def _end_commands(self) -> None:
        for server in self.servers.values():
            with suppress(ServerOff):
                send_signal(server.list_processes(OF_COMMANDS), signal.SIGKILL)

    def _answer_journalctl(self, name: str, words: Sequence[str]) -> Answer:
        source = name, read_option(words, "(?:-t|--identifier)")
        since = re.fullmatch(r"@([\d.]+)|-(\d+)s", read_option(words, "--since") or "")
        begin = float(since[1] or time.time() - int(since[2])) if since else 0.0
        level = 3 if "--priority=err" in words else 7
        entries = (entry[2:] for entry in self.journal if entry[:2] == source)
        return 0, "".join(f"{text}\n" for priority, at, text in entries if priority <= level and at >= begin)


@dataclass(frozen=True)
class Template:
    """The disks of a pair that was stopped in good order."""

    folder: Path
    version: int
    layers: Sequence[Path]

    @contextmanager
    def start_site(self) -> Iterator[PlainSite]:
        """Give a synchronous pair with its archive and its replica; all changes end with the block."""
        with ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=self.folder.parent)))
            site = PlainSite(folder, self.version, lambda name: (self.folder / name / "upper", *self.layers), stack)
            subprocess.run(["cp", "-a", "--parents", "lab", "shared/archive", folder], cwd=self.folder, check=True)
            for name in NODES:
                site.power_on(name)
            # Pacemaker's probe finds this primary, which saves each day a promotion.
            site.servers[site.instance.home].run(start_command(site.instance.paths), site.log, user="postgres")
            for units, node in product((["corosync"], ["corosync-qdevice", "pacemaker"]), NODES):
                site.units[node].answer_systemctl(["start", *units])
            site.settle()
            if site.has_replica:
                site.power_on(REPLICA)
            wait_for(site.is_synchronous, "a synchronous pair", every=0.3)
            yield site


@contextmanager
def build_template(version: int = IN_IMAGE) -> Iterator[Template]:
    """Run ``tuchanka up`` on plain servers. What killed runs have left in memory is removed."""
    for left in MEMORY.glob(f"{PREFIX}*"):
        if not Path("/proc", left.name.removeprefix(PREFIX).partition("-")[0]).exists():
            shutil.rmtree(left, ignore_errors=True)
    with tempfile.TemporaryDirectory(prefix=f"{PREFIX}{os.getpid()}-", dir=MEMORY) as parent:
        (folder := Path(parent, "template")).mkdir()
        provider = registry.make(folder, load_topology(IN_IMAGE), watchdog_s=1.0)
        asyncio.run(provider.make_image(lambda _: None))
        layers = ensure_layers(provider.image_of(NODES[0]), version)
        with ExitStack() as stack:
            site = PlainSite(folder, version, lambda _: layers, stack)
            try:
                _install_pair(site, layers[0])
            except Exception as error:
                error.add_note(site.read_log()[-6000:])
                raise
        yield Template(folder, version, layers)


def _install_pair(site: PlainSite, layer: Path) -> None:
    programs = site.instance.paths.programs
    site.real_units += "|slot-guard"
    site.ask = partial(Site.ask, site)  # root cannot log in yet
    for server in site.servers.values():
        _add_stand_ins(server, layer, programs)
    (file := site.folder / "pair.toml").write_text(ARCHIVE + render_pair(site.instance.postgresql))
    site.require("--topology", str(file), "install")
    for node in NODES:
        site.power_on(node)
        _adapt_package(site, node)
    archive = site.topology.archive.path
    site.run(NODES[0], f"install -d -o postgres -g postgres {archive}; touch {archive}/tuchanka-archive")
    site.require("up")
    site.run_rejoin(*NODES)
    site.create_objects()
    if site.has_replica:
        site.run(REPLICA, "systemctl stop tuchanka-replica.target")
        _adapt_package(site, REPLICA)
    site.require("cluster", "stop", CLUSTER)
    for name in site.copies:
        site.run(name, f"cd {site.instance.paths.config}{ECONOMISE}")


def _add_stand_ins(server: Server, layer: Path, programs: str) -> None:
    """Segments of 4 MB, and psql without Debian's wrapper, save most of the CPU time."""
    disk = server.folder / "upper"
    for name in ("dev", "usr/local/bin", programs[1:]):
        (disk / name).mkdir(parents=True)
    for name, minor in DEVICES.items():
        os.mknod(disk / "dev" / name, stat.S_IFCHR, os.makedev(1, minor))
        (disk / "dev" / name).chmod(0o666)
    links = {"machine": server.name, "dev/log": f"/site/{server.name}.log", "dev/fd": "/proc/self/fd"}
    links |= {f"dev/std{name}": f"fd/{number}" for number, name in enumerate(("in", "out", "err"))}
    links |= {"usr/local/bin/psql": f"{programs}/psql"}
    for path, target in links.items():
        (disk / path).symlink_to(target)
    shutil.copy(f"{layer}{programs}/initdb", f"{disk}{programs}/initdb.real")
    scripts = {f"/usr/local/bin/{name}": (HERE / "tool.pl").read_text() for name in TOOLS}
    scripts[f"{programs}/initdb"] = INITDB
    for path, text in scripts.items():
        (disk / path[1:]).write_text(text)
        (disk / path[1:]).chmod(0o755)


def _adapt_package(site: PlainSite, name: str) -> None:
    package = site.servers[name].locate(PACKAGE)
    for module in ("corosync.py", "clock.py"):
        shutil.copy(HERE / module, package / f"plain_{module}")
    for module, text in ADDITIONS.items():
        with (package / module).open("a") as file:
            file.write(f"{text}\n")
    site.run(name, f"python3 -m compileall -q {PACKAGE}")
