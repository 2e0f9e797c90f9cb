"""What a cluster keeps of a single server, what it refuses, and the restart. The server is a real PostgreSQL."""

import asyncio
import os
import pwd
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from ipaddress import IPv4Interface
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from tests.conftest import ROOT
from tests.manage.apply.single_topology import complete_topology
from tests.measure.heartbeat.server import Server, binaries, created
from tests.patience import HANGS_S, until
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, TopologyError
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.quoting import with_variables
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.inherited import read_inheritance, record_inheritance
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.machines.providers.machine import Executor
from tuchanka.machines.systems.debian import DEBIAN
from tuchanka.manage.adopt.single_server import render_topology
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting import copies
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.wanted import parse_settings
from tuchanka.manage.apply.planning.watchdog_rules import NodeWatchdog
from tuchanka.manage.apply.single_server import access, conflicts, exchange, standbys
from tuchanka.manage.apply.single_server.settings import derive_inheritance, list_changes, list_overruled
from tuchanka.manage.apply.watchdogs import Survey
from tuchanka.manage.install.needs import needs_of
from tuchanka.node.postgres.psql import command
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.postgres.single_server import SingleServer, Slot, read_rules, read_single_server
from tuchanka.stacks.common import instance as instances
from tuchanka.topology.differ import differences
from tuchanka.topology.inheritance import with_inheritance
from tuchanka.topology.instance import Instance
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

pytestmark = pytest.mark.slow

EXAMPLE = (ROOT / "tests/servers.toml").read_text()
OWN_SETTINGS = r"""
search_path = '"$user", sales'
shop.greeting = 'it''s a \\ shop'
archive_command = 'test ! -f /tmp/%f && cp %p /tmp/%f'
archive_mode = on
timezone = 'Europe/Berlin'
max_wal_senders = 19
max_worker_processes = 4
shared_preload_libraries = 'pg_stat_statements'
"""
RULES = ("local shop clerk peer map=staff", "host shop clerk 10.1.0.0/16 md5")


class Here(Executor):
    """This machine, on which the server's socket is in a temporary directory."""

    name = "pg1"

    def __init__(self, sockets: Path) -> None:
        self.sockets = str(sockets)

    async def command(self, argv: Sequence[str]) -> list[str]:
        return ["env", "PGUSER=postgres", *(self.sockets if word == PG_SOCKETS else word for word in argv)]

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        done = await ThisMachine(self.name).run(
            await self.command(argv), stdin=stdin, user=user, timeout=timeout, check=False
        )
        return done.status, done.stdout.encode(), done.stderr.encode()


@contextmanager
def running_server() -> Iterator[Server]:
    if (programs := binaries()) is None:
        pytest.skip("needs PostgreSQL's server programs")
    with created(programs) as server:
        yield server


@pytest.fixture(scope="module")
def told() -> SingleServer:
    with running_server() as server:
        for name, text in (("postgresql.conf", OWN_SETTINGS), ("pg_hba.conf", "\n".join(RULES))):
            (server.data / name).write_text(f"{(server.data / name).read_text()}{text}\n")
        server.sql("alter system set work_mem = '12MB'", "alter system set wal_sender_timeout = '2min'")
        server.sql("""create database "it's ""odd"" = \\ " """, "select pg_create_physical_replication_slot('old')")
        server.sql("create extension pg_trgm", database='it\'s "odd" = \\ ')
        server.sql("drop database heartbeat", "drop role heartbeat", "select pg_reload_conf()", database="postgres")
        found = asyncio.run(read_single_server(DEBIAN, Here(server.folder), server.port))
    debian = {"config_file": f"/etc/postgresql/{found.version}/main/postgresql.conf"}
    debian["data_directory"] = f"/var/lib/postgresql/{found.version}/main"
    of_test = {"fsync", "unix_socket_directories"}
    configured = {name: value for name, value in found.configured.items() if name not in of_test}
    return replace(found, running={**found.running, **debian}, configured=configured, is_fixed=False)


def make_topology(server: SingleServer, keys: str = "", data_from: str = 'data_from = "pg1"') -> Topology:
    directory = 'data_directory = "/var/lib/postgresql/{version}/main"'
    return parse(f"postgresql = {server.version}\n{EXAMPLE}{data_from}\n{directory}\n{keys}", "my.toml")


