"""The predicted time of a crash recovery."""

import json

import pytest

from tests.measure.heartbeat.server import binaries, created
from tuchanka.postgres.crash_recovery import QUESTIONS, START_S, predict_recoveries
from tuchanka.postgres.readiness import together

GB = 1 << 30
REDO = {"redo": {"bytes": GB, "max_wal_size": 4 * GB}}


def test_a_standby_replays_the_kind_of_wal_that_its_primary_writes():
    def predict(records: int) -> list[float]:
        primary = {**REDO, "wal_mix": {"bytes": GB, "records": records, "images": 0}}
        return [recovery.seconds - START_S for recovery in predict_recoveries({"pg1": primary, "pg2": REDO})]

    assert predict(20_000_000) == pytest.approx([2 * predict(10_000_000)[0]] * 2)


def test_statistics_that_were_just_reset_are_ignored():
    reset = {**REDO, "wal_mix": {"bytes": 0, "records": 0, "images": 0}}
    assert predict_recoveries({"pg1": reset}) == predict_recoveries({"pg1": REDO}) != ()


def test_a_server_that_hides_its_lsn_gets_no_prediction():
    assert predict_recoveries({"pg1": {}, "pg2": {"redo": {"bytes": None, "max_wal_size": GB}}}) == ()


@pytest.mark.slow
@pytest.mark.skipif(not binaries(), reason="needs PostgreSQL")
def test_the_prediction_grows_with_the_wal_until_a_checkpoint():
    with created(binaries()) as server:
        server.sql("checkpoint")
        flood = "select pg_logical_emit_message(true, '', repeat('x', 20 << 20))"
        answers = {work: json.loads(server.sql(work, together(QUESTIONS))[0][0]) for work in (flood, "checkpoint")}
    before, after = predict_recoveries(answers)
    assert [recovery.wal_bytes >> 20 for recovery in (before, after)] == [20, 0]
    assert after.seconds < before.seconds < before.max_wal_size_s
    assert len(f"- {after}") <= 80
