"""Commands reach a server whatever its shell, sudo and sshd add to a login, or the error names the cause."""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from tests.patience import HANGS_S, until
from tests.real.loopback import EXAMPLE, Sshd, sshd, write_ssh_config
from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.files import File
from tuchanka.base.runner import ENVIRONMENT
from tuchanka.base.sections import read_sections, side_by_side
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.asking import ask
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.machines.servers import LOGIN_S, Server, server
from tuchanka.machines.slowness import wait_for_slow_machines
from tuchanka.migrations.servers.r02_directories import find_migration
from tuchanka.topology.load import load

pytestmark = [pytest.mark.lab, pytest.mark.apart]

LIVED_IN = (Path(__file__).parent / "bed/lived-in/ssh.sh").read_text()
SUDOERS, SSHD = "/etc/sudoers.d/test", "/etc/ssh/sshd_config.d/test.conf"
CONDITIONS = {
    "stock": "",
    "greeting": "echo 'echo Good morning; printf unfinished; echo mail >&2' > /home/admin/.bashrc",
    "requiretty": f"echo 'Defaults requiretty, !use_pty' > {SUDOERS}",
    "one session": f"echo MaxSessions 1 > {SSHD}",
    "full tmp": "mount -o remount,noexec /tmp; ! cat /dev/zero > /tmp/full",
    "all with bash": f"hostname pg1; {LIVED_IN}",
    "all with tcsh": LIVED_IN,
}
COVERED = ("stock", "greeting", "requiretty", "one session")
"""Other cases include these conditions; alone they only show which of them has failed."""
WORDS = ["a b", "'", '"$HOME"', "*", "", "\\", "\\\\n", "line\nbreak", "wow!x", "%s", "ü", "`id`"]


@contextmanager
def reached(folder: Path, setup: str) -> Iterator[tuple[Server, Sshd]]:
    with sshd(folder, "one", setup) as running:
        config = write_ssh_config(folder / "ssh_config", {"one": running}, LOGIN_S)
        config.write_text(f"IdentityAgent ${{PYTEST_VERSION}}/no-agent\n{config.read_text()}")  # any variable
        node = server("one", "one", str(config))
        node._login_s = int(HANGS_S)
        try:
            yield node, running
        finally:
            asyncio.run(node.disconnect())


async def check_commands(node: Server) -> None:
    done = await node.run(["printf", "%s|", *WORDS])
    assert (done.stdout, done.stderr) == ("".join(f"{word}|" for word in WORDS), "")
    done = await node.run(["sh", "-c", "id -un; umask; echo $LANG$LC_ALL; echo no >&2; exit 3"], check=False)
    assert (done.status, done.stdout, done.stderr) == (3, "root\n0022\nC.UTF-8\n", "no\n")
    binary = bytes(range(256)) * 4000
    assert await node.execute(["cat"], binary, None, HANGS_S) == (0, binary, b"")
    await node.put({"/etc/made/below/file": File("text")})
    assert (await node.run(["cat", "/etc/made/below/file"], user="daemon")).stdout == "text"
    shown = await node.run(["sh"], stdin=side_by_side({"tty": "true < /dev/tty || echo none"}).encode())
    assert read_sections(shown.stdout) == {"tty": "none"}
    # Each waits for the other, so they end only if they run at the same time.
    meet = 'touch "/run/$0"; until [ -e "/run/$1" ]; do sleep 0.05; done'
    await together(node.run(["sh", "-c", meet, "a", "b"]), node.run(["sh", "-c", meet, "b", "a"]))
    await node.run(["sh", "-c", "setsid sleep 4320 < /dev/null > /dev/null 2>&1 &"])
    await node.run(["pgrep", "--full", "^sleep 4320"])
    with pytest.raises(DeadlineExceeded):
        await node.run(["sleep", "4321"], timeout=0.5)


