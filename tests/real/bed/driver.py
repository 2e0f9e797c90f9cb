"""Drives a bed of servers, and the program that reaches them by SSH."""

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pexpect

from tests.conftest import ROOT
from tests.copies import Copy, compare_standby
from tests.long.lane import keep_logs_if_failing, locate_bed
from tests.patience import HANGS_S
from tests.real import forks
from tests.real.consent import run_consenting
from tests.real.lab import PROGRAM
from tests.real.network import confine, is_client
from tests.refusals import check_json_error
from tuchanka.machines.providers.machine import Executor
from tuchanka.machines.providers.paths import LabPaths

BED = (sys.executable, "-m", "tests.real.bed")
COMMAND_S = 3600
SERVERS = {"pair": "srv1:12 srv2:12", "trio": "db1 db2 db3 arbiter", "pat": "pat1 pat2 pat3"}
BAR = "nft 'table inet own { chain in { type filter hook input priority 0; tcp dport %d iif != lo %s drop; }; }'"
UNBAR = "nft delete table inet own"


@dataclass(frozen=True)
class Bed:
    name: str
    file: Path
    installed: str = ""
    """The stack whose packages new servers already have; without one, they are stock servers."""

    @property
    def nodes(self) -> list[str]:
        return [server.partition(":")[0] for server in SERVERS[self.name].split() if server != "arbiter"]

    @property
    def config(self) -> Path:
        return locate_bed(self.name) / "ssh_config"

    @property
    def own_programs(self) -> Path:
        """The directory that is first in the PATH of each command."""
        return self.file.parent / "bed-programs"

    @property
    def environment(self) -> dict[str, str]:
        own = {"BED": self.name, "INSTALLED": self.installed, "XDG_STATE_HOME": str(self.file.parent)}
        return {**os.environ, **own, "PATH": f"{self.own_programs}:{os.environ['PATH']}", "PGPASSWORD": "beats123"}

    def argv(self, *command: str | Path, inside: bool = True) -> list[str]:
        """Return the command in the servers' network, or else in one from which only SSH to the bastion leads out."""
        if command[: len(BED)] == BED:  # it makes the network, and contacts no server's address
            return [*map(str, command)]
        return confine(LabPaths(self.config.parent).namespace_file if inside else None, *command)

    def start(self, *command: str | Path, **options: Any) -> subprocess.Popen[str]:
        """Start a command in the servers' network, with the options of ``Popen``."""
        return subprocess.Popen(self.argv(*command), cwd=ROOT, text=True, **{"env": self.environment, **options})

    def start_tuchanka(self, *words: str, **options: Any) -> subprocess.Popen[str]:
        """Start the program; its progress can be read from ``stderr``."""
        pipes = {"stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE}
        return self.start(PROGRAM, "--topology", self.file, *words, **pipes, **options)

    def open_terminal(self, *command: str | Path) -> pexpect.spawn:
        """Start a command in the servers' network, at a terminal in the topology's directory."""
        options = {"cwd": self.file.parent, "env": self.environment, "encoding": "utf-8", "timeout": HANGS_S}
        return pexpect.spawn(self.argv(*command)[0], self.argv(*command)[1:], **options)

    def run(
        self, *argv: str | Path, check: bool = True, inside: bool = True, stdin: str = ""
    ) -> subprocess.CompletedProcess[str]:
        if argv == (*BED, "down"):
            keep_logs_if_failing(self.config.parent)
        if argv[: len(BED) + 1] == (*BED, "console"):  # a test may have hundreds of them
            done = forks.capture(
                self.argv(*argv), COMMAND_S, stdin, before=partial(forks.set_environment, self.environment)
            )
        else:
            done = subprocess.run(
                self.argv(*argv, inside=inside),
                env=self.environment,
                cwd=ROOT,
                input=stdin,
                capture_output=True,
                text=True,
                timeout=COMMAND_S,
                check=False,
            )
        assert "Traceback" not in done.stderr
        assert not (check and done.returncode), done.stdout + done.stderr
        return done

    def on(self, node: str, script: str) -> str:
        return self.run(*BED, "console", node, "sh", "-c", f"cd /; {script}").stdout

    def get_copy(self, node: str, port: int = 5432) -> Copy:
        return Copy(Console(self, node), port)

    def compare_standby(self, primary: str, standby: str, port: int = 5432, *, has_slots: bool = False) -> None:
        """Require that the standby, which listens on ``port``, is a true copy."""
        asyncio.run(compare_standby(self.get_copy(primary), self.get_copy(standby, port), has_slots=has_slots))

    def tuchanka(self, *words: str, check: bool = True, inside: bool = False) -> subprocess.CompletedProcess[str]:
        """Run the program. It has to manage with SSH alone, unless it is a client or is put ``inside``.

        Its losses are accepted, except for ``refuse``.
        """
        inside = inside or is_client(words)

        def run(given: Sequence[str]) -> subprocess.CompletedProcess[str]:
            return self.run(PROGRAM, "--topology", self.file, *given, check=False, inside=inside)

        done = run(words) if words[:1] == ("--json",) and not check else run_consenting(run, words)
        assert not (check and done.returncode), done.stdout + done.stderr
        return done

    def json(self, *words: str) -> Any:
        return json.loads(self.tuchanka(*words, "--json", check=False).stdout)

    def refuse(self, *words: str, code: str) -> str:
        """Run a command that has to fail with this error code, and return the message."""
        return check_json_error(self.tuchanka("--json", *words, check=False).stderr, code)

    def adopt(self) -> subprocess.CompletedProcess[str]:
        return self.tuchanka("adopt", "--ssh-config", str(self.config), *self.nodes, check=False)

    @contextmanager
    def meanwhile(self, node: str, do: str, undo: str) -> Iterator[None]:
        self.on(node, do)
        try:
            yield
        finally:
            self.on(node, undo)


class Console(Executor):
    """Runs commands in front of a bed's server. It blocks the event loop, and has the bed's time limit."""

    def __init__(self, bed: Bed, name: str) -> None:
        self.bed, self.name = bed, name

    async def command(self, argv: Sequence[str]) -> list[str]:
        return [*BED, "console", self.name, *argv]

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        command = await self.command(["runuser", "-u", user or "root", "--", "env", "-C", "/", *argv])
        done = self.bed.run(*command, check=False, stdin=stdin.decode())
        return done.returncode, done.stdout.encode(), done.stderr.encode()


def roles(bed: Bed) -> dict[str, str]:
    return {copy["node"]: copy["role"] for copy in bed.json("status")[0]["instances"][0]["copies"]}
