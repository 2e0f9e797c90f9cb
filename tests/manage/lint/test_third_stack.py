"""A stack that lacks anything is refused, and inherits nothing from another."""

import sys
from collections.abc import Iterator
from dataclasses import MISSING, fields, replace
from pathlib import Path

import pytest

from tuchanka import stacks
from tuchanka.base.errors import TopologyError
from tuchanka.cluster.contract import blueprint
from tuchanka.manage.lint.topology import lint
from tuchanka.topology.load import load
from tuchanka.topology.traits import NAMES, Traits

ALL_BUT = """\
from types import SimpleNamespace
from tuchanka.stacks.patroni.{part} import {name} as whole
{name} = SimpleNamespace(**{{name: getattr(whole, name) for name in dir(whole) if name != "{lacking}"}})
"""


@pytest.fixture
def room(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.setattr(stacks, "__path__", [*stacks.__path__, str(tmp_path)])
    monkeypatch.setattr(blueprint, "NAMES", (*NAMES, "third"))
    yield tmp_path / "third"
    for name in [name for name in sys.modules if name.startswith("tuchanka.stacks.third")]:
        del sys.modules[name]


def refusal() -> str:
    topology = load(None)
    with pytest.raises(TopologyError) as caught:
        lint(replace(topology, clusters=(replace(topology.clusters[0], stack="third"),)))
    return str(caught.value)


@pytest.mark.usefixtures("room")
def test_a_name_alone_is_no_stack():
    assert refusal().startswith("stacks/third/blueprint.py: BLUEPRINT lacks derive_client_timeout, fencing_files, ")


@pytest.mark.parametrize("lacking", ["lint_votes", "units_on_boot", "fencing_files", "event_rules", "observe"])
def test_what_a_stack_lacks_is_named(room: Path, lacking: str):
    room.mkdir()
    for part in ("blueprint", "stack"):
        (room / f"{part}.py").write_text(ALL_BUT.format(part=part, name=part.upper(), lacking=lacking))
    assert f" lacks {lacking}; " in refusal()


def test_no_trait_can_be_left_out():
    assert [field.name for field in fields(Traits) if field.default is not MISSING] == []
