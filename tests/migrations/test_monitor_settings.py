"""An upgrade of PostgreSQL on a node whose monitor ``apply`` has not updated yet."""

import asyncio
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from tuchanka.base.files import File
from tuchanka.cluster.monitoring.settings import make_settings, write_settings
from tuchanka.migrations.servers import r73_monitor_settings
from tuchanka.topology.load import load

RELEASED = '{\n "@": "tuchanka.cluster.monitoring.settings:MonitorSettings",\n "deployment": "prod"\n}\n'
CURRENT = write_settings(make_settings(load(None), "tuchanka2a"))


async def run_locally(argv: list[str], *, check: bool) -> subprocess.CompletedProcess[str]:
    return await asyncio.to_thread(subprocess.run, argv, check=check, capture_output=True, text=True)


@pytest.mark.parametrize(("present", "is_written"), [(RELEASED, False), (CURRENT, True)], ids=["0.4.0", "current"])
def test_a_monitor_gets_only_settings_that_it_can_read(
    present: str, is_written: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    (path := tmp_path / "monitor.json").write_text(present)
    monkeypatch.setattr(r73_monitor_settings, "SETTINGS", str(path))
    files = {str(path): File(CURRENT), "/etc/other": File("")}
    written = asyncio.run(r73_monitor_settings.omit_unreadable_settings(SimpleNamespace(run=run_locally), files))
    assert (str(path) in written, "/etc/other" in written) == (is_written, True)
