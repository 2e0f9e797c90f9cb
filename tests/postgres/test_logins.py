"""Who may log in by default, and which connected clients other rules would refuse."""

from dataclasses import replace
from ipaddress import ip_address

import pytest

from tests.conftest import ROOT
from tests.manage.apply.test_timeouts import plan_between
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, Problem
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.steps.servers import ConfigureServer
from tuchanka.postgres.logins import Login, is_refused
from tuchanka.postgres.proxy_access import find_proxy_rules
from tuchanka.postgres.proxy_rules import GSS, PLAIN, TLS
from tuchanka.postgres.single_server import read_rules
from tuchanka.topology.load import parse

SERVERS = (ROOT / "tests/servers.toml").read_text()
SECOND_CLUSTER = """
[clusters.second]
witness = true
nodes.pg3 = { address = "10.77.0.21", site = "dc1" }
nodes.pg4 = { address = "10.77.0.22", site = "dc2" }
instances.news = { port = 5432, home = "pg3", primary_vip = { name = "news", address = "10.77.0.121" } }
"""
CLIENT = "10.77.0.200"


def is_admitted(keys: str, role: str, address: str, transport: str = TLS) -> bool:
    rules = machine_files(parse(SERVERS + keys, "t"), "pg1")["/etc/postgresql/17/shop/pg_hba.conf"].content
    return not is_refused(Login(role, "shop", ip_address(address), transport), read_rules(rules))


@pytest.mark.parametrize(
    ("keys", "has_plaintext"),
    [("", False), ('ssl = "on"', True), ('settings.ssl = "off"', True), ('data_from = "pg1"', True)],
)
def test_plaintext_needs_a_key(keys: str, has_plaintext: bool):
    assert is_admitted(keys, "app", CLIENT, PLAIN) == has_plaintext


@pytest.mark.parametrize("role", ["postgres", "replicator", "rewinder", "rewinder_pg2", "heartbeat"])
def test_privileged_roles_log_in_from_the_clients_network_only_with_a_key(role: str):
    assert not is_admitted("", role, CLIENT)
    assert is_admitted("", role, "10.77.0.12") == (role != "postgres")
    assert is_admitted("privileged_clients = true", role, CLIENT)
    assert is_admitted(f'hba = ["host all {role} {CLIENT}/32 scram-sha-256"]', role, CLIENT)


@pytest.mark.parametrize("role", ["postgres", "replicator"])
@pytest.mark.parametrize("fields", ["all all 10.77.0.0 255.255.255.0", "shop /.* all", '\\"shop\\" @users,app all'])
def test_a_line_of_the_topology_admits_a_privileged_role_only_by_its_name(role: str, fields: str):
    line = f'"hostssl {fields} md5"'
    assert is_admitted(f"client_networks = []\nhba = [{line}]", "app", CLIENT)
    assert not is_admitted(f"hba = [{line}]", role, CLIENT)
    assert is_admitted(f'hba = ["host all {role},+dba all md5", {line}]', role, CLIENT)
    assert is_admitted(f"privileged_clients = true\nclient_networks = []\nhba = [{line}]", role, CLIENT)


def test_a_later_line_that_names_postgres_admits_it_only_from_its_own_network():
    keys = 'hba = ["host all all 10.77.0.0/24 md5", "host all postgres 10.1.0.0/16 md5"]'
    assert (is_admitted(keys, "postgres", CLIENT), is_admitted(keys, "postgres", "10.1.0.5")) == (False, True)


def test_a_proxy_without_pooling_can_enforce_a_line_for_all_users():
    topology = parse(f'{SERVERS}proxy.machines = ["qw"]\nhba = ["host all all 10.1.0.0/16 scram-sha-256"]', "t")
    rules = find_proxy_rules(topology, topology.clusters[0].instances[0])
    assert (rules.breaches, rules.refusals) == ((), ())


def test_a_move_logs_in_from_any_node_whatever_the_rules():
    keys = f'client_networks = []\nhba = ["host all all all reject"]\n{SECOND_CLUSTER}'
    assert all(is_admitted(keys, "replicator", f"10.77.0.{node}") for node in (11, 12, 21, 22))
    assert not is_admitted(keys, "replicator", "10.77.0.13")


def test_a_replaced_node_gets_into_the_rules_of_other_clusters():
    text = SERVERS + SECOND_CLUSTER
    applied, desired = parse(text, "t"), parse(text.replace("pg4", "pg5").replace("0.22", "0.23"), "t")
    steps = decide_steps(replace(plan_between(applied, desired), bare=("pg5",)), applied, desired, prune=True).steps
    assert {step.machine for step in steps if isinstance(step, ConfigureServer)} == {"pg1", "pg2"}


@pytest.mark.parametrize(
    ("rules", "is_certainly_refused"),
    [
        ([], True),
        (["local all all peer"], True),
        (["host shop app 10.1.0.0 255.255.0.0 md5"], False),
        (["host shop app ::/0 md5", "host replication all all md5", 'host "all" app all md5'], True),
        (["hostssl all all all md5"], True),
        (["hostgssenc all +staff all gss"], False),
        (["host all +admins all md5", "host sameuser all all md5"], True),
        (["hostnossl all all all reject", "host all all all md5"], True),
        (["host all all app.example.com md5"], False),
        (["host all /^a all reject", "host all all samenet reject", "host all @users all md5"], False),
    ],
)
def test_only_a_certain_refusal_counts(rules: list[str], is_certainly_refused: bool):
    login = Login("app", "shop", ip_address("10.1.0.5"), GSS, groups=frozenset({"app", "staff"}))
    assert is_refused(login, rules) == is_certainly_refused


def test_apply_locks_a_client_out_only_with_prune():
    applied, desired = parse(f'{SERVERS}ssl = "on"', "t"), parse(SERVERS, "t")
    plan = replace(plan_between(applied, desired), lockouts=(Problem("pg1", "app from 10.1.0.5", "change it"),))
    with raises_code(DeploymentError, "client-locked-out", "pg1: app from 10.1.0.5"):
        decide_steps(plan, applied, desired)
    assert decide_steps(plan, applied, desired, prune=True).steps
