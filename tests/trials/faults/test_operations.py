"""What a planned operation leaves, and what healing takes back."""

from pathlib import Path

import pytest

from tests.fake_machines import FakeProvider
from tests.made import MadeLab, make
from tests.stacks.pacemaker.views import CLUSTER, A, healthy
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.stacks.pacemaker.observe.reports import join_reports
from tuchanka.stacks.pacemaker.operate import control
from tuchanka.stacks.pacemaker.operate.control import Contact
from tuchanka.topology.load import load
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.marks import has_mark, mark
from tuchanka.trials.faults.operations import planned
from tuchanka.trials.faults.targets import make_target

TOPOLOGY = load(None)
pytestmark = pytest.mark.anyio


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture
def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Lab:
    provider = FakeProvider()
    make(provider, A)
    state = join_reports(CLUSTER, healthy())

    async def someone(*_: object) -> Contact:
        return Contact(provider.machine(A), state)

    monkeypatch.setattr(control, "find_contact", someone)
    return MadeLab(StateFolder(tmp_path), TOPOLOGY, provider)


def commands(lab: Lab) -> list[str]:
    assert isinstance(lab.provider, FakeProvider)
    return lab.provider.commands()


async def test_what_an_administrator_wants_is_left_alone(lab: Lab):
    await planned.take_back(make_target(lab, None, None, None, "tuchanka2", None))
    assert commands(lab) == []


@pytest.mark.parametrize(
    ("operation", "target", "wanted"),
    [
        ("standby", A, ["pcs node unstandby tuchanka2a"]),
        ("maintenance", "tuchanka2", ["pcs property set maintenance-mode=false"]),
        (
            "restart",
            "tuchanka2",
            ["pcs resource meta krogan2-clone target-role=", "crm_resource --resource=krogan2-clone --clear"],
        ),
    ],
)
async def test_what_was_begun_is_taken_back_once(lab: Lab, operation: str, target: str, wanted: list[str]):
    mark(lab, operation, target)
    for _ in range(2):
        await planned.take_back(make_target(lab, None, None, None, A, None))
    assert commands(lab) == wanted
    assert not has_mark(lab, operation, target)


async def test_a_cluster_that_runs_nowhere_is_taken_care_of_later(lab: Lab, monkeypatch: pytest.MonkeyPatch):
    async def nobody(*_: object) -> Contact:
        raise DeploymentError("the cluster is not running on any node")

    monkeypatch.setattr(control, "find_contact", nobody)
    mark(lab, "standby", A)
    await planned.take_back(make_target(lab, None, None, None, A, None))
    assert (commands(lab), has_mark(lab, "standby", A)) == ([], True)


async def test_a_restart_that_ended_leaves_no_mark(lab: Lab):
    target = make_target(lab, CLUSTER, CLUSTER.instances[0], CATALOGUE["restart"], "tuchanka2", A)
    await planned.restart(target)
    assert commands(lab) == ["pcs resource restart krogan2-clone --wait=604800"]
    assert not has_mark(lab, "restart", "tuchanka2")
