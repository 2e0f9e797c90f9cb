"""A node on which the real restore, start at boot and automatic rejoin run, with a clock that the test owns."""

import asyncio
import json
import re
import time
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests import clock
from tests.fake_machines import Answer, FakeProvider, Step
from tests.stacks.pacemaker.views import CLUSTER, A, B, healthy, seen
from tuchanka.base.errors import CommandFailed
from tuchanka.base.runner import Completed
from tuchanka.cluster.state import ClusterState
from tuchanka.node import restore_cli
from tuchanka.node.common import files
from tuchanka.node.pair.election import Role
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.controldata import position_text
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.wal import Segment, segment_name
from tuchanka.node.postgres.work_unit import CLIENT
from tuchanka.node.rejoin import exchange, healer, observer
from tuchanka.node.restore import restorer
from tuchanka.node.restore.node_state import KeptInstance, NodeSettings, write_settings
from tuchanka.node.restore.ranking import Found
from tuchanka.stacks.pacemaker.observe.reports import join_reports

NODE, PRIMARY = B, A
FORK = 0x5000048
NO_COMMITS = "0|0|0||||\n"
START_S = 1000.0
"""What the monotonic clock shows when ``clock.run`` begins."""


@dataclass(frozen=True)
class Copy:
    """A copy as its node's files show it, and the primary: what both ways of asking are told."""

    state: str = "in production"
    timeline: int = 1
    reached: int = FORK + 0x100
    system: str = "7"
    readable: bool = True
    size: int = 1 << 20
    free: int = 1 << 40
    kept: bool = False
    half_rewound: bool = False
    in_recovery: bool | None = None
    streams: bool = False
    primary: bool = True
    primary_timeline: int = 2
    primary_reached: int = 0x6000000
    primary_system: str = "7"
    forks: tuple[tuple[int, int], ...] = ((1, FORK),)

    @property
    def history(self) -> str:
        return "".join(
            f"{timeline}\t{position_text(fork)}\tno recovery target specified\n" for timeline, fork in self.forks
        )

    @property
    def verdict(self) -> str:
        return f"read_wal: end {position_text(self.reached)} {position_text(self.reached + 120)}\n"

    @property
    def files(self) -> str:
        """What ``copy_facts.script`` shows."""
        control = (
            f"Database cluster state: {self.state}\nDatabase system identifier: {self.system}\n"
            f"Latest checkpoint location: {position_text(self.reached)}\n"
            f"Latest checkpoint's TimeLineID: {self.timeline}\n"
            "Latest checkpoint's full_page_writes: on\nData page checksum version: 1\n"
            "Minimum recovery ending location: 0/0\nMin recovery ending loc's timeline: 0\n"
        )
        sections = {
            "control": control if self.readable else "",
            "wal": "\n".join(segment_name(Segment(self.timeline, number)) for number in range(8)),
            "server": "runs" if self.in_recovery is not None else "",
            "data": str(self.size),
            "free": str(self.free),
            "kept": "old" if self.kept else "",
            "rewinding": "mark" if self.half_rewound else "",
        }
        return "".join(f"@@{name}\n{text}\n" for name, text in sections.items())

    @property
    def here(self) -> str:
        """What ``node_look.script`` shows on a node without a cluster stack."""
        answer = {None: "", True: "t|streaming" if self.streams else "t|", False: "f|"}[self.in_recovery]
        return f"@@stack\ninactive\n@@sql krogan2\n{answer}\n"

    @property
    def as_superuser(self) -> str:
        files = [segment_name(Segment(timeline, number)) for timeline in (1, 2, 3) for number in range(8)]
        return json.dumps(
            {
                "timeline": f"{self.primary_timeline:08X}",
                "position": position_text(self.primary_reached),
                "history": self.history,
                "system": self.primary_system,
                "bytes": 1 << 20,
                "files": files,
            }
        )

    def over_replication(self, question: str) -> str:
        if not self.primary:
            return ""
        if question.startswith("SHOW"):
            return "off\n"
        if question == "IDENTIFY_SYSTEM":
            return f"{self.primary_system}|{self.primary_timeline}|{position_text(self.primary_reached)}|\n"
        assert question == f"TIMELINE_HISTORY {self.primary_timeline}"
        return f"{self.primary_timeline:08X}.history|{self.history}"

    @property
    def cluster(self) -> ClusterState:
        """What ``observe`` sees from outside."""
        state = join_reports(CLUSTER, healthy())
        copies = {
            PRIMARY: {"role": "primary" if self.primary else "stopped"},
            NODE: {
                "role": "standby" if self.streams else "stopped",
                "in_recovery": self.in_recovery,
                "state": "streaming" if self.streams else None,
            },
        }
        instance = state.instance("krogan2")
        changed = tuple(replace(copy, **copies[copy.node]) for copy in instance.copies)
        nodes = tuple(replace(node, stack_running=node.name != NODE) for node in state.nodes)
        return replace(state, nodes=nodes, instances=(replace(instance, copies=changed),))

    def answer(self, step: Step) -> Answer | None:
        """How the commands end that only look."""
        of_wal = {"awk": NO_COMMITS + self.verdict, "read-wal": self.verdict, "pg_receivewal": "same\n"}
        if outputs := [output for program, output in of_wal.items() if program in step.what]:
            return Completed(0, outputs[0], "")
        if "pg_controldata" in step.stdin:
            return Completed(0, self.files, "")
        if "crm_mon" in step.stdin:
            return Completed(0, self.here, "")
        if "replication=true" in step.what:
            return Completed(0, self.over_replication(step.what.rpartition(" -c ")[2]), "")
        if step.machine == PRIMARY and "pg_ls_waldir" in step.stdin:
            return Completed(0, self.as_superuser + "\n", "")
        return None


