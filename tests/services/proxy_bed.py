"""The rendered proxy1 of examples/routed.toml as plain processes, in a network namespace with only a loopback.

One PostgreSQL has the addresses of both nodes, and a test sets what each node's role check answers.
"""

import ctypes
import json
import math
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psycopg
import pytest

from tests.measure.heartbeat.server import Server, binaries
from tests.patience import HANGS_S, until
from tests.services.proxy_watch import MovedNames
from tests.topology.test_endpoint import ROUTED
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.secrets import authority, authority_files, certificate_files
from tuchanka.manage.install.machines import read_proxy_files
from tuchanka.node.proxy import control
from tuchanka.node.proxy.haproxy import Worker, find_worker
from tuchanka.node.proxy.watch import prepare_route
from tuchanka.node.role_check.answers import Role
from tuchanka.node.role_check.server import RoleServer, Settings
from tuchanka.services.proxy.service import SECRET, render_lookup, render_password_files
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

PATH = f"{os.environ['PATH']}:/usr/sbin"
HAPROXY, PGBOUNCER, NFT, IP = (shutil.which(name, path=PATH) for name in ("haproxy", "pgbouncer", "nft", "ip"))
TOPOLOGY = parse(ROUTED, "routed.toml")
NODES, PROXY, OTHER_PROXY = {"pg1": "192.168.71.11", "pg2": "192.168.72.12"}, "192.168.71.21", "192.168.72.22"
PORTS = POOLED, UNPOOLED = 5432, 5632
PRIMARY, STANDBY = Role("primary", is_confirmed=True), Role("replica", is_confirmed=True)
DATABASES, ROLES = ("app", "shop", "payroll"), ("app", "hr", "old")
CLONE_NEWNET = 0x40000000


class Database(Server):
    addresses = (*NODES.values(), OTHER_PROXY)

    def launch(self) -> None:
        self.port, addresses = 5432, ",".join(self.addresses)
        argv = [self.programs / "postgres", "-D", self.data, "-k", self.folder, "-F", "-h", addresses]
        with (self.folder / "log").open("ab") as log:
            self.process = subprocess.Popen(argv, stderr=log, cwd=self.folder, **self.account)

    def reload(self) -> None:
        before = self.sql("select pg_conf_load_time()")
        self.sql("select pg_reload_conf()")
        until(lambda: self.sql("select pg_conf_load_time()") != before, "the server's reload")


