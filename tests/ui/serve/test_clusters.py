"""What is said of a cluster, to how many, and the pulse of a machine that can only run commands."""

import asyncio
import os
import signal
from collections.abc import Sequence
from contextlib import aclosing
from pathlib import Path
from types import SimpleNamespace

import pytest
from lxml import html

from tests.patience import HANGS_S
from tests.stacks.pacemaker.views import CLUSTER, A, B, healthy
from tuchanka.base.errors import MachineError
from tuchanka.base.waiting import truth, wait_until
from tuchanka.cluster.event_log import Timeline
from tuchanka.node.events.log import NodeEvent
from tuchanka.stacks.pacemaker.observe.reports import NodeReport, join_reports
from tuchanka.topology.load import load
from tuchanka.ui.serve.board import Board
from tuchanka.ui.serve.findings import WAITS, Findings, findings, split_commands, with_signs
from tuchanka.ui.serve.page import Page
from tuchanka.ui.serve.pulse import Pulse, Sign

TOPOLOGY = load(None)


def found(signs: dict[str, Sign], *wrong: str) -> Findings:
    return findings(TOPOLOGY, CLUSTER, with_signs(join_reports(CLUSTER, healthy()), signs), {A: wrong}, {})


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
    now = findings(TOPOLOGY, CLUSTER, state, {}, {})
    assert now.unready == {("krogan2", B): (WAITS,)}
    assert now.hint.startswith("krogan2 has no primary that answers")


def test_servers_that_nobody_reaches_are_not_drawn_as_stopped():
    state = join_reports(CLUSTER, dict.fromkeys((A, B), NodeReport("on", "unknown", silent=True)))
    now = findings(TOPOLOGY, CLUSTER, state, {}, {})
    assert (now.level, now.picture) == ("critical", None)


def test_what_a_node_says_stays_text_and_its_command_can_be_copied():
    page, now = Page(None, []), found({}, "<u>it's</u> full: 'tuchanka logs <u>' doesn't say more")
    timeline = Timeline("prod", [NodeEvent(9, "pg1", "crash", "pg1", "shop", "<i>it crashed</i>")], [], {})
    page.clusters.watches = [SimpleNamespace(findings=now, looked=0.0, signs={}, timeline=timeline)]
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
