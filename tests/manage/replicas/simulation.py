"""Drives the real keeper, its decision and its refusal of a loss through seeded faults and failing probes.

The world takes the place of the observer and the actor. It knows the truth, and asserts that no action harms it.
"""

from dataclasses import dataclass, replace
from random import Random
from typing import Any, cast

from tests.manage.replicas.test_rules import AHEAD, FAILOVER, PITR
from tuchanka.base.errors import DeploymentError, NeedsAdministrator
from tuchanka.node.archive.lineage import read_lineage
from tuchanka.node.postgres.written import Tail
from tuchanka.node.replica.decision import Data, ReplicaFacts, Request, State
from tuchanka.node.replica.files import ReplicaSettings
from tuchanka.node.replica.keeper import Keeper
from tuchanka.node.replica.rules import refuse_loss, refuse_unreadable
from tuchanka.node.replica.server import ReplicaSeen
from tuchanka.node.restore.node_state import KeptInstance

KEPT = KeptInstance("shop", 17, 5432, {"pg1": "10.0.0.1"})
FORKS = ("failover", "forced start", "PITR")
FAULTS = (*FORKS, "crash", "reboot", "outage", "blindness", "limit", "promotion", "empty disk", "detach", "rescue")
ROUNDS, CALM_ROUNDS = 60, 12


class Killed(Exception):
    """The keeper ends in the middle of an action."""


