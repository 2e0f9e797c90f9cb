"""A takeover keeps the replicas, logins and names of a server's owner. The servers are real."""

import asyncio
import re
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import psycopg
import pytest

from tests.manage.apply.test_single_server import EXAMPLE, Here, make_topology, running_server
from tests.measure.heartbeat.server import Server
from tests.patience import HANGS_S, until
from tuchanka.base.instance_paths import PGPASS
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.machines.systems.debian import DEBIAN
from tuchanka.manage.apply import outside_replicas
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.server import AT_LEAST
from tuchanka.manage.apply.single_server import conflicts
from tuchanka.manage.apply.single_server.credentials import merge_passwords
from tuchanka.manage.apply.single_server.settings import derive_inheritance
from tuchanka.manage.apply.watchdogs import Survey
from tuchanka.manage.moves.global_objects import let_replicate, of_users, replicate_no_more
from tuchanka.manage.moves.guards import list_own_databases
from tuchanka.postgres.single_server import SingleServer, read_single_server
from tuchanka.services.heartbeat import Heartbeat
from tuchanka.topology.inheritance import with_inheritance
from tuchanka.topology.instance import Instance
from tuchanka.topology.load import parse
from tuchanka.topology.single_server import Inheritance, NodeReplica
from tuchanka.topology.types import Topology

pytestmark = pytest.mark.slow


@dataclass(frozen=True)
class Owned:
    """A running primary, and what it and its replica have told, with Debian's paths."""

    primary: Server
    server: SingleServer
    replica: SingleServer

    def deploy(self, topology: Topology) -> Any:
        return SimpleNamespace(topology=topology, machine=lambda _: Here(self.primary.folder))


def read_as_debians(server: Server) -> SingleServer:
    found = asyncio.run(read_single_server(DEBIAN, Here(server.folder), server.port))
    paths = {"config_file": f"/etc/postgresql/{found.version}/main/postgresql.conf", "data_directory": "/srv/main"}
    return replace(found, running={**found.running, **paths}, is_fixed=False)


@pytest.fixture(scope="module")
def owned() -> Iterator[Owned]:
    with running_server() as primary, tempfile.TemporaryDirectory(prefix="tuchanka-pg-") as folder:
        replica = Server(Path(folder), primary.programs)
        source = f"host={primary.folder} port={primary.port} user=postgres application_name=reports"
        copy = [primary.programs / "pg_basebackup", "-d", source, "-D", replica.data, "-RN", "-c", "fast"]
        subprocess.run(copy, check=True, cwd="/", timeout=HANGS_S, **primary.account)
        try:
            replica.start()
            until(lambda: primary.sql("select 1 from pg_stat_replication where replay_lsn is not null"), "streaming")
            primary.sql("checkpoint")
            until(lambda: read_as_debians(replica).is_streaming, "the first message of the primary")
            yield Owned(primary, read_as_debians(primary), read_as_debians(replica))
        finally:
            replica.stop()


def take_over(server: SingleServer, keys: str = "", **recorded: Any) -> tuple[Topology, Instance]:
    topology = make_topology(server, keys)
    (cluster,) = topology.clusters
    instance = replace(cluster.instances[0], port=int(server.running["port"]))
    instance = replace(instance, settings={name: value for name, value in instance.settings.items() if name in keys})
    topology = replace(topology, clusters=(replace(cluster, instances=(instance,)),))
    record = replace(derive_inheritance(server, instance, needs_hints=False), prefixed_cluster="prod", **recorded)
    topology = with_inheritance(topology, {"shop": record})
    return topology, topology.clusters[0].instances[0]


def list_warnings(server: SingleServer) -> str:
    return "\n".join(warning.what for warning in conflicts.list_warnings(*take_over(server), server))


def test_a_takeover_raises_no_limit_that_a_replica_must_match(owned: Owned):
    topology, instance = take_over(owned.server)
    wanted = outside_replicas.DEFAULTS | outside_replicas.derive_settings(topology, instance, "pg1")
    assert {name: wanted[name] for name in AT_LEAST} == {name: owned.replica.running[name] for name in AT_LEAST}


