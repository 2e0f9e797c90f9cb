"""Files of absurd size, nesting or content are judged, or are refused in one line; none gives a traceback."""

import gzip
import json
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.measure.analysis.forged_load import acknowledged, under_load
from tests.measure.analysis.transactions.played import operations
from tests.ui.cli.conftest import Tuchanka
from tests.ui.report.test_drill import attempts, measurement, two_primaries
from tuchanka.base.errors import InputError
from tuchanka.measure.analysis.objectives import Objectives
from tuchanka.measure.analysis.transactions.judge import Judge
from tuchanka.measure.analysis.transactions.reading import read_history
from tuchanka.measure.analysis.transactions.story import as_data
from tuchanka.measure.events.history import from_json, to_json
from tuchanka.measure.events.kinds import Event, TransactionsJudged, WritesServed
from tuchanka.stacks.pacemaker.observe.event_rules import EVENT_RULES as RULES
from tuchanka.ui.report import other_systems
from tuchanka.ui.report.console import results
from tuchanka.ui.report.runs import Report, run_of
from tuchanka.ui.report.write import write

BEGUN = "{:type :invoke :process 1 :value [[:append 1 1]] "
DEEP = "[" * 5000 + "]" * 5000
ABSURD: list[Any] = [
    None,
    True,
    -1,
    0,
    1e-300,
    -1e12,
    1e12,
    10**12,
    10**30,
    10**400,
    "",
    "\ud800<",
    [],
    [[]],
    [[9, 1]],
    {},
]
ABSURD += [[[0, 10**15]], {"": {}}]