def inherit(server: SingleServer, topology: Topology) -> tuple[Topology, Instance]:
    record = derive_inheritance(server, topology.clusters[0].instances[0], needs_hints=False)
    topology = with_inheritance(topology, {"shop": record})
    return topology, topology.clusters[0].instances[0]


def test_the_server_tells_of_all_its_databases(told: SingleServer):
    assert told.extensions == ("pg_trgm", "plpgsql")
    assert {"pg_trgm.so", "pg_trgm.control", "pg_stat_statements.so", "cp", "tmp"} <= {
        Path(path).name for path in told.needs
    }
    assert told.slots == (Slot("old", "", 0),)
    assert told.altered == {"work_mem": "12MB", "wal_sender_timeout": "2min"}


def test_postgresql_reads_the_same_values_from_the_clusters_file(told: SingleServer):
    topology, instance = inherit(told, make_topology(told))
    files = machine_files(topology, "pg2")
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)
        Path(folder, "postgresql.conf").write_text(files[f"{instance.paths.config}/postgresql.conf"].content)
        for name in ("search_path", "shop.greeting", "archive_command", "timezone", "work_mem"):
            argv = [f"{binaries()}/postgres", "-D", folder, "-C", name]
            read = asyncio.run(ThisMachine("here").run(argv, user="postgres")).stdout.removesuffix("\n")
            assert read == told.configured[name].replace("12MB", "12288")
            assert parse_settings(files, instance)[name] == told.configured[name]


def test_the_cluster_raises_what_it_needs_and_says_so(told: SingleServer):
    topology, instance = inherit(told, make_topology(told, 'settings.work_mem = "5MB"'))
    changed = list_changes(told, instance, parse_settings(machine_files(topology, "pg1"), instance))
    becomes = {change.name: change.becomes for change in changed}
    wanted = {"max_wal_senders": "19", "max_replication_slots": "20", "work_mem": "5MB", "wal_log_hints": "on"}
    wanted |= {"hot_standby_feedback": "on", "tcp_keepalives_idle": "10", "wal_keep_size": "256MB"}
    assert wanted.items() <= becomes.items()
    assert becomes.keys().isdisjoint({"search_path", "timezone", "shared_buffers", "datestyle", "hot_standby"})
    assert list_overruled(told, instance) == ["work_mem", "wal_sender_timeout"]


def test_local_rules_precede_the_clusters_and_host_rules_follow_the_topologys(told: SingleServer):
    own = "host shop clerk 10.1.1.0/24 reject"
    topology, instance = inherit(told, make_topology(told, f'hba = ["{own}"]'))
    text = machine_files(topology, "pg1")[f"{instance.paths.config}/pg_hba.conf"].content
    rules = [" ".join(rule.split()) for rule in read_rules(text)]
    wanted = ["local postgres,all postgres peer", RULES[0], "local all all peer", own, RULES[1]]
    assert sorted(wanted, key=rules.index) == wanted


def test_inherited_settings_are_no_keys_and_survive_in_the_state(told: SingleServer, tmp_path: Path):
    plain = make_topology(told, 'extensions = ["pg_cron"]')
    topology, instance = inherit(told, plain)
    assert not differences(plain, topology)
    assert instance.settings["shared_preload_libraries"] == "pg_stat_statements,pg_cron"
    record = replace(derive_inheritance(told, instance, needs_hints=False), packages=("postgresql-{}-postgis-3",))
    record_inheritance(tmp_path, {"shop": record})
    assert read_inheritance(StateFolder(tmp_path)) == {"shop": record}
    packages = needs_of(with_inheritance(plain, {"shop": record}), "pg2").packages
    assert f"postgresql-{told.version}-postgis-3" in packages


