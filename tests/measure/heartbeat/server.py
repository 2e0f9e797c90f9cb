"""A throwaway PostgreSQL for tests: in a temporary folder, on a free port of 127.0.0.1, never as root."""

import contextlib
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psycopg
from psycopg.types.string import TextLoader

from tests.patience import HANGS_S, state_of, until
from tests.ports import reserve_port
from tuchanka.measure.heartbeat.config import ranges_query
from tuchanka.services.heartbeat import CREATE_TABLE, DATABASE, grants

PASSWORD = "not-for-the-log-5f1c"
USER = "heartbeat"


def binaries() -> Path | None:
    """Return the folder with ``initdb`` and ``postgres``, of the newest version; None where they can't be used."""
    try:
        pwd.getpwnam("postgres")
    except KeyError:
        if os.geteuid() == 0:
            return None
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/postgres"), key=lambda path: int(path.parts[-3]))
    if found:
        return found[-1].parent
    on_path = shutil.which("postgres")
    return Path(on_path).parent if on_path else None


def list_versions() -> list[Path]:
    """Return ``binaries``, and the directories of further versions that ``MORE_POSTGRESQL`` lists like ``PATH``."""
    newest, more = binaries(), os.environ.get("MORE_POSTGRESQL", "").split(":")
    return [newest, *map(Path, filter(None, more))] if newest else []


class Server:
    """One server. ``freeze``, ``thaw`` and ``crash`` touch only processes that it started."""

    def __init__(self, folder: Path, programs: Path) -> None:
        self.data = folder / "data"
        self.folder = folder
        self.programs = programs
        self.port = reserve_port()
        self.process: subprocess.Popen[bytes] | None = None
        self.account: dict[str, Any] = {}
        if os.geteuid() == 0:
            entry = pwd.getpwnam("postgres")
            os.chown(folder, entry.pw_uid, entry.pw_gid)
            self.account = {"user": entry.pw_uid, "group": entry.pw_gid, "extra_groups": []}

    def create(self) -> None:
        subprocess.run(
            [
                *(self.programs / "initdb", "-D", self.data, "-U", "postgres", "-N", "-E", "UTF8", "--locale=C"),
                *("--auth-local=trust", "--auth-host=scram-sha-256"),
            ],
            check=True,
            capture_output=True,
            timeout=HANGS_S,
            cwd=self.folder,
            **self.account,
        )
        self.start()
        self.sql(
            f"CREATE ROLE {USER} LOGIN PASSWORD '{PASSWORD}'", f"CREATE DATABASE {DATABASE}", database="postgres"
        )
        self.sql(CREATE_TABLE, *grants(USER))

    def start(self) -> None:
        self.launch()
        end = time.monotonic() + HANGS_S
        while True:
            try:
                self.sql("SELECT 1", database="postgres")
            except psycopg.OperationalError:
                assert time.monotonic() < end, (self.folder / "log").read_text()
                time.sleep(0.1)
            else:
                return

    def launch(self) -> None:
        """Start it without waiting until it serves."""
        with (self.folder / "log").open("ab") as log:
            self.process = subprocess.Popen(
                [
                    *(self.programs / "postgres", "-D", self.data, "-p", str(self.port), "-k", self.folder),
                    *("-c", "listen_addresses=127.0.0.1", "-c", "fsync=off", "-c", "max_connections=60"),
                ],
                stdout=subprocess.DEVNULL,
                stderr=log,
                cwd=self.folder,
                **self.account,
            )

    def sql(self, *statements: str, database: str = DATABASE) -> list[Any]:
        there = {"host": str(self.folder), "port": self.port, "user": "postgres", "dbname": database}
        limits = {"connect_timeout": int(HANGS_S), "options": f"-c statement_timeout={HANGS_S:.0f}s"}
        with contextlib.closing(psycopg.connect(**there, **limits, autocommit=True)) as connection:
            connection.adapters.register_loader("json", TextLoader)  # as psql shows it
            cursor = connection.cursor()
            for statement in statements:
                cursor.execute(statement)
            return cursor.fetchall() if cursor.description is not None else []

    def found(self, run: str) -> set[int]:
        return {seq for first, last in self.sql(ranges_query(run)) for seq in range(first, last + 1)}

    def freeze(self) -> None:
        self._signal(signal.SIGSTOP)

    def thaw(self) -> None:
        self._signal(signal.SIGCONT)

    def crash(self) -> None:
        self._signal(signal.SIGKILL)
        assert self.process is not None
        self.process.wait(timeout=HANGS_S)

    def stop(self) -> None:
        if self.process is None or self.process.poll() is not None:
            return
        self.thaw()
        self.process.send_signal(signal.SIGQUIT)
        try:
            self.process.wait(timeout=HANGS_S)
        except subprocess.TimeoutExpired:
            self.crash()

    def _signal(self, number: signal.Signals) -> None:
        assert self.process is not None
        pid = self.process.pid
        # Stopped first: a backend that it made after its children were listed would go on answering.
        os.kill(pid, signal.SIGSTOP)
        until(lambda: state_of(pid) in {"T", "Z"}, "the server's stop")
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        for each in [*map(int, children), pid]:
            with contextlib.suppress(ProcessLookupError):
                os.kill(each, number)


@contextlib.contextmanager
def created(programs: Path) -> Iterator[Server]:
    """Have a new server run, and stop whatever of it runs in the end."""
    # Not below pytest's folder, which only its owner can enter: the server runs as another user.
    with tempfile.TemporaryDirectory(prefix="tuchanka-pg-") as folder:
        server = Server(Path(folder), programs)
        try:
            server.create()
            yield server
        finally:
            server.stop()
