"""What ``check`` and ``apply`` decide about proxies, also on the nodes and the witness."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

from tests.measure.client.test_connection import signed
from tests.refusals import raises_code
from tests.services.test_proxy_logins import make_topology
from tests.topology.test_endpoint import HOST_LIST, ROUTED
from tuchanka.api.checking import check_topology
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.service_health import list_checks
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.wanted import render_wanted
from tuchanka.manage.apply.steps.configuration import find_new_sql
from tuchanka.manage.install.inventory import list_ports
from tuchanka.node.proxy.pools import Pool, decide_pool_size
from tuchanka.postgres.proxy_access import find_own_endpoint, find_proxy_rules
from tuchanka.postgres.proxy_settings import derive_budget
from tuchanka.services import registry
from tuchanka.stacks.common.proxy_files import derive_silence_limit
from tuchanka.topology.endpoint import list_proxy_ports
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

THREE_MACHINES = re.sub(r"(?m)^\[services\..*\n(?:.+\n)+", "", HOST_LIST)
HOSTED = THREE_MACHINES + 'proxy = { machines = ["pg1", "pg2", "witness"], pooling = "transaction" }\n'
RULES = "/etc/postgresql/17/shop/pg_hba.conf"
NETWORKS = ["subnet", "10.1.0.0/16"]


def list_errors(topology: Topology) -> list[str]:
    return [
        finding.where.partition("shop.")[2] for finding in check_topology(topology) if finding.severity == "error"
    ]


def list_steps(was: Topology, now: Topology, *, prune: bool = False, file: str = RULES) -> list[str]:
    wanted = [render_wanted(machine.name, now, [was], {}) for machine in now.machines]
    asked = {files.machine: tuple(filter(files.is_asked, files.usages)) for files in wanted}
    rules = (
        Difference(name, "file", file, "topology", "reload", (), "shop") for name in asked if file in asked[name]
    )
    plan = Plan(asked=asked, differences=tuple(rules), primaries={"shop": "pg1"})
    return [step.name for step in decide_steps(plan, was, now, prune=prune).steps]


@pytest.mark.parametrize(
    ("rule", "pooling"),
    [
        ("host payroll all 10.1.0.0/16 reject", "none"),
        ("hostssl all app 10.1.0.0/16 cert", "none"),
        ("host all +staff 10.1.0.0/16 reject", "transaction"),
        ("hostnossl all +staff all reject", "transaction"),
        ("host all app .example.com reject", "transaction"),
    ],
)
def test_a_rule_that_cannot_be_enforced_is_an_error_or_an_alarm_unless_accepted(rule: str, pooling: str):
    topology = make_topology([rule], NETWORKS, pooling)
    assert {*list_errors(topology)} == {"proxy.accept_networks"}
    with raises_code(DeploymentError, "proxy-rule-unenforced"):
        list_steps(make_topology([], NETWORKS, pooling), topology)
    assert list_steps(topology, topology) == []
    assert "cannot enforce" in list_checks(topology, "pg1")[-1]
    assert list_errors(make_topology([rule], NETWORKS, pooling, f", accept_networks = {NETWORKS}")) == []


@pytest.mark.parametrize(
    "line",
    [
        *("settings.auth_type = 'any'", "settings.query_timeout = 'soon'", "connections = 100"),
        *("unpooled_port = 5432", "read_port = 5632", "max_read_lag = '1s'"),
    ],
)
def test_a_key_that_would_break_the_proxy_is_an_error(line: str):
    assert {*list_errors(make_topology([], NETWORKS, more=f", {line}"))} == {f"proxy.{line.split(maxsplit=1)[0]}"}


@pytest.mark.parametrize(("more", "size"), [("", 18), (", pool_size = 20", 20)])
def test_a_pool_size_is_explicit_even_if_it_equals_the_default(more: str, size: int):
    instance = make_topology([], NETWORKS, more=more).clusters[0].instances[0]
    budget = derive_budget(replace(instance, settings={"max_connections": "50"}), instance.proxy)
    assert decide_pool_size([Pool(0, 0, 999)], budget, instance.proxy.pool_size) == size


@pytest.mark.parametrize(
    ("keys", "size"), [("pool_size = 60", 60), ("pool_size = 500", 90), ("pool_size = 60, connections = 80", 36)]
)
def test_an_explicit_pool_size_is_reached_unless_a_limit_is_set(keys: str, size: int):
    topology = make_topology([], NETWORKS, more=f", {keys}")
    instance = topology.clusters[0].instances[0]
    assert (proxy := instance.proxy)
    assert decide_pool_size([Pool(0, 0, 999)], derive_budget(instance, proxy), proxy.pool_size) == size
    assert list_errors(topology) == []
    assert any(finding.where.endswith("pool_size") for finding in check_topology(topology))


def test_the_key_of_another_certificate_is_an_error(tmp_path: Path):
    for name in ("ca", "server"):
        signed(tmp_path, name, name)
    keys = f", certificate_file = '{tmp_path}/server.crt', key_file = '{tmp_path}/{{}}.key'"
    errors = [list_errors(make_topology([], NETWORKS, more=keys.format(name))) for name in ("server", "ca")]
    assert errors == [[], ["proxy.key_file"]]


def test_three_machines_hold_the_proxies_and_the_repository():
    topology = parse(f'{HOSTED}[archive]\nhost = "witness"\n', "t")
    assert list_errors(topology) == []
    assert list_proxy_ports(topology, topology.clusters[0].instances[0]) == (5532, 5632)
    assert [port.number for port in list_ports(topology, "witness") if port.key] == [8432, 5532, 5632]
    assert {*list_errors(parse(HOSTED.replace("pooling =", "port = 5432, pooling ="), "t"))} == {"proxy.port"}


def test_the_servers_get_their_rules_before_a_proxy_starts():
    steps = list_steps(parse(THREE_MACHINES, "t"), parse(HOSTED, "t"))
    assert steps[:5] == [
        "admit proxies pg1",
        "admit proxies pg2",
        "change services witness",
        "change services pg1",
        "change services pg2",
    ]


def test_the_servers_get_this_versions_rules_also_while_one_runs_alone():
    rules, topology = Difference("pg1", "file", RULES, "version", "reload", (), "shop"), parse(ROUTED, "t")
    work = decide_steps(Plan(differences=(replace(rules, outdated=True),), alone=("main",)), topology, topology)
    assert ([step.name for step in work.steps], work.left) == (["update proxy rules pg1"], ())


def test_pooling_is_changed_in_place():
    pooled, plain = (make_topology([], NETWORKS, pooling) for pooling in ("transaction", "none"))
    assert list_steps(pooled, plain) == [
        "change services proxy1",
        "change services proxy2",
        "change files pg1",
        "change files pg2",
        "run service sql main",
    ]
    assert list_steps(plain, pooled)[:3] == ["admit proxies pg1", "admit proxies pg2", "change services proxy1"]


@pytest.mark.parametrize("before", [ROUTED, HOST_LIST], ids=["in use", "idle"])
def test_the_machine_of_a_proxy_is_released_with_prune(before: str):
    was, now = parse(before, "t"), parse(THREE_MACHINES, "t")
    with raises_code(DeploymentError, "needs-prune"):
        list_steps(was, now)
    assert list_steps(was, now, prune=True)[:2] == ["retire machine proxy1", "retire machine proxy2"]


def test_the_roles_are_dropped_without_the_password_of_the_removed_proxies():
    now = parse(THREE_MACHINES, "t")
    (sql,) = find_new_sql(now, parse(HOSTED, "t"), "shop", dict.fromkeys(registry.secrets(now), "secret"))
    assert sql.statements.count("drop role") == 2


def test_the_archive_is_removed_alone_and_after_the_servers_have_left_it():
    was, now = parse(f'{THREE_MACHINES}[archive]\nhost = "witness"\n', "t"), parse(THREE_MACHINES, "t")
    with raises_code(DeploymentError, "needs-prune"):
        list_steps(was, now)
    with raises_code(DeploymentError, "key-unchangeable"):
        list_steps(was, parse(HOSTED, "t"), prune=True)
    steps = list_steps(was, now, prune=True, file=RULES.replace("pg_hba", "postgresql"))
    assert steps == [
        "configure server pg2",
        "configure server pg1",
        "change services witness",
        "change services pg1",
        "change services pg2",
    ]


def test_the_heartbeat_uses_the_nodes_if_haproxy_must_refuse_its_address():
    topologies = (make_topology([], NETWORKS[1:], pooling) for pooling in ("none", "transaction"))
    assert [find_own_endpoint(one, one.clusters[0].instances[0]).kind for one in topologies] == ["hosts", "proxy"]


def test_a_cautious_profile_keeps_the_sessions_of_a_silent_primary_longer():
    steady, cautious = (parse(ROUTED.replace("steady", profile), "t") for profile in ("steady", "cautious"))
    instance = steady.clusters[0].instances[0]
    assert 25 <= derive_silence_limit(steady, instance) < derive_silence_limit(cautious, instance)


@pytest.mark.parametrize(
    ("pools", "size"),
    [
        ([Pool(0, 20, 0)], 20),
        (3 * [Pool(0, 20, 0)], 12),
        ([Pool(30, 0, 0), Pool(0, 0, 9)], 6),
        (37 * [Pool(0, 1, 0)], 0),
    ],
)
def test_the_pools_share_the_budget(pools: list[Pool], size: int):
    assert decide_pool_size(pools, 40, 20) == size


@pytest.mark.parametrize(("waiting", "size"), [(0, 20), (9, 6)])
def test_other_pools_get_what_a_database_with_its_own_size_leaves(waiting: int, size: int):
    pools = [Pool(0, 0, 99), *2 * [Pool(8, 0, waiting, "own")]]
    assert decide_pool_size(pools, 40, 20, {"own": 30}) == size


@pytest.mark.parametrize(
    ("name", "keys", "errors"),
    [
        ("orders", "pool_size = 34", []),
        ("orders", "pool_size = 35", ["databases.orders.pool_size"]),
        ("pgbouncer", 'pooling = "session"', ["databases.pgbouncer"]),
    ],
)
def test_an_own_pool_must_fit_into_the_budget_and_have_a_usable_name(name: str, keys: str, errors: list[str]):
    text = f'{ROUTED}settings.max_connections = 100\ndatabases.{name} = {{ owner = "app", {keys} }}'
    assert list_errors(parse(text, "t")) == errors


def test_an_own_pool_is_changed_in_place():
    was, now = (
        parse(f'{ROUTED}databases.orders = {{ owner = "app"{keys} }}', "t") for keys in ("", ", pool_size = 5")
    )
    assert list_steps(was, now)[:2] == ["change services proxy1", "change services proxy2"]


def test_pooled_clients_wait_longer_than_patronis_lease():
    topology = parse(ROUTED.replace("fencing = { commit_fence = true }", 'stack = "patroni"\npatroni.ttl = 40'), "t")
    assert derive_silence_limit(topology, topology.clusters[0].instances[0]) >= 45


def test_a_read_port_is_added_in_place_and_removed_only_with_prune():
    plain, reading = (make_topology([], NETWORKS, more=more) for more in ("", ", read_port = 5732"))
    assert list_steps(plain, reading)[:2] == ["change services proxy1", "change services proxy2"]
    with raises_code(DeploymentError, "needs-prune", "5732"):
        list_steps(reading, plain)


@pytest.mark.parametrize("keys", ["", ", read_port = 5732"])
def test_a_replica_is_opened_to_the_proxies_only_for_a_read_port_and_without_a_delay(keys: str):
    replicas = "".join(
        f'[clusters.main.replicas.{name}]\naddress = "10.9.0.{number}"\nsite = "dc3"\n{delay}\n'
        for number, name, delay in ((1, "far", ""), (2, "late", 'delay = "1h"'))
    )
    text = ROUTED.replace('"transaction" }', f'"transaction"{keys} }}')
    topology = parse(f'{text}{replicas}[archive]\nhost = "witness"\n', "t")
    haproxy = machine_files(topology, "proxy1")["/etc/tuchanka/proxy/shop/haproxy.cfg"].content
    for name, is_opened in (("far", bool(keys)), ("late", False)):
        (port,) = (port for port in list_ports(topology, name) if port.program == "PostgreSQL")
        has_rules = "192.168.71.21/32 reject" in machine_files(topology, name)[RULES].content
        assert ("proxy1" in port.callers, has_rules, f"server {name} " in haproxy) == 3 * (is_opened,)


@pytest.mark.parametrize("pooling", ["none", "transaction"])
def test_a_replica_closes_no_port_to_the_clients(pooling: str):
    text = ROUTED.replace('"transaction"', f'"{pooling}"')
    topologies = (
        parse(text + more, "t") for more in ("", '[clusters.main.replicas.far]\naddress = "10.9.0.1"\nsite = "dc2"')
    )
    without, with_replica = (find_proxy_rules(topology, topology.clusters[0].instances[0]) for topology in topologies)
    assert with_replica == without


def test_an_incomplete_rule_is_left_for_the_server_to_refuse():
    assert list_errors(make_topology(["host all #all all md5"], NETWORKS)) == []