class ProxyBed:
    """Every role's password is its name. ``old`` has an MD5 password, and ``hr`` is in the group ``staff``."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self.state, self.stack = folder, StateFolder(folder / "state"), stack
        self.names, self.secrets = MovedNames("shop", str(folder)), {SECRET: "first"}
        self.console = control.open_console(self.names, POOLED)
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        version = subprocess.run([PGBOUNCER, "-V"], capture_output=True, text=True, check=True).stdout
        self.has_old_pooler = int(version.split(".")[1]) < 21
        (folder / "state").mkdir()
        self.checks: dict[str, RoleServer] = {}
        self.server = Database(folder, binaries())
        stack.callback(self.server.stop)
        stack.callback(self.stop)
        self.server.create()
        self.server.sql(
            "create role staff; create user app password 'app'; create user hr password 'hr' in role staff",
            "alter user postgres password 'postgres'; set password_encryption = md5; create user old password 'old'",
            *(f"create database {name} owner app strategy file_copy" for name in DATABASES),
            "alter system set ssl = on",
        )
        self.create_roles()
        for path in (self.names.console, Path(self.names.status_socket).parent):
            Path(path).mkdir(parents=True)
            shutil.chown(path, "postgres")

    def run_sql(self, sql: str, database: str = "postgres") -> None:
        psql = [self.server.programs / "psql", "-Xq", "-vON_ERROR_STOP=1", "-h", self.folder, database, "postgres"]
        subprocess.run(psql, input=sql, text=True, check=True)

    def create_roles(self) -> None:
        for database in ("postgres", *(DATABASES if self.has_old_pooler else ())):
            self.run_sql(render_lookup(TOPOLOGY.clusters[0].instances[0], self.secrets), database)

    def certify_server(self, certificate: Path, key: Path) -> None:
        for source, name in ((certificate, "server.crt"), (key, "server.key")):
            shutil.chown(shutil.copy(source, self.server.data / name), "postgres")

    def write_files(self, topology: Topology) -> None:
        """Only the paths differ from the rendered files, and a check has more time on a busy machine."""
        files = machine_files(topology, "proxy1") | certificate_files(
            self.state, topology, topology.machine("proxy1")
        )
        files |= authority_files(self.state, topology) | read_proxy_files(topology, "proxy1")
        files |= render_password_files(topology.clusters[0].instances[0], self.secrets)
        for path in (path for path in files if path.startswith("/etc/tuchanka")):
            text = re.sub("/etc/tuchanka/|/run/", rf"{self.folder}\g<0>", files[path].content)
            text = text.replace("timeout check 1000ms", "timeout check 20s").replace("maxconn 4000", "maxconn 400")
            if self.has_old_pooler:  # it looks passwords up in each database
                text = re.sub(r"(auth_dbname|max_prepared_statements) = .*", "", text)
            file = self.folder / path[1:]
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
            file.chmod(files[path].mode)
            shutil.chown(file, files[path].owner, files[path].group)
        rules = machine_files(topology, "pg1")["/etc/postgresql/17/shop/pg_hba.conf"].content
        if self.has_old_pooler:
            rules = rules.replace("postgres pgbouncer_lookup", "all pgbouncer_lookup")
        (self.server.data / "pg_hba.conf").write_text(f"local all postgres trust\n{rules}")
        assert not self.server.sql("select * from pg_hba_file_rules where error !~ 'SSL is disabled'")
        self.server.reload()

    def start(self, topology: Topology = TOPOLOGY, **settings: float) -> None:
        """Start the proxy anew, with pg1 as the primary; ``settings`` replace those of settings.json."""
        self.stop()
        # The server does not notice the end of a session whose packets an earlier test dropped.
        self.server.sql("select pg_terminate_backend(pid, 60000) from pg_stat_activity where client_port > 0")
        self.answer(pg1=PRIMARY, pg2=STANDBY)
        self.certify_server(self.state.secrets / "pg1.pem", self.state.secrets / "pg1.key")
        self.write_files(topology)
        file = Path(self.names.find_config("settings.json"))
        file.write_text(json.dumps(json.loads(file.read_text()) | settings))
        self.come_from("192.168.71.200")
        prepare_route(self.names, control.read_settings(self.names))
        self.processes["haproxy"] = subprocess.Popen([HAPROXY, "-W", "-f", self.names.find_config("haproxy.cfg")])
        if topology.clusters[0].instances[0].proxy.is_pooled:
            argv = [PGBOUNCER, self.names.find_config("pgbouncer.ini")]
            self.processes["pgbouncer"] = subprocess.Popen(argv, cwd="/", **self.server.account)
            until(lambda: self.is_running() and control.is_answering(self.console), "PgBouncer's start")
        self.restart_watch()
        until(lambda: self.look().is_settled and all(map(is_open, PORTS)), "the proxy's start")

    def restart_watch(self) -> None:
        self.end("watch")
        self.processes["watch"] = subprocess.Popen(
            [sys.executable, Path(__file__).with_name("proxy_watch.py"), self.folder]
        )

    def end(self, name: str) -> None:
        if process := self.processes.pop(name, None):
            process.send_signal(signal.SIGKILL if name == "pgbouncer" else signal.SIGTERM)
            process.wait(HANGS_S)

    def stop(self) -> None:
        self.console.close()
        for name in reversed([*self.processes]):
            self.end(name)
        self.answer(pg1=None, pg2=None)
        Path(self.names.route).unlink(missing_ok=True)
        shutil.rmtree(self.names.pause_mark, ignore_errors=True)

    def is_running(self) -> bool:
        assert [name for name, process in self.processes.items() if process.poll()] == []
        return True

    def answer(self, **roles: Role | None) -> None:
        """Set the answers of the nodes' role checks; ``None`` stops a role check."""
        for node, role in roles.items():
            if role and node not in self.checks:
                certificate_files(self.state, TOPOLOGY, TOPOLOGY.machine(node))
                files = (
                    *(f"{self.state.secrets}/{node}.{kind}" for kind in ("pem", "key")),
                    authority(self.state, TOPOLOGY),
                )
                self.checks[node] = RoleServer(Settings("shop", node, NODES[node], 8008, [], "", 0, *map(str, files)))
                threading.Thread(target=self.checks[node].serve_forever, args=(0.02,)).start()
            if role:
                self.checks[node].seen = (math.inf, role)
            elif check := self.checks.pop(node, None):
                check.shutdown()
                check.server_close()

    def look(self) -> Worker:
        return until(lambda: self.is_running() and find_worker(self.names), "HAProxy's answer")

    def reload(self) -> None:
        before = self.look().pid
        self.processes["haproxy"].send_signal(signal.SIGUSR2)
        until(lambda: self.look().pid != before, "the new worker")
        assert self.console.ask("RELOAD") is not None

    def find_problems(self) -> list[str]:
        self.come_from(PROXY)
        return control.find_problems(self.names, control.read_settings(self.names), self.console)

    def come_from(self, address: str) -> None:
        """Give this source address to the following connections."""
        routes = (f"route replace local {to} dev lo src {address}\n" for to in (NODES["pg1"], PROXY))
        subprocess.run([IP, "-batch", "-"], input="".join(routes), text=True, check=True)


def connect(port: int, host: str = PROXY, user: str = "app", **more: str) -> psycopg.Connection:
    login = {"dbname": "app", "password": user, "gssencmode": "disable", **more}
    return psycopg.connect(host=host, port=port, user=user, autocommit=True, prepare_threshold=None, **login)


def can_query(port: int, **more: str) -> bool:
    try:
        with connect(port, **more) as session:
            session.execute("select")
    except psycopg.OperationalError:
        return False
    return True


def is_open(port: int) -> bool:
    try:
        socket.create_connection((PROXY, port), HANGS_S, (PROXY, 0)).close()
    except ConnectionError as error:
        return not isinstance(error, ConnectionRefusedError)
    return True


@contextmanager
def drop_packets(match: str, verdict: str = "drop") -> Iterator[None]:
    rules = f"table ip cut {{ chain input {{ type filter hook input priority -9; {match} {verdict}; }}; }}"
    subprocess.run([NFT, rules], check=True)
    try:
        yield
    finally:
        subprocess.run([NFT, "delete table ip cut"], check=True)


@pytest.fixture(scope="module")
def bed() -> Iterator[ProxyBed]:
    """The tests' thread, and all that it starts, is in the namespace."""
    libc = ctypes.CDLL(None)
    with ExitStack() as stack:
        outside = stack.enter_context(Path("/proc/thread-self/ns/net").open("rb"))
        if not (HAPROXY and PGBOUNCER and NFT and IP and binaries()) or libc.unshare(CLONE_NEWNET):
            pytest.skip("needs root, PostgreSQL, HAProxy, PgBouncer and nftables")
        stack.callback(libc.setns, outside.fileno(), CLONE_NEWNET)
        subprocess.run([IP, "-batch", "-"], input=b"link set lo up\nroute add local 0.0.0.0/0 dev lo\n", check=True)
        yield ProxyBed(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tuchanka-"))), stack)
