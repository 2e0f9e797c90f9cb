"""A plain PostgreSQL server with a topology and a state folder, on which the real code plans and applies."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg
import pytest
import tomlkit

from tests.measure.heartbeat.server import Server, created, list_versions
from tests.patience import HANGS_S
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.quoting import identifier
from tuchanka.base.runner import Completed
from tuchanka.manage.apply.planning.databases import list_differences
from tuchanka.manage.apply.planning.model import Difference
from tuchanka.manage.databases.establishing import converge_primary, observe_instance
from tuchanka.manage.databases.logins import list_trials, try_logins
from tuchanka.manage.databases.model import Situation
from tuchanka.manage.databases.passwords import read_passwords
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.topology.instance import Instance
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

ON_EACH_VERSION = pytest.mark.parametrize("programs", list_versions(), ids=lambda path: path.parent.name)
SERVERS = {
    "name": "prod",
    "provider": "servers",
    "network": {"subnet": "10.77.0.0/24"},
    "witness": {"name": "qw", "address": "10.77.0.13", "site": "c"},
}
NODES = {"pg1": {"address": "10.77.0.11", "site": "a"}, "pg2": {"address": "10.77.0.12", "site": "b"}}


def declare(folder: Path = Path("/admin"), top: Mapping[str, Any] | None = None, **keys: Any) -> Topology:
    """Return a topology in ``folder`` whose instance ``shop`` has these keys."""
    document = {**SERVERS, **(top or {}), "clusters": {"prod": {"nodes": NODES, "instances": {"shop": keys}}}}
    return parse(tomlkit.dumps(document), str(folder / "my.toml"))


def find_shop(topology: Topology) -> Instance:
    return topology.clusters[0].instances[0]


@dataclass(frozen=True)
class PlainNode:
    """Runs a node's commands here, with the server's own programs, socket and port."""

    server: Server
    name: str = "pg1"

    async def run(self, argv: Sequence[str], **options: Any) -> Completed:
        places = {PG_SOCKETS: str(self.server.folder), "5432": str(self.server.port)}
        words = [
            str(self.server.programs / "psql") if word.endswith("/psql") else places.get(word, word) for word in argv
        ]
        return await ThisMachine(self.name).run(words, **options)


class Site:
    """``keys`` are those of the instance; a test changes them at will."""

    def __init__(self, server: Server, folder: Path) -> None:
        self.server, self.node, self.folder, self.state = server, PlainNode(server), folder, folder / "state"
        self.version = int(server.sql("show server_version_num")[0][0]) // 10000
        self.keys: dict[str, Any] = {"databases": {}, "roles": {}}

    @property
    def topology(self) -> Topology:
        return declare(self.folder, postgresql=self.version, **self.keys)

    def observe(self) -> Situation:
        return asyncio.run(observe_instance(self.node, self.topology, find_shop(self.topology), self.state))

    def plan(self) -> list[Difference]:
        return [*list_differences(self.observe())]

    def list_origins(self) -> set[tuple[str, str]]:
        return {(difference.subject, difference.origin) for difference in self.plan()}

    def apply(self, *, take_over: bool = False) -> None:
        subjects = [difference.subject for difference in self.plan() if difference.by_hand] if take_over else []
        topology = self.topology
        asyncio.run(converge_primary(self.node, topology, find_shop(topology), self.state, taken_over=subjects))

    def verify(self) -> dict[tuple[str, str], str]:
        """Return (role, database) → the problem of each login that ``apply`` tries; it is empty if there is none."""
        trials = [*list_trials(self.observe(), read_passwords(find_shop(self.topology)))]
        address = f"host=127.0.0.1 port={self.server.port}"
        failures = asyncio.run(try_logins(self.node, "", [(trial, address) for trial in trials]))
        return {(trial.role, trial.database): failures.get(trial, "") for trial in trials}

    def sql(self, *statements: str, database: str = "postgres", role: str = "") -> list[Any]:
        become = [f"set role {identifier(role)}"] if role else []
        return self.server.sql(*become, *statements, database=database)

    def connect(self, role: str, database: str, password: str = "") -> psycopg.Connection:
        password = password or read_passwords(find_shop(self.topology))[role]
        address = {"host": "127.0.0.1", "port": self.server.port, "connect_timeout": int(HANGS_S)}
        return psycopg.connect(**address, user=role, dbname=database, password=password, autocommit=True)

    def can_log_in(self, role: str, database: str, password: str = "") -> bool:
        try:
            with closing(self.connect(role, database, password)):
                return True
        except psycopg.OperationalError:
            return False


@contextmanager
def open_site(programs: Path, folder: Path) -> Iterator[Site]:
    with created(programs) as server:
        yield Site(server, folder)
