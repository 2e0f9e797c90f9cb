"""The random administrator's cluster: a real lab, which every episode makes healthy, and goes on with."""

import json
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from tests.copies import Contents, Copy, compare_standby, read_contents
from tests.random.administrator import Room
from tests.random.mortal import Done, Story, Wrong, run_comparison, tuchanka
from tests.random.steps import load
from tests.real.client import PASSWORD
from tests.real.consent import run_consenting
from tests.real.lab import AS_POSTGRES, CLUSTER, INSTANCE, UP_S, RealLab, machine, wait_for
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.stacks.common.own_objects import list_own_roles
from tuchanka.topology.load import load as read_topology

WITH_ARCHIVE = Path(__file__).parents[2] / "tests/asynchronous/archive.toml"
PATIENCE_S = 600.0
"""On a busy host, what takes half a minute."""
OURSELVES_S = 20.0
DATABASE = "kept"
REPAIRS = (("up", CLUSTER), ("restore", CLUSTER, "--yes"))


class Cluster(Story):
    """One episode in a lab with a healthy cluster of two nodes. ``rows`` were acknowledged: 1, 2, 3 …"""

    def __init__(self, lab: RealLab) -> None:
        super().__init__()
        self.lab = lab
        self.rows = 0
        self.turn = 0
        cluster = read_topology(StateFolder(lab.folder).topology_file).cluster(CLUSTER)
        self.stack = cluster.stack
        self.paths, self.is_pair = cluster.instance(INSTANCE).paths, cluster.instance(INSTANCE).is_pair
        self.port = cluster.instance(INSTANCE).port
        self.own_roles = list_own_roles(cluster)
        self.table = f"kept_{time.monotonic_ns()}"
        self.vip = str(self.state()["vips"][0]["address"])
        role = f"do $$ begin create role app login password '{PASSWORD}'; exception when duplicate_object then end $$"
        make = f"create table {self.table} (n int primary key); alter table {self.table} owner to app"
        primary = self.primary
        if not self.lab.sql(primary, f"select 1 from pg_database where datname = '{DATABASE}'"):
            self.lab.sql(primary, f"create database {DATABASE}")
        self.lab.sql(primary, f"{role}; {make}", database=DATABASE)
        self.write()

    def tuchanka(self, *words: str, moments: int = 0) -> Done:
        return run_consenting(lambda given: tuchanka(self.lab.folder, *given, moments=moments), words)

    def state(self) -> dict[str, Any]:
        """Return what ``status`` says of the cluster."""
        done = self.tuchanka("--json", "status", CLUSTER)
        try:
            (state,) = json.loads(done.stdout)
        except ValueError:
            raise Wrong(f"'status' gives no JSON: {done.stdout[-200:]}{done.stderr[-300:]}") from None
        assert isinstance(state, dict)
        return state

    def in_role(self, role: str) -> str:
        (instance,) = self.state()["instances"]
        return next((str(copy["node"]) for copy in instance["copies"] if copy["role"] == role), "")

    @property
    def primary(self) -> str:
        return self.in_role("primary")

    @property
    def standby(self) -> str:
        return self.in_role("standby")

    @property
    def nodes(self) -> list[str]:
        return [node["name"] for node in self.state()["nodes"]]

    def get_copy(self, node: str, port: int) -> Copy:
        return Copy(machine(self.lab, node), port, self.paths.programs)

    def find_copies(self) -> tuple[Copy, Copy]:
        """Return the primary and the standby."""
        (instance,) = self.state()["instances"]
        copies = {copy["role"]: self.get_copy(copy["node"], self.port) for copy in instance["copies"]}
        return copies["primary"], copies["standby"]

    def compare_copies(self) -> None:
        run_comparison(compare_standby(*self.find_copies()))

    def read_contents(self) -> Contents:
        return run_comparison(read_contents(self.find_copies()[0]))

    def wait(self, question: Callable[[], object], what: str, seconds: float = PATIENCE_S) -> None:
        end = time.monotonic() + seconds
        while not question():
            if time.monotonic() > end:
                raise Wrong(f"{what}: not within {seconds:g} s")
            time.sleep(1)

    def client(self, statement: str) -> tuple[int, str]:
        """Run a statement as an application does, by the primary's address."""
        there = f"host={self.vip} user=app password={PASSWORD} dbname={DATABASE} connect_timeout=5"
        text = f"psql -XAtqd '{there}' -c \"$1\"; echo $?"
        *said, status = self.lab.execute("witness", "sh", "-c", text, "client", statement).splitlines()
        return int(status), "\n".join(said)

    def write(self) -> None:
        """The application writes, which a healthy cluster lets it do."""
        more = 100
        status, said = self.client(
            f"insert into {self.table} select generate_series({self.rows + 1}, {self.rows + more})"
        )
        if status:
            raise Wrong(f"the cluster is healthy, and takes no writes: {said[-300:]}")
        self.rows += more

    def streamed(self) -> None:
        """Wait until the standby has everything: replication is asynchronous."""

        def caught_up() -> bool:
            (instance,) = self.state()["instances"]
            return all(not copy["lag_bytes"] for copy in instance["copies"])

        self.wait(caught_up, "the standby has all commits")

    def lose(self, role: str, *, moments: int = 0) -> str:
        """Cut the power of the node in this role, and return its name; the other one serves without help."""
        self.streamed()
        node = self.in_role(role)
        self.command("power-off", node, moments=moments)
        if role == "standby" and self.stack == "pacemaker":
            # Writes go on at first, whatever the cluster is going to make of it.
            (left,) = set(self.nodes) - {node}
            shown = partial(self.lab.execute, left, "crm_mon", "--one-shot", status=None)
            self.wait(lambda: f"OFFLINE: [ {node} ]" in shown(), f"{node} is fenced")
        self.wait_for_writes()
        return node

    def wait_for_writes(self) -> None:
        """Wait until a new client gets in and may write, while nobody helps."""
        began = time.monotonic()
        self.wait(lambda: not self.client("select pg_current_xact_id()")[0], "the cluster takes writes by itself")
        self.tell(f"writes are taken after {time.monotonic() - began:.0f} s")

    def wait_for_problem(self, words: str) -> None:
        """Wait until ``status`` names a problem with these words."""
        self.wait(lambda: any(words in problem for problem in self.state()["problems"]), f"status says {words!r}")

    def heal(self) -> None:
        """Type what brings a cluster back, until it is healthy; it has a moment to do so by itself."""
        end = time.monotonic() + PATIENCE_S
        typed = time.monotonic() - OURSELVES_S / 2
        before = self.turn
        while not (state := self.state())["healthy"]:
            if time.monotonic() > end:
                raise Wrong(f"nothing makes the cluster healthy: {state['problems']}")
            # No machine switches itself on.
            off = self.turn == before and not all(self.lab.leaders(node["name"]) for node in state["nodes"])
            if off or time.monotonic() - typed > OURSELVES_S:
                self.turn += 1
                self.command(*REPAIRS[self.turn % len(REPAIRS)])
                typed = time.monotonic()
            else:
                time.sleep(1)


