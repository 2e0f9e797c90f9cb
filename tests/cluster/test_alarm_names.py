"""Findings, metrics and alarms refer to each other by name, so a mistyped name would silently raise no alarm."""

import ast
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import tuchanka
from tuchanka.cluster.alarm_rules import ALARMS, LINK_ALARMS, OUTLOOK_ALARMS
from tuchanka.cluster.alarms import COUNTED_ALARMS, HELP, LOCAL_ALARMS

ROOT = Path(tuchanka.__file__).parent
SOURCES = {
    path: text
    for package in ("cluster", "postgres", "stacks", "ui/serve")
    for path in (ROOT / package).rglob("*.py")
    if re.search(r"alarm|Finding|gauges", text := path.read_text(encoding="utf-8"))
}
RULES, METRICS = ROOT / "cluster/alarm_rules.py", ROOT / "cluster/alarms.py"


def list_alarm_references(source: str) -> Iterator[str]:
    """Yield the capitalized words in ``alarms=``, ``unless=``, variables named so, and tests of an alarm's name."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.keyword(arg="alarms" | "unless", value=value):
                pass
            case ast.Compare(left) if ast.unparse(left).endswith("alarm.name"):
                value = node
            case ast.Assign([target], value) | ast.AnnAssign(target, _, value) | ast.AugAssign(target, _, value):
                if value is None or "alarms" not in ast.unparse(target).lower():
                    continue
            case _:
                continue
        strings = (part.value for part in ast.walk(value) if isinstance(part, ast.Constant))
        yield from (text for text in strings if re.fullmatch(r"[A-Z][a-z]\w+", str(text)))


def test_the_search_finds_references():
    source = 'MY_ALARMS = ("A1", "First")\nFinding("vip", "Says", alarms=("Second",))\nalarms += ["Third"]'
    assert sorted(list_alarm_references(source)) == ["First", "Second", "Third"]


def test_every_alarm_that_the_code_names_exists():
    names = {alarm.name for alarm in ALARMS}
    references = ((path.name, name) for path, text in SOURCES.items() for name in list_alarm_references(text))
    assert [(file, name) for file, name in references if name not in names] == []


def test_no_two_alarms_share_a_name_or_a_metric_or_a_code():
    keys = Counter(key for alarm in ALARMS for key in (alarm.name, alarm.metric, alarm.counts) if key)
    assert [key for key, count in keys.items() if count > 1] == []


def test_an_alarm_yields_only_to_alarms_that_are_judged_before_it():
    for place, alarm in enumerate(ALARMS):
        assert {*alarm.unless} <= {earlier.name for earlier in ALARMS[:place]}, alarm.name


def test_every_measured_metric_has_a_description():
    assert {*re.findall(r'"(tuchanka_\w+)"', "".join(SOURCES.values()))} - {*HELP} == set()


def test_the_metric_of_every_alarm_is_measured():
    measuring = "".join(text for path, text in SOURCES.items() if path != RULES)
    counted = {*COUNTED_ALARMS, *LINK_ALARMS, *OUTLOOK_ALARMS, "Unhealthy"}
    counted |= {*LOCAL_ALARMS} & {*re.findall(r'_make_counters\(alarms=\["(\w+)"\]', SOURCES[METRICS])}
    for alarm in (alarm for alarm in ALARMS if alarm.name not in counted):
        assert re.search(f'"(tuchanka_)?{alarm.metric.removeprefix("tuchanka_")}"', measuring), alarm.name


def test_a_check_reports_every_code_that_an_alarm_counts():
    checks = "".join(SOURCES.values())
    for code in (alarm.counts for alarm in ALARMS if alarm.counts):
        assert re.search(rf'Finding\(\s*"{code}"', checks), code
