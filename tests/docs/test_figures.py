"""What the pages say in their own words of the program's figures."""

from pathlib import Path

from tuchanka.measure.analysis.phases import PART_OF, PHASES, POINTS
from tuchanka.stacks.pacemaker.timing.predict import predict_power_off
from tuchanka.stacks.pacemaker.timing.timeouts import CAUTIOUS
from tuchanka.trials.campaign.evidence import HELPERS

DOCS = Path(__file__).parents[2] / "docs"


def page(name: str) -> str:
    return (DOCS / name).read_text(encoding="utf-8")


def rows(text: str, section: str) -> list[list[str]]:
    part = text.split(f"## {section}\n")[1].split("\n## ", maxsplit=1)[0]
    return [line.strip("| ").split(" | ") for line in part.splitlines() if line.startswith("|")][2:]


def test_every_phase_and_point_is_in_the_documentation() -> None:
    text = page("reference/history.md")
    assert [row[0] for row in rows(text, "Phases")] == list(PHASES)
    assert [row[:2] for row in rows(text, "Points")] == [
        [one, PART_OF.get(one, "after the outage")] for one in POINTS
    ]


def test_every_helper_has_its_row() -> None:
    assert [row[0].strip("`") for row in rows(page("reference/failover.md"), "Helpers")] == [*HELPERS]


def test_the_phases_of_a_prediction_are_explained() -> None:
    assert all(f"**{phase.name}**" in page("reference/timing.md") for phase in predict_power_off(CAUTIOUS).phases)