@pytest.mark.parametrize(("declared", "count"), [(None, 1), (31, 1), (32, 0)])
def test_a_limit_rises_only_to_what_the_replicas_have(owned: Owned, declared: int | None, count: int):
    name = "max_worker_processes"
    keys = f"settings.{name} = 32\n" + (f"replica_settings.{name} = {declared}" if declared else "")
    topology, instance = take_over(owned.server, keys)
    rises = Difference("pg1", "setting", name, "topology", "restart", instance="shop", direction=1)
    plan = Plan(differences=(rises,), primaries={"shop": "pg1"})
    later = asyncio.run(outside_replicas.add_obstacles(owned.deploy(topology), topology, plan, take_over=False))
    running, wanted = owned.server.running, outside_replicas.derive_settings(topology, instance, "pg1")
    first = [*outside_replicas.check_limits(instance, ["the replica reports at localhost"], running, wanted)]
    assert (len(first), first) == (count, [*later.obstacles])
    assert not [*outside_replicas.check_limits(instance, [], running, wanted)]


def test_an_inherited_slot_stands_for_a_replica_that_is_away(owned: Owned):
    create = "select pg_create_physical_replication_slot"
    owned.primary.sql(f"{create}('away', true)", f"{create}('unused')", f"{create}('copy_on_pg2', true)")
    topology, instance = take_over(owned.server, slots=("away", "unused"))
    found = asyncio.run(outside_replicas.find_replicas(owned.deploy(topology), instance, ["pg1"]))
    assert found == ["the replica of the slot away", f"the replica {owned.replica.application_name} at localhost"]


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"in_recovery": False}, "is no replica"),
        ({"system": "1"}, "is no replica"),
        ({"is_streaming": False}, "not streaming"),
        ({"wal": "/srv/wal"}, "the server's paths"),
        ({"running": {"data_directory": "/srv/other"}}, "the server's paths"),
        ({"running": {"recovery_min_apply_delay": "1h"}}, "delayed"),
        ({"running": {"config_file": "/srv/main/postgresql.conf"}}, "doesn't manage"),
    ],
)
def test_only_a_working_replica_becomes_a_node(owned: Owned, change: dict[str, Any], words: str):
    unfit = replace(owned.replica, **change | {"running": {**owned.replica.running, **change.get("running", {})}})
    assert not [*conflicts.find_replica_obstacles(*take_over(owned.server), owned.server, "pg2", owned.replica)]
    (obstacle,) = conflicts.find_replica_obstacles(*take_over(owned.server), owned.server, "pg2", unfit)
    assert words in obstacle.what


@pytest.mark.parametrize(("names", "count"), [("reports", 1), ('ANY 1 (reports, "pg2")', 0), ("*", 0)])
def test_commits_never_wait_for_the_former_name_of_a_replica(owned: Owned, names: str, count: int):
    server = replace(owned.server, running={**owned.server.running, "synchronous_standby_names": names})
    assert len([*conflicts.find_replica_obstacles(*take_over(server), server, "pg2", owned.replica)]) == count


def test_a_replica_is_not_reset_to_measure_its_watchdog(owned: Owned):
    topology, _ = take_over(owned.server, replicas={"pg2": NodeReplica("main")})
    rated = cast("Any", SimpleNamespace(node="pg2", needs_measuring=True))
    assert Survey(topology, Plan(bare=("pg2",)), (rated,)).measurable == ()


def test_an_md5_password_works_from_the_other_node(owned: Owned):
    topology, instance = take_over(owned.server, hba=("local all all trust", "host all old 127.0.0.0/8 md5"))
    text = machine_files(topology, "pg1")[f"{instance.paths.config}/pg_hba.conf"].content
    primary = owned.primary
    (primary.data / "pg_hba.conf").write_text(text.replace("10.77.0.12/", "127.0.0.1/"))
    loaded = primary.sql("select pg_conf_load_time()")
    primary.sql("set password_encryption = md5", "create role old login password 'old'", "select pg_reload_conf()")
    until(lambda: primary.sql("select pg_conf_load_time()") != loaded, "the reload")
    psycopg.connect(f"host=127.0.0.1 port={primary.port} user=old password=old dbname=postgres").close()


def test_the_plan_names_a_hidden_rule(owned: Owned):
    assert "will hide" not in list_warnings(owned.server)
    assert "will hide 'local all all md5'" in list_warnings(replace(owned.server, hba=("local  all  all  md5",)))


