"""Nodes, instances, fencing devices and services come to a lab that serves, and go."""

import asyncio
import json
import os
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.random.mortal import tuchanka
from tests.real.conftest import Watched
from tests.real.lab import UP_S, RealLab, machine, new_lab, wait_for
from tests.topologies import add_weak_keys
from tuchanka.stacks.patroni.names import ETCDCTL

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

TWO = """\
name = "members"
profile = "steady"
network = { subnet = "192.168.96.0/24", host = "192.168.96.254" }
sites = { dc1 = {}, dc2 = {}, dc3 = {} }
witness = { name = "witness", address = "192.168.96.251", site = "dc3" }
[clusters.pair]
witness = true
nodes.pga = { address = "192.168.96.11", site = "dc1" }
nodes.pgb = { address = "192.168.96.12", site = "dc2" }
[clusters.pair.instances.shop]
port = 5432
home = "pga"
primary_vip = { name = "shop", address = "192.168.96.101" }
standby_vips = [{ name = "shop-read", address = "192.168.96.102" }]
"""
THREE = TWO.replace("witness = true", "witness = false").replace(
    "[clusters.pair.i", 'nodes.pgc = { address = "192.168.96.13", site = "dc3" }\n[clusters.pair.i'
)
WITHOUT_THE_FIRST = (
    re.sub(r"nodes\.pga.*\n", "", THREE)
    .replace("witness = false", "witness = true")
    .replace('site = "dc2" }', 'site = "dc2", number = 2 }')
    .replace('.13", site = "dc3"', '.13", site = "dc1"')
    .replace('home = "pga"', 'home = "pgb"')
)
BOOKS = """\
[clusters.pair.instances.books]
port = 5433
home = "pgb"
primary_vip = { name = "books", address = "192.168.96.103" }
"""
SERVICES = """\
extensions = ["pg_cron"]
jobs = [{ name = "tick", schedule = "10 seconds", database = "postgres", command = "select 1" }]
[services.depot]
address = "192.168.96.250"
site = "dc3"
runs = ["store"]
[archive]
store = "depot"
"""
PEOPLE = """\
[services.depot]
address = "192.168.96.250"
site = "dc3"
runs = ["store", "kdc", "directory", "zabbix"]
[archive]
store = "depot"
[accounts]
groups.dba = ["pg_monitor"]
people.alice = ["dba"]
"""
SYNCHRONOUS = 'synchronous = { method = "ANY", count = 1 }\n'
PATRONI = 'stack = "patroni"\npatroni = { profile = "tight", watchdog = "off" }\nwitness = '
KILLED_AT = tuple(range(80, 240, int(os.environ.get("KILL_EVERY", "50"))))
"""Each call gets further than the one before it. A smaller KILL_EVERY kills ``apply`` at more moments."""


def with_patroni(text: str) -> str:
    return re.sub("standby_vips.*\n", "", text).replace("[clusters.pair]\nwitness = ", f"[clusters.pair]\n{PATRONI}")