def test_removing_data_from_needs_prune_and_keeps_the_hints(told: SingleServer):
    was, _ = inherit(told, make_topology(told))
    now, instance = inherit(told, make_topology(told, data_from=""))
    assert instance.settings == {"wal_log_hints": "on"}
    with pytest.raises(DeploymentError, match="loses the settings"):
        decide_steps(Plan(), was, now)
    decide_steps(Plan(), was, now, prune=True)


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"in_recovery": True}, "is a standby"),
        ({"is_fixed": True}, "could not rename"),
        ({"wal": "/srv/wal"}, "the WAL is in /srv/wal"),
        ({"roles": ("replicator",)}, "the role replicator exists"),
        ({"databases": ("heartbeat",)}, "the database heartbeat exists"),
        ({"hba": ("host all @admins 10.0.0.0/8 md5",)}, "reads another file"),
        ({"errors": ("pg_hba.conf:3",)}, "pg_hba.conf:3 has an error"),
        ({"senders": 9}, "max_wal_senders = 10 is too low"),
        ({"running": {"wal_level": "minimal"}}, "permits no copy"),
        ({"running": {"data_directory": "/srv/data"}}, "the data directory is /srv/data"),
        ({"running": {"config_file": "/srv/data/postgresql.conf"}}, "doesn't manage"),
        ({"running": {"max_connections": "500"}}, "lower max_connections"),
        ({"configured": {"fsync": "off"}}, "fsync = off"),
    ],
)
def test_what_conflicts_with_the_cluster_is_an_obstacle(told: SingleServer, change: dict[str, Any], words: str):
    def find(server: SingleServer) -> list[str]:
        topology, instance = inherit(server, make_topology(told))
        return [obstacle.what for obstacle in conflicts.find_server_obstacles(topology, instance, server)]

    merged = {key: getattr(told, key) | value if isinstance(value, dict) else value for key, value in change.items()}
    assert find(told) == []
    (what,) = find(replace(told, **merged))
    assert words in what


def test_the_other_nodes_are_compared(told: SingleServer):
    server = replace(told, locales=("en_US.UTF-8", "de_DE.UTF-8"), has_icu=True)
    source = {"architecture": "x86_64", "glibc": "2.36", "ICU": "72"}

    def find(server: SingleServer) -> list[str]:
        found = conflicts.compare_nodes(server, source, "pg2", source | {"glibc": "2.41", "ICU": "76"})
        return [obstacle.what.partition(",")[0] for obstacle in found]

    assert find(server) == ["has glibc 2.41", "has ICU 76"]
    assert find(replace(server, locales=(), has_icu=False)) == []
    (full,) = conflicts.check_room("pg2", {"occupied": "", "disks": "100 /\n100 /"}, [60, 60])
    assert "the copy needs" in full.what


def test_adopt_prints_a_topology_that_lacks_only_the_marked_places(told: SingleServer):
    text = render_topology("admin@pg1.example.com", None, IPv4Interface("10.77.0.11/24"), told, [5433])
    with pytest.raises(TopologyError):
        parse(text, "my.toml")
    topology = parse(complete_topology(text), "my.toml")
    instance = topology.clusters[0].instances[0]
    assert (instance.data_from, instance.paths.data, instance.nodes) == ("pg1", told.data, ("pg1", "pg2"))
    cluster = topology.clusters[0]
    assert (instance.is_pair, cluster.fencing.commit_fence, cluster.heals_itself) == (True, True, True)
    for release, count in ((150012, 1), (150013, 0)):
        server = replace(told, running={**told.running, "server_version_num": str(release)})
        found = conflicts.find_server_obstacles(
            topology, replace(instance, postgresql=15, data_directory=told.data), server
        )
        assert ["too old" in obstacle.what for obstacle in found] == [True] * count
    assert topology.ssh.hosts == {"pg1": "admin@pg1.example.com"}


@pytest.mark.parametrize(("failover", "lost"), [(True, "plain"), (False, "feed, plain")])
def test_adopt_keeps_the_slots_that_have_the_option_failover(told: SingleServer, failover: bool, lost: str):
    slots = (Slot("feed", "pgoutput", 0, failover), Slot("plain", "pgoutput", 0))
    running = {**told.running, "server_version_num": "170000" if failover else "150000"}
    server = replace(told, running=running, slots=slots, configured={"hot_standby_feedback": "off"})
    text = render_topology("pg1", None, IPv4Interface("10.77.0.11/24"), replace(server, databases=("shop",)), [])
    topology, instance = inherit(server, parse(complete_topology(text), "my.toml"))
    assert instance.failover_slots == failover
    assert (parse_settings(machine_files(topology, "pg2"), instance)["hot_standby_feedback"] == "on") == failover
    assert next(conflicts.list_warnings(topology, instance, server)).what.endswith(f"these slots: {lost}")


