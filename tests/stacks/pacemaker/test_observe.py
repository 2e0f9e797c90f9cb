import asyncio
import json
import shutil
import subprocess
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.fake_machines import FakeProvider, Step
from tests.findings import problems
from tests.stacks.pacemaker.views import CLUSTER, A, B, healthy, look, primary, seen, standby, view
from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.runner import Completed
from tuchanka.base.sections import read_sections
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.stacks.pacemaker.observe.nodes import observe, report_script
from tuchanka.stacks.pacemaker.observe.reports import NodeReport, join_reports
from tuchanka.topology.load import load

TOPOLOGY = load(None)


def shown(sql: str, *, stack: str = "active\nactive", crm: str = "healthy.xml") -> str:
    """What the script writes on a node."""
    quorum = seen("quorum.txt")
    return f"@@stack\n{stack}\n\n@@quorum\n{quorum}\n@@qdevice\n\n@@crm\n{seen(crm)}\n@@sql krogan2\n{sql}\n"


def lab(answers: dict[str, Completed | Exception], *, on: tuple[str, ...] = (A, B)) -> tuple[Lab, FakeProvider]:
    provider = FakeProvider(lambda step: answers.get(step.machine))

    async def switch_on() -> None:
        for name in on:
            await provider.machine(name).power_on()
            provider.machine(name).armed = True

    asyncio.run(switch_on())
    return Lab(StateFolder(Path("/nowhere")), TOPOLOGY, provider), provider


def good() -> dict[str, Completed | Exception]:
    return {A: Completed(0, shown(json.dumps(primary())), ""), B: Completed(0, shown(json.dumps(standby())), "")}


def test_sections_are_told_apart_and_a_text_without_them_is_none():
    text = "noise\n@@stack\nactive\nactive\n\n@@sql krogan2\n{}\n@@crm\n"
    assert read_sections(text) == {"stack": "active\nactive", "sql krogan2": "{}", "crm": ""}
    assert read_sections("") == {}
    assert read_sections("no@@section") == {}