@pytest.mark.parametrize(
    "condition", [pytest.param(name, marks=pytest.mark.long) if name in COVERED else name for name in CONDITIONS]
)
def test_commands_and_their_output_pass_unchanged(
    tmp_path: Path, condition: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    terminal = SimpleNamespace(isatty=lambda: True)  # the administrator's, which a program on pipes must not get
    monkeypatch.setattr(
        "tuchanka.machines.ssh.sys", SimpleNamespace(stdin=terminal, stdout=terminal, executable=sys.executable)
    )
    with reached(tmp_path, CONDITIONS[condition]) as (node, running):
        argv = asyncio.run(node.command(["sh", "-c", 'read -r line; echo "$line"; read -r line; printf end; exit 4']))
        pipe = subprocess.PIPE
        with subprocess.Popen(argv, stdin=pipe, stdout=pipe, stderr=pipe, env=ENVIRONMENT, bufsize=0) as session:
            assert session.stdin
            assert session.stdout
            session.stdin.write(b"first\n")
            assert session.stdout.readline() == b"first\n"
            asyncio.run(check_commands(node))
            assert session.communicate(b"second\n", timeout=HANGS_S) == (b"end", b"")
            assert session.returncode == 4
        until(lambda: not running.console("pgrep --full '^sleep 4321' || true"), "the end of the command")
        asyncio.run(node.disconnect())
        until(lambda: not running.console("pgrep --full '[k]eeper' || true"), "the end of the keeper")


GERMAN = "echo LANGUAGE=de >> /etc/environment; echo LC_ALL=C.UTF-8 >> /etc/environment"


@pytest.mark.parametrize(
    ("setup", "words"),
    [
        (f"{GERMAN}; echo 'admin ALL=(ALL) ALL' > /etc/sudoers.d/admin", "a password is required.*NOPASSWD"),
        ("rm /usr/bin/sudo", "sudo is not installed"),
        ("usermod --shell /usr/sbin/nologin admin", "runs no command: This account is currently not available"),
        (f"echo ForceCommand echo Use the portal > {SSHD}", "runs no command: Use the portal.*ForceCommand"),
        (f"echo MaxSessions 0 > {SSHD}", "set MaxSessions"),
    ],
)
def test_a_login_that_cannot_work_names_its_cause(tmp_path: Path, setup: str, words: str) -> None:
    with reached(tmp_path, setup) as (node, _), pytest.raises(MachineError, match=words):
        asyncio.run(node.run(["true"]))


def test_directories_of_a_strict_umask_are_opened_and_those_of_secrets_stay_closed(tmp_path: Path) -> None:
    closed = "/etc/tuchanka /usr/lib/tuchanka /etc/tuchanka/fencing"
    with reached(tmp_path, f"umask 077; mkdir -p {closed}") as (node, running):
        lab: Any = SimpleNamespace(topology=load(EXAMPLE), machine=lambda _: node)
        migration = asyncio.run(find_migration(lab, lab.topology.clusters[0]))
        asyncio.run(migration.run(lab, AsyncMock(), Silent()))
        assert running.console(f"stat --format=%a {closed}").split() == ["755", "755", "700"]
        assert not asyncio.run(find_migration(lab, lab.topology.clusters[0]))


def test_a_slow_server_is_waited_for_and_a_lost_server_is_not(tmp_path: Path) -> None:
    """The login and the check each end only after the command has said that it waits."""
    gate = "until [ -e /run/{} ]; do sleep 0.1; done"
    told: list[str] = []
    with reached(tmp_path, f"echo '{gate.format('login')}' > /home/admin/.bashrc") as (node, running):

        def open_gate(line: str) -> None:
            told.append(line.rsplit(maxsplit=1)[-1])
            running.console(f"touch /run/{told[-1]}")

        stretches, node._login_s = [int(HANGS_S)], 1
        asyncio.run(node._connection.master().ready())
        with wait_for_slow_machines(stretches, open_gate):
            asyncio.run(node.log_in())
        with wait_for_slow_machines(stretches, open_gate):
            assert asyncio.run(ask(node, f"{gate.format('checks')}; echo done", timeout=1)).stdout == "done\n"
        running.console("kill -STOP $(pgrep '^sshd')")
        with wait_for_slow_machines(stretches, open_gate):
            with pytest.raises(MachineError, match="connection was lost"):
                asyncio.run(ask(node, "true", timeout=HANGS_S))
            running.power_off()
            with pytest.raises(MachineError, match="can't be reached"):
                asyncio.run(ask(node, "true", timeout=1))
    assert told == ["login", "checks"]
