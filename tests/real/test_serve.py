"""The live page in Chromium, beside a real lab."""

import asyncio
import json
import os
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.real.lab import CLUSTER, INSTANCE, NODES, UP_S, RealLab, machine, wait_for
from tests.real.pairs import PATRONI, RECOMMENDED, start_pair
from tests.ui.serve.served import browsing, needs_chromium, serving

pytestmark = [pytest.mark.lab, pytest.mark.long, needs_chromium]

ROUNDS = int(os.environ.get("FAILOVERS", "2"))
WITHIN_S = 5.0
OF_NODE = {"node-off", "node-silent", "node-stopped", "node-offline", "node-unclean", "node-pending", "rejoining"}
OF_NODE |= {"service", "watchdog"}
OF_COPY = {"stopped", "copy-silent", "behind", "score", "closed"}
OF_SERVICE = {"writes-down", "writes-unknown", "no-primary", "no-coordinator", "no-quorum", "no-vote", "vip"}
OF_SERVICE |= {
    "pair-alone",
    "pair-waiting",
    "pair-unready",
    "commits",
    "state-unknown",
    "wrong-role",
    "not-streaming",
}
"""What a power loss and a rejoin make true for a while: of the lost node, of its copy, and of anything else."""
RECORD_VIEWS = """() => {
    window.views = [];
    const list = (selector, read) => [...document.querySelectorAll(selector)].map(read);
    const record = () => views.push([
        Date.now() / 1000,
        list("[data-code]", (line) => [line.dataset.code, line.dataset.subject, line.textContent]),
        list(".cluster .alarm b", (alarm) => alarm.textContent),
    ]);
    const changes = { subtree: true, childList: true, attributes: true, characterData: true };
    new MutationObserver(record).observe(document.getElementById("clusters"), changes);
    record();
}"""
WRITE = "echo 'insert into busy select generate_series(1, 100)' | pgbench -n -f - -c 4 -R 50 -T 999 postgres"


class View(NamedTuple):
    """The codes and subjects of the findings that were shown, or observed, from ``began`` until ``ended``."""

    began: float
    ended: float
    findings: frozenset[tuple[str, str]]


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


@contextmanager
def repeating_status(lab: RealLab) -> Iterator[list[View]]:
    """Run ``status`` again and again, and give the growing list of its findings."""
    views: list[View] = []
    is_over = threading.Event()

    def repeat() -> None:
        while not is_over.wait(1):
            began, findings = time.time(), lab.state()["findings"]
            views.append(View(began, time.time(), frozenset((each["code"], each["subject"]) for each in findings)))

    with ThreadPoolExecutor() as beside:
        repeating = beside.submit(repeat)
        try:
            yield views
        finally:
            is_over.set()
            repeating.result()


def wait_until_steady(statuses: Sequence[View], codes: set[str]) -> None:
    """Wait until ``status`` has had these codes, or else none, and the same findings for twice ``WITHIN_S``."""

    def is_steady() -> bool:
        views = [*statuses]
        last = views[-1].findings
        since = next((view.ended for view in reversed(views) if view.findings != last), views[0].ended)
        shown = {code for code, _ in last}
        return (codes <= shown if codes else not shown) and views[-1].began > since + 2 * WITHIN_S

    wait_for(lambda: statuses and is_steady(), f"steady findings with {codes}", seconds=UP_S, every=1)


def find_delays(statuses: Sequence[View], pages: Sequence[View]) -> Iterator[str]:
    """Describe each finding that came or went in ``status`` for ``WITHIN_S``, and not on the page in that time."""
    for index, first in enumerate(statuses):
        due = first.ended + WITHIN_S
        if last := next((number for number, view in enumerate(statuses) if view.began >= due), None):
            listed = [view.findings for view in statuses[index : last + 1]]
            shown = [view.findings for view in pages if view.began <= due and view.ended >= first.began]
            for finding in frozenset.intersection(*listed) - frozenset.union(*shown):
                yield f"{finding} is missing at {due:.1f}"
            for finding in frozenset.intersection(*shown) - frozenset.union(*listed):
                yield f"{finding} is left over at {due:.1f}"


