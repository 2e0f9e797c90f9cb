"""The command ``restore`` on a node: what it does in which order, what it says, and what stops it."""

import fcntl
import json
import re
from contextlib import redirect_stdout
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests.stacks.pacemaker.fake_node import DIVERGED, FORK, HALF_REWOUND, LAGGING, NODE, PRIMARY, Copy, FakeNode
from tuchanka.base.runner import Completed
from tuchanka.base.sections import TIMED_OUT
from tuchanka.node import restore_cli
from tuchanka.node.archive.contents import ArchiveSeen
from tuchanka.node.common import files
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.pages import WAL_LOST
from tuchanka.node.postgres.wal import Segment
from tuchanka.node.restore import primary
from tuchanka.node.restore.local import START_S
from tuchanka.node.restore.node_state import read_node, read_settings, write_settings

JOIN = ["start corosync", "start pacemaker", "forget-score", "clean-up"]
RECOVER = ["start server", "stop server"]
REWIND = ["save-wal", "keep-copy", "rewind"]
TRIAL = "start_trial_server"
ARCHIVE = ArchiveSeen(frozenset({Segment(2, 6)}), backup="20270131-090000F", begins=Segment(2, 6))
Output = pytest.CaptureFixture[str]


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeNode:
    return FakeNode(tmp_path, monkeypatch)


def fail(output: str) -> Completed:
    return Completed(1, output, output)


@pytest.mark.parametrize(
    ("copy", "effects"),
    [
        (Copy(timeline=2), [*RECOVER, *JOIN]),
        (replace(LAGGING, in_recovery=True), ["stop server", *JOIN]),
        (DIVERGED, [*REWIND, *JOIN, "drop-old"]),
        (replace(HALF_REWOUND, size=1 << 30, free=1 << 20), ["delete", "basebackup", *JOIN]),
    ],
    ids=["crashed", "started by hand", "diverged", "a full disk"],
)
def test_the_steps_are_announced_and_carried_out_in_order(
    node: FakeNode, copy: Copy, effects: list[str], capsys: Output
):
    node.copy, node.units = copy, {"server"} if copy.in_recovery else set()
    assert (node.restore(), node.effects) == (0, [*effects, "clear"])
    said = capsys.readouterr().out
    assert f"start the cluster on {NODE}\nwaiting for a Corosync membership with {PRIMARY}\n" in said
    assert "does not stream" not in said
    is_harmless = not copy.in_recovery and {"rewind", "delete"}.isdisjoint(effects)
    assert (node.count_commands("^logger") > 0, node.count_commands("pgbackrest")) == (True, 0)
    assert (node.count_commands("event: restore") == 0) == is_harmless


def test_a_restart_drops_unfinished_copies_and_can_only_start_a_standby(node: FakeNode):
    assert node.restore() == 0
    assert [node.count_commands(command) for command in ("sh -s drop-copies", "^touch .*standby.signal")] == [1, 1]


@pytest.mark.parametrize(
    ("copy", "order"),
    [
        (DIVERGED, ['> "$1"', "/pg_rewind"]),
        (HALF_REWOUND, ["own-files save", "/pg_basebackup", "own-files put-back"]),
    ],
    ids=["the password for pg_rewind", "the node's own files"],
)
def test_what_a_method_needs_is_written_before_it_runs(node: FakeNode, copy: Copy, order: list[str]):
    node.copy = copy
    assert node.restore() == 0
    commands = "\n".join(node.provider.commands())
    assert sorted(order, key=commands.rindex) == order


PAGE_SCAN = "python3 (check|begin) krogan2"
LOST_WAL = Completed(WAL_LOST, "", "error: WAL is lost")


@pytest.mark.parametrize("copy", [DIVERGED, Copy(reached=FORK - 120)], ids=["before a rewind", "before a restart"])
def test_a_copy_with_pages_beyond_its_wal_is_replaced_and_its_wal_is_saved(node: FakeNode, copy: Copy):
    node.copy, node.answers[PAGE_SCAN] = copy, LOST_WAL
    assert (node.restore("--force"), node.count_commands(PAGE_SCAN), "rewind" in node.effects) == (0, 1, False)
    assert node.effects[node.effects.index("basebackup") - 1] == "save-wal"


def test_a_copy_that_ran_alone_and_has_pages_beyond_its_wal_needs_force(node: FakeNode, capsys: Output):
    node.copy, node.marks, node.answers[PAGE_SCAN] = DIVERGED, Marks(sole=True), LOST_WAL
    assert (node.restore() != 0, {"rewind", "basebackup"} & {*node.effects}) == (True, set())
    assert "it was running alone" in "".join(capsys.readouterr())


def test_a_former_primary_with_less_wal_than_it_has_sent_is_replaced(node: FakeNode):
    node.copy = Copy(reached=FORK - 0x1000)
    assert (node.restore("--force"), "basebackup" in node.effects, node.count_commands("^logger.*copy-damaged")) == (
        0,
        True,
        1,
    )