@pytest.mark.parametrize(
    ("command", "name", "content", "status"),
    [
        ("anomalies", "maps.edn", BEGUN + ":error " + "{:a " * 40 + '"x"' + "}" * 41, 0),
        ("anomalies", "time.edn", BEGUN + ":time " + "9" * 400 + "}", 0),
        ("anomalies", "vectors.edn", BEGUN + ":error {:a " + DEEP + "}}", 2),
        ("anomalies", "quotes.edn", BEGUN + ':error "' + '\\"' * 200_000 + "\n}", 2),
        ("anomalies", "deep.jsonl", '{"type": ' + DEEP + "}\n", 2),
        ("anomalies", "endless.jsonl", None, 2),
        ("report", "history.jsonl", '{"kind": ' + DEEP + "}\n", 2),
        ("report", "history.jsonl", '{"kind": "clock", "t": 1, "wall": ' + "9" * 400 + "}\n", 2),
        ("report", "history.jsonl", None, 2),
        ("check --topology", "dots.toml", "a" + ".a" * 40000 + " = 1\n", 2),
        ("check --topology", "quoted.toml", "[a" + ' . "a"' * 40000 + "]\n", 2),
    ],
    ids=lambda value: str(value)[:16],
)
def test_an_absurd_file(
    tuchanka: Tuchanka, tmp_path: Path, command: str, name: str, content: str | None, status: int
):
    with (tmp_path / name).open("w") as file:
        file.write(content or "")
        if content is None:
            file.truncate(3 * 2**30)  # one line without an end; it takes no disk space
    outcome = tuchanka(*command.split(), tmp_path if command == "report" else tmp_path / name)
    assert (outcome.status, len(outcome.err.splitlines())) == (status, status // 2), outcome


def test_anomalies_takes_the_directory_of_a_run(tuchanka: Tuchanka, tmp_path: Path):
    assert tuchanka("anomalies", tmp_path).status == 2
    for trial, played in ((10, "ok x: y+1; ok y: x+1"), (9, "ok x+1; ok y+1")):
        lines = "".join(f"{json.dumps(operation)}\n" for operation in operations(played, "ok x:1 y:1"))
        (tmp_path / f"transactions-{trial}.jsonl").write_text(lines)
    outcome = tuchanka("--json", "anomalies", tmp_path)
    assert (outcome.status, [json.loads(line)["valid"] for line in outcome.out.splitlines()]) == (1, [True, False])


# Fuzzing. For a longer search, add --hypothesis-profile=explore.

TOKENS = [*'[](){}"\\;,\n', "#{", "#_", "#tag", ":type", ":invoke", ":ok", ":process", ":value", ":time", ":append"]
TOKENS += [":r", "nil", "1", "-2N", "9" * 5000, BEGUN, '{"type":', '"invoke"', "\ufeff"]


def paths(value: Any, above: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    """Yield the way to each value within a JSON value; of a list, only to its first two elements."""
    inner = value.items() if isinstance(value, dict) else enumerate(value[:2]) if isinstance(value, list) else ()
    for key, child in inner:
        yield (*above, key)
        yield from paths(child, (*above, key))


def mutated(line: str, path: tuple[Any, ...], value: Any) -> str:
    whole = inner = json.loads(line)
    for key in path[:-1]:
        inner = inner[key]
    inner[path[-1]] = value
    return json.dumps(whole)


def judge_file(folder: Path, content: bytes) -> None:
    (folder / "history").write_bytes(content)
    with suppress(InputError):
        history = read_history(folder / "history")
        json.dumps([as_data(history, found) for found in Judge(history).check("strict-serializable")])


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("fuzzed")


@given(st.lists(st.sampled_from(TOKENS)).map(" ".join).map(str.encode) | st.binary(), st.booleans())
def test_any_file_of_transactions(folder: Path, content: bytes, packed: bool):
    judge_file(folder, gzip.compress(content) if packed else content)


@given(st.data())
def test_any_value_in_a_transaction(folder: Path, data: st.DataObject):
    played = operations("ok x: y+1; ok y: x+1", "ok x:1 y:1")
    lines = [json.dumps({"time": 1, "server": "pg1 (1)", "total": 0} | operation) for operation in played]
    index = data.draw(st.integers(0, len(lines) - 1))
    path = data.draw(st.sampled_from(list(paths(json.loads(lines[index])))))
    lines[index] = mutated(lines[index], path, data.draw(st.sampled_from(ABSURD)))
    judge_file(folder, "\n".join(lines).encode())


@cache
def short_histories() -> list[list[Event]]:
    """Return a trial and a measurement with every kind of their events, but few beats."""
    anomaly = {"name": "G2", "words": "skew", "times": 1, "who": ["a: b", "c: d"], "after": ["e", "f"], "more": 0}
    judged = TransactionsJudged(19.0, 1, "shop", "file", "serializable", "serializable", False, 9, 1, 1, [anomaly])
    more = [*attempts(range(50, 90)), *two_primaries(), WritesServed(19.9, "shop", 200, 209, 19.0, 0.1), judged]
    histories = [under_load(acknowledged), measurement(*more, lost=20, objectives=Objectives(1, 1))]
    return [
        [
            event
            for index, event in enumerate(events)
            if index % 41 == 0 or sum(type(other) is type(event) for other in events) < 30
        ]
        for events in histories
    ]


def mutations(events: list[Event]) -> list[tuple[int, tuple[Any, ...]]]:
    """Return each value of the last event of each kind."""
    last = {event.kind: index for index, event in enumerate(events)}
    return [(index, path) for index in last.values() for path in paths(json.loads(to_json(events[index])))]


def report_mutated(folder: Path, events: list[Event], index: int, path: tuple[Any, ...], value: Any) -> None:
    with suppress(InputError):
        event = from_json(mutated(to_json(events[index]), path, value))
        report = Report(folder, (run_of([*events[:index], event, *events[index + 1 :]], folder, RULES),))
        write(report)
        results(report)


@given(st.data())
def test_any_value_in_a_history(folder: Path, data: st.DataObject):
    events = short_histories()[data.draw(st.integers(0, 1))]
    index, path = data.draw(st.sampled_from(mutations(events)))
    report_mutated(folder, events, index, path, data.draw(st.sampled_from(ABSURD)))


@given(
    st.lists(st.sampled_from(["[[systems]]\n", "name='a'\n", "faults", ".a", "=", "9" * 5000, "1e999", *"[]{}\n1"]))
)
def test_any_file_of_other_systems(pieces: list[str]):
    with suppress(InputError):
        other_systems.parse("".join(pieces), where="file")