# --- No path of apply touches the server's data directory


def test_the_data_directory_is_never_cleared_or_created(told: SingleServer, tmp_path: Path):
    topology, instance = inherit(told, make_topology(told))
    servers = cast("Any", Servers(replace(topology, clusters=()), copy=StateFolder(tmp_path)))  # it has no machine
    changes.record_note(tmp_path, "instance", "shop", changes.BEGUN)
    changes.record_note(tmp_path, "copy", "shop.pg1", instance.paths.data)
    with pytest.raises(DeploymentError, match="data_from"):
        asyncio.run(copies.clear_directories(servers, instance, 1))
    asyncio.run(instances.setup(servers, instance))
    assert not standbys.is_copy_begun(servers, instance, "pg1")


def test_an_interrupted_creation_does_not_claim_another_directory(told: SingleServer, tmp_path: Path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "PG_VERSION").touch()
    instance = replace(make_topology(told, data_from="").clusters[0].instances[0], data_directory=f"{tmp_path}/data")
    servers = cast("Any", SimpleNamespace(path=tmp_path, machine=ThisMachine))
    changes.record_note(tmp_path, "instance", "shop", changes.BEGUN)
    changes.record_note(tmp_path, "directory", "shop", "/var/lib/postgresql/17/shop")
    with raises_code(DeploymentError, "directory-not-empty"):
        asyncio.run(copies.refuse_occupied_directories(servers, instance, instance.nodes))


def test_the_server_is_not_reset_to_measure_its_watchdog(told: SingleServer):
    rated = tuple(cast("NodeWatchdog", SimpleNamespace(node=node, needs_measuring=True)) for node in ("pg1", "pg2"))
    assert Survey(make_topology(told), Plan(bare=("pg1", "pg2")), rated).measurable == ("pg2",)


def test_the_slot_for_the_copy_ends_with_its_script():
    query = "select slot_name, temporary, restart_lsn is not null from pg_replication_slots"
    with running_server() as server:
        psql = command(server.port, programs=str(server.programs), sockets=str(server.folder))
        argv = [
            "sh",
            "-c",
            access.HOLD_WAL,
            "hold",
            f"{server.data}/pg_wal",
            "first",
            "{pg2}",
            *psql,
            "-U",
            "postgres",
        ]
        with subprocess.Popen(argv, cwd="/", start_new_session=True, **server.account) as script:
            try:
                until(lambda: server.sql(query) == [("first", True, True)], "the slot")
            finally:
                os.killpg(script.pid, signal.SIGTERM)
        until(lambda: not server.sql(query), "the end of the slot")


def test_the_relay_admits_only_standbys_and_hides_the_loopback_address():
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(HANGS_S)
        port = server.getsockname()[1]

        def connect(source: str) -> socket.socket | None:
            with suppress(ConnectionRefusedError):
                return socket.create_connection(("127.0.0.11", port), HANGS_S, (source, 0))
            return None

        with subprocess.Popen(["python3", "-c", access.RELAY, "127.0.0.11", str(port), "127.0.0.12"]) as relay:
            try:
                with until(lambda: connect("127.0.0.13"), "the relay") as stranger:
                    assert stranger.recv(1) == b""
                with until(lambda: connect("127.0.0.12"), "the relay") as standby:
                    standby.sendall(b"?")
                    session, (address, _) = server.accept()
                    with session:
                        session.sendall(session.recv(1) + b"!")
                    assert (address, standby.makefile("rb").read()) == ("127.0.0.11", b"?!")
            finally:
                relay.kill()


# --- The restart, with stand-ins for systemd's two commands

SYSTEMD = {
    "systemctl": '[ "$1" != start ] || runuser -u postgres -- "$PROGRAMS/pg_ctl" start -s -D "$OWN" -l "$OWN/log"',
    "systemd-run": 'until [ -x "$1" ]; do shift; done; exec runuser -u postgres -- "$@"',
}


