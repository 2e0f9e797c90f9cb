"""What is said of a cluster, to how many, and the pulse of a machine that can only run commands."""

import asyncio
import os
import signal
from collections.abc import Sequence
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from lxml import html

from tests.fake_machines import use_stack
from tests.patience import HANGS_S
from tests.stacks.pacemaker.views import CLUSTER, A, B, healthy
from tuchanka.base.errors import MachineError
from tuchanka.base.waiting import truth, wait_until
from tuchanka.cluster.alarms import judge_alarms, measure_clusters
from tuchanka.cluster.event_log import Timeline
from tuchanka.cluster.health import list_findings, list_service_findings
from tuchanka.cluster.state import ClusterState
from tuchanka.machines.slowness import sum_timeouts
from tuchanka.node.events.log import NodeEvent
from tuchanka.stacks.common.hazards import Hazards
from tuchanka.stacks.pacemaker.observe.readiness import Inspected
from tuchanka.stacks.pacemaker.observe.reports import NodeReport, join_reports
from tuchanka.topology.load import load
from tuchanka.ui.serve.board import Board
from tuchanka.ui.serve.clusters import Past, Watch
from tuchanka.ui.serve.findings import WAITS, Findings, findings, split_commands, with_signs
from tuchanka.ui.serve.page import Page
from tuchanka.ui.serve.pulse import Pulse, Sign

TOPOLOGY = load(None)


def rate(state: ClusterState, *wrong: str, active_s: float = 0) -> Findings:
    """Rate a state in which each active alarm has lasted for so many seconds."""
    problems = (*list_findings(state, CLUSTER), *list_service_findings({A: wrong}))
    active = (judged for judged in judge_alarms(measure_clusters([(CLUSTER, state)], {A: wrong}, {})) if judged.on)
    return findings(TOPOLOGY, CLUSTER, state, problems, dict.fromkeys(active, active_s))


def found(signs: dict[str, Sign], *wrong: str) -> Findings:
    return rate(with_signs(join_reports(CLUSTER, healthy()), signs), *wrong)


@pytest.mark.parametrize(
    ("signs", "level", "headline", "commands"),
    [
        ({A: "alive", B: "unknown"}, "good", "healthy", []),
        ({B: "off"}, "warning", f"{B} is off", [f"tuchanka restore {B}"]),
        ({A: "silent"}, "critical", f"{A} does not answer", ["tuchanka status"]),
        (
            {A: "off", B: "off"},
            "critical",
            "writes to krogan2 are DOWN, because the cluster is not running on any node",
            ["tuchanka up tuchanka2"],
        ),
    ],
)
def test_a_lost_pulse_counts_before_the_next_look(
    signs: dict[str, Sign], level: str, headline: str, commands: list[str]
):
    now = found(signs)
    assert (now.level, now.headline, split_commands(now.hint)[1::2]) == (level, headline, commands)


def test_nobody_is_told_to_restore_the_standby_that_is_about_to_take_over():
    state = join_reports(CLUSTER, healthy() | {A: NodeReport("off", "absent")})
    now = rate(state)
    assert now.unready == {("krogan2", B): (WAITS,)}
    assert (now.level, split_commands(now.hint)[1::2], now.alarms) == ("critical", ["tuchanka status"], ())


@pytest.mark.parametrize(("active_s", "level", "alarms"), [(899, "good", []), (900, "warning", ["ChecksLate"])])
def test_an_alarm_is_shown_after_its_delay(active_s: float, level: str, alarms: list[str]):
    late = Inspected(hazards=Hazards(gauges={"instance_checks_late": 1}))
    reports = healthy()
    reports[B] = replace(reports[B], inspected={"krogan2": late})
    rating = rate(join_reports(CLUSTER, reports), active_s=active_s)
    assert (rating.level, [judged.alarm.name for judged in rating.alarms]) == (level, alarms)


def test_a_returned_standby_is_checked_before_all_is_well(monkeypatch: pytest.MonkeyPatch):
    async def observe(*_: object, thorough: bool) -> ClusterState:
        polls.append(thorough)
        return join_reports(CLUSTER, healthy() | ({} if polls[1:] else {B: NodeReport("off", "absent")}))

    def record_level() -> None:
        levels.append(watch.findings.level)

    polls, levels = list[bool](), list[str]()
    use_stack(SimpleNamespace(observe=observe))
    monkeypatch.setattr("tuchanka.cluster.deployment.service_health.problems", AsyncMock(return_value={A: (), B: ()}))
    monkeypatch.setattr("tuchanka.api.watching.ClusterWatch._add_losses", AsyncMock(side_effect=lambda _, seen: seen))
    deployment = SimpleNamespace(topology=TOPOLOGY, machines_of=lambda _: ())
    watch = Watch(deployment, CLUSTER, Past(), AsyncMock(return_value={}), record_level)
    for _ in range(2):
        asyncio.run(watch._look())
    assert (polls, levels) == ([True, False, True], ["warning", "unknown", "good"])