LAGGING = Copy(timeline=2, state="in archive recovery")
DIVERGED = Copy()
HALF_REWOUND = Copy(half_rewound=True)
EFFECTS = {
    r"^systemctl (start) .*(pacemaker|corosync|pair-keeper)(?:@\S+)?$": r"\1 \2",
    r"\|\| systemctl (stop) (corosync)$": r"\1 \2",
    r"^systemctl (stop) (?:tuchanka-)?([a-z]+)(?:-\*)?(?:\.service)?$": r"\1 \2",
    r"--unit=tuchanka-(\w+)-": r"start \1",
    r"/pg_ctl (start|stop)": r"\1 server",
    r"sh -s (keep-copy|drop-old|delete) /": r"\1",
    r" (prune) /": "save-wal",
    r"/pg_(rewind|basebackup) -": r"\1",
    r"^(delta)$": r"\1",
    r"^crm_attribute .*--delete": "forget-score",
    r"^crm_resource --cleanup": "clean-up",
    r"^install .*start-agreed": "start-agreed",
    r"grant pg_read_all_stats": "grant",
    r"^sh -c rm -f \S+/record ": "clear",
}
"""A pattern for a command → its name among ``FakeNode.effects``."""


def redirect_rejoin_files(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Move the files of the automatic rejoin below a folder, as they are on a node that has been in its cluster."""
    for name, path in [*vars(files).items()]:
        if name.isupper() and str(path).startswith("/"):
            monkeypatch.setattr(files, name, f"{folder}{path}")
    for directory in (files.KEPT, files.RUNTIME, Path(files.LOCK_HOLDER).parent):
        Path(directory).mkdir(parents=True)
    Path(files.WANTED).touch()


class FakeGroup:
    """A Corosync group, in which the peer's rejoin answers each announcement, or its keeper tells its role."""

    def __init__(self, node: FakeNode, name: str) -> None:
        self.node, self.name, self.members = node, name, 2

    def receive(self) -> list[str]:
        node = self.node
        if self.name != exchange.GROUP:
            return [f"role {node.peer_role}", "ticket 1"] if node.peer_role and node.peer == "standby" else []
        if node.peer != "waiting":
            return []
        if node.peer_rebuilds:
            return [
                json.dumps(
                    {"node": "", "copies": {}, "rebuilding": {PRIMARY: {"krogan2": asdict(node.peer_rebuilds)}}}
                )
            ]
        hashed_at = node.announced[-1].get("krogan2", {}).get("hashed_at", 0) if node.announced else 0
        announcement = exchange.Announcement(node.peer_copy, {}, hashed_at)
        return [json.dumps({"node": PRIMARY, "copies": {"krogan2": asdict(announcement)}})]

    def send(self, text: str) -> None:
        message = json.loads(text)
        self.node.announced.append(message.get("rebuilding") or message["copies"])

    def close(self) -> None:
        self.node.closed.append(self.name)


class FakeNode:
    """A node that has booted with a lagging copy, beside a primary.

    ``effects`` are the commands that have changed something, and ``times`` has the second at which each was first
    run. The standby streams under Pacemaker once it has had the effect ``cure``, if there is one. ``peer`` is
    "primary", "standby", "off", "booting", or "waiting" with ``peer_copy``. ``answers`` maps patterns for commands
    and their input to answers that precede the simulation.
    """

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        kept = KeptInstance("krogan2", 17, 5432, {PRIMARY: "192.0.2.1"}, PRIMARY, {"data": str(folder / "data")})
        services = ("corosync", "corosync-qdevice", "pacemaker")
        self.settings = NodeSettings(NODE, CLUSTER.name, True, services, (kept,), rejoins=True, nodes=2)
        self.copy, self.peer, self.cure, self.is_promoted = LAGGING, "primary", "", False
        self.marks: Marks | None = None
        self.peer_copy, self.is_member, self.flags = Found(), True, "A,V,NMW"
        self.peer_rebuilds: Marks | None = None
        self.peer_role: Role | None = None
        self.announced: list[dict[str, Any]] = []
        self.closed: list[str] = []
        self.units: set[str] = set()
        self.answers: dict[str, Answer | Callable[[], Answer]] = {}
        self.effects: list[str] = []
        self.times: dict[str, float] = {}
        self.now = self.work_ends = 0.0
        self.cib, self._file = folder / "cib.xml", folder / "restore.json"
        self._events: list[tuple[float | str, Callable[[], object]]] = []
        self.provider = FakeProvider(self._answer)
        self.provider.machine(NODE).on = True
        redirect_rejoin_files(folder, monkeypatch)
        monkeypatch.setattr(observer, "CIB", str(self.cib))
        monkeypatch.setattr(exchange, "Corosync", partial(FakeGroup, self))
        monkeypatch.setattr(healer, "SETTINGS", str(self._file))
        monkeypatch.setattr(restorer, "delta_restore", lambda machine, *_: machine.run(["delta"]))
        monkeypatch.setattr(ThisMachine, "run", lambda _, argv, **options: self._run(argv, **options))
        monkeypatch.setattr(asyncio, "run", self._run_in_own_time)
        monkeypatch.setattr(time, "monotonic", lambda: START_S + self.now)
        monkeypatch.setattr(time, "sleep", self._advance)
        monkeypatch.setattr("os.geteuid", lambda: 0)

    def configure(self, **changes: Any) -> None:
        self.settings = replace(self.settings, **changes)

    def join_cluster(self, *, cure: str = "") -> None:
        self.units, self.cure = {"corosync", "pacemaker"}, cure

    def when(self, trigger: float | str, action: Callable[[], object] = dict, **changes: Any) -> None:
        """Call a function and change attributes once: at a second, or at a command that matches a pattern."""
        self._events.append((trigger, lambda: (action(), vars(self).update(changes))))

    def heal(self) -> int:
        """Run the automatic rejoin, as its timer does."""
        self.save_settings()
        status = healer.heal_node(self._glance)
        assert not Path(files.OWN_STOP).exists()
        return status

    def restore(self, *words: str) -> int:
        """Run the command ``restore``."""
        return restore_cli.main(words, self.save_settings())

    def save_settings(self) -> str:
        """Write the settings, and return their file."""
        self._file.write_text(write_settings(self.settings))
        return str(self._file)

    def count_commands(self, pattern: str) -> int:
        return sum(bool(re.search(pattern, f"{step.what}\n{step.stdin}")) for step in self.provider.steps)

    @property
    def streams(self) -> bool:
        is_cured = not self.cure or self.cure in self.effects
        return "pacemaker" in self.units and self.peer == "primary" and is_cured

    def _glance(self) -> str | None:
        if self.is_promoted:
            return "4711"
        return "" if self.streams else None

    def _advance(self, seconds: float, command: str = "") -> None:
        self.now += seconds
        for event in [*self._events]:
            trigger, action = event
            if re.search(trigger, command) if isinstance(trigger, str) else self.now >= trigger:
                self._events.remove(event)
                action()

    def _follow_clock(self, command: str = "") -> None:
        self._advance(time.monotonic() - START_S - self.now, command)

    def _run_in_own_time(self, work: Coroutine[Any, Any, Any]) -> Any:
        async def continue_in_time() -> Any:
            await asyncio.sleep(self.now)
            for second in (trigger for trigger, _ in self._events if not isinstance(trigger, str)):
                asyncio.get_running_loop().call_later(second - self.now, self._follow_clock)
            try:
                async with asyncio.timeout(2000):
                    return await work
            finally:
                self._follow_clock()

        return clock.run(continue_in_time())

    async def _run(self, argv: Sequence[str], **options: Any) -> Completed:
        self._follow_clock(" ".join(argv))
        if CLIENT in argv and "follow" in argv and self.work_ends:
            await asyncio.sleep(1)
            state = "running=1" if self.now < self.work_ends else "running=0\nstatus=0"
            return Completed(0, f"id=1\nkind=copy\ninstance=krogan2\n{state}\n", "")
        return await self.provider.machine(NODE).run(argv, **options)

    def _answer(self, step: Step) -> Answer | None:
        text = f"{step.what}\n{step.stdin}".strip()
        if found := next(filter(None, (re.search(pattern, text) for pattern in EFFECTS)), None):
            self._take_effect(found.expand(EFFECTS[found.re.pattern]))
        for pattern, answer in self.answers.items():
            if re.search(pattern, text):
                return answer() if callable(answer) else answer
        if step.what.startswith("crm_") and "pacemaker" not in self.units:
            return CommandFailed(NODE, step.what, 102, "not connected")
        if step.what.startswith("systemctl is-active --quiet"):
            return Completed(int(step.what.split()[-1] not in self.units), "", "")
        if "replication=true" in step.what:
            return self._ask_peer(step.what)
        return Completed(0, self._print(text), "")

    def _take_effect(self, effect: str) -> None:
        verb, _, unit = effect.partition(" ")
        if verb == "start":
            if unit in self.units:
                return
            self.units |= {unit, "corosync"} if unit == "pacemaker" else {unit}
        elif verb == "stop":
            if unit not in self.units:
                return
            self.units.remove(unit)
            if unit == "pacemaker" and not Path(files.OWN_STOP).exists():
                Path(files.WANTED).unlink(missing_ok=True)  # as the unit's ExecStop does
        self.effects.append(effect)
        self.times.setdefault(effect, self.now)

    def _ask_peer(self, command: str) -> Completed:
        if self.peer == "off":
            return Completed(2, "", "psql: error: No route to host")
        if self.peer in {"booting", "waiting"}:
            return Completed(2, "", "psql: error: Connection refused")
        values = {
            "port": "5432",
            "transaction_read_only": "off" if self.peer == "primary" else "on",
            "synchronous_standby_names": "" if self.peer == "primary" else NODE,
        }
        if names := re.findall(r"-c SHOW (\S+)", command):
            return Completed(0, "\n".join(values.get(name, "") for name in names), "")
        question = command.rpartition(" -c ")[2]
        return Completed(0, self.copy.over_replication(question), "")

    def _print(self, command: str) -> str:
        """Return the output of a command that only looks."""
        if "crm_mon" in command:
            stack = "\n".join("active" if unit in self.units else "inactive" for unit in ("corosync", "pacemaker"))
            sql = f"t|{'streaming' * self.streams}|0/1" if "pacemaker" in self.units else ""
            crm, sql = (seen("healthy.xml").replace(A, B), "f||") if self.is_promoted else ("", sql)
            crm = crm.replace("Unpromoted", "Promoted")
            return f"@@stack\n{stack}\n@@quorum\n{seen('quorum.txt')}\n@@crm\n{crm}\n@@sql krogan2\n{sql}\n"
        if "@@control" in command:
            return self.copy.files + (f"@@pair\n{json.dumps(asdict(self.marks))}\n" if self.marks else "")
        is_member = self.is_member and self.peer not in {"off", "booting"}
        outputs = {
            "list-units": " ".join(files.UNITS[unit].replace("*", "x") for unit in self.units & files.UNITS.keys()),
            "then echo yes": "yes" * (not self.units.isdisjoint({"pacemaker", "server", "standby"})),
            "quorumtool -": f"Quorum: 2\n 2 1 NR {NODE} (local)\n" + is_member * f" 1 1 {self.flags} {PRIMARY}\n",
            "cpgtool": "sbd:cluster\\x00,5,1\n" + (self.peer in {"primary", "standby"}) * "crmd\\x00,7,1\n",
            "pg_receivewal": "same\n",
            "sha256sum": "same  -",
            "awk -v stopped": NO_COMMITS + self.copy.verdict,
            "--rmgr=XLOG": "lsn: 0/4000028, CHECKPOINT_ONLINE redo 0/4000028\n" + self.copy.verdict,
            "pg_ls_waldir": self.copy.as_superuser,
        }
        return next((output for word, output in outputs.items() if word in command), "")
