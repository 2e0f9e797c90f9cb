"""The live page in Chromium, beside a real lab."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.real.lab import NODES, UP_S, RealLab, machine
from tests.ui.serve.served import browsing, needs_chromium, serving

pytestmark = [pytest.mark.lab, pytest.mark.long, needs_chromium]


def box(node: str) -> str:
    return f".machine:has(> .line > b:text-is('{node}'))"


def test_a_silent_primary_its_successor_and_its_return_are_shown(disturbed: RealLab, tmp_path: Path) -> None:
    lost = disturbed.primary
    (successor,) = {*NODES} - {lost}
    # Playwright has this thread's event loop.
    with serving(tmp_path, "--lab", disturbed.folder) as served, browsing() as tab, ThreadPoolExecutor() as beside:
        tab.goto(served.address)
        tab.wait_for_selector(f".cluster:has(.pill.good) {box(lost)} .copy.primary")
        beside.submit(asyncio.run, machine(disturbed, lost).pause()).result()
        tab.wait_for_selector(f"{box(lost)}.lost")
        tab.wait_for_selector(f"{box(successor)} .copy.primary .vip.primary")
        disturbed.run("power-off", lost)
        tab.wait_for_selector(f".cluster:has-text('tuchanka restore {lost}') {box(lost)}:has-text('off')")
        disturbed.run("restore", lost, seconds=UP_S)
        tab.wait_for_selector(f".cluster:has(.pill.good) {box(lost)} .ready")
        assert not tab.query_selector(".machine.lost")
