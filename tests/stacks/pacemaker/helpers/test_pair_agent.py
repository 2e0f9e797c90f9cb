"""The agent promotes a pair's copy only with its keeper's consent and its own data."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tests.stacks.pacemaker.helpers.node import Node

PATIENT = f"FIRST_AID_HANG_S={HANGS_S:.0f}\nPROMOTE_STILL_S={HANGS_S:.0f}\n"
# In pair.pl, five seconds pass between two looks at the clock.
CLOCK = "my $now = 0; *Pair::time = sub () { $now += 5 }; 1;"


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path)
    node.write("pair_settings/db.json")
    node.write("helpers_conf", PATIENT)
    node.write("Clock.pm", CLOCK)
    node.environment["PERL5OPT"] = f"-I{tmp_path} -MClock"
    node.write("data/pg_wal/000000010000000000000000", "\0" * 256)
    lists = {"promote": "a", "unpromoted": "a b"}
    node.environment |= {f"OCF_RESKEY_CRM_meta_notify_{kind}_uname": nodes for kind, nodes in lists.items()}
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd=tmp_path / "data") as postmaster:
        node.write("data/postmaster.pid", str(postmaster.pid))
        yield node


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


@pytest.mark.parametrize(("action", "status"), [("start", 1), ("promote", 4)])
def test_data_with_another_system_identifier_is_refused(node: Node, action: str, status: int):
    node.write("identities/db", f"8\n{node.home}/data\n")
    with node.run_keeper("yes"):
        done = node.run(action)
    assert (done.returncode, node.read("calls")) == (status, "")
    assert "holds the database system 7, not 8" in done.stderr
