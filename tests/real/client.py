"""A client that writes while a database moves, and counts what was acknowledged."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.real.lab import RealLab

DATABASE, USER, PASSWORD = "shop", "app", "app-secret"


def make_database(lab: RealLab, node: str, contents: str) -> None:
    """Make the client's role and database, with these contents, on the node of a primary."""
    lab.sql(node, f"create role {USER} login password '{PASSWORD}'")
    lab.sql(node, f"create database {DATABASE} owner {USER}")
    lab.sql(node, f"{contents}; grant create on schema public to {USER}", database=DATABASE)


class Client:
    """It writes through the addresses that it was told, in turn."""

    def __init__(self, lab: RealLab, hosts: list[str], wal_bytes: int = 0, **options: int) -> None:
        self.lab = lab
        self.told: dict[str, Any] = {}
        writer = lab.argv_inside(sys.executable, str(Path(__file__).with_name("writer.py")))
        self.process = subprocess.Popen(writer, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self.process.stdin is not None
        settings = {"hosts": hosts, "port": 5432, "user": USER, "password": PASSWORD, "dbname": DATABASE}
        self.process.stdin.write(json.dumps(settings | options | {"wal_bytes": wal_bytes}) + "\n")
        self.process.stdin.flush()
        assert self.line() == "ready"

    def line(self) -> Any:
        assert self.process.stdout is not None
        return json.loads(self.process.stdout.readline())

    def lost(self, node: str, *, least: int = 101) -> set[int]:
        """End the client; return what was acknowledged and is not on the node that serves its database."""
        self.process.terminate()
        told = self.told = self.line()
        assert len(told["acknowledged"]) >= least
        sys.stdout.write(f"longest without an acknowledgement: {told['longest_s']:.2f} s\n")
        kept = self.lab.sql(node, "select seq from written", database=DATABASE)
        return set(told["acknowledged"]) - set(map(int, kept.split()))


@contextmanager
def client(lab: RealLab, hosts: list[str], wal_bytes: int = 0, **options: int) -> Iterator[Client]:
    """Let a client write until the end, with so many more bytes of WAL in each commit, and libpq's options."""
    made = Client(lab, hosts, wal_bytes, **options)
    try:
        yield made
    finally:
        made.process.kill()
        made.process.communicate()
