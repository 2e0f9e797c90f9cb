"""What a start, a stop and a restart ask of pg_ctl; test_pg_ctl.py has real servers."""

from pathlib import Path

import pytest

from tests import clock
from tests.postgres.recording import FAILS, RecordingNode, Reply
from tests.postgres.shell import run_script
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.node.postgres import pg_ctl

PATHS = InstancePaths(17, "shop")
# The first stop times out, the start is never ready, and the server has ended at the sixth call of status.
SLOW_SERVER = """
id() { echo 1; }; sleep() { :; }; tail() { echo ended; }; calls=
pg_ctl() {
    case $1 in
        status) calls=x$calls; [ $calls != xxxxxx ] ;;
        stop) echo "$1 $3"; [ $calls != x ] || [ $3 = immediate ] ;;
        *) false ;;
    esac
}
"""


@pytest.mark.parametrize(
    ("name", "settings", "options"), [("", "", []), ("own", "-c a=b", ["--unit=own", " -o -c a=b"])]
)
def test_a_server_that_stays_has_a_unit_and_its_own_logging(name: str, settings: str, options: list[str]):
    node = RecordingNode()
    clock.run(pg_ctl.start_to_stay(node, PATHS, settings=settings, name=name))
    assert node.find_all(r"systemd-run|--unit=\S*| -o.*") == ["systemd-run", *options]
    assert pg_ctl.start_command(PATHS)[-1] == "-c logging_collector=off"


@pytest.mark.parametrize(("answer", "port"), [("5433\n", 5433), ("", None), (FAILS, None)])
def test_only_a_running_server_has_a_port(answer: Reply, port: int | None):
    assert clock.run(pg_ctl.port(RecordingNode({"": answer}), PATHS)) == port


@pytest.mark.parametrize(
    ("measurement", "lines"),
    [
        ("startup $calls", ["stop fast", "stop fast", "ended"]),
        ("", ["stop fast", "stop immediate", "error: the start makes no progress"]),
    ],
)
def test_a_restart_waits_only_while_the_server_makes_progress(tmp_path: Path, measurement: str, lines: list[str]):
    functions = f"{SLOW_SERVER}python3() {{ echo {measurement}; }}"
    assert run_script(tmp_path, functions, pg_ctl.RESTART, "", "data", "log", 1, 2, "pg_ctl") == (1, lines)
    assert run_script(tmp_path, functions, pg_ctl.RESTART, "", "data", "log", 1, 9, "pg_ctl")[1][-1] == "ended"
