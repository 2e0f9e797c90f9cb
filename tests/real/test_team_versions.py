"""One administrator has the last release, and another has this version. Needs git and the network."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tests.real.loopback import sshds
from tests.real.test_old_labs import PREVIOUS_RELEASE, install
from tests.real.test_team import ALL, TEXT, Administrator, log_on, state_on
from tests.topologies import omit_weak_keys

pytestmark = [pytest.mark.lab, pytest.mark.long]


def test_the_last_release_works_until_this_version_records_a_change(tmp_path: Path) -> None:
    python = install(PREVIOUS_RELEASE, tmp_path).with_name("python")
    with sshds(tmp_path, ALL) as servers:
        ann, bob = (Administrator(tmp_path / name, servers, omit_weak_keys(TEXT)) for name in ("ann", "bob"))

        def run_release(lines: str) -> subprocess.CompletedProcess[str]:
            return subprocess.run(
                [python, "-m", "tests.real.administrator", ann.file],
                input=lines,
                cwd=tmp_path / "clone",
                env=ann.environment,
                capture_output=True,
                text=True,
                timeout=HANGS_S,
                check=False,
            )

        run_release("deploy\nchange first\n").check_returncode()
        deployed = state_on(servers["pg1"])
        for administrator in (ann, bob):
            assert "first" in administrator.tuchanka("--topology", administrator.file, "plan", "--log").stdout
            administrator.do("run pg1 true")
        assert state_on(servers["pg1"]) == deployed

        # The release must not take a copy without secrets for the whole state.
        shutil.rmtree(ann.home / "state")
        assert "first" in ann.tuchanka("--topology", ann.file, "plan", "--log").stdout
        run_release("change second\n").check_returncode()
        bob.do("change third")
        migrated = state_on(servers["pg1"])
        assert "upgrade tuchanka on this computer" in run_release("change fourth\n").stderr
        assert state_on(servers["pg1"]) == migrated
        assert migrated["secrets/secrets.json"] == deployed["secrets/secrets.json"]
        ann.do("change fifth")
        assert log_on(servers["pg2"]) == ["first", "second", "third", "fifth"]
