"""A machine that is frozen, with its watchdog or without, and a link that stays as it was set."""

import asyncio
import subprocess
import time

import pytest

from tests.patience import HANGS_S
from tests.real.lab import ADDRESSES, NODES, WATCHDOG_S, RealLab, machine, wait_for
from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.waiting import wait_until, within
from tuchanka.machines.base import make_ready

pytestmark = pytest.mark.lab


def pings(lab: RealLab, node: str) -> bool:
    return "1 received" in lab.execute(NODES[0], "ping", "-c1", "-W1", ADDRESSES[node], status=None)


def test_a_frozen_machine_keeps_its_link(disturbed: RealLab) -> None:
    """As a paused virtual machine does: one that loses it is away for a second longer than it was frozen."""
    one = machine(disturbed, "witness")

    async def changes() -> str:
        return (await one.run(["cat", "/sys/class/net/host0/carrier_changes"])).stdout

    async def work() -> None:
        before = await changes()
        await one.pause()
        assert not await asyncio.to_thread(pings, disturbed, "witness")
        await one.resume()
        assert await asyncio.to_thread(pings, disturbed, "witness")
        assert await changes() == before

    asyncio.run(work())


def test_a_frozen_machine_answers_nothing_and_goes_on_when_it_is_thawed(disturbed: RealLab) -> None:
    one = machine(disturbed, "witness")
    ticker = "while :; do date +%s%N > /run/ticks; sleep 0.01; done > /dev/null 2>&1 & echo $! > /run/ticker"
    asyncio.run(one.run(["sh", "-c", ticker]))

    async def work() -> None:
        begun = time.monotonic()
        frozen = await one.pause()
        assert begun < frozen < time.monotonic()
        assert await one.paused()
        ticks = tick()
        with pytest.raises(DeadlineExceeded, match="'true' had not ended after 1 s"):
            # It can be killed, frozen as it is: nobody waits for the thaw.
            await within(30, one.run(["true"], timeout=1), what="the end of a command")
        with pytest.raises(MachineError, match="is frozen"):
            await one.shut_down()
        await asyncio.sleep(WATCHDOG_S + 1)
        assert tick() == ticks
        assert await one.paused()
        assert await one.resume() > frozen
        assert not await one.paused()
        assert (await one.run(["true"])).status == 0

        async def ticks_again() -> bool:
            return tick() != ticks

        await wait_until(ticks_again, deadline_s=HANGS_S, what="a tick")
        await one.run(["sh", "-c", "kill $(cat /run/ticker)"])

    def tick() -> str:
        # Past the machine: from the host, which isn't frozen.
        return subprocess.run(
            ["cat", f"/proc/{disturbed.leader('witness')}/root/run/ticks"], capture_output=True, text=True, check=True
        ).stdout

    asyncio.run(work())


@pytest.mark.long
def test_a_stalled_host_resets_by_its_watchdog_a_paused_one_does_not(disturbed: RealLab) -> None:
    node = disturbed.standby
    one = machine(disturbed, node)
    before = disturbed.supervisor_said(node)
    assert asyncio.run(one.watchdog()) == "armed"

    asyncio.run(one.pause())
    time.sleep(2 * WATCHDOG_S)
    said = disturbed.supervisor_said(node)[len(before) :]
    assert said == ["frozen"]
    asyncio.run(one.resume())

    # The others have fenced it in the meantime, and it learns of that: it is to arm its watchdog again by itself.
    disturbed.repair()
    assert asyncio.run(one.watchdog()) == "armed"
    before = disturbed.supervisor_said(node)
    asyncio.run(one.stall())
    wait_for(lambda: "booted" in disturbed.supervisor_said(node)[len(before) :], "the reset")
    said = disturbed.supervisor_said(node)[len(before) :]
    assert said == ["frozen", "watchdog expired", "power cut", "ended", "booted"]
    asyncio.run(one.wait_ready())
    assert not asyncio.run(one.paused())


@pytest.mark.parametrize("verb", ["power_off", "reset", "power_on"])
def test_the_power_switch_works_on_a_frozen_machine(disturbed: RealLab, verb: str) -> None:
    one = machine(disturbed, "witness")

    async def work() -> None:
        # A command from outside, such as the live page has on each machine: its parent is frozen, too.
        argv = await one.command(["sh", "-c", "echo; exec cat"])
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as visitor:  # noqa: ASYNC220
            try:
                assert visitor.stdout
                assert visitor.stdout.readline()
                await one.pause()
                await within(HANGS_S, getattr(one, verb)(), what=verb)
                await make_ready(one)
                assert not await one.paused()
            finally:
                visitor.kill()

    asyncio.run(work())


@pytest.mark.long
def test_a_link_stays_as_it_was_set_while_the_machine_is_off(disturbed: RealLab) -> None:
    one = machine(disturbed, "witness")

    async def work() -> None:
        await one.link(up=False)
        assert not pings(disturbed, "witness")
        await one.power_off()
        await make_ready(one)
        assert not pings(disturbed, "witness")
        await one.power_off()
        await one.link(up=True)
        await make_ready(one)

    asyncio.run(work())
    wait_for(lambda: pings(disturbed, "witness"), "an answer")
