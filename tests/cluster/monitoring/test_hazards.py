"""Damaged pages and backups, certificates and slots raise their alarms, and stop no operation."""

import json
import time

import pytest

from tests.cluster.monitoring.test_alarms import alarms, copies
from tests.findings import list_reported_problems, problems
from tests.stacks.pacemaker.views import CLUSTER, B
from tuchanka.cluster.alarms import judge_alarms, measure_cluster
from tuchanka.cluster.monitoring.alarm_timing import list_ended
from tuchanka.stacks.common.hazards import read_hazards

NOW = 1_800_000_000


def make_certificates(keyword: str, *days: int) -> str:
    dates = (time.strftime("%b %e %H:%M:%S %Y GMT,", time.gmtime(NOW + day * 86400)) for day in days)
    return f"{keyword} {''.join(dates)}|/etc/ssl/db.pem"


def make_slot(**facts: object) -> str:
    slot = {"name": "feed", "active": False, "age": 5, "idle_s": None, "left": None} | facts
    return f"server {json.dumps({'damaged': [], 'slots': [slot]})}"


@pytest.mark.parametrize(
    ("line", "alarm"),
    [
        ('server {"damaged": ["shop"], "slots": []}', "ChecksumFailure"),
        ('server {"damaged": [], "slots": [], "unfrozen": {"shop": 500000001}}', "FreezeOverdue"),
        ('server {"vanished": ["my shop"]}', "DatabaseMissing"),
        ('server {"vanished": null}', ""),
        ("faulty 20270101-000000F", "BackupFaulty"),
        ("failed the disk is full", "BackupFaulty"),
        ('restore {"passed": 0, "problem": "a gap"}', "BackupFaulty"),
        ('verify {"passed": 1, "seconds": 2, "problem": ""}', ""),
        (make_certificates("chain", -300, 27), "CertificateExpiring"),
        (make_certificates("chain", -300, 29), ""),
        (make_certificates("chain", -3, 3), ""),
        (make_certificates("chain", -1, 300, -3000, 9), "CertificateExpiring"),
        (make_certificates("authority", -1, 300, -3000, 9), ""),
        (make_certificates("served", -300, -1), "CertificateExpiring"),
        (make_certificates("chain"), ""),
        (make_slot(idle_s=60), ""),
        (make_slot(idle_s=20, left=True), "VacuumHeldBack"),
        (make_slot(idle_s=3600), "VacuumHeldBack"),
        (make_slot(idle_s=3600, age=0), ""),
        (make_slot(age=10**6), "VacuumHeldBack"),
        (make_slot(age=10**6, active=True), ""),
        (make_slot(age=10**8, active=True), "VacuumHeldBack"),
    ],
)
def test_a_hazard_is_one_alarm(line: str, alarm: str):
    state = copies(**{B: {"found": read_hazards("krogan2", f"now {NOW}\n{line}").reasons}})
    assert alarms(state) == ([(alarm, "krogan2")] if alarm else [])
    assert (len(list_reported_problems(state, CLUSTER)), problems(state, CLUSTER)) == (bool(alarm), ())


@pytest.mark.parametrize("is_late", [False, True])
def test_a_probe_that_times_out_ends_no_alarm_and_raises_its_own(is_late):
    state = copies(**{B: {"gauges": read_hazards("krogan2", f"now {NOW}\n" + "(timed out)" * is_late).gauges}})
    assert alarms(state) == [("ChecksLate", "krogan2")] * is_late
    ended = list_ended(["BackupFaulty krogan2"], judge_alarms(measure_cluster(CLUSTER, state, {})), complete=True)
    assert bool(ended) != is_late
