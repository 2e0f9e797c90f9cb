"""What is in the way on a server, whose state counts, and what a drill may do."""

from base64 import b64decode
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from tests.conftest import ROOT
from tests.refusals import raises_code
from tuchanka.base.errors import InputError, TopologyError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.manage.apply.planning.bare import find_obstacles, list_ports_to_try
from tuchanka.manage.install.inventory import list_ports
from tuchanka.manage.install.needs import needs_of
from tuchanka.services.scram import verifier
from tuchanka.stacks.pacemaker.render.pcs_scripts import for_older
from tuchanka.topology.found import Drills
from tuchanka.topology.load import load, parse
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.drills import DRILLS, is_in_window, refuse_forbidden

PROD = load(ROOT / "tests/servers.toml")
FIT = {
    "system": "/run/systemd/system",
    "addresses": "127.0.0.1\n10.77.0.11",
    "watchdog": "/dev/watchdog",
    "locales": "C\nC.utf8\nPOSIX",
    "listening": "0.0.0.0:22\n[::]:22",
    "claims": "",
    "taken": "",
    "files": "",
    "vip shop": "",
}


@pytest.mark.parametrize(
    ("section", "shown", "words", "also_on_ours"),
    [
        ("system", "", "has no systemd", True),
        ("addresses", "10.77.0.111", "no interface has the address 10.77.0.11", True),
        ("watchdog", "", "has no /dev/watchdog", True),
        ("locales", "C", "lacks the locale C.UTF-8", True),
        ("vip shop", "answers", "the VIP shop", True),
        ("listening", "127.0.0.1:5432", "the port 5432 is in use", False),
        ("claims", "5432\tpgbouncer.service", "pgbouncer.service would take the port 5432 at the next boot", True),
        ("taken", "Corosync runs there", "is already in use: Corosync runs there", False),
        ("files", "/var/lib/postgresql/.pgpass", ".pgpass was not written by tuchanka", False),
    ],
)
def test_what_is_in_the_way_is_named(section: str, shown: str, words: str, also_on_ours: bool):
    assert not [*find_obstacles(PROD, "pg1", FIT, ours=False)]
    (found,) = find_obstacles(PROD, "pg1", FIT | {section: shown}, ours=False)
    assert words in found.what
    assert bool([*find_obstacles(PROD, "pg1", FIT | {section: shown}, ours=True)]) == also_on_ours


@pytest.mark.parametrize(("machine", "ports"), [("pg1", ["2379", "2380", "8008"]), ("qw", ["2379", "2380"])])
def test_the_ports_of_etcd_and_patroni_have_to_be_free(machine: str, ports: list[str]):
    text = (ROOT / "tests/servers.toml").read_text().replace("witness = true", 'witness = true\nstack = "patroni"')
    shown = FIT | {"addresses": "10.77.0.11 10.77.0.13", "listening": "*:2379\n*:2380\n0.0.0.0:8008"}
    found = find_obstacles(parse(text.partition("standby_vips")[0], "my.toml"), machine, shown, ours=False)
    assert [obstacle.what for obstacle in found] == [f"the port {port} is in use" for port in ports]


def test_a_server_gets_what_its_part_needs_and_nothing_that_is_its_owners():
    assert needs_of(PROD, "qw").packages == ("corosync-qnetd",)
    assert {"postgresql-17", "pacemaker"} <= {*needs_of(PROD, "pg1").packages}
    owners = ("/etc/host", "/etc/chrony", "/etc/ssh", "/etc/systemd/network", "/etc/locale", "/etc/timezone")
    assert not [path for path in machine_files(PROD, "pg1") if path.startswith(owners)]


def test_a_corosync_that_runs_is_not_called():
    ports = list_ports_to_try(PROD, ["pg1", "pg2", "qw"], bare=["pg2"])
    assert {name: {(port.number, *port.callers) for port in own} for name, own in ports.items()} == {
        "pg1": {(5432, "pg2")},
        "pg2": {(5432, "pg1"), (5405, "pg1")},
        "qw": {(5403, "pg1", "pg2")},
    }


def test_an_older_pcs_gets_its_own_words():
    assert for_older(["resource", "create", "--future", "a", "promotable", "meta", "notify=true"])[2:] == [
        *("a", "promotable", "notify=true")
    ]
    assert for_older(["no-quorum-policy=fence", "meta"]) == ["no-quorum-policy=suicide", "meta"]


@pytest.mark.parametrize(
    ("window", "hour", "inside"),
    [("02:00-04:00", 1, True), ("02:00-04:00", 3, False), ("22:00-04:00", 22, True), ("22:00-04:00", 12, False)],
)
def test_a_window_is_in_the_topologys_time(window: str, hour: int, inside: bool):
    berlin = replace(PROD, timezone="Europe/Berlin", drills=Drills(window=window))
    assert is_in_window(berlin, datetime(2027, 1, 5, hour, tzinfo=UTC)) == inside


def test_a_drill_is_what_undoes_itself_and_was_allowed():
    assert DRILLS.keys() <= CATALOGUE.keys()
    refuse_forbidden(PROD, ["switchover"], datetime.now(UTC))
    for fault, code in (("kill-postgres", "drill-not-allowed"), ("power-off", "fault-needs-lab")):
        with raises_code(InputError, code):
            refuse_forbidden(PROD, [fault], datetime.now(UTC))


ARCHIVE = '[archive]\nendpoint = "s3.example.com"\nbucket = "pg-wal"\nkey_file = "s3.key"\n'


def test_an_archive_on_servers_has_a_passphrase_that_outlives_them_and_calls_nodes_by_address():
    text = (ROOT / "tests/servers.toml").read_text() + ARCHIVE
    with pytest.raises(TopologyError, match=r"archive\.passphrase_file: this key is missing"):
        parse(text, "my.toml")
    topology = parse(f'{text}passphrase_file = "passphrase"\n', "my.toml")
    needs = needs_of(topology, "pg1")
    assert "pgbackrest>=2.54" in needs.packages
    assert 8432 in {port.number for port in list_ports(topology, "pg1")}
    assert "pg2-host=10.77.0.12\n" in machine_files(topology, "pg1")["/etc/pgbackrest/pgbackrest.conf"].content


def test_a_new_password_reaches_the_server_as_the_keys_of_rfc_7677():
    salt = "W22ZaJ0SNY7soEsUEjb6gQ=="
    keys = "WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU="
    assert verifier("pencil", b64decode(salt)) == f"SCRAM-SHA-256$4096:{salt}${keys}"