def test_a_failed_rewind_is_logged_and_the_archive_replaces_the_data(node: FakeNode, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(primary, "look_at_archive", look := AsyncMock(return_value=ARCHIVE))
    node.configure(instances=(replace(node.settings.instances[0], is_archived=True),))
    node.copy, node.answers["/pg_rewind -"] = DIVERGED, fail("no common ancestor")
    assert (node.restore(), node.effects[:6]) == (0, [*REWIND, "save-wal", "keep-copy", "delta"])
    assert [node.count_commands(command) for command in ("^logger .*no common ancestor", "sh -s prepare")] == [1, 1]
    assert look.await_args.args[3:] == (5, 6)
    node.copy, node.units = Copy(readable=False), set()
    assert (node.restore("--dry-run"), look.await_args.args[3:]) == (0, (None, 6))


def test_segments_of_any_size_are_found_on_the_primary(node: FakeNode):
    sized = "Bytes per WAL segment: 1048576\nData page checksum version:"
    names = [f"0000000200000001{number:08X}" for number in range(3)]
    node.copy = replace(LAGGING, reached=1 << 32, primary_reached=(1 << 32) + (2 << 20))
    node.answers["@@control"] = Completed(0, node.copy.files.replace("Data page checksum version:", sized), "")
    node.answers["json_build_object"] = Completed(
        0, json.dumps(json.loads(node.copy.as_superuser) | {"files": names}), ""
    )
    assert (node.restore(), node.effects) == (0, [*JOIN, "clear"])


@pytest.mark.parametrize(
    ("pattern", "answer", "words"),
    [
        ("crm_mon", Completed(0, f"@@crm\n{TIMED_OUT}\n", ""), "the state of krogan2 is unknown"),
        (r"\.s\.PGSQL", Completed(0, "/srv/other", ""), "another PostgreSQL server on its port"),
        ("^sh -s mount", fail("/srv is not mounted; mount it"), "/srv is not mounted"),
        ("json_build_object", fail("permission denied"), f"{PRIMARY} can't be inspected: permission denied"),
        ("IDENTIFY_SYSTEM", fail("FATAL:  too many connections"), "too many connections; check the network path"),
        ("replication=true", fail("FATAL:  password authentication failed"), "set the password of 'replicator'"),
        (TRIAL, fail("FATAL:  could not load library"), "krogan2 can't start: could not load library"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_what_no_copy_would_cure_is_found_before_any_change(
    node: FakeNode, pattern: str, answer: Completed, words: str, capsys: Output
):
    node.copy, node.answers[pattern] = DIVERGED, answer
    assert (node.restore(), node.effects) == (3, [])
    assert words in capsys.readouterr().err


@pytest.mark.parametrize(
    ("pattern", "answer", "words"),
    [
        ("^crm_attribute", fail("not connected"), f"crm_attribute for krogan2 did not happen within {START_S:g} s"),
        ("/pg_basebackup", fail("connection lost"), "connection lost"),
        ("/pg_basebackup", fail('ERROR:  could not open file "./x": Permission denied'), "its server can't read ./x"),
        ("^journalctl", Completed(0, "", ""), "copied from the primary; 'journalctl"),
        ("^journalctl", Completed(0, "FATAL:  bad WAL", ""), "copied from the primary: bad WAL; 'journalctl"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_failed_copy_is_explained_and_the_old_data_stays(
    node: FakeNode, pattern: str, answer: Completed, words: str, capsys: Output
):
    node.copy, node.cure, node.answers[pattern] = HALF_REWOUND, "never", answer
    assert (node.restore(), {"drop-old", "clear"} & {*node.effects}) == (3, set())
    said = capsys.readouterr()
    assert words in said.err
    assert ("krogan2 does not stream\n" in said.out) == ("journalctl" in pattern)


def test_old_data_waits_for_a_standby_that_has_stopped_streaming(node: FakeNode):
    node.join_cluster()
    node.copy = replace(LAGGING, kept=True)
    node.when("read-wal", cure="never")
    node.when(5, cure="")
    assert (node.restore(), node.times["drop-old"] >= 5) == (0, True)


def test_a_long_recovery_is_no_failure(node: FakeNode):
    recovering = {
        "crm_mon": Completed(0, "@@stack\nactive active\n", ""),
        "server=.*\n": lambda: Completed(0, f"startup {node.now:.0f}\n", ""),
    }
    node.when("crm_resource", answers=recovering)
    node.when(140, answers={})
    assert (node.restore(), node.effects, node.now >= 140) == (0, [*JOIN, "clear"], True)


@pytest.mark.parametrize("moment", ["crm_attribute", "crm_mon"])
def test_a_pacemaker_that_has_exited_is_started_again(node: FakeNode, moment: str, capsys: Output):
    if moment == "crm_mon":
        node.when("crm_resource", lambda: node.when("^sh$", units={"corosync"}))
    else:
        node.when("crm_attribute", units={"corosync"})
    assert (node.restore(), node.effects.count("start pacemaker")) == (0, 2)
    assert ("Pacemaker has exited" in capsys.readouterr().out) == (moment == "crm_mon")


def test_a_rewind_waits_for_the_primarys_first_checkpoint(node: FakeNode, capsys: Output):
    node.copy, node.answers["select current_setting..server_version_num"] = DIVERGED, Completed(0, "t", "")
    assert (node.restore(), "rewind" in node.effects) == (3, False)
    assert "has not finished its first checkpoint" in capsys.readouterr().err


def test_nothing_is_copied_from_a_node_that_is_no_longer_the_primary(node: FakeNode, capsys: Output):
    node.copy = HALF_REWOUND
    node.when("^logger", peer="standby")
    assert (node.restore(), node.effects) == (3, [])
    assert "has no primary any more" in capsys.readouterr().err


def test_a_running_copy_is_awaited_quietly_before_a_new_plan(node: FakeNode, capsys: Output):
    node.work_ends = 20
    assert (node.restore(), node.effects, min(node.times.values()) >= 20) == (0, [*JOIN, "clear"], True)
    assert capsys.readouterr().out.count("attach to the running copy") == 1


@pytest.mark.parametrize(("copy", "trials"), [(LAGGING, 0), (DIVERGED, 1)])
def test_the_configuration_is_tested_unless_a_restart_is_as_quick(node: FakeNode, copy: Copy, trials: int):
    node.copy = copy
    assert (node.restore("--dry-run"), node.count_commands(TRIAL), node.effects) == (0, trials, [])


@pytest.mark.parametrize("rejoins", [True, False])
def test_an_administrator_takes_over_from_the_automatic_rejoin(node: FakeNode, rejoins: bool, capsys: Output):
    node.configure(rejoins=rejoins)
    node.units = {"corosync", "pacemaker", "rejoin"}
    assert (node.restore(), node.effects) == (0, rejoins * ["stop rejoin", "clear"])
    assert "nothing to do" in capsys.readouterr().out
    assert node.count_commands("^test -s .*pgpass") == 1
    assert node.count_commands("replication=true") == 0


def test_a_second_restore_is_refused(node: FakeNode, capsys: Output):
    with Path(files.LOCK).open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert (node.restore(), node.effects) == (3, [])
    assert "another restore is running" in capsys.readouterr().err


def test_force_and_a_rate_reach_the_copy(node: FakeNode):
    node.configure(rejoins=False)
    node.copy = Copy(system="8")
    assert (node.restore("krogan2"), node.effects) == (3, [])
    assert (node.restore("--force", "--max-rate=1MB"), node.count_commands("--max-rate=1024k")) == (0, 1)


def test_a_node_without_the_privileges_asks_only_over_the_replication_protocol(node: FakeNode, capsys: Output):
    node.configure(rejoins=False)
    node.copy = replace(LAGGING, timeline=1, primary_timeline=1)
    assert (node.restore("--dry-run"), node.count_commands("json_build_object|TIMELINE_HISTORY")) == (0, 0)
    node.answers["IDENTIFY_SYSTEM"] = Completed(0, "", "")
    assert node.restore() == 3
    assert "does not answer IDENTIFY_SYSTEM" in capsys.readouterr().err


@pytest.mark.parametrize(("answer", "backlog"), [("t||0/10", {"krogan2": -16}), ("t|streaming|0/10", {}), ("", {})])
def test_replay_without_streaming_counts_as_progress(node: FakeNode, answer: str, backlog: dict[str, int]):
    assert read_node(node.settings, {"sql krogan2": answer}).backlog == backlog


def test_the_settings_are_read_as_they_were_written(node: FakeNode):
    kept = node.settings.instances[0]
    lossy = replace(node.settings, instances=(replace(kept, accepts_loss=True, needed_standbys=0),))
    assert read_settings(write_settings(lossy)) == lossy


def test_a_missing_file_and_an_unknown_instance_are_named(node: FakeNode, tmp_path: Path, capsys: Output):
    assert (restore_cli.main([], str(tmp_path / "missing")), node.restore("shop"), node.effects) == (3, 2, [])
    assert re.search("(?s)missing can't be read.*shop", capsys.readouterr().err)


def test_a_step_reaches_a_log_file_before_it_runs(node: FakeNode, tmp_path: Path):
    log, shown = tmp_path / "log", []
    node.when("start corosync", lambda: shown.append(log.read_text()))
    with log.open("w") as output, redirect_stdout(output):
        assert node.restore() == 0
    assert f"start the cluster on {NODE}" in shown[0]