@pytest.mark.parametrize("node", [A, B])
def test_the_script_is_shell_and_asks_every_instance_of_the_node(node: str):
    text = report_script(CLUSTER, node)
    done = subprocess.run(["sh", "-n"], input=text, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert text.count("@@sql krogan2") == 1
    one = TOPOLOGY.cluster("tuchanka1")
    only = replace(one, instances=(replace(one.instances[0], nodes=("tuchanka1b",)),))
    assert "@@sql" not in report_script(only, "tuchanka1a")


@pytest.mark.skipif(shutil.which("timeout") is None, reason="no timeout(1) on this host")
def test_where_nothing_of_it_is_installed_the_script_still_ends_well_and_has_every_section(tmp_path: Path):
    for name in ("timeout", "echo", "cat", "mktemp", "rm"):
        (tmp_path / name).symlink_to(shutil.which(name) or "")
    done = subprocess.run(
        [shutil.which("sh") or "sh"],
        input=report_script(CLUSTER, A),
        capture_output=True,
        text=True,
        check=False,
        env={"PATH": str(tmp_path)},
    )
    assert done.returncode == 0
    of_cluster = {"stack", "sbd", "quorum", "qdevice", "crm", "fencing", "written", "work", "changes"}
    assert set(read_sections(done.stdout)) == of_cluster | {"sql krogan2", "other krogan2", "socket krogan2"}


def test_a_healthy_cluster_is_observed_as_one():
    one, provider = lab(good())
    state = asyncio.run(observe(one, CLUSTER))
    assert problems(state, CLUSTER) == ()
    assert state == join_reports(CLUSTER, healthy())
    assert [step.what for step in provider.steps if step.verb == "run"] == ["sh", "sh"]


@pytest.mark.parametrize("harm", [MachineError("gone"), DeadlineExceeded("frozen"), Completed(255, "", "killed")])
def test_a_node_that_does_not_answer_is_only_that(harm: Completed | Exception):
    one, _ = lab({**good(), A: harm})
    state = asyncio.run(observe(one, CLUSTER))
    assert not state.node(A).stack_running
    assert state.node(A).power == "on"
    assert problems(state, CLUSTER)[0] == f"{A} does not answer"
    assert state.node(B).stack_running
    assert state.coordinator == A  # as the other node still sees it


def test_a_node_that_is_off_is_not_asked():
    one, provider = lab(good(), on=(B,))
    state = asyncio.run(observe(one, CLUSTER))
    assert (state.node(A).power, state.node(A).watchdog) == ("off", "absent")
    assert {step.machine for step in provider.steps if step.verb == "run"} == {B}


@pytest.mark.parametrize("text", ["", "{", "psql: error", "{half", "{half}", '{"in_recovery": tr}'])
def test_a_postgresql_that_gave_half_an_answer_gave_none(text: str):
    one, _ = lab({**good(), B: Completed(0, shown(text), "")})
    copy = asyncio.run(observe(one, CLUSTER)).instance("krogan2").copy(B)
    assert copy is not None
    assert copy.in_recovery is None


@pytest.mark.parametrize("stack", ["active\ninactive", "inactive\nactive", "active", "", "failed\nfailed"])
def test_the_stack_runs_only_if_corosync_and_pacemaker_do(stack: str):
    one, _ = lab({**good(), A: Completed(0, shown("", stack=stack), "")})
    assert not asyncio.run(observe(one, CLUSTER)).node(A).stack_running


def test_roles_replication_and_addresses_are_joined():
    looks = {A: look(primary(lag=4096)), B: look(standby())}
    state = join_reports(CLUSTER, looks)
    instance = state.instance("krogan2")
    assert instance.primary == A
    first, second = instance.copies
    assert (first.role, first.in_recovery, first.state, first.lag_bytes) == ("primary", False, None, None)
    assert (second.role, second.state, second.sync_state, second.lag_bytes) == ("standby", "streaming", "async", 4096)
    assert [(vip.name, vip.role, vip.nodes) for vip in state.vips] == [
        ("krogan2", "primary", (A,)),
        ("krogan2s1", "standby", (B,)),
    ]
    assert (state.quorum.quorate, state.quorum.votes, state.quorum.expected, state.quorum.device) == (
        True,
        3,
        3,
        True,
    )


def test_a_standby_that_is_gone_streams_no_more_whatever_the_primary_still_believes():
    one, _ = lab({**good(), B: MachineError("gone")})
    copy = asyncio.run(observe(one, CLUSTER)).instance("krogan2").copy(B)
    assert copy is not None
    assert copy.state is None


def test_a_standby_shows_the_timeline_that_it_receives():
    received = {**standby(), "received_timeline": 3}
    copy = join_reports(CLUSTER, {A: look(primary()), B: look(received)}).instance("krogan2").copy(B)
    assert copy is not None
    assert copy.timeline == 3


@pytest.mark.parametrize("cut_off", [A, B])
def test_the_view_with_quorum_is_believed_whichever_node_has_it(cut_off: str):
    alone = replace(view("survivor.xml"), with_quorum=False, coordinator="wrong")
    looks = healthy()
    looks[cut_off] = replace(looks[cut_off], crm=alone, quorum=seen("no-quorum.txt"))
    state = join_reports(CLUSTER, looks)
    assert state.coordinator == A
    assert state.quorum.quorate
    assert state.quorum.device is True


def test_a_node_without_quorum_is_read_so():
    alone = replace(view("survivor.xml"), with_quorum=False)
    state = join_reports(
        CLUSTER, {A: look(primary(), crm=alone, quorum=seen("no-quorum.txt")), B: NodeReport("off", "absent")}
    )
    assert (state.quorum.quorate, state.quorum.votes, state.quorum.device) == (False, 1, False)


def test_a_cluster_without_a_witness_has_no_quorum_device():
    state = join_reports(replace(CLUSTER, witness=False), healthy())
    assert state.quorum.device is None


def test_nodes_that_show_nothing_make_a_state_of_nothing():
    nothing: dict[str, Any] = {A: NodeReport("off", "absent"), B: NodeReport("off", "absent")}
    state = join_reports(CLUSTER, nothing)
    assert not state.running
    assert state.coordinator is None
    assert [copy.role for copy in state.instance("krogan2").copies] == ["stopped", "stopped"]
    assert problems(state, CLUSTER) == ("the cluster is not running on any node: 'tuchanka up tuchanka2' starts it",)


def test_what_nobody_answers_is_not_called_stopped():
    one, _ = lab({A: MachineError("gone"), B: DeadlineExceeded("frozen")})
    state = asyncio.run(observe(one, CLUSTER))
    assert problems(state, CLUSTER) == (f"{A} does not answer", f"{B} does not answer")


def test_a_pacemaker_that_does_not_answer_says_nothing_of_roles_and_addresses():
    looks = {name: replace(one, crm=None) for name, one in healthy().items()}
    assert problems(join_reports(CLUSTER, looks), CLUSTER) == ("Pacemaker does not answer on any node",)


def test_looking_changes_nothing():
    one, provider = lab(good())
    asyncio.run(observe(one, CLUSTER))
    taken: list[Step] = provider.steps
    assert {step.verb for step in taken} == {"power_on", "run"}
    for step in taken:
        assert not any(word in step.stdin for word in ("insert", "update ", "delete", "systemctl start", "pcs "))


def test_it_asks_for_the_fencer_and_the_cluster_s_agents():
    text = report_script(CLUSTER, A)
    assert "--identifier=pacemaker-fenced" in text
    assert "at_once" not in text


@pytest.mark.parametrize(("later_lsn", "is_ahead"), [("0/7000000", False), ("0/5000148", True)])
def test_a_standby_is_ahead_only_of_a_primary_that_was_asked_after_it(later_lsn: str, is_ahead: bool):
    first = primary() | {"system": "7", "history": None}
    reconnecting = standby() | {"system": "7", "wal_timeline": 1, "received": "0/6000000", "receives": None}
    answers = {A: iter([first, first | {"lsn": later_lsn}]), B: iter([reconnecting])}
    deployment, provider = lab({})
    provider.script = lambda step: Completed(0, shown(json.dumps(next(answers[step.machine]))), "")
    state = asyncio.run(observe(deployment, CLUSTER))
    assert bool(state.instance("krogan2").copy(B).diverged) == is_ahead
    stored = {A: shown(json.dumps(first)), B: shown(json.dumps(reconnecting))}
    assert stack_of(CLUSTER).join_kept_reports(TOPOLOGY, CLUSTER, stored) is None
