"""From one random topology to the next, in one lab: ``apply`` gets there, or refuses before it touches anything."""

import json
import os
import random
import sys
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from tests.real.conftest import Watched
from tests.real.lab import UP_S, new_lab
from tests.real.test_apply_members import BOOKS, Changing
from tests.topologies import add_weak_keys

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

PAIRS, SEED = int(os.environ.get("PAIRS", "3")), int(os.environ.get("SEED", "1"))
CHOICES: dict[str, tuple[Any, ...]] = {
    "nodes": (2, 3),
    "books": (False, True),
    "profile": ("steady", "fast"),
    "has_helpers": (True, False),
    "vips": (0, 1, 2),
    "synchronous": (False, True),
    "connections": (80, 100, 140),
    "locks": (64, 96),
    "buffers": (32, 64),
    "memory": (2, 4, 8),
    "hba": (False, True),
    "home": ("pga", "pgb"),
    "port": (5432, 5440),
}


@dataclass(frozen=True)
class Shape:
    nodes: int = 2
    books: bool = False
    profile: str = "steady"
    has_helpers: bool = True
    vips: int = 1
    synchronous: bool = False
    connections: int = 100
    locks: int = 64
    buffers: int = 32
    memory: int = 4
    hba: bool = False
    home: str = "pga"
    port: int = 5432

    @property
    def text(self) -> str:
        nodes = (
            f'nodes.pg{"abc"[n]} = {{ address = "192.168.96.1{n}", site = "dc{n + 1}" }}' for n in range(self.nodes)
        )
        vips = (f'{{ name = "read{n}", address = "192.168.96.11{n}" }}' for n in range(self.vips))
        lines = [
            f'name = "pairs"\nprofile = "{self.profile}"\nhelpers.stock = {str(not self.has_helpers).lower()}',
            'network = { subnet = "192.168.96.0/24", host = "192.168.96.254" }',
            "sites = { dc1 = {}, dc2 = {}, dc3 = {} }",
            'witness = { name = "witness", address = "192.168.96.251", site = "dc3" }',
            f"[clusters.pair]\nwitness = {str(self.nodes == 2).lower()}",
            *nodes,
            f'[clusters.pair.instances.shop]\nport = {self.port}\nhome = "{self.home}"',
            f'primary_vip = {{ name = "shop", address = "192.168.96.101" }}\nstandby_vips = [{", ".join(vips)}]',
            f"settings.max_connections = {self.connections}\nsettings.max_locks_per_transaction = {self.locks}",
            f'settings.shared_buffers = "{self.buffers}MB"\nsettings.work_mem = "{self.memory}MB"',
            'hba = ["host all clerk 10.1.0.0/16 scram-sha-256"]' * self.hba,
            'synchronous = { method = "ANY", count = 1 }' * self.synchronous,
            BOOKS * self.books,
        ]
        return add_weak_keys("\n".join(lines))


def other_than(shape: Shape, chance: random.Random) -> Shape:
    keys = chance.sample(sorted(CHOICES), chance.choice((1, 1, 2, 2, 3)))
    changed = {key: chance.choice([one for one in CHOICES[key] if one != getattr(shape, key)]) for key in keys}
    return replace(shape, **changed)


def test_apply_gets_there_or_touches_nothing(watched: Watched, tmp_path: Path) -> None:
    assert watched
    chance, shape, tried = random.Random(SEED), Shape(), 0
    with new_lab() as lab:
        pair = Changing(lab, tmp_path / "my.toml")
        pair.up(shape.text)
        lab.sql("pga", "create table kept as select 42 as n")
        while tried < PAIRS:
            wanted = other_than(shape, chance)
            pair.file.write_text(wanted.text)
            if lab.run("--topology", str(pair.file), "check", status=None).returncode:
                continue
            tried, log = tried + 1, lab.run("plan", "--log", "--json").stdout
            changed = {key: getattr(wanted, key) for key in CHOICES if getattr(wanted, key) != getattr(shape, key)}
            words = ("--topology", str(pair.file), "--json", "apply", "--prune", "--yes", "pair")
            done = lab.run(*words, status=None, seconds=UP_S)
            if done.returncode:
                said = done.stderr.splitlines()[-1]
                assert lab.run("plan", "--log", "--json").stdout == log, f"{shape} {changed}: {done.stderr}"
                assert "healthy" not in said, f"{shape} {changed}: {said}"
                lab.run("plan")
            else:
                gaps = json.loads(done.stdout)["instances"]
                said = str({name: gap["write_s"] for name, gap in gaps.items()})
                assert all(gap["acknowledged"] > 0 == gap["lost"] for gap in gaps.values())
                if wanted.nodes < shape.nodes:
                    lab.run("forget", "--yes")
                shape = wanted
            sys.stdout.write(f"{tried}. {changed}: {said}\n")
            sys.stdout.flush()
        assert lab.sql("pgb", "select n from kept") == "42"
        pair.survives_the_primarys_loss()
