"""What crosses the networks of a pair with default keys, and how ``apply`` gets there under connected clients."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from subprocess import PIPE

import pytest

from tests.real.lab import CLUSTER, INSTANCE, RealLab, wait_for
from tests.real.pairs import PATRONI, RECOMMENDED, run_with, start_pair
from tests.real.test_two_networks import CLIENTS, add_client_network

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

REPLICATION, ROW = "192.168.89", "card 4111-1111"
INSERT = "insert into cards values ('card 4111-1111') returning *"
ENCRYPTED_STANDBYS = "select ssl from pg_stat_replication join pg_stat_ssl using (pid) where sync_state <> 'async'"


@contextmanager
def capture(lab: RealLab, node: str, folder: Path) -> Iterator[None]:
    folder.mkdir()
    argv = [
        "nsenter",
        f"--target={lab.leader(node)}",
        "--net",
        sys.executable,
        Path(__file__).with_name("capture.py"),
    ]
    with subprocess.Popen([*argv, folder], stdin=PIPE, stdout=PIPE, text=True) as process:
        assert process.stdout.readline() == "capturing\n"
        yield
    assert process.returncode == 0


def find_uri(lab: RealLab) -> str:
    printed = json.loads(lab.run("--json", "uri", INSTANCE, "--user=app", "--database=app").stdout)
    return printed["libpq"] + "&password=app"


def find_plaintext(lab: RealLab, folder: Path) -> dict[str, set[str]]:
    """Write and read a row, run the heartbeat, and return each network → the texts that crossed it."""
    with capture(lab, lab.primary, folder):
        done = lab.inside("psql", "-XAtqw", find_uri(lab), "-c", INSERT)
        assert done.stdout.strip() == ROW, done.stderr
        lab.run("heartbeat", INSTANCE, "--duration", "3s")
    packets = {network: (folder / network).read_bytes() for network in (CLIENTS, REPLICATION)}
    texts = (ROW, "insert into", "public.beat")
    return {network: {text for text in texts if text.encode() in packets[network]} for network in packets}


@pytest.mark.parametrize("pair", [RECOMMENDED, PATRONI], ids=["pacemaker", "patroni"])
def test_no_query_and_no_row_crosses_a_network_in_plaintext(tmp_path: Path, pair: str):
    text = add_client_network(pair)
    with start_pair(text, tmp_path) as lab:
        primary = lab.primary
        lab.sql(primary, "create user app password 'app'")
        lab.sql(primary, "create database app owner app")
        lab.sql(primary, "set role app; create table cards (number text)", database="app")
        assert find_plaintext(lab, tmp_path / "default") == {CLIENTS: set(), REPLICATION: set()}

        run_with(lab, f'{text}settings.ssl = "off"\n', "apply", "--yes", CLUSTER)
        lab.sql(primary, "select pg_terminate_backend(pid) from pg_stat_replication")  # it may still have TLS
        wait_for(lambda: lab.sql(primary, ENCRYPTED_STANDBYS) == "f", "replication without TLS", every=1)
        plaintext = find_plaintext(lab, tmp_path / "off")
        assert (len(plaintext[CLIENTS]), ROW in plaintext[REPLICATION]) == (3, True)

        client = lab.argv_inside("psql", "-XAtqw", f"{find_uri(lab)}&application_name=billing")
        with subprocess.Popen(client, stdin=PIPE, stdout=PIPE, text=True) as session:
            session.stdin.write("select 1;\n")
            session.stdin.flush()
            assert session.stdout.readline() == "1\n"
            apply = ("--topology", str(tmp_path / "pair.toml"), "apply", "--yes", CLUSTER)
            assert "(billing) to app without encryption" in lab.refuse(*apply, code="client-locked-out")
        run_with(lab, text, "apply", "--yes", CLUSTER)
        wait_for(lambda: lab.sql(primary, ENCRYPTED_STANDBYS) == "t", "replication with TLS", every=1)
        assert "rejects connection" in lab.inside("psql", "-Xw", f"{find_uri(lab)}&sslmode=disable").stderr