def test_a_poll_waits_for_a_slow_machine_until_its_pulse_is_lost(monkeypatch: pytest.MonkeyPatch):
    async def observe(*_: object, **__: object) -> None:
        timeouts.append(sum_timeouts(1))
        await asyncio.Event().wait()

    async def work() -> None:
        polling = asyncio.create_task(watch._look_forever())
        await wait_until(truth(lambda: bool(timeouts)), deadline_s=HANGS_S, what="a poll")
        watch._pulses[A]._set_sign("silent")
        await wait_until(truth(lambda: len(timeouts) > 1), deadline_s=HANGS_S, what="another poll")
        polling.cancel()
        await asyncio.wait([polling])

    timeouts: list[float] = []
    monkeypatch.setattr("tuchanka.api.watching.ClusterWatch.look", observe)
    monkeypatch.setattr("tuchanka.ui.serve.clusters.REST_S", 0)
    deployment = SimpleNamespace(topology=TOPOLOGY, machines_of=lambda _: [SimpleNamespace(name=A)])
    watch = Watch(deployment, CLUSTER, Past(), AsyncMock(), str)
    asyncio.run(work())
    assert timeouts == [4, 4]


def test_servers_that_nobody_reaches_are_not_drawn_as_stopped():
    state = join_reports(CLUSTER, dict.fromkeys((A, B), NodeReport("on", "unknown", silent=True)))
    now = rate(state)
    assert (now.level, now.picture) == ("critical", None)


def test_what_a_node_says_stays_text_and_its_command_can_be_copied():
    page, now = Page(None, []), found({}, "<u>it's</u> full: 'tuchanka logs <u>' doesn't say more")
    timeline = Timeline("prod", [NodeEvent(9, "pg1", "crash", "pg1", "shop", "<i>it crashed</i>")], [], {})
    page.clusters.watches = [SimpleNamespace(findings=now, looked=0.0, checked=0.0, signs={}, timeline=timeline)]
    assert "&lt;i&gt;it crashed" in page.render("events")
    page.clusters.past.record_changes(0.0, found({}), found({B: "off"}))
    page.clusters.past.record_changes(4e9, found({}), found({A: "off"}))
    tree = html.fromstring(page.render("page", view="clusters", message=""))
    assert not tree.xpath("//u")
    assert tree.xpath("//*[@id='verdict']//button/code/text()") == ["tuchanka logs <u>", "tuchanka status"]
    assert "ready to take over" in tree.text_content()
    assert [f"{node} is off" in tree.text_content() for node in (A, B)] == [True, False]


def test_ten_viewers_cost_as_much_as_one_and_a_slow_one_gets_the_newest():
    made: list[int] = []

    async def work() -> None:
        now = 0
        board = Board(lambda _: made.append(now) or str(now))
        async with aclosing(board.follow(["part"])) as slow:
            viewers = [slow, *(board.follow(["part"]) for _ in range(9))]
            assert [await anext(viewer) for viewer in viewers] == [{"part": "0"}] * 10
            for _ in range(5):
                now += 1
                board.touch("part")
            assert await anext(slow) == {"part": "5"}
            board.close()
            assert [parts for viewer in viewers async for parts in viewer] == []

    asyncio.run(work())
    assert made == [0, 5]


@pytest.mark.slow
def test_a_pulse_passes_on_whole_lines_and_tells_of_silence(tmp_path: Path):
    script = f"echo $PPID >{tmp_path}/pid; printf 'first\\nsec'; sleep 0.1; printf 'ond\\ntorn'"

    async def command(argv: Sequence[str]) -> list[str]:
        return [*argv]

    async def work() -> None:
        lines: list[str] = []
        pulse = Pulse(SimpleNamespace(name="pg1", command=command), script, str, lines.append)

        async def reach(sign: Sign, count: int) -> None:
            await wait_until(truth(lambda: pulse.sign == sign and len(lines) >= count), deadline_s=HANGS_S, what=sign)

        task = asyncio.create_task(pulse.listen())
        await reach("alive", 2)
        assert lines == ["first", "second"]
        pid = int((tmp_path / "pid").read_text())
        for number, sign, count in ((signal.SIGSTOP, "silent", 2), (signal.SIGCONT, "alive", 2), (9, "alive", 4)):
            os.kill(pid, number)
            await reach(sign, count)
        task.cancel()
        await asyncio.wait([task])
        assert not Path("/proc", (tmp_path / "pid").read_text().strip()).exists()

    asyncio.run(work())


@pytest.mark.parametrize(("answers", "sign"), [(True, "unknown"), (False, "silent")])
def test_a_machine_that_is_going_down_is_not_one_that_lacks_perl(answers: bool, sign: Sign):
    asked: list[Sign] = []

    async def command(_: Sequence[str]) -> list[str]:
        asked.append(pulse.sign)
        return ["false"]

    async def run(*_: object, **__: object) -> None:
        if not answers:
            raise MachineError("is off")

    async def work() -> None:
        task = asyncio.create_task(pulse.listen())
        await wait_until(truth(lambda: len(asked) > 1), deadline_s=HANGS_S, what="another try")
        task.cancel()
        await asyncio.wait([task])

    pulse = Pulse(SimpleNamespace(name="pg1", command=command, run=run), "", str, str)
    pulse.sign = "silent"
    asyncio.run(work())
    assert asked[1] == sign
