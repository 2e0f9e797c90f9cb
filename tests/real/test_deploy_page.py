"""Every command of the page Deploy works from an installed wheel, outside the clone."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real import test_deploy_pair
from tests.real.bed.driver import Bed
from tests.real.deploy_page import follow_deploy_page
from tests.real.lab import wait_for
from tests.real.test_deploy_pair import is_synchronous, new_pair_bed, read_events

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]
chat = test_deploy_pair.chat


@pytest.fixture
def bed(tmp_path: Path) -> Iterator[Bed]:
    with new_pair_bed("deploy-page", tmp_path) as made:
        yield made


def test_the_whole_page_works_from_an_installed_wheel(installed: Path, bed: Bed, chat: Path) -> None:
    outputs = follow_deploy_page(bed, installed / "bin")
    assert {"test pg1", "test pg2"} <= read_events(chat)
    assert "10.77.0.101" in outputs["tuchanka --topology my.toml uri shop --user app"]
    assert list(bed.file.parent.glob("tuchanka-reports/*/summary.json"))
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
    wait_for(lambda: not bed.tuchanka("archive", "status", check=False).returncode, "a complete archive", every=3)