@dataclass(frozen=True)
class Changing:
    lab: RealLab
    file: Path
    cluster: str = "pair"

    def up(self, text: str) -> None:
        self.file.write_text(add_weak_keys(text))
        self.lab.run("--topology", str(self.file), "up", self.cluster, seconds=UP_S)

    def apply(self, text: str, *words: str, killed_at: tuple[int, ...] = ()) -> None:
        """It ends with an empty plan, and loses no commit; a call that was to be killed may have done all."""
        self.file.write_text(add_weak_keys(text))
        command = ("--topology", str(self.file), "--json", "apply", "--yes", self.cluster, *words)
        for moments in killed_at:
            died = tuchanka(self.lab.folder, *command, moments=moments)
            assert died.returncode <= 0, died.stderr
            sys.stdout.write(
                f"killed at {moments}: {[line for line in died.stderr.splitlines() if '✓' in line][-1:]}\n"
            )
            if died.returncode == 0:
                break
        done = self.lab.run(*command, seconds=UP_S)
        gaps = json.loads(done.stdout)["instances"]
        sys.stdout.write(f"{done.stderr}{gaps}\n")
        assert gaps or killed_at
        assert all(gap["acknowledged"] > 0 == gap["lost"] for gap in gaps.values())

    def state(self) -> Any:
        return json.loads(self.lab.run("status", self.cluster, "--json", status=None).stdout)[0]

    def roles(self) -> dict[str, str]:
        return {copy["node"]: copy["role"] for copy in self.state()["instances"][0]["copies"]}

    def wait_for_replication(self, *, is_synchronous: bool) -> None:
        is_so = f"select 1 where (current_setting('synchronous_standby_names') <> '') = {is_synchronous}"
        primary = self.find_primary()
        wait_for(lambda: self.lab.sql(primary, is_so), "the setting", every=0.5)
        self.lab.run("status", self.cluster)

    def etcd(self, node: str) -> list[str]:
        return sorted(line.split(", ")[2] for line in self.lab.execute(node, *ETCDCTL, "member", "list").splitlines())

    def secrets(self) -> dict[str, str]:
        return dict(json.loads((self.lab.folder / "secrets/secrets.json").read_text()))

    def find_primary(self) -> str:
        (primary,) = (node for node, role in self.roles().items() if role == "primary")
        return primary

    def survives_the_primarys_loss(self) -> None:
        primary = self.find_primary()
        self.lab.run("power-off", primary)
        wait_for(lambda: "primary" in {**self.roles(), primary: ""}.values(), "the failover", every=2)
        self.lab.run("restore", primary, seconds=UP_S)
        if PATRONI in self.file.read_text():
            wait_for(lambda: self.roles()[primary] == "standby", "the standby", every=2)
        else:
            assert self.roles()[primary] == "standby"


def test_a_node_comes_the_first_one_goes_and_a_snapshot_has_the_old_ones(watched: Watched, tmp_path: Path) -> None:
    assert watched
    with new_lab() as lab:
        pair = Changing(lab, tmp_path / "my.toml")
        pair.up(TWO)
        lab.sql("pga", "create table kept as select 42 as n")
        pair.apply(THREE, killed_at=KILLED_AT)
        assert pair.roles() == {"pga": "primary", "pgb": "standby", "pgc": "standby"}
        pair.apply(WITHOUT_THE_FIRST, "--prune", killed_at=KILLED_AT)
        assert lab.sql("pgc", "select n from kept") == "42"
        pair.survives_the_primarys_loss()
        assert json.loads(lab.run("forget", "--dry-run", "--json").stdout)["machines"] == ["pga"]
        lab.run("rollback", "setup", "--yes", seconds=UP_S)
        lab.run("up", seconds=UP_S)
        assert pair.roles() == {"pga": "primary", "pgb": "standby"}


def test_accounts_and_monitoring_come(watched: Watched, tmp_path: Path) -> None:
    assert watched
    with new_lab() as lab:
        pair = Changing(lab, tmp_path / "my.toml")
        pair.up(TWO)
        pair.apply(TWO + PEOPLE)
        wait_for(lambda: lab.sql("pga", "select 1 from pg_roles where rolname = 'alice'"), "her role", every=2)
        wait_for(lambda: pair.state()["healthy"], "services without a problem", every=2)
        old = lab.execute("depot", "cat", "/etc/tuchanka/tls.pem")
        pair.apply(TWO + PEOPLE, "--renew", "certificates")
        assert lab.execute("depot", "cat", "/etc/tuchanka/tls.pem") != old
        lab.run("roles", "sync", "shop")
        wait_for(lambda: pair.state()["healthy"], "services with new certificates", every=2)


def test_nodes_and_an_instance_come_and_go_under_patroni(watched: Watched, tmp_path: Path) -> None:
    assert watched
    with new_lab() as lab:
        pair = Changing(lab, tmp_path / "my.toml")
        pair.up(with_patroni(TWO))
        lab.sql("pga", "create table kept as select 42 as n")
        pair.apply(with_patroni(THREE), killed_at=KILLED_AT[:-1])
        assert pair.etcd("pgc") == ["pga", "pgb", "pgc"]
        pair.apply(with_patroni(THREE + BOOKS))
        pair.apply(with_patroni(THREE + BOOKS + 'nodes = ["pgb", "pgc"]\n'), "--prune")
        pair.apply(with_patroni(THREE), "--prune")
        pair.apply(with_patroni(WITHOUT_THE_FIRST), "--prune", killed_at=KILLED_AT[:-1])
        assert pair.etcd("pgc") == ["pgb", "pgc", "witness"]
        pair.survives_the_primarys_loss()
        assert lab.sql("pgc", "select n from kept") == "42"


