"""The witness and the archive move to other machines: in which order, and what is refused."""

from dataclasses import replace

import pytest

from tests.manage.apply.test_timeouts import plan_between
from tests.refusals import raises_code
from tests.topologies import ASYNCHRONOUS, SYNCHRONOUS, spell_out_example
from tuchanka.base.errors import DeploymentError
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.host_moves import BackupsLost
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.steps.base import Step
from tuchanka.manage.apply.steps.configuration import ChangeFiles, ChangeServices
from tuchanka.node.archive.paths import CONF, SETTINGS
from tuchanka.stacks.pacemaker.operate.witness import is_connected
from tuchanka.topology.load import parse

PAIR = spell_out_example("servers") + '[archive]\nhost = "qw"\npassphrase_file = "pass"\n'
PATRONI = "".join(
    'stack = "patroni"\npatroni.watchdog = "automatic"\n' if line.startswith("fencing") else line
    for line in PAIR.replace(SYNCHRONOUS, ASYNCHRONOUS).splitlines(keepends=True)
    if not line.startswith(("rejoin", "standby_vips"))
)
SERVICE = '[services.{}]\naddress = "10.77.0.{}"\nsite = "dc3"\nruns = ["repository"]\n'
both_stacks = pytest.mark.parametrize("text", [PAIR, PATRONI], ids=["pacemaker", "patroni"])


def move_both(text: str) -> str:
    return text.replace('"qw"', '"qw2"').replace("0.13", "0.14")


def plan_move(old: str, new: str) -> Plan:
    was, now = parse(old, "was"), parse(new, "now")
    bare = tuple(machine.name for machine in now.machines if not was.has_machine(machine.name))
    return replace(plan_between(was, now), bare=bare)


def decide(old: str, new: str, plan: Plan | None = None, *, prune: bool = True) -> tuple[Step, ...]:
    return decide_steps(plan or plan_move(old, new), parse(old, "was"), parse(new, "now"), prune=prune).steps


def summarize(steps: tuple[Step, ...]) -> str:
    return ", ".join(step.name for step in steps if type(step) is not ChangeFiles)


@both_stacks
def test_the_vote_moves_first_and_no_node_learns_of_an_incomplete_archive(text: str):
    steps = decide(text, move_both(text))
    assert summarize(steps) == (
        "install machines prod, move witness vote prod, dismiss witness qw, copy archive qw2, "
        "change services pg1, change services pg2, resume archiving prod, retire machine qw"
    )
    assert {type(step) for step in steps if {CONF, SETTINGS} & {*step.written_paths}} == {ChangeServices}
    assert all(step.describe(parse(text, "t")) for step in steps)


@both_stacks
def test_a_former_witness_can_keep_the_archive(text: str):
    new = move_both(text).replace('host = "qw2"', 'host = "qw"') + SERVICE.format("qw", 13)
    steps = decide(text, new)
    assert summarize(steps) == "install machines prod, move witness vote prod, dismiss witness qw"
    assert not [path for step in steps for path in step.written_paths if "qnetd" in path]


@both_stacks
def test_the_archive_leaves_the_witness_and_returns(text: str):
    apart = text.replace('host = "qw"', 'host = "vault"') + SERVICE.format("vault", 14)
    switch = "change services qw, change services pg1, change services pg2, resume archiving prod"
    assert summarize(decide(text, apart)) == f"install machines prod, copy archive vault, {switch}"
    assert summarize(decide(apart, text)) == f"copy archive qw, {switch}, retire machine vault"


@both_stacks
def test_a_new_address_needs_new_certificates_but_no_copy(text: str):
    steps = decide(text, text.replace("0.13", "0.14"), prune=False)
    assert (
        summarize(steps) == "certify new address qw, move witness vote prod, change services pg1, change services pg2"
    )


def test_an_unfinished_move_is_undone():
    was, begun = parse(PAIR, "was"), parse(move_both(PAIR), "begun")
    summary = summarize(decide_steps(plan_between(begun, was), was, was, [begun], prune=True).steps)
    assert summary.startswith("move witness vote prod, dismiss witness qw2, copy archive qw,")
    assert summary.endswith("retire machine qw2")


def test_backups_are_abandoned_only_after_a_warning_and_with_prune():
    plan = replace(plan_move(PAIR, move_both(PAIR)), warnings=(BackupsLost("qw", "does not answer", ""),))
    assert "abandon archive qw2" in summarize(decide(PAIR, move_both(PAIR), plan))
    with raises_code(DeploymentError, "needs-prune", "qw would lose its vote.*without its backups"):
        decide(PAIR, move_both(PAIR), plan, prune=False)


def test_a_move_changes_no_timeouts():
    with raises_code(DeploymentError, "no-safe-order", "profile"):
        decide(PAIR, f'profile = "cautious"\n{move_both(PAIR)}')
    older = Difference("pg1", "file", "/etc/corosync/corosync.conf", "version", "qdevice", outdated=True)
    with raises_code(DeploymentError, "no-safe-order", "update"):
        decide(PAIR, move_both(PAIR), Plan(differences=(older,)))


@pytest.mark.parametrize(
    ("place", "says"),
    [
        ('directory = "/mnt/a"', "only between"),
        ('host = "qw"\ndirectory = "/var/lib/postgresql/archive/prod"', "inside"),
    ],
)
def test_the_archive_is_not_copied_everywhere(place: str, says: str):
    with raises_code(DeploymentError, "key-unchangeable", says):
        decide(PAIR, PAIR.replace('host = "qw"', place))


def test_only_a_connection_to_the_new_witness_counts():
    status = "QNetd host:\t\t10.77.0.14:5403\nState:\t\t\tConnected\n"
    assert is_connected(status, "10.77.0.14")
    assert not is_connected(status, "10.77.0.1")
    assert not is_connected(status.replace("Connected", "Connect failed"), "10.77.0.14")