@pytest.mark.parametrize(
    ("name", "value", "mode"),
    [
        ("archive_command", "cp %p /srv/wal/%f", 0o644),
        ("shared_preload_libraries", "passwordcheck", 0o644),
        ("archive_command", "curl -T %p https://me:word@store/%f", 0o640),
        ("app.jwt_secret", "word", 0o640),
    ],
)
def test_other_users_can_read_the_settings_unless_one_is_secret(owned: Owned, name: str, value: str, mode: int):
    server = replace(owned.server, configured={name: value})
    topology, instance = take_over(server)
    assert machine_files(topology, "pg2")[f"{instance.paths.config}/postgresql.conf"].mode == mode
    assert (name in list_warnings(server)) == (mode == 0o640)


@pytest.mark.parametrize("stack", ["pacemaker", "patroni"])
def test_only_a_new_takeover_has_prefixed_names(stack: str):
    plain = parse(EXAMPLE.replace("[clusters.prod]", f'[clusters.prod]\nstack = "{stack}"'), "my.toml")

    def find_plain_names(record: Inheritance) -> list[str]:
        files = machine_files(with_inheritance(plain, {"removed": record}), "pg1")
        text = "".join(file.content for path, file in files.items() if path.startswith("/etc/"))
        return re.findall(rf".*(?:\breplicator\b|\brewinder\b|{re.escape(PGPASS)}).*", text)

    assert find_plain_names(Inheritance("main", 17))
    assert find_plain_names(Inheritance("main", 17, prefixed_cluster="prod")) == []


def test_the_owner_keeps_the_name_heartbeat(owned: Owned):
    assert "heartbeat" in {*owned.server.roles} & {*owned.server.databases}
    topology, instance = take_over(owned.server)
    obstacles = conflicts.find_server_obstacles(topology, instance, owned.server)
    assert not [obstacle for obstacle in obstacles if "heartbeat" in obstacle.what]
    for sql in Heartbeat().sql(instance, {"heartbeat": "secret"}):
        owned.primary.sql(*sql.statements.split(";\n")[:-1], database=sql.database)
    assert ",tuchanka_heartbeat " in machine_files(topology, "pg1")[f"{instance.paths.config}/pg_hba.conf"].content
    assert list_own_databases(cast("Any", instance)) == {"postgres", "tuchanka_heartbeat"}


def test_a_move_treats_the_owners_replicator_like_any_role(owned: Owned):
    roles, primary = ("replicator", "tuchanka_replicator"), owned.primary
    assert [of_users(role, cast("Any", SimpleNamespace(roles=roles))) for role in roles] == [True, False]
    primary.sql(*(f"create role {role}" for role in roles), "revoke connect on database heartbeat from public")
    for render in (let_replicate, replicate_no_more):
        ((statement,),) = primary.sql(render("heartbeat").replace("\\gexec", ""))
        assert statement.endswith(" tuchanka_replicator")
        primary.sql(statement)


def test_a_nodes_own_passwords_keep_their_precedence():
    assert merge_passwords("own\nboth", "both\ngiven\n") == "own\nboth\ngiven\n"


def test_the_jobs_that_use_debians_name_are_found(tmp_path: Path):
    wants, jobs = tmp_path / "etc/systemd/system/postgresql@17-main.service.wants", tmp_path / "etc/cron.d"
    wants.mkdir(parents=True)
    jobs.mkdir()
    for link in (wants / "pg_dump@17-main.timer", wants.with_name("pg_dump@17-other.timer")):
        link.symlink_to("pg_dump@.timer")
    (jobs / "dump").write_text("@daily postgres pg_dumpall --cluster 17/main\n")
    (jobs / "size").write_text("# pg_ctlcluster 17 main reload\n@daily root du /var/lib/postgresql/17/main\n")
    argv = ["sh", "-c", DEBIAN.commands.find_dependents, "find", str(tmp_path), "17", "main"]
    found = subprocess.run(argv, capture_output=True, text=True, timeout=HANGS_S, check=False).stdout
    assert found.split() == ["pg_dump@17-main.timer", f"{jobs}/dump"]
