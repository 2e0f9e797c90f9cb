"""The examples of docs/reference/api.md on real labs."""

from pathlib import Path

import pytest

from tests.api.examples import ANY_POSTGRESQL, EXAMPLES, run_examples
from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, RealLab, new_lab
from tests.real.leftovers import leftovers
from tuchanka import api
from tuchanka.topology.load import default_text

pytestmark = pytest.mark.lab


@pytest.fixture(autouse=True)
def _in_a_directory_with_a_topology(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "my.toml").write_text(default_text())
    monkeypatch.chdir(tmp_path)


def test_the_example_of_a_failover(disturbed: RealLab) -> None:
    headings = ("Open a deployment", "Measure a failover", "Use it with asyncio")
    names = run_examples(*headings, lab=disturbed.folder)
    downtime = names["downtime"]
    assert downtime.write_s > 0
    assert downtime.lost < downtime.acknowledged  # krogan2 is asynchronous: its last commits may not have been sent


@pytest.mark.apart
@pytest.mark.long
def test_all_examples_from_nothing_to_nothing(watched: Watched) -> None:
    assert watched
    *headings, last = (heading for heading in EXAMPLES if heading != ANY_POSTGRESQL)
    with new_lab() as real:
        lab = run_examples(*headings, lab=real.folder)["lab"]
        Path("my.toml").write_text(default_text())
        shown: list[api.Plan] = []
        for confirm in ((), shown.append):
            with pytest.raises(api.NotConfirmed):
                lab.apply(confirm=confirm)
        assert [plan.steps for plan in shown] == [lab.plan().steps]
        assert real.sql(real.primary, "show work_mem") == "8MB"
        assert lab.apply(confirm=lambda plan: bool(plan.steps)).changed
        real.run("plan")
        real.run("up", CLUSTER)  # the lock is free for commands
        exec(EXAMPLES[last], {"lab": lab})  # noqa: S102 - the manual's own code
        assert leftovers(real.folder) == []
