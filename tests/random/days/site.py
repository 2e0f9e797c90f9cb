"""Where a bad day takes place: the recommended pair with an archive, a failover slot, a tablespace and a replica."""

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from tests.random.days.commands import Interruption, Outcome, arrange_interruption, keep_off, run_command
from tests.random.days.workload import SCHEMA
from tests.real.lab import CLUSTER, INSTANCE, NODES, wait_for
from tests.real.pairs import EXAMPLE
from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.manage.lint import replicas
from tuchanka.node.pair.settings import PairFiles
from tuchanka.topology.types import Topology

REPLICA, TABLESPACE = "reports", "/var/lib/postgresql/space"
SETTINGS = 'settings = { shared_buffers = "2MB", jit = "off", max_prepared_transactions = 20 }\n'
REPLICA_TABLE = f"""\
[clusters.{CLUSTER}.replicas.{REPLICA}]
address = "192.168.89.21"
site = "dc3"
"""
CREATE_SLOT = """select from pg_create_logical_replication_slot('consumer', 'pgoutput', failover => true)
 where not exists (select from pg_replication_slots where slot_name = 'consumer')"""
DROP_LOST_SLOT = """select pg_drop_replication_slot(slot_name) from pg_replication_slots
 where slot_name = 'consumer' and invalidation_reason is not null"""
CONSUME = "select pg_log_standby_snapshot(), pg_replication_slot_advance('consumer', pg_current_wal_flush_lsn())"


def render_pair(version: int) -> str:
    """Return the topology without its archive; it lacks what this version of PostgreSQL cannot have."""
    replica = REPLICA_TABLE if version >= replicas.LEAST_VERSION else ""
    return f"{EXAMPLE}postgresql = {version}\n{SETTINGS}{replica}"


def wait_briefly(question: Callable[[], object], polls: int, pause_s: float = 0.5) -> bool:
    """Say whether the answer becomes true within so many polls."""
    for _ in range(polls):
        if question():
            return True
        time.sleep(pause_s)
    return False


