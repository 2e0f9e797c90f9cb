"""Which stopped daemons a node starts. tests/real/test_daemons.py has the real systemd."""

import subprocess
from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tuchanka.services.node_package import read_node_file

DEVICE = "corosync-qdevice.service"
PROGRAMS = """\
sleep() { kill $$; }
timeout() { case $2 in *cmapctl) echo "$keys" ;; *) echo "$flags" ;; esac; }
systemctl() {
    case $* in
        *Job\\ stack) printf 'ActiveState=%s\\nJob=%s\\n' "$stack_state" "$stack_job" ;;
        *Job*) if [ "$rounds" -lt "$stops_in" ]; then echo ActiveState=activating; else echo "ActiveState=$own"; fi ;;
        *LoadState*) echo "$load" ;;
        *ConditionResult*) echo "$condition" ;;
        *ConditionTimestamp*) echo "$checked_at" ;;
        *WantedBy*) echo "$users" ;;
        *ExecMainCode*) echo "$code" ;;
        *ExecMainStatus*) echo "$status" ;;
        is-enabled*) echo "$enabled" ;;
        is-active*) [ "$3" != stopped.service ] ;;
        start*) echo STARTS ;;
    esac
}
"""
FACTS = {"stack_state": "active", "stack_job": "", "own": "inactive", "stops_in": "0", "load": "loaded"}
FACTS |= {
    "condition": "yes",
    "checked_at": "7",
    "users": "stack.service",
    "enabled": "static",
    "keys": "quorum.device.model (str) = net",
}


@pytest.mark.parametrize(
    ("unit", "facts", "is_started"),
    [
        ("a", {}, True),
        ("a", {"own": "failed"}, True),
        ("a", {"own": "active"}, False),
        ("a", {"own": "deactivating"}, False),
        ("a", {"stops_in": "1"}, False),
        ("a", {"stack_state": "inactive"}, False),
        ("a", {"stack_job": "7"}, False),
        ("a", {"load": "masked"}, False),
        ("a", {"condition": "no"}, False),
        ("a", {"condition": "no", "checked_at": "0"}, True),
        ("a", {"users": "timers.target stopped.service"}, False),
        ("a", {"users": "", "enabled": "enabled"}, True),
        ("sbd.service", {"code": "1", "status": "0"}, True),
        ("sbd.service", {"code": "2", "status": "9"}, False),
        ("sbd.service", {"code": "0", "status": "0"}, False),
        (DEVICE, {"users": ""}, True),
        (DEVICE, {"keys": "quorum.provider (str) = corosync_votequorum"}, False),
        (DEVICE, {"flags": "Flags: Quorate Qdevice"}, False),
        (DEVICE, {"flags": ""}, False),
        (DEVICE, {"flags": "Flags: Quorate"}, True),
    ],
)
def test_only_a_wanted_daemon_is_started(unit: str, facts: dict[str, str], is_started: bool, tmp_path: Path):
    if "flags" in facts:  # they matter only while the keeper votes
        (tmp_path / "run/tuchanka-pair").mkdir(parents=True)
        (tmp_path / "run/tuchanka-pair/own-vote-db").touch()
    command = ["sh", "-c", PROGRAMS + read_node_file("start_daemons.sh"), "start-daemons", "stack", unit]
    environment = FACTS | facts | {"TUCHANKA_ROOT": str(tmp_path), "PATH": "/usr/bin:/bin"}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=True, timeout=HANGS_S)
    assert ("STARTS" in done.stdout, done.stderr) == (is_started, "")
