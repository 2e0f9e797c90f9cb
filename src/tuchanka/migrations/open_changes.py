"""Folds the records of unfinished changes that 0.4.0 and earlier versions have written into the journal."""

import re
from collections import defaultdict
from dataclasses import asdict
from typing import Any

from tuchanka.cluster.open_changes import OpenChange, parse_changes
from tuchanka.migrations.state import State

Entries = defaultdict[tuple[str, str], dict[str, Any]]
"""The kind and name of a change → the other members of its entry."""

UNNAMED = {"change of the topology": "apply", "rotation of the keys": "rotation", "removal of tuchanka": "leave"}
"""Subject → kind. Every other subject is "KIND of NAME"."""
TRIAL_SERVERS = re.compile(r"a data directory for PostgreSQL (\d+)")


def convert_open_changes(state: State) -> None:
    """Merge the old files about unfinished operations in a state folder into ``changes/journal.json``."""
    entries = Entries(dict)
    _take_operations(state, entries)
    _take_apply(state, entries)
    serial, reports = parse_changes(state.files.pop("changes/open.json", ""))
    for report in reports:
        _add_report(report, entries)
    journal = [{"kind": kind, "name": name, **members} for (kind, name), members in entries.items() if members]
    if journal or serial:
        state.write_json("changes/journal.json", {"serial": serial, "entries": journal})


def _take_json(state: State, name: str) -> Any:
    """Remove a record, and return its value; ``None`` if it is absent."""
    value = state.read_json(name)
    state.files.pop(name, None)
    return value


def _take_operations(state: State, entries: Entries) -> None:
    """Move the files of ``update``, ``upgrade --method link``, ``switchover`` and ``leave`` into their entries."""
    for file in state.list("update-*.json"):
        entries["update", file.removeprefix("update-").removesuffix(".json")]["node"] = _take_json(state, file)
    for file in state.list("upgrade-*.json"):
        upgrade = _take_json(state, file)
        entries["upgrade", upgrade["instance"]]["link"] = {key: upgrade[key] for key in ("node", "old", "new")}
    for file in state.list("switchover-*.json"):
        members = {"began": (state.path / file).stat().st_mtime, "target": _take_json(state, file)["to"]}
        entries["switchover", file.removeprefix("switchover-").removesuffix(".json")] = members
    if leaving := _take_json(state, "changes/leaving"):
        entries["leave", ""]["leaving"] = leaving


def _take_apply(state: State, entries: Entries) -> None:
    """Move the files of unfinished ``apply`` runs out of the ``state``, into that command's entry for the journal."""
    runs: list[Any] = []
    for file in reversed(state.list("changes/[0-9]*.json")):
        if state.read_json(file)["outcome"] == "done":
            break
        runs.insert(0, _take_json(state, file))
    notes = defaultdict[str, dict[str, str]](dict)
    for file in state.list("changes/notes/[a-z]*"):
        kind, _, name = file.removeprefix("changes/notes/").partition(".")
        if text := state.files.pop(file):
            notes[kind][name] = text
    members = {
        "runs": runs,
        "notes": notes,
        "absent_node": state.files.pop("changes/away", ""),
        "pending_files": _take_json(state, "changes/pending-files.json"),
    }
    entries["apply", ""] = {key: value for key, value in members.items() if value}


def _add_report(report: OpenChange, entries: Entries) -> None:
    """Add an old-format report of an unfinished operation to that operation's entry for the journal.

    Facts that the old format had only in the report's texts become fields of the entry.
    """
    kind, _, name = report.subject.partition(" of ")
    if report.subject in UNNAMED:
        kind, name = UNNAMED[report.subject], ""
    entry = entries[kind, name]
    if kind == "recovery":
        entry["is_promoted"] = report.step == "rebuild"
    if kind == "update" and report.step.startswith("update "):
        entry["other"] = report.step.removeprefix("update ")
    if kind == "upgrade" and "link" not in entry:
        if report.step == "clean":  # the removal of the upgrade's file was the last act of that step
            return
        for hold in filter(None, map(TRIAL_SERVERS.fullmatch, report.holds)):
            entry["trial_version"] = int(hold[1])
    entry["report"] = asdict(report)
