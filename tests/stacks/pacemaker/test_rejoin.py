"""What a node may do without an administrator, how often, and what it remembers."""

import asyncio
import os
import subprocess
from dataclasses import replace
from itertools import product
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.conftest import ROOT
from tests.refusals import raises_code
from tests.stacks.pacemaker.fake_node import redirect_rejoin_files
from tests.stacks.pacemaker.test_restore_plan import LOST, NODE
from tests.stacks.pacemaker.views import changed
from tests.topologies import spell_out_example
from tuchanka.base.errors import DeploymentError, NeedsAdministrator, RestoreRefused
from tuchanka.manage.lint.topology import lint
from tuchanka.node.common import files
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.complaints import DAMAGE
from tuchanka.node.postgres.written import Tail
from tuchanka.node.rejoin import state
from tuchanka.node.rejoin.actor import Actor
from tuchanka.node.rejoin.holds import find_suspension
from tuchanka.node.rejoin.limits import MAX_STARTS, STABLE_S, Record
from tuchanka.node.restore.facts import Capabilities, NodeSeen, Room, Seen
from tuchanka.node.restore.plan import make_plan
from tuchanka.stacks.pacemaker.render.files import node_settings
from tuchanka.stacks.pacemaker.render.rejoin import count_needed_standbys
from tuchanka.topology.failover import Synchronous
from tuchanka.topology.load import load, parse

(PAIR,) = load(ROOT / "examples/pair.toml").clusters
ROOMY = changed(LOST, room=Room(data=1 << 30, free=1 << 40, primary=1 << 30))
AHEAD = changed(ROOMY, tail=Tail(1, 1, last="2026-12-20 20:25:18.803486"))
SUBSCRIBED = replace(
    changed(AHEAD, needed_standbys=0, marks=Marks(known=True, watched_timeline=1)),
    tail=replace(AHEAD.tail, origins={1: 1}),
    source=replace(AHEAD.source, origins=[{"id": 1, "name": "the subscription feed", "is_asynchronous": True}]),
)


def plan_alone(seen: Seen) -> list[str]:
    capabilities = Capabilities(can_reach_peers=False, is_attended=False)
    return [step.action for step in make_plan([seen], NodeSeen(NODE), force=False, capabilities=capabilities)]


PROCEEDS = {
    "WAL without commits": ROOMY,
    "an accepted loss": replace(AHEAD, needed_standbys=0),
    "a pair that has waited": changed(AHEAD, needed_standbys=0, marks=Marks(known=True, watched_timeline=1)),
    "a subscription with an accepted loss": replace(SUBSCRIBED, accepts_loss=True),
    "enough standbys": replace(AHEAD, needed_standbys=1, source=replace(AHEAD.source, standbys=1)),
}
WAITS = {
    "asynchronous commits": AHEAD,
    "a standby that may have confirmed": replace(AHEAD, needed_standbys=1),
    "commits that a subscription has confirmed": SUBSCRIBED,
    "no data directory": changed(ROOMY, data=None),
    "promoted by hand": changed(ROOMY, stray=True),
    "no room for both copies": changed(LOST, room=Room(data=1 << 40, free=1 << 39, primary=1 << 40)),
}


@pytest.mark.parametrize("seen", PROCEEDS.values(), ids=PROCEEDS)
def test_a_node_saves_its_wal_and_proceeds(seen: Seen):
    assert plan_alone(seen)[:2] == ["save-wal", "base-backup"]


@pytest.mark.parametrize("seen", WAITS.values(), ids=WAITS)
def test_a_node_waits(seen: Seen):
    with raises_code(NeedsAdministrator, "needs-administrator"):
        plan_alone(seen)


def test_the_commits_of_a_sole_copy_are_never_discarded():
    with raises_code(RestoreRefused, "only-copy"):
        plan_alone(changed(AHEAD, needed_standbys=0, marks=Marks(sole=True, known=True)))


@pytest.mark.parametrize("trace", ["half_rewound", "kept"])
def test_data_that_an_interrupted_restore_has_removed_is_no_damage(trace: str):
    assert "base-backup" in plan_alone(changed(ROOMY, data=None, **{trace: True}))


def test_the_needed_standbys_leave_too_few_for_a_confirmation():
    for nodes, count in product(range(3, 8), range(1, 6)):
        instance = replace(PAIR.instances[0], nodes=("n",) * nodes, synchronous=Synchronous("ANY", count))
        if count < nodes - 1:
            possible_holders = nodes - 2 - (count_needed_standbys(instance) or 0)
            assert possible_holders == count - 1
    assert count_needed_standbys(replace(instance, synchronous=None)) is None
    assert count_needed_standbys(replace(instance, synchronous=None, accept_loss=True)) == 0


@given(st.lists(st.floats(0, STABLE_S - 1), min_size=MAX_STARTS, max_size=MAX_STARTS))
def test_every_loop_of_short_lives_reaches_a_limit(lives: list[float]):
    record = Record()
    for healthy_s in lives:
        record = record.count_attempt().forget(healthy_s)
    assert record.describe_limit()
    assert record.pause_s == 600
    assert not record.forget(STABLE_S).describe_limit()


