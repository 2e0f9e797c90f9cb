"""Finds each public function that returns a ``Procedure``, and calls it with arguments derived from their types."""

import dataclasses
import importlib
import re
import typing
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from itertools import product
from types import UnionType
from typing import Any

from tests.conftest import ROOT
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.progress import Progress, Silent
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.manage.apply.steps.base import Work
from tuchanka.manage.apply.steps.configuration import RestartStack
from tuchanka.manage.apply.steps.credentials import ReplaceKeys
from tuchanka.manage.apply.transition import Transition, make_transition
from tuchanka.manage.moves.record import Move
from tuchanka.manage.procedure.tasks import Procedure
from tuchanka.node.archive.pgbackrest import NOTHING, Info
from tuchanka.node.archive.target import Target
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology

BUILDER = re.compile(r"^def ([a-z]\w*)\((?:(?!\n\n).)*?\) -> Procedure:", re.MULTILINE | re.DOTALL)
WORDS = {"name": "reports", "nodes": "pg1", "others": "reports", "node": "pg1", "options": "--prune"}
"""Any other text is the instance's name."""


def find_builders() -> Iterator[Callable[..., Procedure]]:
    for file in sorted((ROOT / "src/tuchanka").rglob("*.py")):
        text = file.read_text()
        for name in BUILDER.findall(text) if "-> Procedure" in text else ():
            yield getattr(
                importlib.import_module(".".join(file.relative_to(ROOT / "src").with_suffix("").parts)), name
            )


def build_procedures(builder: Callable[..., Procedure], lab: Lab) -> Iterator[Procedure]:
    """Yield the procedure with all switches off and on, and without and with what is optional."""
    for is_on, is_full in product((False, True), repeat=2):
        yield Samples(lab, is_on=is_on, is_full=is_full).call(builder)


class Samples:
    def __init__(self, lab: Lab, *, is_on: bool, is_full: bool) -> None:
        cluster, self.is_full = lab.topology.clusters[0], is_full
        steps = (ReplaceKeys("prod"),) if is_on else (RestartStack("prod", (), ()),)
        self.known: dict[Any, Any] = {
            **dict.fromkeys((Deployment, Lab, Servers), lab),
            Topology: lab.topology,
            Cluster: cluster,
            Instance: dataclasses.replace(cluster.instances[0], data_from="pg1"),
            Progress: Silent(),
            Transition: make_transition(lab, lab.topology),
            Work: Work(steps, (), (), ("prod",), ("prod",)),
            Target: Target("time", datetime(2026, 1, 1, tzinfo=UTC)),
            Move: Move("shop", "shop", "shop@18" if is_on else "shop", ("shop",), "shop"),
            Info: NOTHING,
            bool: is_on,
            int: 18,
            float: 2.0,
        }

    def call(self, function: Any) -> Any:
        hints = typing.get_type_hints(function)
        return function(**{name: self.make(kind, name) for name, kind in hints.items() if name != "return"})

    def make(self, kind: Any, name: str) -> Any:
        origin, parts = typing.get_origin(kind), typing.get_args(kind)
        if kind in self.known or kind is str:
            return self.known.get(kind, WORDS.get(name, "shop"))
        if dataclasses.is_dataclass(kind):
            return self.call(kind)
        if origin in {UnionType, typing.Union}:
            return self.make(parts[0], name) if self.is_full or type(None) not in parts else None
        if origin in {Callable, Mapping, dict, typing.Literal}:
            return {Callable: repr, typing.Literal: parts[0]}.get(origin, {})
        return tuple(self.make(part, name) for part in parts if part is not ...)