def find_false(records: Sequence[Any], lost: str) -> Iterator[str]:
    """Yield the page's findings and alarms that the power loss of a node does not explain."""
    expected = {lost: OF_NODE, f"{INSTANCE} on {lost}": OF_COPY}
    for _, findings, alarms in records:
        yield from (text for code, subject, text in findings if code not in OF_SERVICE | expected.get(subject, set()))
        yield from (alarm for alarm in alarms if "is running alone" not in alarm)


def read_outages(lab: RealLab) -> list[dict[str, Any]]:
    (timeline,) = json.loads(lab.run("events", "--json", status=None).stdout)
    return timeline["outages"]


@pytest.mark.apart
@pytest.mark.alone
def test_the_page_agrees_with_status_through_failovers_and_rejoins(tmp_path: Path) -> None:
    faults: list[str] = []
    with (
        start_pair(RECOMMENDED, tmp_path) as lab,
        serving(tmp_path, "--lab", lab.folder) as served,
        browsing() as tab,
    ):
        lab.sql(lab.primary, "create table busy (number int)")
        tab.goto(served.address)
        tab.wait_for_selector(".ready")
        for number in range(ROUNDS):
            lost, outages = lab.primary, read_outages(lab)
            lab.execute(lost, "systemd-run", "--uid=postgres", "sh", "-c", WRITE)
            tab.reload()
            tab.evaluate(RECORD_VIEWS)
            with repeating_status(lab) as statuses:
                lab.run("power-off", lost)
                wait_until_steady(statuses, {"node-off", "pair-alone"})
                tab.screenshot(path=tmp_path / f"{number}-off.png", full_page=True)
                if (meanwhile := read_outages(lab)[: len(outages)]) != outages:
                    faults.append(f"the outages {outages} became {meanwhile}")
                lab.execute(lab.primary, "systemd-run", "--uid=postgres", "--unit=busy", "sh", "-c", WRITE)
                lab.run("power-on", lost)
                wait_until_steady(statuses, set())
            records = tab.evaluate("views")
            (tmp_path / f"{number}.json").write_text(json.dumps([records, statuses], default=sorted))
            ends = [record[0] for record in records[1:]] + [time.time()]
            pages = [
                View(began, ended, frozenset((code, subject) for code, subject, _ in findings))
                for (began, findings, _), ended in zip(records, ends, strict=True)
            ]
            faults += [*dict.fromkeys(find_false(records, lost)), *find_delays(statuses, pages)]

        standby = lab.standby
        lab.sql(standby, "select pg_wal_replay_pause()")
        tab.wait_for_selector(f"{box(standby)} .bad:has-text('has WAL replay paused')")
        tab.screenshot(path=tmp_path / "paused.png", full_page=True)
        lab.sql(standby, "select pg_wal_replay_resume()")
        tab.wait_for_selector("#events:has-text('has resumed its WAL replay')")
        tab.wait_for_selector(f"{box(standby)} .ready")
        lab.run("maintenance", "on", CLUSTER)
        tab.wait_for_selector(f"{box(standby)} .bad:has-text('maintenance')")
        tab.screenshot(path=tmp_path / "maintenance.png", full_page=True)
    assert not faults, "\n".join(faults)


@pytest.mark.apart
def test_a_primary_that_patroni_has_demoted_without_a_quorum_is_not_shown_as_primary(tmp_path: Path) -> None:
    """The remaining member of etcd still has the leader's key (patroni/patroni#1199)."""
    with start_pair(PATRONI, tmp_path) as lab, serving(tmp_path, "--lab", lab.folder) as served, browsing() as tab:
        demoted, standby = lab.primary, lab.standby
        tab.goto(served.address)
        tab.wait_for_selector(f"{box(demoted)} .copy.primary")
        for name in ("witness", standby):
            lab.run("power-off", name)

        def is_demoted() -> bool:
            (instance,) = lab.state()["instances"]
            return any(copy["node"] == demoted and copy["in_recovery"] for copy in instance["copies"])

        wait_for(is_demoted, "the demotion", every=1)
        state = lab.state()
        assert "primary" not in {copy["role"] for copy in state["instances"][0]["copies"]}
        assert state["findings"][0]["code"] in {"writes-down", "writes-unknown"}
        tab.wait_for_selector(".copy.primary", state="detached")
        assert not tab.query_selector(".pill.good")
