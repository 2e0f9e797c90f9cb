"""A PostgreSQL server that archives by the real pgBackRest, with the rendered files, all in a temporary directory."""

import asyncio
import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import Server, binaries
from tests.patience import HANGS_S, until
from tests.ports import reserve_port
from tuchanka.base.files import File
from tuchanka.base.instance_paths import FETCH
from tuchanka.base.runner import Completed
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.secrets import authority_files, certificate_files
from tuchanka.node.archive import contents, paths, pgbackrest
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.services.archive.repository import mark_command
from tuchanka.services.archive.service import archive_of, secrets_conf
from tuchanka.services.base import TLS_KEY
from tuchanka.topology.load import parse

STANZA = "shop"
SERVERS = (Path(__file__).parents[3] / "tests/servers.toml").read_text(encoding="utf-8")
HOST = '[services.vault]\naddress = "10.77.0.14"\nsite = "dc3"\nruns = ["repository"]\n'
SERVER_CONF = """
archive_mode = on
archive_command = 'env {environment} {push} shop %p'
restore_command = 'env {environment} {fetch} shop %f %p'
wal_keep_size = 1GB
"""
NEEDS_PGBACKREST = pytest.mark.skipif(
    os.geteuid() != 0 or not shutil.which("pgbackrest") or not binaries(), reason="needs root, pgBackRest, PostgreSQL"
)


