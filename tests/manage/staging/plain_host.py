"""A staging host that is this machine, with a server of the test."""

import asyncio
import os
import subprocess
from collections.abc import Sequence

from tests.measure.heartbeat.server import Server
from tests.patience import HANGS_S
from tuchanka.base.errors import CommandFailed
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.runner import Completed


class PlainHost:
    """Runs commands as the account of the server, with further environment ``variables``."""

    def __init__(self, server: Server, **variables: str) -> None:
        self.name, self._server = "test1", server
        self._environment = {"PATH": f"{server.programs}:{os.defpath}", "PGUSER": "postgres", **variables}

    async def run(self, argv: Sequence[str], *, stdin: bytes = b"", **_: object) -> Completed:
        folder, account = self._server.folder, self._server.account
        words = [str(folder) if word == PG_SOCKETS else word for word in argv]
        options = {"capture_output": True, "timeout": HANGS_S, "cwd": folder, "env": self._environment}
        done = await asyncio.to_thread(subprocess.run, words, input=stdin, **options, **account)
        if done.returncode:
            raise CommandFailed(self.name, words[0], done.returncode, (done.stdout + done.stderr).decode())
        return Completed(0, done.stdout.decode(), "")
