"""A pair with PostgreSQL 15: newer packages node by node, then PostgreSQL 17, killed on the way, and back."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.killing import after, kill_at
from tests.real.lab import CLUSTER, UP_S, RealLab, new_lab
from tuchanka.topology.load import default_text, load

pytestmark = [pytest.mark.lab, pytest.mark.long]

A, B = "tuchanka2a", "tuchanka2b"
UPGRADE = ("upgrade", "krogan2", "--to", "17", "--method", "link")
# What is said of an installed package is changed, not the package: apt installs the one that is there again.
OLDER = r"perl -0pi -e 's/(Package: less\n(?:.+\n)*?Version: .+)/$1~old/' /var/lib/dpkg/status"


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    file: Path = tmp_path_factory.mktemp("old") / "topology.toml"
    file.write_text(default_text().replace("\npostgresql = 17", "\npostgresql = 15"))
    with new_lab() as lab:
        lab.run("--topology", str(file), "up", CLUSTER, seconds=2 * UP_S)
        lab.sql(A, "create table kept as select g from generate_series(1, 1000) g")
        yield lab


def version(lab: RealLab, node: str) -> str:
    return lab.sql(node, "select current_setting('server_version_num')::int / 10000").strip()


def folders(lab: RealLab, node: str) -> set[str]:
    return set(lab.execute(node, "sh", "-c", "ls -d /etc/postgresql/*/* /var/lib/postgresql/*/*").split())


def list_updates(lab: RealLab) -> dict[str, set[str]]:
    planned = json.loads(lab.run("update", CLUSTER, "--dry-run", "--json", seconds=UP_S).stdout)["nodes"]
    return {node: {change["package"] for change in changes} for node, changes in planned.items()}


def test_an_update_costs_a_switchover_and_its_packages_are_there_afterwards(old: RealLab):
    newer_than_image = list_updates(old).get(A, set())
    for node in (A, B):
        old.execute(node, "sh", "-c", OLDER)
    assert list_updates(old) == {node: {"less", *newer_than_image} for node in (A, B)}
    done = json.loads(old.run("update", CLUSTER, "--json", seconds=2 * UP_S).stdout)
    gap = done["instances"]["krogan2"]
    assert (list(done["nodes"]), gap["lost"], gap["write_s"] > 0) == ([B, A], 0, True)
    assert "up to date" in old.run("update", CLUSTER, seconds=UP_S).stdout
    assert old.state()["fenced"] == []


def test_a_check_that_fails_leaves_everything_as_it_was(old: RealLab):
    primary = old.primary
    before = folders(old, primary)
    old.sql(primary, "create database closed allow_connections false")
    refused = old.refuse(*UPGRADE, "--yes", code="pg-upgrade-refused")
    old.sql(primary, "drop database closed")
    assert "krogan2: All non-template0 databases must allow connections" in refused
    assert folders(old, primary) - before == {"/var/lib/postgresql/17/krogan2.upgrade"}
    assert (version(old, primary), old.is_healthy()) == ("15", True)


def test_an_upgrade_that_was_killed_twice_comes_to_its_end(old: RealLab):
    kill_at(old, after("stop"), *UPGRADE, "--yes")
    kill_at(old, after("start"), *UPGRADE, "--yes")
    said = old.run(*UPGRADE, "--yes", seconds=2 * UP_S).stdout
    assert "clusters.tuchanka2.instances.krogan2.postgresql = 17" in said
    assert old.is_healthy()
    for node in (A, B):
        assert (version(old, node), old.sql(node, "select count(*) from kept").strip()) == ("17", "1000")
        assert not [folder for folder in folders(old, node) if "/15/" in folder]


def test_a_rollback_to_before_the_upgrade_has_the_older_version(old: RealLab):
    assert load(old.folder / "topology.toml").versions == (15, 17)
    old.run("rollback", "setup", "--yes", seconds=UP_S)
    old.run("up", CLUSTER, seconds=UP_S)
    assert (version(old, old.primary), load(old.folder / "topology.toml").versions) == ("15", (15,))
