"""The script that restarts a node's daemons, with an imitated systemd."""

import subprocess
from pathlib import Path

import pytest

from tuchanka.node.pair.settings import KEPT, RUN, SETTINGS
from tuchanka.services.node_package import render_restart
from tuchanka.stacks.pacemaker.render.pairs import RESTART_KEEPERS

SYSTEMD = """\
systemctl() {
    case $1 in
        list-units) printf "$daemon@%s.service loaded\\n" shop gone ;;
        is-active) [ "$3" != "$stopped" ] ;;
        is-enabled) [ "$2" != "$daemon@masked" ] || echo masked ;;
        stop | restart) echo "$@"; [ "$1" != "$failing" ] ;;
    esac
}
python3() { echo "keeper $3 $4"; }
alias systemd-run='echo spare; :'
"""


def run(folder: Path, script: str, variables: str = "") -> tuple[int, list[str]]:
    for name in ("shop", "masked"):
        (folder / f"{name}.json").touch()
    argv = ["sh", "-ec", f"{variables}\n{SYSTEMD}{script}"]
    done = subprocess.run(argv, cwd=folder, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout.splitlines()


@pytest.mark.parametrize(
    ("daemon", "steps"),
    [
        ("patroni-guard", ["restart patroni-guard@shop"]),
        ("pair-keeper", ["keeper shop restart"]),
        ("role-check", ["spare", "restart role-check@shop", "stop role-check-spare-shop"]),
    ],
)
def test_only_a_daemon_with_settings_and_a_running_owner_is_restarted(tmp_path: Path, daemon: str, steps: list[str]):
    script, stop = render_restart(daemon, ".", "owner@"), f"stop {daemon}@gone.service"
    assert run(tmp_path, script) == (0, [stop, *steps])
    assert run(tmp_path, script, "stopped=owner@shop") == (0, [stop])


@pytest.mark.parametrize(("failing", "left"), [("", {"shop"}), ("stop", {"shop", "gone"})])
def test_a_former_pair_loses_its_marks_once_its_keeper_has_stopped(tmp_path: Path, failing: str, left: set[str]):
    (tmp_path / "marks").mkdir()
    for name in ("shop.sole", "gone.sole", "gone.epoch", "gone.conf"):
        (tmp_path / "marks" / name).touch()
    script = RESTART_KEEPERS.replace(SETTINGS, ".").replace(KEPT, "marks").replace(RUN, "run")
    assert run(tmp_path, script, f"failing={failing}")[0] == bool(failing)
    assert {file.stem for file in tmp_path.glob("marks/*")} == left


def test_a_spare_role_check_that_has_not_started_is_not_stopped(tmp_path: Path):
    status, steps = run(tmp_path, render_restart("role-check", ".", "owner"), "stopped=role-check-spare-shop")
    assert (status, steps[-1]) == (0, "restart role-check@shop")


def test_without_any_settings_every_daemon_is_stopped(tmp_path: Path):
    stops = [f"stop role-check@{name}.service" for name in ("shop", "gone")]
    assert run(tmp_path, render_restart("role-check", "missing", "owner")) == (0, stops)
