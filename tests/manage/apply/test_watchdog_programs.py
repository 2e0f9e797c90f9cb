"""The programs that identify and time a server's watchdog."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from tests.conftest import ROOT
from tests.patience import HANGS_S
from tuchanka.cluster.deployment.watchdogs import Device
from tuchanka.machines.providers.nspawn.watchdog import FUSE
from tuchanka.manage.apply.planning.watchdog_rules import find_conflicts, find_holders, rate_nodes
from tuchanka.manage.operations.watchdog import SURVIVED, bound_reset_time_s, parse_device, read_script
from tuchanka.topology.load import load

SERVER = {
    "dev/watchdog": "",
    "proc/cmdline": "quiet",
    "proc/sys/kernel/osrelease": "6.12.48+deb13-amd64",
    "sys/class/watchdog/watchdog0/identity": "iTCO_wdt",
    "sys/class/dmi/id/product_uuid": "first",
    "sys/class/dmi/id/bios_version": "1.16",
    "etc/systemd/system.conf": "[Manager]\n#RuntimeWatchdogSec=off",
}
DROP_IN = "etc/systemd/system.conf.d/own.conf"
needs_fuse = pytest.mark.skipif(os.geteuid() != 0 or not FUSE.exists(), reason="needs root and FUSE")


def identify(root: Path, files: Mapping[str, str]) -> Device | None:
    for path, text in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(f"{text}\n")
    script = read_script("watchdog_identity.sh")
    return parse_device(subprocess.check_output(["sh", "-c", script, "identity", root], text=True))


def device_of(root: Path, changed: Mapping[str, str]) -> Device:
    device = identify(root, {**SERVER, **changed})
    assert device
    return device


@pytest.mark.parametrize(("published", "shortest_s", "conflicts"), [("0", 3, 0), ("30", 30, 1)])
def test_a_watchdog_must_accept_the_timeout(tmp_path: Path, published: str, shortest_s: int, conflicts: int):
    device = device_of(tmp_path, {"sys/class/watchdog/watchdog0/min_timeout": published})
    topology = load(ROOT / "examples/servers.toml")
    (rated,) = rate_nodes(topology, {"pg1": device}, {})
    assert (device.shortest_s, len([*find_conflicts(topology, rated, is_bare=True)])) == (shortest_s, conflicts)


def test_the_identity_is_the_drivers(tmp_path: Path):
    assert identify(tmp_path, {}) is None
    legacy = {path: text for path, text in SERVER.items() if "watchdog0" not in path}
    found = [identify(tmp_path, files) for files in (legacy, {"sys/module/ipmi_watchdog/parameters/action": "reset"})]
    assert [device and device.identity for device in found] == ["unknown", "IPMI"]
    assert device_of(tmp_path, {}).identity == "iTCO_wdt"


@pytest.mark.parametrize(
    ("path", "text", "stays"),
    [
        ("sys/class/dmi/id/product_uuid", "second", False),
        ("sys/class/dmi/id/bios_version", "1.17", False),
        ("proc/sys/kernel/osrelease", "6.16.3+deb13-amd64", False),
        ("proc/sys/kernel/osrelease", "6.12.57+deb13-amd64", True),
    ],
)
def test_the_fingerprint_changes_with_hardware_firmware_and_kernel_series(
    tmp_path: Path, path: str, text: str, stays: bool
):
    assert (device_of(tmp_path, {}).fingerprint == device_of(tmp_path, {path: text}).fingerprint) == stays


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd")
@pytest.mark.parametrize(
    ("changed", "setting"),
    [
        ({}, ""),
        ({DROP_IN: "RuntimeWatchdogSec = 30s"}, "30s"),
        ({"etc/systemd/system.conf": "RuntimeWatchdogSec=30", DROP_IN: "RuntimeWatchdogSec=0"}, ""),
        ({DROP_IN: "RuntimeWatchdogSec=default"}, "default"),
        ({DROP_IN: "RuntimeWatchdogSec=30s\nWatchdogDevice=/dev/watchdog1"}, ""),
        ({DROP_IN: "RebootWatchdogSec=10min"}, ""),
        ({"proc/cmdline": "quiet systemd.watchdog_sec=20"}, "20"),
    ],
)
def test_systemd_is_found_before_it_has_opened_the_watchdog(tmp_path: Path, changed: dict[str, str], setting: str):
    device = device_of(tmp_path, changed)
    assert device.runtime_setting == setting
    assert len([*find_holders("pg1", device)]) == bool(setting)


@pytest.mark.parametrize(("name", "conflicts"), [("systemd", 1), ("wd_keepalive", 1), ("sbd", 0), ("patroni", 0)])
def test_a_process_that_holds_the_watchdog_is_named(tmp_path: Path, name: str, conflicts: int):
    (tmp_path / "proc/7/fd").mkdir(parents=True)
    (tmp_path / "proc/7/fd/3").symlink_to(tmp_path / "dev/watchdog0")
    found = [*find_holders("pg1", device_of(tmp_path, {"proc/7/comm": name}))]
    assert [obstacle.what.split()[0] for obstacle in found] == [name] * conflicts


def test_the_report_that_went_on_longer_counts():
    assert bound_reset_time_s("Good morning\r\n0000.02\r\n0009.58\r\n0009.", "0007.10\n") == 9.63
    assert bound_reset_time_s("0000.02\n", "0009.58\n") == 9.63


def arm(folder: Path, factor: float, limit_s: float) -> Any:
    argv = [sys.executable, "-m", "tests.manage.apply.watchdog_server", str(folder), str(factor), str(limit_s)]
    return json.loads(subprocess.check_output(argv, cwd=ROOT, timeout=HANGS_S))


@needs_fuse
def test_the_time_is_reported_until_the_reset(tmp_path: Path):
    shown = arm(tmp_path, 2, HANGS_S)
    (silence_s,) = shown["silences"]
    assert silence_s >= 2
    assert SURVIVED not in shown["output"]
    assert 0 < bound_reset_time_s(shown["output"], (tmp_path / "report").read_text()) < HANGS_S


@needs_fuse
def test_a_watchdog_that_does_not_reset_is_disarmed(tmp_path: Path):
    shown = arm(tmp_path, HANGS_S, 0.2)
    assert (shown["output"].split()[-1], shown["silences"], shown["armed"]) == (SURVIVED, [], False)