def test_a_copy_is_repeated_once_and_forgotten_after_an_hour():
    assert [Record(begun_copies=begun).may_copy for begun in range(3)] == [True, True, False]
    copied = Record(begun_copies=1, has_copied=True)
    assert [copied.forget(healthy_s).may_copy for healthy_s in (0, 3599, 3600)] == [False, False, True]


@pytest.mark.parametrize(
    ("line", "is_damage"),
    [
        ("2027-01-31 09:00:00 UTC [7] FATAL:  invalid page in block 3 of relation base/5/16384", True),
        ("2027-01-31 09:00:00 UTC [7] XX001 FATAL:  ungültige Seite in Block 3 von Relation base/5/16384", True),
        ("2027-01-31 09:00:00 UTC [7] 58030 PANIQUE:  erreur d'entrée/sortie", True),
        ("2027-01-31 09:00:00 UTC [7] 53100 PANIK:  konnte nicht schreiben", False),
        ("2027-01-31 09:00:00 UTC [58030] FATAL:  the database system is starting up", False),
    ],
)
def test_damage_is_recognised_in_any_language(line: str, is_damage: bool):
    assert subprocess.run(["grep", "-qE", DAMAGE], input=line.encode(), check=False).returncode == (not is_damage)


PAIRS = '<s><nvpair name="{}" value="{}"/></s>'.format
BAN = '<constraints><rsc_location rsc="shop-clone" node="{}" score="-INFINITY" role="{}"/></constraints>'.format
CLONE = '<resources><clone id="{}-clone"><primitive>{}</primitive></clone></resources>'.format


@pytest.mark.parametrize(
    ("part", "word"),
    [
        (f"<crm_config>{PAIRS('maintenance-mode', 'True')}</crm_config>", "maintenance"),
        (f"<crm_config>{PAIRS('maintenance-mode', 'false')}</crm_config>", ""),
        (f'<nodes><node uname="pg1">{PAIRS("standby", "on")}</node></nodes>', "standby"),
        (f'<nodes><node uname="pg2">{PAIRS("standby", "on")}</node></nodes>', ""),
        (CLONE("shop", PAIRS("target-role", "Stopped")), "disabled"),
        (CLONE("other", PAIRS("target-role", "Stopped")), ""),
        (CLONE("shop", PAIRS("is-managed", "false")), "unmanaged"),
        (BAN("pg1", "Started"), "banned"),
        (BAN("pg1", "Promoted"), ""),
        (BAN("pg2", "Started"), ""),
        ("<cut", ""),
    ],
)
def test_what_an_administrator_has_set_in_the_cib(part: str, word: str):
    found = find_suspension(f"<cib><configuration>{part}</configuration></cib>", "pg1", ["shop"])
    assert word in found if word else not found


@pytest.fixture
def actor(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Actor:
    redirect_rejoin_files(tmp_path, monkeypatch)
    return Actor(AsyncMock(), replace(node_settings(PAIR, NODE), rejoins=True), print, 0.0)


@pytest.mark.parametrize(
    ("has_commit_fence", "failures", "answer", "may_join"),
    [
        (True, 1, "off\n\n", True),
        (True, 1, "off\nANY 1 (pg1)\n", False),
        (True, 1, "on\n\n", False),
        (True, 1, "", False),
        (True, 2, "off\n\n", False),
        (False, 1, "off\n\n", False),
    ],
)
def test_only_a_peer_that_has_gone_on_alone_ends_the_wait_for_the_fencing(
    actor: Actor, has_commit_fence: bool, failures: int, answer: str, may_join: bool
):
    actor.settings, actor.fenced_at = replace(actor.settings, has_commit_fence=has_commit_fence), float("inf")
    actor.machine = AsyncMock(**{"run.return_value.stdout": answer})
    state.write_record(Record(failures=failures))
    assert asyncio.run(actor._is_fenced()) == may_join


def test_a_pause_ends_with_the_holder_of_the_lock(actor: Actor):
    mark = f"mark.{os.getpid()}"
    for path in (files.PAUSED, files.LOCK_HOLDER):
        Path(path).write_text(f"{mark} 'tuchanka apply'\n")
    with subprocess.Popen(
        ["sh", "-c", "echo; read line", mark], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as holder:
        assert holder.stdout.readline()
        with raises_code(DeploymentError, "not-yet"):
            actor.begin_attempt()
    actor.begin_attempt()


def test_check_warns_about_servers_that_would_wait():
    text = spell_out_example("servers")
    for rejoin, warnings in (("automatic", 0), ("manual", 1)):
        findings = lint(parse(text.replace('"automatic"', f'"{rejoin}"'), "servers.toml"))
        assert sum(finding.where == "clusters.prod.rejoin" for finding in findings) == warnings
