"""A history that another program has written may have values that no event has."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.refusals import raises_code
from tuchanka.base.errors import InputError
from tuchanka.measure.events.facts import CopyFacts, NodeFacts
from tuchanka.measure.events.history import from_json, stream, to_json
from tuchanka.measure.events.kinds import KINDS, Event

JOURNAL = {"kind": "journal", "t": 335.9, "node": "tuchanka2b", "unit": "corosync", "message": "Token …"}


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("message", None),
        ("node", 7),
        ("t", "335.9"),
        ("t", None),
        ("t", float("nan")),
        ("t", float("inf")),
        ("t", True),
        ("t", 10**30),
    ],
)
def test_a_value_that_can_not_be_is_named(name: str, value: Any):
    assert from_json(json.dumps(JOURNAL))
    with raises_code(
        InputError, "invalid-history", f"^history: not an event of a history: '{name}' has an invalid value"
    ):
        from_json(json.dumps(JOURNAL | {name: value}))


def test_what_an_event_holds_is_looked_at_too():
    copy = CopyFacts(True, 1, 7, (), 0, (1, "1"), {1: 7})
    facts = NodeFacts(boot="b", daemons={"corosync": (7,)}, instances={"krogan2": copy})
    audited: Any = KINDS["audited"](t=1.0, trial=1, node="a", found=facts, before=NodeFacts())  # type: ignore[call-arg]
    assert from_json(to_json(audited)) == audited
    for change in ({"instances": {"krogan2": replace(copy, lsn=None)}}, {"daemons": {"corosync": ("7",)}}):
        with raises_code(InputError, "invalid-history", "'found' has an invalid value"):
            from_json(to_json(replace(audited, found=replace(facts, **change))))


def test_a_text_from_undecodable_bytes_is_kept():
    assert from_json(json.dumps(JOURNAL | {"message": "\udcff"})).values()["message"] == "\udcff"


def test_a_history_is_utf8_with_or_without_a_bom(tmp_path: Path):
    file, line = tmp_path / "history.jsonl", json.dumps(JOURNAL)
    file.write_bytes(f"{line}\r\n".encode("utf-8-sig"))
    assert list(stream(file)) == [from_json(line)]
    file.write_bytes(line.encode("utf-16"))
    with raises_code(InputError, "not-utf8", "save the file as UTF-8"):
        list(stream(file))


def test_whole_seconds_are_seconds():
    event: Event = from_json(json.dumps(JOURNAL | {"t": 336}))
    assert event.t == 336
