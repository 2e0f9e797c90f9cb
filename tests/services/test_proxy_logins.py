"""Logins through a real proxy are compared with direct logins. RULE_SETS=100 SEED=7 draws more rule sets."""

import json
import os
from dataclasses import replace
from itertools import product
from random import Random

import pytest

from tests.services.proxy_bed import DATABASES, NODES, POOLED, PORTS, ROLES, UNPOOLED, ProxyBed, can_query
from tests.topology.test_endpoint import ROUTED
from tuchanka.postgres.proxy_access import find_proxy_rules
from tuchanka.topology.load import parse
from tuchanka.topology.single_server import Inheritance
from tuchanka.topology.types import Topology

pytestmark = pytest.mark.slow

SEED, RULE_SETS, CLIENTS = int(os.environ.get("SEED", "0")), int(os.environ.get("RULE_SETS", "10")), 10
SOURCES = ("192.168.71.200", "10.1.0.5", "10.1.1.77", "10.2.0.5")
OPEN = 'ssl = "on"\nprivileged_clients = true\n'
"""Leaves all decisions to the rules of a test."""
FIELDS = (
    ("host", "host", "host", "hostssl", "hostnossl", "hostnogssenc"),
    ("all", "all", "all", "shop", 'app,"payroll"', "sameuser", "samerole", '"all"', "replication"),
    ("all", "all", "all", "app", "hr,old", "+staff", "postgres", '"+staff"'),
    ("all", "192.168.71.0/24", "10.0.0.0/8", "10.1.0.9/16", "10.1.1.77/32", "10.2.0.0 255.255.0.0", "::/0"),
    ("reject", "reject", "trust", "md5", "md5", "scram-sha-256"),
)


def make_topology(rules: list[str], networks: list[str], pooling: str = "transaction", more: str = "") -> Topology:
    text = ROUTED.replace('"transaction"', f'"{pooling}"{more}')
    return parse(f"{text}{OPEN}hba = {json.dumps(rules)}\nclient_networks = {json.dumps(networks)}\n", "t")


def draw_topology(draw: Random) -> Topology:
    """Return a topology that ``check`` accepts, and whose proxy admits some clients."""
    while True:
        rules = [" ".join(map(draw.choice, FIELDS)) for _ in range(draw.randint(1, 5))]
        networks = draw.sample(["subnet", "10.1.0.0/16", "10.0.0.0/8"], draw.randint(0, 2))
        topology = make_topology(rules, networks, draw.choice(["none", "transaction"]))
        derived = find_proxy_rules(topology, topology.clusters[0].instances[0])
        if derived.pooler and not derived.breaches:
            return topology


@pytest.mark.parametrize("seed", range(SEED, SEED + RULE_SETS))
def test_no_client_is_admitted_by_the_proxy_and_refused_directly(bed: ProxyBed, seed: int):
    draw = Random(seed)
    topology = draw_topology(draw)
    instance = topology.clusters[0].instances[0]
    bed.start(topology)
    logins = [*product((*ROLES, "postgres"), DATABASES, ("disable", "require"), (True, True, False))]
    for source in SOURCES:
        bed.come_from(source)
        for user, database, sslmode, has_password in draw.sample(logins, CLIENTS):
            login = {"user": user, "dbname": database, "sslmode": sslmode, "password": user * has_password}
            if not can_query(5432, host=NODES["pg1"], **login):
                assert not any(can_query(port, **login) for port in PORTS), (instance.hba, source, login)
            elif not find_proxy_rules(topology, instance).refusals and user != "postgres":
                assert can_query(POOLED, **login), ("refused without a warning", instance.hba, source, login)


def test_trust_in_the_proxys_subnet_is_not_passed_on(bed: ProxyBed):
    bed.start(make_topology(["host all postgres 192.168.71.0/24 trust"], ["subnet", "10.1.0.0/16"], "none"))
    bed.come_from("10.1.0.5")
    assert [can_query(POOLED, user="postgres", password=word) for word in ("", "postgres")] == [False, True]


def test_a_rule_that_requires_tls_holds_on_both_ports(bed: ProxyBed):
    bed.start(make_topology(["hostnossl all app all reject"], ["subnet"]))
    assert [can_query(port, sslmode=mode) for port in PORTS for mode in ("disable", "require")] == 2 * [False, True]


def test_the_rules_and_md5_roles_of_a_taken_over_server_hold(bed: ProxyBed):
    topology, rules = make_topology([], []), ("host shop old,app 10.1.0.0/16 md5", "host payroll hr 10.1.1.77/32 md5")
    (cluster,) = topology.clusters
    instance = replace(cluster.instances[0], inherited=Inheritance("main", 17, hba=rules))
    bed.start(replace(topology, clusters=(replace(cluster, instances=(instance,)),)))
    bed.come_from("10.1.0.5")
    assert all(can_query(POOLED, dbname="shop", user=user) for user in ("old", "app"))
    assert not any(can_query(port, dbname="payroll", user="hr") for port in PORTS)
    bed.come_from("10.1.1.77")
    assert all(can_query(port, dbname="payroll", user="hr") for port in (POOLED, UNPOOLED))