def judge(world: Cluster, said: str) -> None:
    """A cluster can be made healthy whatever was done, and has every row and a true standby then."""
    assert said
    world.heal()
    status, found = world.client(f"select count(*), max(n) from {world.table}")
    if (status, found) != (0, f"{world.rows}|{world.rows}"):
        raise Wrong(f"{world.rows} rows were acknowledged, and there is {found[-300:]}")
    world.compare_copies()
    world.write()


def has_archive(topology: Path) -> bool:
    return "[archive]" in topology.read_text(encoding="utf-8")


def start_lab(lab: RealLab, topology: Path) -> None:
    """Go on with a healthy cluster; where the last episode has left none, begin with a new lab."""
    if not lab.is_healthy():
        lab.run("destroy", "--yes", status=None, seconds=UP_S)
        lab.run("--topology", str(topology), "up", CLUSTER, seconds=UP_S * 2)
        if has_archive(topology):
            wait_for(lambda: not lab.run("archive", "status", status=None).returncode, "the first backup", every=1)


@contextmanager
def episode(lab: RealLab, topology: Path) -> Iterator[Cluster]:
    start_lab(lab, topology)
    yield Cluster(lab)


@contextmanager
def room(folder: Path, topology: Path, without: Collection[str] = ()) -> Iterator[Room]:
    """Make a lab in the folder; it is destroyed at the end."""
    lab = RealLab(folder)
    archived = has_archive(topology)
    found = load("tests.random.cluster_steps").items()
    chosen = {
        name: step
        for name, step in found
        if name not in without and (archived or not step.__module__.endswith(".archive"))
    }
    try:
        yield Room(lambda: episode(lab, topology), chosen, judge)
    finally:
        lab.run("destroy", "--yes", status=None, seconds=UP_S)


__all__ = ["AS_POSTGRES", "CLUSTER", "INSTANCE", "Cluster", "room"]