@dataclass
class World:
    """``fork`` is why the copy has commits that the primary lacks. ``has_consent``: a ``--force`` is waiting."""

    random: Random
    delay_s: int
    now: float = 0.0
    risk: float = 0.15
    data: Data = "standby"
    fork: str = ""
    timeline: int = 1
    request: Request = ""
    rescue: str = ""
    word: str = ""
    runs: bool = True
    has_primary: bool = True
    has_consent: bool = False
    has_old: bool = False
    is_blind: bool = False
    is_copying: bool = False
    is_detaching: bool = False
    is_outdated: bool = False

    def fails(self) -> bool:
        return self.random.random() < self.risk

    @property
    def streams(self) -> bool:
        return self.runs and self.data == "standby" and self.has_primary and not (self.fork or self.delay_s)

    @property
    def is_precious(self) -> bool:
        """Whether the copy has acknowledged commits, or a past, that no other copy has."""
        if self.data == "standby":
            return bool(self.delay_s) or self.fork in {"forced start", "PITR"}
        return self.data in {"other", "unverified"}

    def start_keeper(self) -> None:
        self.keeper = Keeper(cast("Any", None), ReplicaSettings("far", "prod", self.delay_s, {}, (KEPT,)), KEPT)
        self.keeper.observer = self.keeper.actor = cast("Any", self)

    async def take_round(self) -> State:
        try:
            self.now += await self.keeper.take_round()
        except Killed:
            self.start_keeper()
        return self.keeper.state

    def order(self, request: Request) -> None:
        self.request, self.has_consent = request, request == "force"
        self.start_keeper()

    def inject(self, fault: str) -> None:
        is_standby = self.runs and self.data == "standby"
        self.has_primary ^= fault == "outage"
        self.is_blind ^= fault == "blindness"
        self.is_detaching ^= fault == "detach" and not self.delay_s
        self.is_outdated |= fault == "limit"
        self.runs &= fault not in {"crash", "reboot", "empty disk"}
        if fault in FORKS:
            self.timeline += 1
            self.fork = self.fork or self.random.choice((fault, ""))
        elif fault == "reboot":
            self.is_copying = False
            self.start_keeper()
        elif fault == "promotion" and is_standby:
            self.data = "other"
        elif fault == "empty disk":
            self.data, self.has_old = "empty", False
        elif fault == "rescue" and self.delay_s and is_standby:
            stages: list[Data] = ["standby", "unverified", "other"]
            self.rescue, self.runs, self.data = "noon", False, self.random.choice(stages)
            self.order("")

    # --- The observer

    async def observe(self) -> ReplicaFacts:
        if self.is_blind or self.fails():
            return ReplicaFacts("shop", self.now, failure="a probe has failed")
        server = ReplicaSeen(self.runs)
        if self.runs and not self.fails():
            server = ReplicaSeen(True, self.data == "standby", self.streams, "0/1", lacks_wal=True)
        if self.runs and self.data == "standby" and not self.delay_s and self.fails():
            server = replace(server, streams=True)  # the primary has not rejected the receiver yet
        return ReplicaFacts(
            *("shop", self.now, "", self.delay_s, self.request, self.rescue, self.is_detaching),
            has_followed=True,
            data=self.data,
            server=server,
            is_copying=self.is_copying,
            is_outdated=self.is_outdated and bool(server.in_recovery),
            is_old_replaced=self.has_old and self.streams and not self.fails(),
            timeline=self.timeline,
            has_left=bool(self.fork),
        )

    # --- The actor

    async def act(self, state: State, facts: ReplicaFacts) -> None:
        assert not facts.failure or state in {State.UNKNOWN, State.FAILING}
        match state:
            case State.STARTING | State.RECONFIGURING | State.SWITCHING:
                assert (self.data, self.rescue) == ("standby", ""), "only a standby may replay"
                self.runs, self.is_outdated = not self.fails(), False
            case State.RESTORING:
                self._restore()
            case State.REBUILDING:
                self._replace_data()
            case State.COPYING:
                self.is_copying, self.data, self.fork = False, "standby", ""
            case State.DROPPING_OLD:
                assert self.streams, "the old data was dropped too early"
                self.has_old = False
            case State.ISOLATING:
                assert self.data not in {"standby", "unverified"}, "an unverified rescue serves"
                self.runs = self.data == "other" and not self.fails()
            case State.RELEASING:
                assert self.has_consent
                self.rescue = ""

    def report(self, word: str, _: str) -> None:
        self.word = word
        self.has_consent &= word == "working"

    def end_request(self) -> None:
        self.request = ""

    def _restore(self) -> None:
        assert not self.delay_s, "a rewind ends the delay"
        if not self.has_primary or self.fails():
            raise DeploymentError("no primary answers", code="no-primary")
        if self.data == "empty" and not self.request:
            raise NeedsAdministrator("it has no data")
        is_unread = self.fails()
        if self.data in {"standby", "other"} and self.request != "force":
            tail = Tail(cut=True) if self.fails() else Tail(commits=len(self.fork))
            seen = replace(AHEAD, tail=tail, other_log=self.data == "other")
            seen = replace(seen, copy=replace(seen.copy, data=None)) if is_unread else seen
            way = read_lineage(3, PITR if self.fork == "PITR" else FAILOVER)
            refuse_unreadable(seen, has_control_file=True)
            refuse_loss(seen, way, "", "new" * (self.fork == "forced start"))
        if self.fork or is_unread or self.data != "standby":
            self.has_old = True
            self._replace_data()
        self.runs = True

    def _replace_data(self) -> None:
        assert self.has_consent or not self.is_precious, "the only copy was discarded"
        assert not any((self.is_detaching, self.is_copying, self.rescue)), "other work owns the data"
        self.data, self.runs = "half-changed", False
        if self.fails():
            raise DeploymentError("the copy has failed")
        if self.fails():
            self.is_copying = True
            raise Killed
        self.data, self.runs, self.fork, self.has_consent = "standby", True, "", False


async def play(world: World) -> set[State]:
    """Return the states of a schedule. Afterwards, the copy follows: by itself if it may, and else on advice."""
    random, states = world.random, set[State]()
    world.start_keeper()
    for _ in range(ROUNDS):
        if random.random() < 0.2:
            world.inject(random.choice(FAULTS))
        elif random.random() < 0.05:
            world.order("force" if random.random() < 0.5 else "restore")
        states.add(await world.take_round())
    world.risk, world.has_primary, world.is_blind, world.is_detaching = 0, True, False, False
    states |= {await world.take_round() for _ in range(CALM_ROUNDS)}
    if world.word != "following":
        assert world.word in {"waiting", "rescued"}, "nobody is called"
        assert world.rescue or world.data != "standby" or (world.fork and world.is_precious), "no reason to wait"
        world.order("force" if world.is_precious or world.rescue else "restore")
        states |= {await world.take_round() for _ in range(CALM_ROUNDS)}
    assert (world.word, world.runs, world.fork, world.request) == ("following", True, "", "")
    assert (world.has_old, world.is_outdated) == (False, False)
    return states