@dataclass(frozen=True)
class Restarted:
    """A server with a directory for its own configuration, and one for the cluster's."""

    server: Server

    def configure(self, name: str, settings: str) -> None:
        folder, data = self.server.folder, self.server.data
        (folder / name).mkdir(exist_ok=True)
        os.chown(folder / name, pwd.getpwnam("postgres").pw_uid, -1)
        (folder / name / "postgresql.conf").write_text(
            f"data_directory = '{data}'\nhba_file = '{data}/pg_hba.conf'\nport = {self.server.port}\nfsync = off\n"
            f"unix_socket_directories = '{folder}'\nlisten_addresses = ''\ncluster_name = {name}\n{settings}\n"
        )

    def restart_as(self, role: str, overruled: str = "wal_sender_timeout") -> int:
        folder, programs = self.server.folder, self.server.programs
        for name, text in SYSTEMD.items():
            (folder / name).write_text(f"#!/bin/sh\nexec 9<&-\n{text}\n")
            (folder / name).chmod(0o755)
        script = with_variables(
            exchange.SCRIPT,
            own=folder / "own",
            config=folder / "ours",
            data=self.server.data,
            log=folder / "ours/log",
            unit="own",
            programs=programs,
            suffix=exchange.SUFFIX,
            options="",
            vips="",
            slots="pg1 pg2",
            overruled=overruled,
            of_cluster=exchange.join_names(exchange.OF_CLUSTER),
        )
        environment = {"PATH": f"{folder}:/usr/sbin:/usr/bin", "PROGRAMS": str(programs), "OWN": f"{folder}/own"}
        argv = ["sh", "-ec", script, "restart", role]
        return subprocess.run(argv, env=environment, timeout=HANGS_S, check=False).returncode

    def show(self) -> tuple[str, ...]:
        names = ("cluster_name", "wal_sender_timeout", "work_mem")
        (row,) = self.server.sql(f"select {', '.join(f'current_setting({name!r})' for name in names)}")
        return tuple(row)


@pytest.fixture
def restarted() -> Iterator[Restarted]:
    if os.geteuid() != 0:
        pytest.skip("the script runs as root")
    with running_server() as server:
        server.sql("alter system set wal_sender_timeout = '2min'", "alter system set work_mem = '12MB'")
        try:
            yield Restarted(server)
        finally:
            stop = [server.programs / "pg_ctl", "stop", "-s", "-m", "immediate", "-D", server.data]
            subprocess.run(stop, cwd="/", timeout=HANGS_S, check=False, **server.account)


def test_a_server_that_does_not_start_goes_back_and_a_repetition_restarts_nothing(restarted: Restarted):
    alone, in_cluster = ("own", "2min", "12MB"), ("ours", "1min", "12MB")
    server, own_file = restarted.server, restarted.server.folder / "own/postgresql.conf"
    server.stop()
    restarted.configure("own", "")
    restarted.configure("ours", "shared_preload_libraries = missing")
    assert (restarted.restart_as("cluster"), restarted.show(), own_file.exists()) == (1, alone, True)
    restarted.configure("ours", "")
    for role, shown in (("cluster", in_cluster), ("single", alone)):
        assert (restarted.restart_as(role), restarted.show(), own_file.exists()) == (0, shown, role == "single")
        started = server.sql("select pg_postmaster_start_time()")
        assert (restarted.restart_as(role), server.sql("select pg_postmaster_start_time()")) == (0, started)


def test_a_replica_gets_all_its_settings_back(restarted: Restarted):
    server = restarted.server
    server.sql("alter system set primary_slot_name = 'spare'")
    server.sql("select pg_create_physical_replication_slot(name, true) from unnest('{own,pg1}'::text[]) name")
    server.stop()
    restarted.configure("own", "")
    restarted.configure("ours", "")
    for role, shown, slot in (("cluster", ("ours", "1min", "4MB"), ""), ("single", ("own", "2min", "12MB"), "spare")):
        assert (restarted.restart_as(role, exchange.ANY_PARAMETER), restarted.show()) == (0, shown)
        assert server.sql("show primary_slot_name") == [(slot,)]
    assert server.sql("select slot_name from pg_replication_slots") == [("own",)]
