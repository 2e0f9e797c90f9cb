"""Commands without the lock share a login for a while; each still has its own keeper, and asks sudo again."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pexpect
import pytest

from tests.patience import HANGS_S, until
from tests.real.loopback import Sshd, sshd, write_ssh_config
from tuchanka.machines.login_reuse import locate_shared_socket, reuse_logins

pytestmark = [pytest.mark.lab, pytest.mark.apart]

COMMAND = """
import asyncio, sys
from tuchanka.machines import login_reuse
from tuchanka.machines.servers import server
login_reuse.IDLE_S = int(sys.argv[2])
with login_reuse.reuse_logins():
    asyncio.run(server("one", "one", sys.argv[1]).run(["sh", "-c", sys.argv[3]]))
"""
AT_TERMINAL = """
import asyncio, subprocess, sys
from tuchanka.machines.login_reuse import reuse_logins
from tuchanka.machines.servers import server
with reuse_logins():
    argv = asyncio.run(server("one", "one", sys.argv[1]).interactive_command(["sh", "-c", sys.argv[2]]))
    print("status", subprocess.call(argv, env={}))
"""
# The nearest process of sshd above the keeper serves the whole connection.
NOTE_CONNECTION = """
pid=$$; until ps -o comm= -p $pid | grep -q ^sshd; do pid=$(ps -o ppid= -p $pid | xargs); done; echo $pid >> /run/seen
"""
IDLE_S = 20


@pytest.fixture
def runtime(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        monkeypatch.setenv("XDG_RUNTIME_DIR", directory)
        yield Path(directory)


def start(folder: Path, script: str) -> subprocess.Popen[str]:
    argv = [sys.executable, "-c", COMMAND, folder / "config", str(IDLE_S), script]
    return subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def run(folder: Path, script: str) -> str:
    with start(folder, script) as command:
        return command.communicate(timeout=HANGS_S)[0]


def is_running(server: Sshd, pattern: str) -> bool:
    return bool(server.console(f"pgrep --full '{pattern}' || true"))


def test_a_login_serves_later_commands_and_then_ends(tmp_path: Path, runtime: Path) -> None:
    with sshd(tmp_path, "one", "") as server:
        write_ssh_config(tmp_path / "config", {"one": server})
        with start(tmp_path, f"{NOTE_CONNECTION}sleep 4321") as first:
            until(lambda: is_running(server, "^sleep 4321"), "the first command")
            assert run(tmp_path, NOTE_CONNECTION) == ""
            first.kill()
        until(lambda: not is_running(server, "[k]eeper|^sleep 4321"), "the end of the killed command")
        assert run(tmp_path, NOTE_CONNECTION) == ""
        seen = server.console("cat /run/seen").split()
        assert seen == seen[:1] * 3
        until(lambda: not [*runtime.iterdir()], "the end of the idle connection")

        assert run(tmp_path, "rm /etc/sudoers.d/admin") == ""
        assert "sudo is refused" in run(tmp_path, "true")
        server.power_off()
        assert "can't be reached by SSH" in run(tmp_path, "true")


def test_a_program_on_a_reused_login_has_the_terminal(tmp_path: Path, runtime: Path) -> None:
    script = 'trap "exit 7" INT; read -r line; echo "got $line on $(tty)"; while sleep 0.1; do :; done'
    with sshd(tmp_path, "one", "") as server:
        config = write_ssh_config(tmp_path / "config", {"one": server})
        assert run(tmp_path, "true") == ""
        assert [*runtime.iterdir()]
        with pexpect.spawn(sys.executable, ["-c", AT_TERMINAL, str(config), script], timeout=HANGS_S) as terminal:
            terminal.sendline("a word")
            terminal.expect("got a word on /dev/pts/")
            terminal.sendintr()
            terminal.expect("status 7")


def test_only_a_private_directory_gets_the_socket(runtime: Path) -> None:
    assert locate_shared_socket("user a") is None
    with reuse_logins():
        assert len({None, locate_shared_socket("user a"), locate_shared_socket("user b")}) == 3
        runtime.chmod(0o777)
        assert locate_shared_socket("user a") is None
        runtime.chmod(0o700)
        os.chown(runtime, 1, 1)
        assert locate_shared_socket("user a") is None