class Site(ABC):
    """No command can power on the nodes that are ``away``."""

    is_reused = False
    """Whether a day has to leave the pair synchronous for the next day."""

    def __init__(self, lab: Path, topology: Topology, *preparations: Callable[[], None]) -> None:
        self.lab, self.topology, self.preparations = lab, topology, preparations
        self.instance = topology.cluster(CLUSTER).instance(INSTANCE)
        self.has_replica = bool(topology.cluster(CLUSTER).replicas)
        self.copies = (*NODES, REPLICA) if self.has_replica else NODES
        """The machines that have a copy of the data."""
        self.away: set[str] = set()

    @abstractmethod
    def machine(self, name: str) -> Any:
        """Return a machine as its provider has it."""

    @abstractmethod
    def settle(self) -> None:
        """Give Pacemaker the time for a failover."""

    @abstractmethod
    def pass_time(self) -> None:
        """Let the nodes do what they do without an administrator."""

    @abstractmethod
    def switch_archive(self, *, is_on: bool) -> None:
        """Begin or end an outage of the archive."""

    @abstractmethod
    def has_clients(self, node: str) -> bool:
        """Say whether the node has the VIP, or was started with --standalone."""

    @abstractmethod
    def record(self, text: str) -> None:
        """Add to the log."""

    @abstractmethod
    def read_log(self) -> str:
        """Return what may explain a failure."""

    def tuchanka(self, *words: str, interruption: Interruption | None = None) -> Outcome:
        preparations = [*self.preparations, partial(keep_off, type(self.machine(NODES[0])), self.away)]
        preparations += [partial(arrange_interruption, interruption)] if interruption else []
        self.record(f"$ tuchanka {' '.join(words)}")
        outcome = run_command(self.lab, words, preparations)
        self.record(outcome.output)
        return outcome

    def require(self, *words: str) -> None:
        """Run a command that has to succeed."""
        outcome = self.tuchanka(*words)
        assert not outcome.status, outcome.output

    def power_on(self, name: str) -> None:
        asyncio.run(self.machine(name).power_on())
        asyncio.run(self.machine(name).wait_ready())

    def power_off(self, name: str) -> None:
        asyncio.run(self.machine(name).power_off())

    def list_running(self) -> list[str]:
        """Return the nodes that have power."""
        return [node for node in NODES if asyncio.run(self.machine(node).power_state()) == "on"]

    def run(self, name: str, script: str) -> str:
        """Return the output of root's script, which has to succeed."""
        return asyncio.run(self.machine(name).run(["sh", "-ec", script], timeout=300)).stdout.strip()

    def attempt(self, name: str, *argv: str, user: str | None = None) -> str | None:
        """Return the output of a program, or ``None`` if it fails, or if its machine is off."""
        try:
            done = asyncio.run(self.machine(name).run(argv, user=user, check=False))
        except MachineError, DeadlineExceeded:
            return None
        if done.status and done.stderr:
            self.record(f"{name} {argv[0]}: {done.stderr}")
        return None if done.status else done.stdout.strip()

    def read_file(self, name: str, path: str) -> str:
        return self.attempt(name, "cat", path) or ""

    def holds(self, name: str, condition: str) -> bool:
        return self.attempt(name, "sh", "-c", condition) is not None

    def ask(self, name: str, *statements: str) -> str | None:
        """Return what the superuser's statements give, like ``attempt``."""
        psql = [f"{self.instance.paths.programs}/psql", "-XAtq", "--set=ON_ERROR_STOP=1"]
        return self.attempt(name, *psql, *(f"--command={text}" for text in statements), user="postgres")

    def find_primary(self) -> str:
        """Return the node at which clients can write, if any."""
        meant = filter(self.has_clients, NODES)
        return next((node for node in meant if self.ask(node, "select pg_is_in_recovery()") == "f"), "")

    def list_followers(self, primary: str, end: str = "0/1") -> list[str]:
        """Return the machines that stream from the primary, and have its WAL up to an LSN."""
        query = "select application_name from pg_stat_replication where state = 'streaming' and flush_lsn"
        return (self.ask(primary, f"{query} >= '{end}'") or "").replace("replica_on_", "").split()

    def is_synchronous(self) -> bool:
        """Say whether either node could go on without the other node."""
        reports = (self.read_file(node, PairFiles(INSTANCE).report) for node in NODES)
        if not (all('"ticket": true' in report for report in reports) and (primary := self.find_primary())):
            return False
        (standby,) = {*NODES} - {primary}
        score = f"crm_attribute --quiet --lifetime=forever --node={standby} --name=master-{INSTANCE} --query"
        return self.holds(primary, f"{score} | grep -qx 1000") and standby in self.list_followers(primary)

    def run_archive_keepers(self) -> None:
        for node in NODES:
            self.attempt(node, "systemctl", "start", f"archive-keeper-{INSTANCE}.service")

    def create_objects(self) -> None:
        """Create the tablespace, the workload's tables, the slot, and a backup."""
        for name in self.copies:
            self.run(name, f"install -d -m 700 -o postgres -g postgres {TABLESPACE}; sync -f {TABLESPACE}")
        assert self.ask(self.find_primary(), f"create tablespace space location '{TABLESPACE}'", *SCHEMA) is not None
        self.create_slot()
        self.run_archive_keepers()

    def create_slot(self) -> None:
        if not self.instance.failover_slots:
            return
        primary = self.find_primary()
        for node in NODES:
            self.ask(node, DROP_LOST_SLOT)
        assert self.ask(primary, CREATE_SLOT) is not None
        query = "select 1 from pg_replication_slots where slot_name = 'consumer' and not temporary"

        def is_synchronised() -> bool:
            return bool(self.ask(primary, CONSUME)) and all(self.ask(node, query) for node in NODES)

        wait_for(is_synchronised, "the standby's copy of the slot", every=1)
