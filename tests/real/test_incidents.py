"""What the person on call reads about faults that last, and about planned work, under both stacks."""

import json
import re
import time
from collections.abc import Iterator
from typing import Any

import pytest

from tests.real.conftest import Watched
from tests.real.lab import DATA, INSTANCE, UP_S, RealLab, wait_for
from tests.real.messages import LOST, ON_CALL, read_messages, read_service, wait_until_settled
from tests.real.pairs import PATRONI, RECOMMENDED, start_pair

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

on_pacemaker = pytest.mark.parametrize("made", [RECOMMENDED], ids=["pacemaker"], indirect=True)


@pytest.fixture(scope="module", params=[RECOMMENDED, PATRONI], ids=["pacemaker", "patroni"])
def made(
    request: pytest.FixtureRequest, watched: Watched, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[RealLab]:
    assert watched
    with start_pair(ON_CALL + request.param, tmp_path_factory.mktemp("pair")) as lab:
        yield lab


@pytest.fixture
def pair(made: RealLab) -> RealLab:
    made.up()
    wait_until_settled(made)
    return made


def read_timeline(lab: RealLab, since: float, status: int = 0) -> dict[str, Any]:
    ago = f"{time.time() - since + 4:.0f}s"
    (timeline,) = json.loads(lab.run("events", "--since", ago, "--json", status=status).stdout)
    return timeline


def test_a_deployment_and_planned_work_are_recorded_and_page_no_one(pair: RealLab) -> None:
    """repmgr#219: a switchover left no event of its own."""
    began = time.time()
    pair.run("switchover", INSTANCE)
    pair.execute(standby := pair.standby, "systemctl", "poweroff", "--no-block", status=None)
    wait_for(lambda: "off" in [node["power"] for node in pair.state()["nodes"]], "the shutdown", every=2)
    time.sleep(20)  # longer than an incident takes to open
    pair.run("power-on", standby)
    wait_until_settled(pair, began)
    assert [
        message for message in read_messages(pair, 0) if "incident" in message or message["severity"] == "critical"
    ] == []
    timeline = read_timeline(pair, began)
    assert {"command", "stopped", "promoted", "writable", "booted"} <= {event["kind"] for event in timeline["events"]}
    assert any("tuchanka switchover" in event["text"] for event in timeline["events"])


def test_a_crash_is_one_incident(pair: RealLab) -> None:
    """patroni#1776: the hook ran twice after ``pkill -9 postgres``."""
    primary, began = pair.primary, time.time()
    pair.execute(primary, "pkill", "-KILL", "-x", "postgres")
    wait_for(lambda: read_service(pair, began), "a message", every=2)
    opened, closed = wait_until_settled(pair, began)
    assert (opened["causes"], opened["machines"], closed["state"]) == ("crash", primary, "closed")


def test_a_power_loss_takes_at_most_three_messages_and_its_duration_is_recorded(pair: RealLab) -> None:
    """repmgr#118 and #760: the messages had neither the old primary nor the time of its loss."""
    primary, standby, began = pair.primary, pair.standby, time.time()
    pair.run("power-off", primary)
    wait_for(lambda: "NOT protected" in str(read_service(pair, began, (standby,))), "a message", every=2)
    assert [*read_timeline(pair, began, status=1)["unread"]] == [primary]
    pair.run("power-on", primary)
    wait_for(pair.is_healthy, "the rejoin", seconds=UP_S, every=3)
    first, *_, last = wait_until_settled(pair, began)
    assert sum("incident" in message for message in read_messages(pair, began)) <= 3
    assert (first["machines"], first["causes"] in LOST, f"start or reconnect {primary}" in first["action"]) == (
        primary,
        True,
        True,
    )
    assert (last["state"], "node-down" in last["causes"], last["action"]) == ("closed", True, "No action is needed.")
    assert f"{INSTANCE}: none was lost" in last["text"]
    (outage,) = read_timeline(pair, began)["outages"]
    assert 0 < outage["seconds"] < time.time() - began


@on_pacemaker
def test_a_cause_that_only_the_journal_has_at_a_reset_is_reported(pair: RealLab) -> None:
    standby, began = pair.standby, time.time()
    cause = "echo 'the last words [event: daemon-failed]' | systemd-cat -t withdraw"
    pair.execute(standby, "sh", "-ec", f"systemctl kill --signal=STOP tuchanka-events; {cause}")
    wait_for(
        lambda: pair.execute(standby, "journalctl", "-qt", "withdraw", "-g", "last words", status=None), "the line"
    )
    pair.execute(standby, "journalctl", "--sync")
    pair.run("power-off", standby)
    wait_for(lambda: read_service(pair, began, (pair.primary,)), "a message", every=2)
    pair.run("power-on", standby)
    wait_for(pair.is_healthy, "the rejoin", seconds=UP_S, every=3)
    assert wait_until_settled(pair, began)[-1]["text"].count("the last words") == 1


def test_a_blackout_with_one_dead_node_names_that_node(pair: RealLab) -> None:
    primary, standby, began = pair.primary, pair.standby, time.time()
    pair.run("power-off")
    pair.run("power-on", primary, "witness")
    first, *_ = wait_for(lambda: read_service(pair, began, (primary,)), "a message", every=2)
    assert f"start or reconnect {standby}" in first["action"]
    assert (first["severity"] == "critical") == ("DOWN" in first["summary"])
    pair.run("power-on", standby)
    wait_for(pair.is_healthy, "the start", seconds=UP_S, every=3)
    assert wait_until_settled(pair, began)[-1]["state"] == "closed"


@on_pacemaker
def test_only_wal_that_waits_makes_the_archive_late(pair: RealLab) -> None:
    """cloudnative-pg/grafana-dashboards#56: an idle database counted as not archived."""

    def list_reasons() -> list[str]:
        alarms = json.loads(pair.run("alarms", "--json", status=None).stdout)
        return [line for alarm in alarms if alarm["name"] == "ArchiveBehind" for line in alarm["why"]]

    primary = pair.primary
    age = f"touch -c -d '1 hour ago' {DATA}/pg_wal/archive_status/*"
    wait_for(
        lambda: ".ready" not in pair.execute(primary, "ls", f"{DATA}/pg_wal/archive_status"), "the archiver", every=1
    )
    pair.execute(primary, "sh", "-c", age)
    assert list_reasons() == []
    pair.execute("witness", "chmod", "-R", "a-w", "/var/lib/postgresql/archive")
    pair.sql(primary, "select pg_logical_emit_message(true, 'test', ''); select pg_switch_wal()")
    pair.execute(primary, "sh", "-c", age)
    wait_for(lambda: "Permission denied" in str(list_reasons()), "the alarm with its cause", every=2)
    pair.execute("witness", "chmod", "-R", "u+w", "/var/lib/postgresql/archive")
    wait_for(lambda: not list_reasons(), "the end of the alarm", every=3)


def check_failed_start(pair: RealLab, line: str) -> None:
    standby, began, file = pair.standby, time.time(), f"{DATA}/postgresql.auto.conf"
    pair.execute(standby, "sh", "-c", f"echo '{line}' >> {file}; kill -KILL $(head -n1 {DATA}/postmaster.pid)")
    try:
        reason = re.compile(r"PostgreSQL cannot start: .*absurd")
        wait_for(
            lambda: any(reason.search(told["text"]) for told in read_service(pair, began)), "the reason", every=2
        )
    finally:
        pair.execute(standby, "sed", "-i", "/absurd/d", file)
        pair.repair()
    assert wait_until_settled(pair, began)[-1]["state"] == "closed"


def test_a_failed_start_has_the_reason_that_postgresql_gives(pair: RealLab) -> None:
    """PostgreSQL rejects this setting before it opens its log, so each stack has a rule for the error."""
    check_failed_start(pair, "work_mem = absurd")


@on_pacemaker
def test_a_failed_start_has_the_reason_that_postgresql_logs(pair: RealLab) -> None:
    check_failed_start(pair, "shared_preload_libraries = absurd")


def test_a_primary_that_cannot_start_again_is_reported(pair: RealLab) -> None:
    """patroni#1418: no hook ran when the primary had lost its pg_control."""
    primary, began = pair.primary, time.time()
    pair.execute(primary, "sh", "-c", f"rm {DATA}/global/pg_control; pkill -KILL -x postgres")
    first, *_ = wait_for(lambda: read_service(pair, began), "a message", every=2)
    assert (first["machines"], {"crash", "resource-failed"}.isdisjoint(first["causes"].split())) == (primary, False)
