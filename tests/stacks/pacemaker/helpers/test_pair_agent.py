"""The agent, with the packaged PAF, promotes a pair's copy only with its keeper's consent and its own data."""

from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tests.stacks.pacemaker.helpers.node import Node
from tests.stacks.pacemaker.helpers.paf import copy_package, needs_paf

pytestmark = needs_paf
PATIENT = f"FIRST_AID_HANG_S={HANGS_S:.0f}\nPROMOTE_STILL_S={HANGS_S:.0f}\n"
# In pair.pl, five seconds pass between two looks at the clock.
CLOCK = "my $now = 0; *Pair::time = sub () { $now += 5 }; 1;"


@pytest.fixture
def node(tmp_path: Path) -> Node:
    copy_package(tmp_path)
    node = Node(tmp_path)
    node.write("pair_settings/db.json")
    node.write("helpers_conf", PATIENT)
    node.write("Clock.pm", CLOCK)
    node.environment["PERL5OPT"] = f"-I{tmp_path} -MClock"
    return node


def is_promoted(node: Node) -> bool:
    return not (node.home / "data/standby.signal").exists()


@pytest.mark.parametrize("answers", [("yes",), ("", "yes")], ids=["at once", "after its restart"])
def test_a_copy_is_promoted_when_its_keeper_agrees(node: Node, answers: tuple[str, ...]):
    with node.run_keeper(*answers) as requests:
        done = node.run("promote")
    assert (done.returncode, done.stderr, is_promoted(node)) == (0, "", True)
    assert requests == ["promote"] * len(answers)


@pytest.mark.parametrize(("answer", "why"), [("no", "may lack"), ("yes?", "may lack"), ("", "does not answer")])
def test_any_other_answer_refuses_the_promotion_and_takes_the_score(node: Node, answer: str, why: str):
    with node.run_keeper(answer):
        done = node.run("promote")
    assert (done.returncode, is_promoted(node), node.read("score")) == (1, False, "-1\n")
    assert why in done.stderr


def test_not_even_the_sole_copy_is_promoted_without_a_keeper(node: Node):
    node.write("pair_kept/db.sole")
    assert (node.run("promote").returncode, is_promoted(node)) == (1, False)


@pytest.mark.parametrize("is_sole", [False, True])
def test_only_the_sole_copy_is_promoted_although_its_peer_has_more_wal(node: Node, is_sole: bool):
    node.write("peer-lsn", "1#200")
    if is_sole:
        node.write("pair_kept/db.sole")
    with node.run_keeper("yes") as requests:
        node.run("promote")
    assert (is_promoted(node), bool(requests)) == (is_sole, is_sole)


def test_the_keeper_is_also_asked_without_the_other_parts_of_the_agent(node: Node):
    node.write("helpers_conf", "FIRST_AID=no\nPAF_SHORTCUTS=no\nPAF_ORDER=no\n")
    node.imitate("crm_resource", "echo true")
    node.imitate("postgres", "case $2 in recovery*) echo latest;; *) echo application_name=a;; esac")
    control = "Database cluster state: in archive recovery\nLatest checkpoint's REDO location: 0/64\n"
    node.imitate("pg_controldata", f'echo "{control}Latest checkpoint\'s TimeLineID: 1\nwal_level setting: replica"')
    node.environment |= {"OCF_RESKEY_crm_feature_set": "3.20.0", "OCF_RESKEY_CRM_meta_master_max": "1"}
    with node.run_keeper("no", "yes"):
        assert (node.run("promote").returncode, is_promoted(node)) == (1, False)
        assert (node.run("promote").returncode, is_promoted(node)) == (0, True)


@pytest.mark.parametrize(("action", "status"), [("start", 1), ("promote", 4)])
def test_data_with_another_system_identifier_is_refused(node: Node, action: str, status: int):
    node.write("identities/db", f"8\n{node.home}/data\n")
    with node.run_keeper("yes"):
        done = node.run(action)
    assert (done.returncode, node.read("calls")) == (status, "")
    assert "holds the database system 7, not 8" in done.stderr
