"""What the keys ssl, listen_addresses and client_networks render, and which authorities verify a certificate."""

import subprocess
from importlib import resources
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.conftest import ROOT
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.secrets import authority, certificate_files
from tuchanka.manage.apply.planning.wanted import parse_settings
from tuchanka.manage.moves.side import Side
from tuchanka.postgres.config import NONLOCAL_BIND
from tuchanka.stacks.common.replication_tls import NO_ROOT, join_certificates
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology


def topology(*keys: str) -> Topology:
    return parse("\n".join(((ROOT / "tests/servers.toml").read_text(), *keys)), "servers.toml")


def settings(*keys: str) -> dict[str, str]:
    made = topology(*keys)
    return parse_settings(machine_files(made, "pg1"), made.clusters[0].instances[0])


def rules(*keys: str) -> list[str]:
    text = machine_files(topology(*keys), "pg1")["/etc/postgresql/17/shop/pg_hba.conf"].content
    return [" ".join(line.split()) for line in text.splitlines() if line.startswith("host")]


@pytest.mark.parametrize(
    ("keys", "certificate"),
    [
        ((), "/etc/tuchanka/tls.pem"),
        (('settings.ssl_cert_file = "/own.pem"', 'settings.ssl_key_file = "/own.key"'), "/own.pem"),
        (('settings.ssl = "on"',), None),
    ],
)
def test_ssl_is_on_and_verified_and_keeps_the_users_certificate(
    keys: tuple[str, ...], certificate: str | None
) -> None:
    found = settings(*keys)
    assert (found["ssl"], found.get("ssl_cert_file")) == ("on", certificate)
    assert "sslmode=verify-ca" in found["primary_conninfo"]


def test_no_standby_asks_for_tls_that_the_topology_turns_off() -> None:
    assert "sslmode" not in settings('settings.ssl = "off"')["primary_conninfo"]


def test_required_tls_comes_before_every_rule_that_lets_another_machine_in() -> None:
    found = rules('ssl = "required"', 'hba = ["host all app 10.1.0.0/16 md5"]')
    first = next(index for index, line in enumerate(found) if not line.endswith("reject"))
    assert {"hostnossl all all all reject", "hostnossl replication all all reject"} <= {*found[:first]}


def test_other_client_networks_leave_the_cluster_its_own_connections() -> None:
    found = rules('client_networks = ["10.1.0.0/16"]')
    assert "host all all 10.77.0.0/24 scram-sha-256" not in found
    assert found[-2:] == ["host all all 10.77.0.12/32 scram-sha-256", "host all all 10.1.0.0/16 scram-sha-256"]


def test_a_server_always_listens_on_its_node_and_its_vips() -> None:
    key = 'listen_addresses = ["10.1.0.5"]'
    assert settings(key)["listen_addresses"] == "127.0.0.1,10.77.0.11,10.77.0.101,10.77.0.102,10.1.0.5"
    assert NONLOCAL_BIND in machine_files(topology(key), "pg1")
    assert NONLOCAL_BIND not in machine_files(topology(), "pg1")


def anchors(folder: Path, certificate: str, ca_file: str = "", known: str = "") -> subprocess.CompletedProcess[str]:
    ours = authority(StateFolder(folder), topology())
    script = resources.files("tuchanka.postgres").joinpath("tls_anchors.sh").read_text()
    argv = ["sh", "-s", str(folder), certificate, ca_file, str(ours), known]
    return subprocess.run(argv, input=script, capture_output=True, text=True, check=False)


def test_a_certificate_is_verified_by_its_chain_or_by_ssl_ca_file(tmp_path: Path) -> None:
    theirs = StateFolder(tmp_path / "theirs")
    theirs.path.mkdir()
    certificate_files(theirs, topology(), topology().machine("pg1"))
    leaf, key, root = ((theirs.secrets / name).read_text() for name in ("pg1.pem", "pg1.key", "ca.pem"))
    for name, text in {"leaf": leaf, "root": root, "all": key + leaf + root}.items():
        (tmp_path / name).write_text(text)
    alone = anchors(tmp_path, "leaf")
    assert (alone.returncode, alone.stderr) == (NO_ROOT, "unable to get local issuer certificate\n")
    assert anchors(tmp_path, "all").stdout == anchors(tmp_path, "leaf", "root").stdout == leaf + root
    assert anchors(tmp_path, "leaf", known=root).stdout.strip() == (leaf + root).strip()
    assert anchors(tmp_path, "missing").stdout == ""
    assert join_certificates([root, key + leaf + root]) == root + leaf


def test_a_node_whose_clock_is_years_behind_accepts_the_certificates(tmp_path: Path) -> None:
    folder = StateFolder(tmp_path)
    certificate_files(folder, topology(), topology().machine("pg1"))
    argv = ["openssl", "verify", "-x509_strict", "-attime", "1600000000", "-trusted", "ca.pem", "pg1.pem"]
    subprocess.run(argv, cwd=folder.secrets, check=True, capture_output=True)


@pytest.mark.parametrize(
    ("keys", "ending"),
    [
        ((), "sslmode=verify-ca sslrootcert=/etc/tuchanka/ca.pem"),
        (('settings.ssl_cert_file = "/own.pem"',), "sslmode=require"),
        (('settings.ssl = "off"',), "connect_timeout=3"),
    ],
)
def test_a_move_replicates_with_the_tls_that_its_source_requires(keys: tuple[str, ...], ending: str) -> None:
    source = Side("shop", topology(*keys).clusters[0].instances[0], Mock(), (), ("10.77.0.11",), 1)
    assert source.connection("shop").endswith(ending)
