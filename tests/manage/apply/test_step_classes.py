"""Every class of a step has its line in the plan, and the installation marks only existing clusters as set up."""

import asyncio
import dataclasses
import inspect
import pkgutil
from importlib import import_module
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests.fake_machines import FakeProvider
from tests.manage.apply.test_reshape import topology
from tuchanka.cluster.deployment.folder import STAGES, StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.apply import steps
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.replacement import Replacement
from tuchanka.manage.apply.steps import credentials, machines
from tuchanka.manage.apply.steps.base import Context, Step
from tuchanka.manage.apply.transition import Transition
from tuchanka.topology.load import default_text, load

MODULES = [import_module(module.name) for module in pkgutil.iter_modules(steps.__path__, f"{steps.__name__}.")]
CLASSES = [
    kind
    for module in MODULES
    for _, kind in inspect.getmembers(module, inspect.isclass)
    if issubclass(kind, Step) and kind.__module__ == module.__name__ and not inspect.isabstract(kind)
    if kind not in {credentials.Renewal, credentials.Rotation}
]
SAMPLES = {str: "c", int: 1, bool: True, Replacement: Replacement("c", "c", ("n1",), ("n2",), is_decided=False)}
SAMPLES[Step] = machines.RetireMachine("c")
"""A value for each type of field; any other field is an empty tuple."""


@pytest.mark.parametrize("kind", CLASSES)
def test_a_step_describes_itself(kind: type[Step]):
    step = kind(*(SAMPLES.get(field.type, ()) for field in dataclasses.fields(kind)))
    target, _, summary = step.describe(topology("12")).partition(": ")
    assert (target, bool(summary)) == ("c", True)


def test_a_cluster_that_is_added_during_the_rebuild_of_a_node_is_still_to_be_created(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    desired = load(None)
    new = desired.cluster("tuchanka4")
    applied = dataclasses.replace(desired, clusters=tuple(other for other in desired.clusters if other is not new))
    plan = Plan(bare=("tuchanka2b", *(node.name for node in new.nodes)), new=(new.name,))
    work = decide_steps(plan, applied, desired, [desired])
    assert work.is_partial
    for function in ("machines.install_machines", "install_node", "copy_from_primaries"):
        monkeypatch.setattr(f"{machines.__name__}.{function}", AsyncMock())
    folder = StateFolder(tmp_path / "lab")
    folder.create(default_text(), "nspawn")
    lab = Lab(folder, desired, FakeProvider())
    asyncio.run(work.steps[0].prepare(Context(Transition(lab, {}), plan, work, Silent())))
    assert [name for name in plan.bare if lab.stages(name) == STAGES] == ["tuchanka2b"]
