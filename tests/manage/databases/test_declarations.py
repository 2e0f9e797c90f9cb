"""The tables ``databases`` and ``roles`` without a server: their refusals, their rules, and their step."""

import asyncio
import os
import subprocess
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from tests.manage.databases.site import declare, find_shop
from tests.refusals import raises_code
from tuchanka.api.checking import check_topology
from tuchanka.base.errors import DeploymentError, HostError, MachineError, TopologyError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.declarations import Declarations
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning import databases as planning
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.steps.databases import ChangeDatabases
from tuchanka.manage.databases import logins
from tuchanka.manage.databases.catalog import Catalog, Contents, ExistingDatabase, ExistingRole
from tuchanka.manage.databases.comparison import find_changes
from tuchanka.manage.databases.model import Situation
from tuchanka.manage.databases.passwords import ensure_password
from tuchanka.manage.install.firewall import list_openings
from tuchanka.manage.install.supplies import list_required
from tuchanka.postgres.proxy_access import find_proxy_rules
from tuchanka.services.extensions import Jobs
from tuchanka.topology.databases import Role
from tuchanka.topology.differ import differences

ORDERS = {"orders": {"owner": "app"}}
LDAP = {"host": "ldap.example.com", "base": "dc=example", "login": "uid={}", "reader": "cn=r", "password_file": "p"}
WITH_LDAP = {"accounts": {"directory": LDAP}}
POOLER = {"machines": ["pg1", "qw"], "pooling": "transaction"}
VIP = {"name": "shop", "address": "10.77.0.100"}
HBA = "/etc/postgresql/17/shop/pg_hba.conf"


def list_errors(**keys) -> list[str]:
    problems = (problem for problem in check_topology(declare(**keys)) if problem.severity == "error")
    prefix = "clusters.prod.instances.shop."
    return [problem.where.removeprefix(prefix) for problem in problems if problem.where.startswith(prefix)]


def test_a_named_role_has_a_password_file_beside_the_topology():
    databases = {"b": {"owner": "../x y", "readers": ["reports"]}, "a": {"owner": "~app"}}
    topology = declare(databases=databases, roles={"reports": {"password_file": "secrets/r"}})
    files = {role.name: role.password_file for role in find_shop(topology).roles}
    assert files == {
        "../x y": "/admin/..%2Fx%20y.password",
        "~app": "/admin/~app.password",
        "reports": "/admin/secrets/r",
    }
    reordered = declare(
        databases=dict(reversed(databases.items())), roles={"reports": {"password_file": "secrets/r"}}
    )
    assert differences(topology, reordered) == ()
    assert list_errors(databases=databases) == []


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ({"databases": {"orders": {}}}, "orders.owner"),
        ({"databases": {"orders": {"owner": "a\nb"}}}, "valid name"),
        ({"databases": {"é" * 32: {"owner": "app"}}}, "63 bytes"),
        ({"databases": {"orders": {"owner": "app", "encoding": "utf-9"}}}, "server encoding"),
        ({"roles": {"app": {"connection_limit": 0}}}, "connection_limit"),
    ],
)
def test_a_wrong_value_is_refused(keys: dict, words: str):
    with pytest.raises(TopologyError, match=words):
        declare(**keys)


@pytest.mark.parametrize(
    ("keys", "where"),
    [
        *(
            ({"databases": {name: {"owner": "app"}}}, f"databases.{name}")
            for name in ("postgres", "heartbeat", "pg_x", "x" * 56)
        ),
        *(
            ({"databases": {"orders": {"owner": name}}}, f"roles.{name}")
            for name in ("postgres", "replicator", "pgbouncer_lookup", "pg_monitor", "public", "orders_readers")
        ),
        (
            {"databases": {"orders": {"owner": 'a"b', "client_networks": ["10.1.0.0/16"]}}},
            "databases.orders.client_networks",
        ),
        (
            {"databases": {"orders": {"owner": "/.*", "client_networks": ["10.1.0.0/16"]}}},
            "databases.orders.client_networks",
        ),
        ({"databases": {"orders": {"owner": "app", "extensions": ["pgaudit"]}}}, "databases.orders.extensions"),
        (
            {"extensions": ["pg_cron"], "databases": {"orders": {"owner": "app", "extensions": ["pg_cron"]}}},
            "databases.orders.extensions",
        ),
        ({"roles": {"app": {"settings": {"synchronous_commit": "off"}}}}, "roles.app.settings.synchronous_commit"),
        ({"roles": {"app": {"settings": {"work_mem": "much"}}}}, "roles.app.settings.work_mem"),
        ({"top": WITH_LDAP, "roles": {"app": {"member_of": ["people"]}}}, "roles.app.member_of"),
    ],
)
def test_check_finds_a_declaration_that_cannot_work(keys: dict, where: str):
    assert list_errors(**keys) == [where]


