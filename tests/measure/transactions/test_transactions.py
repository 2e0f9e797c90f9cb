"""Transactions beside a measurement, on real servers that fail over."""

import re
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import USER, binaries, created
from tests.measure.session.replicated import Measurement, conninfo, pair, wait
from tuchanka.measure.transactions.work import ISOLATIONS

PROGRAMS = binaries()
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(PROGRAMS is None, reason="needs PostgreSQL's server programs and a user to run them"),
]
GRANT = f"GRANT CREATE ON DATABASE postgres TO {USER}"
LEFT = "SELECT 1 FROM pg_namespace WHERE nspname LIKE 'tuchanka%'"


@pytest.mark.parametrize("kind", ["append", pytest.param("bank", marks=pytest.mark.long)])
def test_what_a_failover_takes_back_is_told_and_is_as_promised(tmp_path: Path, kind: str):
    assert PROGRAMS
    with pair(PROGRAMS) as (primary, standby):
        primary.sql(GRANT, database="postgres")
        wait(lambda: standby.sql(f"SELECT has_database_privilege('{USER}', 'postgres', 'CREATE')")[0][0])
        work = ["--workload", f"{kind}:100", "--isolation", "serializable"]
        with Measurement(tmp_path, conninfo(primary, standby), *work) as measurement:
            measurement.until("first write was acknowledged")
            standby.cut_off()
            file = measurement.out / "transactions.jsonl"
            there = file.stat().st_size
            wait(lambda: file.stat().st_size > there + 50_000)
            primary.crash()
            standby.promote()
            measurement.until(r"\(1\) > \S+ \(2\)")
            wait(lambda: "trial-ended" in (measurement.out / "history.jsonl").read_text())
            measurement.end()
            assert "no transactions were judged" not in measurement.printed
            (judged,) = measurement.events("transactions-judged")
            assert judged["lost"] > 0
            assert (judged["anomalies"], judged["problem"], judged["keeps_all"]) == ([], "", False)
            assert re.search(r"transactions at serializable: as promised \(serializable\)", measurement.printed)
            assert f"{judged['lost']} acknowledged transactions are lost" in measurement.printed
            assert "What transactions saw" in (measurement.out / "report.html").read_text()
            assert standby.sql(LEFT, database="postgres") == []


def commits(measurement: Measurement, timeline: int) -> int:
    """Count the writes that a primary has acknowledged."""
    text = (measurement.out / "transactions.jsonl").read_text()
    return len(re.findall(rf'"ok".*"append".* \({timeline}\)"', text))


def test_two_primaries_are_an_anomaly(tmp_path: Path):
    """Nobody fences the old one: open sessions stay with it, and new ones find the other."""
    assert PROGRAMS
    with pair(PROGRAMS) as (primary, standby):
        primary.sql(GRANT, database="postgres")
        with Measurement(tmp_path, conninfo(standby, primary), "--workload", "append") as measurement:
            measurement.until("first write was acknowledged")
            wait(lambda: commits(measurement, 1))
            wait(lambda: standby.sql("SELECT 1 FROM pg_tables WHERE tablename ~ '_work'", database="postgres"))
            standby.promote()
            wait(lambda: commits(measurement, 2))
            before = commits(measurement, 1)
            wait(lambda: commits(measurement, 1) > before + 8)
            assert measurement.end() == 1
            (judged,) = measurement.events("transactions-judged")
            assert [anomaly["name"] for anomaly in judged["anomalies"]] == ["two-primaries"]
            assert re.search(r"problem: .*\(two-primaries\)", measurement.printed)


def test_all_levels_leave_nothing_though_their_commits_hang(tmp_path: Path):
    assert PROGRAMS
    with created(PROGRAMS) as server:
        server.sql(GRANT, database="postgres")
        with Measurement(tmp_path, conninfo(server), "--workload", "bank", "--isolation", "all") as measurement:
            measurement.until("first write was acknowledged")
            server.sql("ALTER SYSTEM SET synchronous_standby_names = 'gone'", "SELECT pg_reload_conf()")
            wait(
                lambda: server.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query = 'COMMIT'")
            )
            measurement.end()
            found = [
                (judged["isolation"], judged["anomalies"]) for judged in measurement.events("transactions-judged")
            ]
            assert found == [(level, []) for level in ISOLATIONS]
            assert server.sql(LEFT, database="postgres") == []
