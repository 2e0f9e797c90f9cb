"""A change that 0.4.0 has left unfinished keeps all that it needs, and can be finished.

``record_unfinished.py`` has recorded the state folders, and what 0.4.0 reads from each.
"""

import json
from dataclasses import asdict, astuple, replace
from pathlib import Path
from typing import get_args

import pytest

from tests.manage.procedure.operations import Samples
from tests.manage.procedure.test_every_operation import BUILDERS, Cluster, cluster  # noqa: F401 - a fixture
from tuchanka.cluster.open_changes import parse_changes
from tuchanka.cluster.state_store.journal import (
    JOURNAL,
    AnyEntry,
    ApplyEntry,
    LeaveEntry,
    Link,
    RecoveryEntry,
    SwitchoverEntry,
    UpdateEntry,
    UpgradeEntry,
    read_entry,
    read_journal,
)
from tuchanka.cluster.state_store.record import RAW_MARKER, TextRecord
from tuchanka.manage.apply import changes
from tuchanka.manage.moves import record as moves
from tuchanka.migrations.folder import store_migration
from tuchanka.migrations.open_changes import convert_open_changes
from tuchanka.migrations.state import State

# ruff: noqa: F811
FOLDERS = json.loads(Path(__file__).with_name("unfinished.json").read_text())
BUILDER_BY_NAME = {builder.__name__: builder for builder in BUILDERS}
each_folder = pytest.mark.parametrize("old", FOLDERS, ids=lambda old: "{builder}-{variant}-{moment}".format(**old))


def find_folder(builder: str, moment: str) -> dict:
    return next(old for old in reversed(FOLDERS) if (old["builder"], old["moment"]) == (builder, moment))


def restore_old_records(cluster: Cluster, old: dict) -> None:
    """Put the records into the lab's state folder, and 0.4.0's copy of the open changes on its nodes."""
    marker = RAW_MARKER.read(cluster.lab.path)
    RAW_MARKER.write(cluster.lab.path, marker | {"format": 2})
    for name, text in old["files"].items():
        TextRecord(name, is_raw=True).write(cluster.lab.path, text)
    cluster.copies = dict.fromkeys(("pg1", "pg2"), old["files"].get("changes/open.json", ""))


def read_resumed_state(folder: Path) -> dict:
    """Return what the operations resume from, in the form in which ``record_unfinished.py`` has 0.4.0's answers."""
    link, leaving = read_entry(folder, UpgradeEntry("shop")).link, read_entry(folder, LeaveEntry()).leaving
    notes = read_entry(folder, ApplyEntry()).notes
    state = {
        "log": [(run.number, run.topology, run.outcome) for run in changes.read_changes(folder)],
        "unfinished": [run.number for run in changes.read_unfinished_changes(folder)],
        "notes": sorted(
            (kind, name, changes.read_note(folder, kind, name)) for kind in notes for name in notes[kind]
        ),
        "absent": changes.read_absent_node(folder),
        "pending": changes.read_pending(folder),
        "updated": read_entry(folder, UpdateEntry("prod")).node,
        "link": link and astuple(link),
        "leaving": leaving and asdict(leaving),
        "moves": [(move.name, move.state, move.known.roles) for move in moves.read_all(folder)],
        "target": read_entry(folder, SwitchoverEntry("shop")).target,
    }
    return json.loads(json.dumps({key: value for key, value in state.items() if value}))


def test_every_kind_of_change_was_recorded(tmp_path: Path):
    kinds = set()
    for old in FOLDERS:
        for name in old["files"]:
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).touch()
        convert_open_changes(state := State(tmp_path, dict(old["files"])))
        kinds |= {entry["kind"] for entry in state.read_json(JOURNAL.name)["entries"]}
        assert all(name == JOURNAL.name or name.startswith(("changes/0", "moves/")) for name in state.files)
    assert kinds == {entry().kind for entry in get_args(AnyEntry)} - {"start"}


@each_folder
def test_the_change_is_read_as_before_and_can_be_finished(cluster: Cluster, old: dict):
    samples = Samples(cluster.lab, is_on=bool(old["variant"]), is_full=bool(old["variant"]))
    procedure = samples.call(BUILDER_BY_NAME[old["builder"]])
    restore_old_records(cluster, old)
    folder, expected = cluster.lab.path, dict(old["read"])
    if notes := [note for note in expected.pop("notes", ()) if note[-1]]:
        expected["notes"] = notes
    serial, reports = parse_changes(cluster.copies["pg1"])
    if old["builder"] == "describe_link" and old["moment"] in {"clean 1", "failed"}:  # nothing was left to do
        reports = ()
    for _ in "before", "after":
        assert read_resumed_state(folder) == expected
        assert (read_journal(folder).serial, read_journal(folder).reports) == (serial, [*reports])
        store_migration(folder)

    cluster.run(replace(procedure, find_rest=lambda: None))
    assert (read_journal(folder).reports, cluster.copies) == ([], {"pg1": "", "pg2": ""})


@pytest.mark.parametrize(
    ("old", "entry"),
    [
        (find_folder("describe_recovery", "recover 0"), RecoveryEntry("prod")),
        (find_folder("describe_recovery", "rebuild 0"), RecoveryEntry("prod", is_promoted=True)),
        (find_folder("describe_update", "update reports 0"), UpdateEntry("prod", other="reports")),
        (find_folder("describe_online", "rehearse 0"), UpgradeEntry("shop", trial_version=18)),
        (find_folder("describe_link", "backup 0"), UpgradeEntry("shop", trial_version=18)),
        (find_folder("describe_link", "convert 0"), UpgradeEntry("shop", trial_version=18)),
        (find_folder("describe_link", "convert 1"), UpgradeEntry("shop", link=Link("pg1", 17, 18))),
    ],
)
def test_what_was_read_from_a_step_or_a_hold_becomes_state(cluster: Cluster, old: dict, entry: AnyEntry):
    restore_old_records(cluster, old)
    assert [replace(known, report=None) for known in read_journal(cluster.lab.path).entries] == [entry]
