"""An omitted key gives the safest cluster that the other keys allow, and a key names each weaker behaviour."""

import re
from dataclasses import replace
from pathlib import PurePath

import pytest

from tests.topologies import add_keys, render_addresses, spell_out_example
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.folder import with_version
from tuchanka.manage.lint.topology import lint
from tuchanka.postgres.config import synchronous_standby_names
from tuchanka.services.base import TLS_KEY
from tuchanka.topology.differ import find_key_changes
from tuchanka.topology.examples import locate_example
from tuchanka.topology.failover import Synchronous
from tuchanka.topology.load import load, parse
from tuchanka.topology.types import DAY_S, Cluster

PAIR, FOUR = render_addresses("ab"), render_addresses("aabb")
PATRONI = 'stack = "patroni"\n'
ARCHIVE = '[archive]\nhost = "qw"\npassphrase_file = "passphrase"\n'


def resolve(text: str, *, cluster: str = "", instance: str = "") -> Cluster:
    return parse(add_keys(text, cluster=cluster, instance=instance), "my.toml").clusters[0]


def list_problems(text: str, severity: str) -> dict[str, str]:
    problems = lint(parse(text, "my.toml"))
    return {problem.where: f"{problem.what}; {problem.hint}" for problem in problems if problem.severity == severity}


def test_two_nodes_and_a_witness_are_the_recommended_pair():
    spelled = parse(spell_out_example("servers"), "my.toml")
    (change,) = find_key_changes(spelled, load(locate_example("servers")))
    assert (change.key, change.text) == ("clusters.prod.instances.shop.failover_slots", "was false, is now true")
    assert (
        resolve(PAIR, instance="synchronous = {}\n")
        == resolve(PAIR, instance="synchronous = true\n")
        == resolve(PAIR)
    )
    assert list_problems(PAIR, "error") == {}


def test_asynchronous_replication_needs_its_key_and_has_no_commit_fence():
    cluster = resolve(PAIR, instance="synchronous = false\n")
    assert (cluster.instances[0].synchronous, cluster.fencing.commit_fence) == (None, False)
    assert (cluster.witness, cluster.heals_itself) == (True, True)


def test_each_default_of_the_pair_can_be_turned_off():
    cluster = resolve(
        PAIR,
        cluster='rejoin = "manual"\nfencing.commit_fence = false\n',
        instance='synchronous = { max_wait = "0s", crash_failover = false }\nfailover_slots = false\n',
    )
    (instance,) = cluster.instances
    assert (cluster.heals_itself, cluster.fencing.commit_fence, instance.failover_slots) == (False, False, False)
    assert instance.synchronous == Synchronous("FIRST", 1, fallback=True)


@pytest.mark.parametrize(
    "text",
    [
        f"helpers.stock = true\n{PAIR}",
        add_keys(PAIR, cluster="witness = false\n"),
        add_keys(render_addresses("abc"), instance='nodes = ["pg1", "pg2"]\n'),
    ],
    ids=["stock", "no witness", "two copies of three"],
)
def test_two_copies_that_cannot_be_a_pair_are_refused_until_a_key_accepts_the_loss(text: str):
    key = "clusters.prod.instances.shop.synchronous.count"
    assert "synchronous = false" in list_problems(text, "error")[key]
    assert key not in list_problems(add_keys(text, instance="synchronous = false\n"), "error")


def test_three_nodes_are_synchronous_and_leave_the_witness_its_archive():
    cluster = resolve(render_addresses("abc") + ARCHIVE)
    assert (cluster.witness, cluster.fencing.commit_fence, cluster.heals_itself) == (False, False, True)
    assert cluster.instances[0].synchronous == Synchronous("FIRST", 1)
    assert "witness" not in list_problems(render_addresses("abc") + ARCHIVE, "warning")


def test_with_two_nodes_in_each_site_a_commit_waits_for_the_other_site():
    cluster = resolve(FOUR)
    assert synchronous_standby_names(cluster, cluster.instances[0], "pg1") == 'FIRST 1 ("pg3", "pg4", "pg2")'
    assert resolve(FOUR, cluster=PATRONI).instances[0].synchronous == Synchronous("FIRST", 2)


@pytest.mark.parametrize(
    ("cluster", "mode"), [("", "other_site_first = false"), ("", 'method = "ANY"'), (PATRONI, "count = 1")]
)
def test_check_warns_of_commits_that_one_site_can_confirm(cluster: str, mode: str):
    def is_warned(instance: str) -> bool:
        problems = lint(parse(add_keys(FOUR, cluster=cluster, instance=instance), "my.toml"))
        return any("lost with that site" in problem.what for problem in problems)

    assert (is_warned(f"synchronous.{mode}\n"), is_warned("")) == (True, False)


