"""A replica in a topology: its checks, its files, and what it changes on the nodes."""

import pytest

from tests.topologies import spell_out_example
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.model import needed_by
from tuchanka.manage.apply.planning.wanted import find_impact, parse_settings
from tuchanka.manage.install.needs import needs_of
from tuchanka.manage.lint.topology import CHECKS
from tuchanka.stacks.patroni.configuration import merge_ignored_slots, read_bootstrap
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

PAIR = spell_out_example("servers")
ARCHIVE = '[archive]\nhost = "qw"\npassphrase_file = "passphrase"\nkeep = "2d"\n'


def with_replica(keys: str = "", name: str = "far", address: str = "192.0.2.7"):
    return parse(f'{PAIR}[clusters.prod.replicas.{name}]\naddress = "{address}"\nsite = "dc3"\n{keys}', "my.toml")


def list_errors(topology: Topology):
    return [remark.what for check in CHECKS for remark in check(topology) if remark.severity == "error"]


@pytest.mark.parametrize(
    ("table", "error"),
    [
        ({"name": "pg1"}, "already taken"),
        ({"address": "10.77.0.101"}, "already the address"),
        ({"keys": 'delay = "1h"'}, "reads its WAL from the archive"),
        ({"keys": f'delay = "2d"\n{ARCHIVE}'}, "archive.keep"),
        ({"keys": f'delay = "1h"\npromotable = true\n{ARCHIVE}'}, "can't take over"),
        ({"keys": 'settings.work_mem = "plenty"'}, "plenty"),
    ],
)
def test_a_replica_that_cannot_work_is_refused(table: dict, error: str):
    assert error in " ".join(list_errors(with_replica(**table)))


def test_a_replica_in_any_subnet_has_no_stack_and_no_cluster_needs_it():
    topology = with_replica(ARCHIVE)
    needs = needs_of(topology, "far")
    assert list_errors(topology) == []
    assert "far" not in needed_by(topology, topology.clusters)
    assert "postgresql-17" in needs.packages
    assert not needs.watchdog
    assert not any("pacemaker" in name or "corosync" in name for name in needs.packages)


def test_a_replica_follows_only_a_primary_and_passes_over_a_silent_node():
    topology = with_replica(ARCHIVE)
    settings = parse_settings(machine_files(topology, "far"), topology.clusters[0].instances[0])
    words = settings["primary_conninfo"].split()
    assert {"target_session_attrs=primary", "tcp_user_timeout=5000", "sslmode=verify-ca"} <= {*words}
    assert (settings["hot_standby_feedback"], settings["archive_command"]) == ("off", "")


def test_a_new_replica_restarts_nothing_on_a_node_and_is_in_no_commit():
    topology = with_replica("promotable = true")
    was, now = machine_files(parse(PAIR, "my.toml"), "pg1"), machine_files(topology, "pg1")
    changed = [path for path in now if now[path] != was.get(path)]
    assert {find_impact(topology, "pg1", path).consequence for path in changed} == {"nothing", "reload"}
    assert not any(path.endswith(("postgresql.conf", "corosync.conf")) for path in changed)


def test_patroni_ignores_the_replicas_slots_beside_the_logical_slots_and_an_administrators():
    rendered = "\n  dcs:\n    ignore_slots:\n    - type: logical\n    - name: replica_on_far\n    ttl: 30\n"
    wanted = {f"shop {key}": value for key, value in read_bootstrap(rendered)}
    live = {"shop ignore_slots.0.name": "replica_on_gone", "shop ignore_slots.1.name": "barman"}
    merged = merge_ignored_slots("shop", wanted, live)
    assert merged == [{"type": "logical"}, {"name": "replica_on_far"}, {"name": "barman"}]
