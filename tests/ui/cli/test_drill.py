"""The options for the user's application and for objectives, as they are typed."""

import json
import shlex
from pathlib import Path

import pytest

from tests.ui.cli.conftest import Tuchanka
from tuchanka.measure.analysis.objectives import Objectives
from tuchanka.measure.events.history import FILE, to_json
from tuchanka.trials.campaign.plan import CampaignOptions, Planned, to_event
from tuchanka.ui.cli.drill import objectives_of


def test_a_loss_is_commits_or_a_time():
    assert objectives_of("1m", "50") == Objectives(60, max_lost=50)
    assert objectives_of("0", "0.5s") == Objectives(0, max_lost_s=0.5)


@pytest.mark.parametrize(
    ("options", "says"),
    [
        (("--probe", "true", "--client", "true"), "exclude each other"),
        (("--client", " "), "is empty"),
        (("--max-outage", "soon"), "--max-outage"),
        (("--max-outage", "9" * 400), "longer than a year"),
        (("--max-lost", "1.5"), "--max-lost"),
        (("--max-lost", "-1"), "--max-lost"),
    ],
)
def test_a_wrong_option_is_refused(tuchanka: Tuchanka, options: tuple[str, ...], says: str):
    tuchanka("test", "--dry-run", *options).refused(2, says)


def test_a_campaign_is_repeated_with_its_application(tuchanka: Tuchanka):
    options = ("--client", "TOKEN=hush ./app", "--max-outage", "10s", "--stop-on-failure")
    planned = tuchanka("--json", "test", "tuchanka2", "--fault", "power-off", "--dry-run", *options)
    assert shlex.split(json.loads(planned.out)["command"])[-5:] == ["--client", "TOKEN=* ./app", *options[2:]]


def test_a_campaign_is_resumed_only_with_its_application(tuchanka: Tuchanka, tmp_path: Path):
    options = CampaignOptions(("tuchanka2",), ("power-off",), "primary", seed=0)
    plan = to_event(0.0, options, [Planned(1, "tuchanka2", "krogan2", "power-off", "primary")], "tuchanka test")
    (tmp_path / FILE).write_text(f"{to_json(plan)}\n{to_json(Objectives(10).to_event(0.0, 'client'))}\n")
    resume = ("test", "--resume", "--dry-run", "--out", tmp_path)
    tuchanka(*resume).refused(2, "pass --client again")
    assert tuchanka(*resume, "--client", "./app").status == 0