def test_a_password_file_may_be_missing_but_not_wrong(tmp_path: Path):
    (tmp_path / "app.password").write_text("first\nsecond\n")
    assert list_errors(folder=tmp_path, databases=ORDERS) == ["roles.app.password_file"]
    with raises_code(HostError, "file-unwritable"):
        ensure_password(Role("app", str(tmp_path / "app.password/below")))


def test_git_ignores_a_generated_password(tmp_path: Path):
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    ensure_password(Role("my app", str(tmp_path / "secrets/my app*.password")))
    status = ["git", "-C", tmp_path, "status", "--porcelain", "-uall"]
    assert subprocess.check_output(status, text=True) == "?? secrets/.gitignore\n"


@pytest.mark.skipif(os.geteuid() != 0, reason="only root gives a file away")
def test_a_file_that_is_generated_under_sudo_belongs_to_the_caller(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    os.chown(tmp_path, 4321, 4321)
    monkeypatch.setenv("SUDO_UID", "4321")
    ensure_password(Role("app", str(tmp_path / "app.password")))
    assert (tmp_path / "app.password").stat().st_uid == 4321


def test_a_database_admits_only_its_roles_from_its_networks():
    databases = {"my shop": {"owner": "all", "readers": ["a,b #"], "client_networks": ["10.1.0.0/16"]}}
    topology = declare(databases=databases, proxy=POOLER)
    rule = 'host "my shop" "all","a,b #" 10.1.0.0/16 scram-sha-256\n'
    rules = machine_files(topology, "pg1")[HBA].content
    assert rules.replace(rule, "") != rules
    assert rules.index("host all postgres all reject") < rules.index(rule)
    opened = {opening.port for opening in list_openings(topology, "pg1") if "10.1.0.0/16" in opening}
    assert opened == {5432, 5532, 5632}
    pooler = find_proxy_rules(topology, find_shop(topology)).pooler
    admitting = [line for line in pooler if "10.1.0.0/16" in line and not line.endswith("reject")]
    assert admitting == ['host "my shop" "a,b #","all" 10.1.0.0/16 scram-sha-256']


def test_the_nodes_get_the_locale_of_a_database():
    databases = {
        "a": {"owner": "app", "locale": "de_DE.UTF-8"},
        "b": {"owner": "app", "locale": "C"},
    }
    assert list_required(declare(databases=databases), "pg1").locales == ("de_DE.UTF-8",)


def observe_orders(roles: dict[str, ExistingRole] | None = None, **keys) -> Situation:
    """Return the situation of a server that has the database orders, and its owner."""
    grants = frozenset({("app", "CONNECT"), ("app", "CREATE")})
    orders = ExistingDatabase("app", "UTF8", "C", True, False, grants, Contents(frozenset(), (), ()))
    catalog = Catalog({"app": ExistingRole(), **(roles or {})}, {"orders": orders})
    instance = find_shop(declare(**{"databases": ORDERS, **keys}))
    return Situation(instance, Declarations(), catalog, {"app": True}, has_directory=True)


def test_a_job_does_not_create_a_declared_database():
    job = {"name": "tidy", "schedule": "5 * * * *", "database": "orders", "command": "select 1"}
    situation = observe_orders(extensions=["pg_cron"], jobs=[job])
    assert "orders" not in Jobs().sql(situation.instance, {})[0].statements
    assert any("cron.schedule_in_database" in "".join(change.statements) for change in find_changes(situation))


def test_a_person_of_the_directory_is_left_to_the_synchronization():
    person = ExistingRole(member_of=frozenset({"people"}))
    situation = observe_orders({"ann": person}, databases={"orders": {"owner": "app", "readers": ["ann"]}})
    changes = [(change.origin, change.statements) for change in find_changes(situation) if change.name == "ann"]
    assert changes == [("required", ())]


def test_the_access_of_a_reverted_change_is_removed():
    begun = find_shop(declare(databases={"orders": {"owner": "app", "readers": ["ann"]}}))
    situation = observe_orders({"ann": ExistingRole(member_of=frozenset({"orders_readers"}))})
    changes = find_changes(Situation(situation.instance, Declarations(), situation.catalog, begun=[begun]))
    removed = [change.statements for change in changes if change.origin == "removed"]
    assert removed == [('revoke "orders_readers" from "ann"',)]


def decide(*origins: str, alone: tuple[str, ...] = (), **options: bool):
    topology = declare(databases=ORDERS)
    drift = tuple(Difference("shop", "database", origin, origin, "nothing", ("words",)) for origin in origins)
    return decide_steps(
        Plan(differences=drift, primaries={"shop": "pg1"}, alone=alone), topology, topology, **options
    )


def test_manual_changes_need_a_take_over_and_removals_need_prune():
    assert decide("hand", "given", "lost", "required").steps == ()
    assert decide("topology", "hand").steps == (ChangeDatabases("prod", "shop", ()),)
    work = decide("hand", "given", "lost", take_over=True)
    assert work.steps == (ChangeDatabases("prod", "shop", ("hand", "given")),)
    assert ([left.origin for left in work.left], work.clusters) == (["lost"], ("prod",))
    with raises_code(DeploymentError, "needs-prune", "shop.*--prune"):
        decide("removed", take_over=True)
    assert decide("removed", prune=True).steps


def test_a_password_can_be_changed_while_the_pair_runs_alone():
    work = decide("given", alone=("prod",), take_over=True)
    assert (work.steps, work.left, work.serving) == ((ChangeDatabases("prod", "shop", ("given",)),), (), ())


def compare(folder: Path, plan: Plan, **keys) -> tuple[Plan, list[str]]:
    """Return the comparison of a deployment whose machines don't answer, and the machines that it has asked."""
    asked, topology = [], declare(**keys)

    def find_machine(name: str) -> SimpleNamespace:
        asked.append(name)
        return SimpleNamespace(run=AsyncMock(side_effect=MachineError("is off")))

    deployment = SimpleNamespace(topology=topology, path=folder, machine=find_machine)
    return asyncio.run(planning.compare_databases(deployment, [topology], plan)), asked


def test_only_an_instance_with_declarations_is_asked(tmp_path: Path):
    running = Plan(primaries={"shop": "pg2"})
    assert compare(tmp_path, running) == (Plan(), [])
    plan, asked = compare(tmp_path, running, databases=ORDERS)
    assert (plan.differences, len(plan.unseen), asked) == ((), 1, ["pg2"])
    plan, asked = compare(tmp_path, Plan(), databases=ORDERS)
    assert (plan.differences, len(plan.unseen), asked) == ((), 1, [])


def test_the_plan_of_a_new_cluster_creates_everything_and_that_of_a_takeover_reads_the_server(tmp_path: Path):
    plan, asked = compare(
        tmp_path, Plan(new=("prod",)), databases=ORDERS, roles={"app": {"member_of": ["pg_monitor"]}}
    )
    origins = [(difference.subject, difference.origin) for difference in plan.differences]
    assert (origins, asked) == ([("the role app", "topology"), ("the database orders", "topology")], [])
    assert compare(tmp_path, Plan(new=("prod",)), databases=ORDERS, data_from="pg2")[1] == ["pg2"]


@pytest.mark.parametrize(
    ("keys", "server"),
    [
        ({}, "host=10.77.0.11 port=5432"),
        ({"primary_vip": VIP}, "host=10.77.0.100 port=5432"),
        ({"proxy": POOLER}, "host=10.77.0.11,10.77.0.13 port=5532"),
        ({"proxy": POOLER, "client_networks": ["10.1.0.0/16"]}, "host=10.77.0.11 port=5432"),
        ({"proxy": POOLER, "hba": ["host all app all reject"]}, ""),
    ],
)
def test_a_login_goes_through_the_endpoint_if_its_rules_admit_the_standby(keys: dict, server: str):
    trial = logins.Trial("app", "orders", "", "secret")
    routes = logins.route_trials(declare(databases=ORDERS, **keys), observe_orders(**keys), [trial], "pg2", "pg1")
    assert [(route or "").partition(" connect_")[0] for _, route in routes] == [server]


def test_a_failed_login_fails_the_apply(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    (tmp_path / "app.password").write_text("secret")
    trial = logins.Trial("app", "orders", "", "secret")
    monkeypatch.setattr(logins, "RETRY_S", 0)
    monkeypatch.setattr(logins, "find_primary_node", AsyncMock(return_value="pg1"))
    monkeypatch.setattr(logins, "observe_instance", AsyncMock(return_value=observe_orders()))
    monkeypatch.setattr(logins, "list_trials", lambda *_: [trial])
    node = SimpleNamespace(run=AsyncMock(return_value=SimpleNamespace(stdout="0 lacks: SELECT on t\n")))
    deployment = SimpleNamespace(topology=declare(tmp_path, databases=ORDERS), path=tmp_path, machine=lambda _: node)
    with raises_code(DeploymentError, "login-failed", "app in orders lacks SELECT on t"):
        asyncio.run(logins.verify_logins(deployment, "shop", Silent()))
    assert "secret" not in str(node.run.call_args.args)
