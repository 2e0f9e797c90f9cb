"""The fixture ``pg_lab`` on a real lab."""

import sys
from pathlib import Path

import pytest

from tests.conftest import run
from tests.real.lab import RealLab

pytestmark = [pytest.mark.lab, pytest.mark.long]
TESTS = """
import os
import psycopg

HOST = os.readlink("/proc/thread-self/ns/net")

def test_a_switchover_keeps_the_order(pg_lab):
    with psycopg.connect(pg_lab.url) as connection:
        connection.execute("DROP TABLE IF EXISTS orders; CREATE TABLE orders AS SELECT 1")
    outage = pg_lab.failover("switchover")
    assert outage.seconds > 0 == outage.lost
    with psycopg.connect(pg_lab.url) as connection:
        assert connection.execute("TABLE orders").fetchall() == [(1,)]

def test_later_tests_run_in_the_network_of_the_host():
    assert os.readlink("/proc/thread-self/ns/net") == HOST
"""


def test_a_test_reaches_the_vip_through_a_switchover(
    disturbed: RealLab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    (tmp_path / "test_app.py").write_text(TESTS)
    options = ("-p", "tuchanka.ui.pytest_plugin", f"--tuchanka-lab={disturbed.folder}", "--tuchanka-instance=krogan2")
    assert "2 passed" in run(sys.executable, "-m", "pytest", *options, cwd=tmp_path)
    assert disturbed.is_healthy()
