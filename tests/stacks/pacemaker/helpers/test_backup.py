"""An interrupted update never leaves Pacemaker an agent whose files are of two versions."""

import subprocess
from pathlib import Path

import pytest

from tuchanka.base.quoting import with_variables
from tuchanka.stacks.pacemaker.configuration import AGENT_BACKUP


@pytest.mark.parametrize(("end", "version"), [("true", "new"), ("false", "old"), ("kill -KILL $$", "old")])
def test_only_a_complete_update_stays(tmp_path: Path, end: str, version: str):
    part, backup, drop_in = (tmp_path / path for path in ("agent/part", "kept/agent.tar", "unit/update.conf"))
    part.parent.mkdir()
    part.write_text("old")
    (record := tmp_path / "record").write_text(f"old  {part}\n")
    files = f"{part.parent} {tmp_path}/missing"
    guard = with_variables(
        AGENT_BACKUP, agent_files=files, backup=str(backup), record=str(record), drop_in=str(drop_in)
    )
    script = f"sync() {{ :; }}; systemctl() {{ :; }}; maintenance='touch -- {tmp_path}/resumed'\n"
    script += f"{guard}printf new > {part}; echo 'new  {part}' >> {record}\n{end}"
    done = subprocess.run(["sh", "-ec", script], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.returncode == 0, done.stderr) == (version == "new", "")
    if done.returncode < 0:  # Pacemaker's next start
        subprocess.run(["sh", "-c", "sync() { :; }; " + drop_in.read_text().split("'")[1]], check=True)
    else:
        assert (tmp_path / "resumed").exists()
    assert (part.read_text(), backup.exists(), drop_in.exists()) == (version, False, False)
    assert record.read_text().endswith(f"{version}  {part}\n")
