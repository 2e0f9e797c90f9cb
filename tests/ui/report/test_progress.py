"""Many trials give a sign of life while they are read."""

from pathlib import Path

import pytest

from tests.patience import until
from tuchanka.ui.cli.reports import signs_of_life
from tuchanka.ui.report.runs import read_report


def test_the_last_note_is_repeated_until_the_work_is_done(tmp_path: Path, capfd: pytest.CaptureFixture[str]):
    with signs_of_life(every_s=0.01) as note:
        read_report([Path(__file__).parents[1] / "cli/recorded"], tmp_path, (), note=note)
        for _ in range(2):
            until(lambda: "judging trial 1 of 1" in capfd.readouterr().err)