class Archived:
    """The node ``pg1`` of a topology whose archive is in a directory, or on a repository host at 127.0.0.1."""

    name = "pg1"

    def __init__(self, folder: Path, keys: str, *, on_host: bool) -> None:
        self.folder = folder
        self.repository_server: subprocess.Popen[bytes] | None = None
        self.server = Server(folder, binaries() or Path())
        self.host_port = reserve_port()
        place = f'{HOST}[archive]\nhost = "vault:{self.host_port}"' if on_host else "[archive]"
        text = f'{SERVERS}{place}\ndirectory = "/mnt/archive"\npassphrase_file = "none"\n{keys}'
        self.topology = parse(text, "plain.toml")
        self.mount_point, self.run_folder = folder / "mnt/archive", folder / "run"
        self.path = self.mount_point / "prod"
        self.environment = {
            "PATH": os.environ["PATH"],
            "PGBACKREST_CONFIG": str(self.local("pg1", paths.CONF)),
            "PGBACKREST_CONFIG_INCLUDE_PATH": str(self.local("pg1", paths.SECRETS).parent),
            "PGBACKREST_LOCK_PATH": str(folder / "locks"),
            "ARCHIVE_CONF": str(self.local("pg1", paths.SETTINGS)),
            "ARCHIVE_RUN": str(self.run_folder),
        }

    def local(self, machine: str, path: str) -> Path:
        return self.folder / machine / path.lstrip("/")

    def localize(self, machine: str, text: str) -> str:
        """Return a machine's file or command with the paths, the port and the addresses that it has here."""
        text = text.replace("=/tmp/pgbackrest", f"={self.folder}/host-locks")
        text = text.replace("host-config=/etc/tuchanka", "host-config=@vault").replace(
            "CONFIG=/etc/tuchanka", "CONFIG=@vault"
        )
        text = re.sub(r"(?<!\w)/mnt/archive", str(self.mount_point), text)
        text = re.sub(
            r"/etc/(tuchanka|pgbackrest)|/usr/lib/tuchanka", lambda found: str(self.local(machine, found[0])), text
        )
        text = text.replace("@vault", str(self.local("vault", "/etc/tuchanka")))
        text = text.replace("/var/lib/postgresql/17/shop", str(self.server.data))
        text = text.replace("pg1-port=5432", f"pg1-port={self.server.port}")
        text = text.replace("/run/postgresql", str(self.folder))
        return text.replace("=10.77.0.14", "=localhost").replace(
            "tls-server-address=*", "tls-server-address=localhost"
        )

    def install(self) -> None:
        archive, state = archive_of(self.topology), StateFolder(self.folder / "state")
        state.path.mkdir()
        for machine in ("pg1", *(["vault"] if archive.host else [])):
            files = machine_files(self.topology, machine) | secrets_conf(passphrase="only here")
            files = {path: file for path, file in files.items() if re.search(r"pgbackrest|archive.*conf", path)}
            if archive.host:
                known_as = self.topology.machine(machine)
                if machine == "vault":
                    known_as = type(known_as)("localhost", known_as.address, "dc3", ())  # type: ignore[arg-type]
                files |= certificate_files(state, self.topology, known_as) | authority_files(state, self.topology)
            for path, file in files.items():
                self._write(machine, path, file)
        self.run_folder.mkdir()
        self.path.mkdir(parents=True)
        subprocess.run(["chown", "-R", "postgres:", self.folder], check=True)
        subprocess.run([self.localize("pg1", word) for word in mark_command(archive)], check=True)

    async def put(self, files: Mapping[str, File]) -> None:
        for path, file in files.items():
            self._write("pg1", path, file)

    def _write(self, machine: str, path: str, file: File) -> None:
        target = self.local(machine, path)
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_text(self.localize(machine, file.content) if path.endswith(".conf") else file.content)
        target.chmod(0o600 if path == TLS_KEY else file.mode)

    def create(self, segment_mib: int) -> None:
        """Make the server and the stanza, and start archiving."""
        initdb = [
            self.server.programs / "initdb",
            "-D",
            self.server.data,
            "-N",
            "-EUTF8",
            "--locale=C",
            f"--wal-segsize={segment_mib}",
        ]
        subprocess.run(initdb, check=True, capture_output=True, cwd=self.folder, **self.server.account)
        environment = " ".join(f"{name}={value}" for name, value in self.environment.items() if name != "PATH")
        programs = {"push": self.local("pg1", paths.PUSH), "fetch": self.local("pg1", FETCH)}
        with (self.server.data / "postgresql.conf").open("a") as conf:
            conf.write(SERVER_CONF.format(environment=environment, **programs))
        self.server.start()
        self.pgbackrest("stanza-create")

    def start_repository_server(self, program: str = "pgbackrest") -> None:
        config = f"--config={self.local('vault', paths.REPOSITORY_CONF)}"
        environment = {"PATH": os.environ["PATH"]}
        self.repository_server = subprocess.Popen(
            [program, config, "server"], env=environment, cwd="/", start_new_session=True, **self.server.account
        )

        def listens() -> bool:
            with socket.socket() as client:
                return client.connect_ex(("127.0.0.1", self.host_port)) == 0

        until(listens, "the start of the repository's server")

    def signal_repository_server(self, number: signal.Signals) -> None:
        if self.repository_server:
            os.killpg(self.repository_server.pid, number)
            if number == signal.SIGKILL:
                self.repository_server.wait()
                self.repository_server = None

    async def command(self, argv: Sequence[str]) -> list[str]:
        return list(argv)

    async def run(
        self,
        argv: Sequence[str],
        *,
        stdin: bytes = b"",
        user: str | None = None,
        timeout: float = 0,
        check: bool = True,
    ) -> Completed:
        """Run a command as postgres on the node; see ``Runner``."""
        del user, timeout
        environment = (f"{name}={value}" for name, value in self.environment.items())
        whole = ["env", *environment, *(self.localize("pg1", word) for word in argv)]
        return await ThisMachine(self.name).run(whole, stdin=stdin, user="postgres", timeout=HANGS_S, check=check)

    def pgbackrest(self, *words: str) -> str:
        return asyncio.run(self.run(pgbackrest.command(STANZA, *words), user="postgres")).stdout

    def probe(self) -> str:
        return asyncio.run(self.run(contents.probe_command(STANZA), user="postgres", check=False)).stderr

    def change_setting(self, name: str, value: object) -> None:
        """Change a setting of pgbackrest-push."""
        with self.local("pg1", paths.SETTINGS).open("a") as conf:
            conf.write(f"{name}={value}\n")

    def sql(self, *statements: str) -> list[tuple[object, ...]]:
        return self.server.sql(*statements, database="postgres")

    def write_files(self, count: int) -> list[str]:
        """Fill and end so many WAL files, and return their names."""
        message = "select pg_logical_emit_message(true, '', md5(random()::text))"
        return [str(self.sql(message, "select pg_walfile_name(pg_switch_wal() - 1)")[0][0]) for _ in range(count)]

    def with_status(self, status: str) -> set[str]:
        """Return the WAL files that are ``ready`` for the archive, or ``done``."""
        return {file.stem for file in (self.server.data / "pg_wal/archive_status").glob(f"{'?' * 24}.{status}")}

    def archived(self) -> set[str]:
        return {file.name[:24] for file in self.path.glob("archive/*/*/*/*.zst")}

    def wait_for_archive(self) -> None:
        """Wait until no file waits, and wake the archiver as the keeper does."""
        until(lambda: self.sql("select pg_reload_conf()") and not self.with_status("ready"), "an empty queue")

    def pushers(self) -> list[int]:
        """Return the processes that name the spool: pgBackRest's, and their watcher."""
        found = subprocess.run(["pgrep", "-f", f"{self.run_folder}/shop.spool"], capture_output=True, check=False)
        return [*map(int, found.stdout.split())]


@contextlib.contextmanager
def archived(keys: str = "", *, on_host: bool = False, segment_mib: int = 1) -> Iterator[Archived]:
    """Give a running server with an archive that has these further keys."""
    with tempfile.TemporaryDirectory(prefix="tuchanka-archive-") as folder:
        # The host's pgBackRest may be older than a node's, and then lacks block-incremental backups.
        node = Archived(Path(folder), f"block_incremental = false\n{keys}", on_host=on_host)
        try:
            node.install()
            node.change_setting("BREAKER_S", 0.2)
            if on_host:
                node.start_repository_server()
            node.create(segment_mib)
            yield node
        finally:
            node.server.stop()
            until(lambda: not node.pushers(), "the end of the pushes")
            node.signal_repository_server(signal.SIGKILL)
