"""Servers in two subnets get a synchronous pair without a VIP, and a proxy in each site."""

import os
import shutil
from collections.abc import Iterator

import pytest

from tests.long.lane import locate_bed
from tests.real.bed.driver import BED, Bed, roles
from tests.real.lab import wait_for
from tests.real.test_deploy import APPLY
from tests.real.test_deploy_pair import is_synchronous
from tests.real.test_single_server import ask, find_lost, writing

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

PROXIES = ("10.77.0.12", "10.77.1.15")
TOPOLOGY = """
name = "prod"
provider = "servers"
ssh.config = "CONFIG"
network.subnet = "10.77.0.0/24"
sites = { dc1 = {}, dc2 = { subnet = "10.77.1.0/24" }, dc3 = {} }
witness = { name = "qw", address = "10.77.0.13", site = "dc3" }
services.px1 = { address = "10.77.0.12", site = "dc1", runs = ["proxy"] }
services.px2 = { address = "10.77.1.15", site = "dc2", runs = ["proxy"] }

[clusters.prod]
witness = true
rejoin = "manual"
nodes.pg1 = { address = "10.77.0.11", site = "dc1" }
nodes.pg2 = { address = "10.77.1.14", site = "dc2" }

[clusters.prod.instances.shop]
port = 5432
home = "pg1"
synchronous = { max_wait = "0s", crash_failover = false }
failover_slots = false
proxy = { machines = ["px1", "px2"], pooling = "transaction" }
"""


@pytest.fixture(scope="module")
def bed() -> Iterator[Bed]:
    """With KEEP_BEDS=1 a bed that is there is used as it is, and stays."""
    if os.geteuid() != 0 or not shutil.which("socat"):
        pytest.skip("the servers need root and socat")
    made = Bed("routed", locate_bed("routed") / "owner/my.toml", "pacemaker")
    try:
        made.run(*BED, "up", "pg1", "px1", "qw")
        made.run(*BED, "up", "--routed", "pg2", "px2")
        made.file.parent.mkdir(exist_ok=True)
        made.file.write_text(TOPOLOGY.replace("CONFIG", str(made.config)))
        made.tuchanka(*APPLY)
        if not ask(made, "pg1", "select to_regrole('clerk')", "postgres"):
            ask(made, "pg1", "create user clerk password 'clerk'", "postgres")
            ask(made, "pg1", "create database shop owner clerk", "postgres")
        yield made
    finally:
        if not os.environ.get("KEEP_BEDS"):
            made.run(*BED, "down")


def test_a_switchover_pauses_the_clients(bed: Bed) -> None:
    assert bed.json("plan")["differences"] == []
    with writing(bed, *PROXIES) as written:
        primary = bed.json("switchover", "shop")["to"]
    assert (find_lost(bed, primary, written), written.errors) == (set(), 0)


def test_a_power_loss_of_the_primary_loses_nothing(bed: Bed) -> None:
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
    standby, primary = sorted(now := roles(bed), key=lambda node: now[node] == "primary")
    count = "select count(*) from written"
    with writing(bed, *PROXIES) as written:
        bed.run(*BED, "off", primary)
        wait_for(lambda: ask(bed, standby, "select pg_is_in_recovery()") == "f", "the failover", every=1)
        promoted_with = ask(bed, standby, count)
        wait_for(lambda: ask(bed, standby, count) != promoted_with, "the client on the new primary", every=1)
    assert find_lost(bed, standby, written) == set()
    bed.run(*BED, "on", primary)
    wait_for(lambda: not bed.tuchanka("exec", primary, "--", "true", check=False).returncode, "the boot", every=1)
    bed.tuchanka("restore", primary)
    assert bed.json("status")[0]["healthy"]
