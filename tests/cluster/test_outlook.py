"""A disk's growth and pending updates become warnings, by the real script."""

import math
import subprocess
import time

import pytest

from tests.stacks.pacemaker.views import CLUSTER, A
from tuchanka.base.quoting import with_variables
from tuchanka.cluster.alarms import judge_alarms, measure_outlooks
from tuchanka.cluster.outlook import judge_outlook, predict_full
from tuchanka.machines.systems.debian import SECURITY_UPDATES
from tuchanka.machines.systems.system import OF_CLUSTERS
from tuchanka.services.node_package import read_node_file

NOW = 1_800_000_000
UPGRADABLE = """Listing...
corosync/stable-security 3.1.9-2+deb13u1 amd64 [upgradable from: 3.1.9-2]
libknet1t64/noble-updates,noble-security 1.28-2 amd64 [upgradable from: 1.28-1]
pacemaker/stable 3.0.0-3 amd64 [upgradable from: 3.0.0-2]
postgresql-16/trixie-pgdg 16.9-2.pgdg13+1 amd64 [upgradable from: 16.9-1.pgdg13+1]
postgresql-17/trixie-pgdg 17.10-1.pgdg13+1 amd64 [upgradable from: 17.1-1.pgdg13+1]
vim/stable-security 2:9.1-3 amd64 [upgradable from: 2:9.1-2]"""


@pytest.mark.parametrize(
    ("free_hours_ago", "known_hours", "left_hours"),
    [
        (lambda ago: 500 + 100 * ago, 1, 5),
        (lambda ago: 500 + 100 * ago, 0.5, None),
        (lambda ago: 700 + 100 * ago, 2, None),
        (lambda ago: 7000 + 100 * ago, 24, 70),
        (lambda ago: 6000 + 10 * ago, 168, 600),
        (lambda ago: 7000 + 10 * ago, 168, None),
        (lambda ago: 100 if ago < 0.4 else 9000, 168, None),  # a bulk load
        (lambda ago: 1000 + 900 * math.cos(ago * math.pi / 12), 168, None),  # daily backups that expire
        (lambda _: 1, 168, None),
    ],
)
def test_only_steady_growth_is_extrapolated(free_hours_ago, known_hours, left_hours):
    samples = [(NOW - age, round(free_hours_ago(age / 3600))) for age in range(0, int(known_hours * 3600), 300)]
    assert predict_full(samples, NOW) == (left_hours and pytest.approx(3600 * left_hours, rel=0.05))


def test_a_filling_disk_is_an_alarm_despite_damaged_lines():
    samples = "".join(f"disk {NOW - 300 * age} {1024 + 50 * age} /srv/my data\n" for age in range(12))
    (alarm,) = (
        own for own in judge_alarms(measure_outlooks(CLUSTER, {A: f"now {NOW}\ndisk 1\n\0\n{samples}"})) if own.on
    )
    assert (alarm.key, "on /srv/my data, which lasts 1.7 h" in alarm.causes[0]) == (f"DiskFilling {A}", True)


def record(folder, find_updates):
    values = {"directories": f"/ / {folder}/none/*/", "package_state": folder / "lists", "find_updates": find_updates}
    script = with_variables(
        read_node_file("observer/outlook.sh"), kept=folder, excluded="|".join(OF_CLUSTERS), **values
    )
    subprocess.run(["sh", "-c", script], check=True)
    return [*judge_outlook(CLUSTER, A, (folder / "updates").read_text())]


def test_updates_are_searched_again_only_after_a_change_or_a_failure(tmp_path):
    assert [warning.code for warning in record(tmp_path, "false")] == ["check-failed"]
    (warning,) = record(tmp_path, f"apt() {{ echo '{UPGRADABLE}'; }}\n{SECURITY_UPDATES}")
    assert warning.says == f"{A} lacks security updates of corosync, libknet1t64, postgresql-17"
    assert record(tmp_path, "false") == [warning]
    (tmp_path / "lists").touch()
    assert record(tmp_path, "true") == []


def test_the_samples_are_thinned_and_survive_a_clock_that_was_set_back(tmp_path):
    now, disks = int(time.time()), tmp_path / "disks"
    disks.write_text("".join(f"disk {moment} 1 /\n" for moment in range(now - 9 * 86400, now + 86400, 300)))
    subprocess.run(["touch", "--date=tomorrow", disks], check=True)
    record(tmp_path, "true")
    times = [int(line.split()[1]) for line in disks.read_text().splitlines()]
    assert 185 < len(times) < 200
    assert now - 7 * 86400 <= times[0] < now <= times[-1] <= time.time()
