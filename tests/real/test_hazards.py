"""Slow dangers in a pair with an archive; the tests share a lab, and build on each other."""

import json
from collections.abc import Iterator

import pytest

from tests.conftest import ROOT
from tests.real.lab import DATA, INSTANCE, NODES, UP_S, RealLab, new_lab, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

PRIMARY, STANDBY = NODES
ARCHIVE = """
[services.vault]
address = "192.168.88.250"
site = "dc3"
runs = ["repository"]
[archive]
host = "vault"
test_restore = "30d"
"""
BACKUPS = f"/var/lib/postgresql/archive/pair/deployments/*/backup/{INSTANCE}"
EXPIRING = """cd /etc/ssl; cp /etc/tuchanka/tls.pem db.pem
openssl x509 -in db.pem -signkey /etc/tuchanka/tls.key -days 0 >> db.pem"""


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    topology = tmp_path_factory.mktemp("hazards") / "pair.toml"
    topology.write_text((ROOT / "examples/pair.toml").read_text() + ARCHIVE)
    with new_lab() as lab:
        lab.run("--topology", str(topology), "up", seconds=UP_S)
        for node in NODES:
            lab.execute(node, "systemctl", "disable", "--now", f"archive-check-{INSTANCE}.timer")
        back_up(lab)
        yield lab


def back_up(lab: RealLab) -> list[str]:
    lab.run("archive", "backup", INSTANCE, "--full")
    return lab.execute("vault", "sh", "-c", f"ls -d {BACKUPS}/*F").split()


def check(lab: RealLab, node: str, *options: str) -> str:
    return lab.execute(node, "/usr/lib/tuchanka/archive-check", INSTANCE, *options, seconds=UP_S)


def expect(lab: RealLab, alarm: str, words: str) -> None:
    def is_raised() -> bool:
        rows = json.loads(lab.run("--json", "alarms", status=None).stdout)
        return any(row["name"] == alarm and words in " ".join(row["why"]) for row in rows)

    wait_for(is_raised, f"{alarm} with {words!r}", seconds=60, every=3)


def test_a_test_restore_runs_when_it_is_due_and_becomes_a_metric(pair: RealLab) -> None:
    assert "restore: passed" in check(pair, STANDBY)
    assert check(pair, STANDBY) == check(pair, PRIMARY) == ""
    assert "verify: passed" in check(pair, PRIMARY, "--now")
    assert ".check" not in pair.execute(STANDBY, "ls", f"/{DATA}/..", "/etc/postgresql/17")
    metrics = pair.run("metrics").stdout
    assert all(f"tuchanka_archive_{name}_duration_seconds" in metrics for name in ("verify", "restore"))
    pair.run("alarms")


def test_a_damaged_archive_fails_both_checks(pair: RealLab) -> None:
    for node, words in ((PRIMARY, "verification"), (STANDBY, "test restore")):
        newest = back_up(pair)[-1]  # a test restore passes over a backup whose damage is known
        pair.execute("vault", "sh", "-c", f"cp {newest}/bundle/1 /root; truncate --size=-99 {newest}/bundle/1")
        assert "passed" not in check(pair, node, "--now")
        expect(pair, "BackupFaulty", words)
        pair.execute("vault", "cp", "/root/1", f"{newest}/bundle/1")
    assert all("passed" in check(pair, node, "--now") for node in NODES)


def test_a_damaged_page_raises_alarms(pair: RealLab) -> None:
    pair.sql(PRIMARY, "create extension pg_buffercache; create table old as select generate_series(1, 10000) n")
    pair.sql(PRIMARY, "vacuum freeze analyze old")
    pair.sql(PRIMARY, "checkpoint; select count(pg_buffercache_evict(bufferid)) from pg_buffercache")
    file = pair.sql(PRIMARY, "select pg_relation_filepath('old')")
    pair.execute(PRIMARY, "sh", "-c", f"printf damaged | dd of=/{DATA}/{file} bs=1 seek=15000 conv=notrunc")
    pair.execute(PRIMARY, "runuser", "-u", "postgres", "--", "psql", "-c", "select sum(n) from old", status=1)
    back_up(pair)
    expect(pair, "ChecksumFailure", PRIMARY)
    expect(pair, "BackupFaulty", "wrong checksums")


def test_an_expiring_certificate_is_reported_until_the_server_has_reloaded(pair: RealLab) -> None:
    pair.execute(STANDBY, "sh", "-ec", EXPIRING)
    pair.sql(STANDBY, "alter system set ssl_cert_file = '/etc/ssl/db.pem'")
    pair.sql(STANDBY, "select pg_reload_conf(), pg_sleep(2)")
    expect(pair, "CertificateExpiring", "/etc/ssl/db.pem")
    pair.execute(STANDBY, "cp", "/etc/tuchanka/tls.pem", "/etc/ssl/db.pem")
    expect(pair, "CertificateExpiring", "still presents")
    pair.sql(STANDBY, "select pg_reload_conf()")
    assert "CertificateExpiring" not in pair.run("--json", "alarms", status=None).stdout
    pair.sql(STANDBY, "alter system reset ssl_cert_file")


def test_a_slot_that_holds_back_vacuum_is_named(pair: RealLab) -> None:
    pair.sql(PRIMARY, "select pg_create_logical_replication_slot('orders_feed', 'pgoutput')")
    pair.sql(PRIMARY, "do $$ begin for i in 0..1e6 loop perform pg_current_xact_id(); rollback; end loop; end $$")
    expect(pair, "VacuumHeldBack", "orders_feed")


def test_faults_are_healed_although_the_repository_host_has_no_python(pair: RealLab) -> None:
    assert not pair.execute("vault", "sh", "-c", "command -v python3", status=None)
    pair.run("fault", "heal")