@pytest.mark.parametrize("sites", ["abc", "aabb"])
def test_patroni_commits_on_one_of_several_nodes_only_with_a_key(sites: str):
    def is_strict(keys: str) -> bool:
        files = machine_files(parse(add_keys(render_addresses(sites), cluster=PATRONI + keys), "my.toml"), "pg1")
        return "synchronous_mode_strict: true" in files["/etc/patroni/17-shop.yml"].content

    assert (is_strict(""), is_strict("patroni.synchronous_mode_strict = false\n")) == (True, False)
    warnings = list_problems(add_keys(render_addresses(sites), cluster=PATRONI), "warning")
    assert [key for key in warnings if "synchronous" in key] == []


def test_an_adopted_cluster_has_only_what_its_file_says():
    cluster = resolve(PAIR.replace('network.subnet = "10.77.0.0/24"\n', ""))
    (instance,) = cluster.instances
    assert (cluster.witness, cluster.heals_itself, instance.synchronous) == (False, False, None)
    assert not instance.failover_slots


@pytest.mark.parametrize(
    "key",
    [
        "postgresql = 16",
        'failback = "automatic"',
        "settings.hot_standby_feedback = false",
        'settings.synchronized_standby_slots = "mine"',
    ],
)
def test_failover_slots_are_on_unless_a_key_rules_them_out(key: str):
    assert resolve(PAIR).instances[0].failover_slots
    assert not resolve(PAIR, instance=f"{key}\n").instances[0].failover_slots


def test_an_upgrade_to_17_leaves_the_failover_slots_to_apply():
    text = add_keys(PAIR, instance="postgresql = 16\n")
    upgraded = replace(resolve(text).instances[0], postgresql=17)
    assert resolve(with_version(text, "prod", upgraded)).instances == (upgraded,)


@pytest.mark.parametrize(("keys", "days"), [("", (7, 1)), ('keep = "2d"\n', (2, 1)), ('full = "12h"\n', (0.5, 0.5))])
def test_full_backups_are_weekly_and_the_others_store_changed_blocks(keys: str, days: tuple[float, float]):
    archive = parse(PAIR + ARCHIVE + keys, "my.toml").archive
    assert (archive.full_s / DAY_S, archive.differential_s / DAY_S, archive.block_incremental) == (*days, True)


def test_check_names_a_missing_archive():
    assert "add [archive]" in list_problems(PAIR, "warning")["archive"]


def test_patroni_requires_a_watchdog_and_changes_nothing_without_tls():
    def render(keys: str) -> tuple[str, str]:
        files = machine_files(parse(add_keys(PAIR, cluster=PATRONI + keys), "my.toml"), "pg1")
        return files["/etc/patroni/17-shop.yml"].content, files["/etc/patroni/17-shop.http"].content

    config, relay = render("")
    assert ("mode: required" in config.replace('"', ""), "METHODS=GET HEAD OPTIONS\n" in relay) == (True, True)
    config, relay = render('patroni = { watchdog = "automatic", plain_api = true }\n')
    assert ("mode: automatic" in config.replace('"', ""), "METHODS" in relay) == (True, False)


def test_patroni_deletes_no_data_directory_by_itself():
    files = machine_files(parse(add_keys(PAIR, cluster=PATRONI), "my.toml"), "pg1")
    assert (
        re.findall(r"remove_data_directory_on_\w+: (\w+)", files["/etc/patroni/17-shop.yml"].content) == ["false"] * 2
    )


def test_unarchived_wal_has_a_limit_only_with_a_key():
    def list_limits(keys: str) -> list[str]:
        files = machine_files(parse(PAIR + ARCHIVE + keys, "my.toml"), "pg1").values()
        return [line for file in files for line in file.content.splitlines() if line.startswith("LIMIT=")]

    assert (list_limits(""), list_limits('limit = "25%"')) == ([], ["LIMIT=25%"])


def test_the_repositorys_server_sees_neither_the_hosts_files_nor_its_own_key():
    unit = machine_files(parse(PAIR + ARCHIVE, "my.toml"), "qw")["/etc/systemd/system/archive-repository.service"]
    assert "TemporaryFileSystem=/:ro" in unit.content
    visible = " ".join(re.findall(r"(?m)^Bind\w+=(.*)", unit.content)).split()
    assert [path for path in visible if path.startswith("/var")] == ["/var/lib/postgresql/archive/prod"]
    assert not any(PurePath(TLS_KEY).is_relative_to(path.removeprefix("-")) for path in visible)