@pytest.mark.parametrize("stack", ["pacemaker", "patroni"])
def test_new_passwords_meet_a_kill_a_failover_and_earlier_times(watched: Watched, tmp_path: Path, stack: str) -> None:
    assert watched
    text = with_patroni(TWO + SERVICES) if stack == "patroni" else TWO + SERVICES
    with new_lab() as lab:
        pair = Changing(lab, tmp_path / "my.toml")
        pair.up(text)
        lab.run("archive", "backup", "shop", seconds=UP_S)
        then, old = lab.sql("pga", "select now()"), pair.secrets()
        certificate = lab.execute("pga", "cat", "/etc/tuchanka/tls.pem")
        pair.apply(text, "--renew", "passwords", "--renew", "certificates", killed_at=(40, 120))
        assert {name for name, now in pair.secrets().items() if now != old[name]} >= {"replication", "heartbeat"}
        assert pair.secrets()["archive"] == old["archive"]
        assert lab.execute("pga", "cat", "/etc/tuchanka/tls.pem") != certificate
        pair.survives_the_primarys_loss()
        lab.run("archive", "backup", "shop", seconds=UP_S)
        lab.run("archive", "restore", "shop", "--at", then, "--yes", seconds=UP_S)
        lab.run("switchover", "shop", seconds=UP_S)
        # Both stacks share the code that renews the secrets after a rollback, so each stack takes one stage.
        lab.run("rollback", "setup" if stack == "patroni" else "install", "--yes", seconds=UP_S)
        lab.run("up", seconds=UP_S)
        lab.run("switchover", "shop", seconds=UP_S)
        lab.run("plan")


@pytest.fixture(scope="module")
def growing(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Changing]:
    assert watched
    with new_lab() as lab:
        pair = Changing(lab, tmp_path_factory.mktemp("growing") / "my.toml")
        pair.up(TWO)
        yield pair


def test_an_archive_jobs_and_an_instance_come_and_that_goes_again(growing: Changing) -> None:
    lab = growing.lab
    growing.apply(TWO + SERVICES)
    lab.run("archive", "backup", "shop", seconds=UP_S)
    wait_for(lambda: '"succeeded"' in lab.run("jobs", "--json", status=None).stdout, "the job", every=2)
    growing.apply(TWO + SERVICES + BOOKS)
    lab.run("archive", "backup", "books", seconds=UP_S)
    growing.apply(TWO + SERVICES.replace('"tick"', '"tock"'), "--prune")
    assert lab.sql(growing.find_primary(), "select jobname from cron.job where jobname like 't_ck'") == "tock"
    kept = json.loads(lab.run("forget", "--yes", "--json").stdout)["copies"]
    assert {copy["machine"] for copy in kept} == {"pga", "pgb"}
    assert lab.execute("pga", "ls", "/var/lib/postgresql/17") == "shop"


def test_the_primary_is_lost_while_a_node_comes_beside_an_archive(growing: Changing) -> None:
    lab, primary = growing.lab, growing.find_primary()
    (standby,) = {"pga", "pgb"} - {primary}
    lab.sql(primary, "create table kept as select 42 as n")
    growing.file.write_text(add_weak_keys(THREE + SERVICES))
    lost = machine(lab, primary)
    first = lab.start("--topology", str(growing.file), "apply", "--yes", "pair")
    first.wait_for(lambda: first.says("✓", "copy", "pgc"), "the copy")
    asyncio.run(lost.power_off())
    assert first.end() != 0
    wait_for(lambda: growing.roles()[standby] == "primary", "the failover", every=2)
    lab.run("restore", primary, seconds=UP_S)
    growing.apply(THREE + SERVICES)
    assert lab.sql("pgc", "select n from kept") == "42"
    lab.run("archive", "backup", "shop", seconds=UP_S)
