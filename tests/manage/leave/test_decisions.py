"""What a plain server keeps, and what is removed from which machine."""

from fnmatch import fnmatchcase
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.leaving import refuse_while_leaving
from tuchanka.cluster.state_store.journal import LeaveEntry, Leaving, end_entry, write_entry
from tuchanka.manage.leave.departure import OWNERSHIP, is_used_by_others
from tuchanka.manage.leave.removal import describe_installation
from tuchanka.postgres import standalone
from tuchanka.postgres.privileged_logins import list_cluster_logins
from tuchanka.topology.load import parse

KEYS = """\
failover_slots = true
settings.work_mem = "12MB"
hba = ["host shop clerk 10.9.0.0/16 scram-sha-256"]
requires.files."/var/lib/postgresql/erp.pgpass" = "mine"
proxy = { machines = ["qw"], pooling = "transaction" }
[archive]
host = "qw"
directory = "/var/lib/tuchanka-backups"
passphrase_file = "mine"
"""
TOPOLOGY = parse((ROOT / "examples/servers.toml").read_text() + KEYS, "my.toml", ROOT)
SHOP = TOPOLOGY.clusters[0].instances[0]
PEM = "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----"


def render(name: str) -> str:
    return machine_files(TOPOLOGY, "pg1")[f"{SHOP.paths.config}/{name}"].content


def test_a_plain_server_waits_for_no_standby_and_uses_no_removed_file():
    lines = standalone.parse_assignments(render("postgresql.conf"))
    settings = standalone.drop_cluster_settings({name: value for name, value in lines if "include" not in name})
    assert not standalone.has_former_certificate(settings)
    settings |= standalone.relocate_own_files(settings, "/plain")
    assert standalone.has_former_certificate(settings)
    assert "tuchanka" not in standalone.render_settings(settings)
    assert not settings.keys() & {"synchronous_standby_names", "synchronized_standby_slots", "archive_mode"}
    assert (settings["work_mem"], settings["wal_level"]) == ("12MB", "logical")


def test_the_owners_archiving_stays_with_its_quotes():
    text = "archive_mode on # theirs\n#port = 1\nArchive_Command='cp %p ''/a #b''\\\\'\n"
    settings = standalone.drop_cluster_settings(dict(standalone.parse_assignments(text)))
    assert standalone.render_settings(settings) == "archive_mode = 'on'\narchive_command = 'cp %p ''/a #b''\\\\'\n"


def test_only_the_clients_rules_stay():
    rules = standalone.drop_cluster_rules(render("pg_hba.conf"), list_cluster_logins(SHOP))
    assert {rule.split()[2] for rule in rules.splitlines()} == {"postgres", "all", "clerk"}
    assert {tuple(rule.split()[:3:2]) for rule in rules.splitlines() if "reject" in rule} == {
        ("hostnossl", "all"),
        ("host", "postgres"),
    }


@pytest.mark.parametrize("machine", ["pg1", "qw"])
def test_no_data_is_removed(machine: str):
    found = describe_installation(TOPOLOGY, machine)
    removed = [path.split("/") for path in (*found.files, *found.patterns, *found.of_postgres)]

    def is_removed(path: str) -> bool:
        return any(all(map(fnmatchcase, path.split("/"), pattern, strict=False)) for pattern in removed)

    kept = [
        SHOP.paths.data,
        SHOP.paths.old,
        SHOP.paths.log,
        "/var/lib/tuchanka-backups",
        "/etc/postgresql/17/shop_plain",
    ]
    kept += ("/var/lib/postgresql/erp.pgpass", "/var/lib/postgresql/discarded-wal", "/run/postgresql/.s.PGSQL.5432")
    assert [*filter(is_removed, kept)] == []
    assert all(map(is_removed, machine_files(TOPOLOGY, machine)))


@pytest.mark.parametrize(
    ("facts", "is_shared"),
    [
        ({}, False),
        ({"witnessed": "ours\nours.new", "version": "3 ours abc", "authority": PEM.format("ours")}, False),
        ({"witnessed": "ours\ntheirs"}, True),
        ({"version": "3 theirs abc"}, True),
        ({"authority": PEM.format("theirs")}, True),
    ],
)
def test_a_machine_of_another_deployment_is_recognized(facts: dict[str, str], is_shared: bool):
    assert is_used_by_others(dict.fromkeys(OWNERSHIP, "") | facts, "ours", PEM.format("ours") + "\n") == is_shared


def test_an_interrupted_leave_must_be_completed(tmp_path: Path):
    refuse_while_leaving(tmp_path, "prod")
    write_entry(tmp_path, LeaveEntry(leaving=Leaving({}, 1)))
    end_entry(tmp_path, LeaveEntry())
    with raises_code(DeploymentError, "leave-unfinished", "leave --no-server"):
        refuse_while_leaving(tmp_path, "prod")
