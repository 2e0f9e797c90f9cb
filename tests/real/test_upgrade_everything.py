"""A pair with one of everything is upgraded while a client writes into every table through its VIP, and goes back."""

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.everything import MAKE, SCHEMA, extension, writing
from tests.real.lab import CLUSTER, INSTANCE, NODES, UP_S, VIPS, RealLab, machine, new_lab
from tests.real.upgrades import ASKS_FOR_VERSIONS, VERSIONS
from tests.users_psql import psql
from tuchanka.base.runner import Completed
from tuchanka.topology.load import default_text

pytestmark = [pytest.mark.lab, pytest.mark.long]

# test_everything.py has every other pair of versions.
OLD, NEW = 15, 18


@pytest.fixture
def lab(watched: Watched, tmp_path: Path) -> Iterator[RealLab]:
    assert watched
    file = tmp_path / "topology.toml"
    file.write_text(default_text().replace("\npostgresql = 17", f"\npostgresql = {OLD}") + ASKS_FOR_VERSIONS)
    with new_lab() as made:
        made.run("--topology", str(file), "up", CLUSTER, seconds=UP_S)
        yield made


async def upgrade_and_go_back(lab: RealLab, to: int) -> None:
    nodes = [machine(lab, name) for name in NODES]
    for node in nodes:
        await node.put(extension(VERSIONS))
    primary = machine(lab, lab.primary)
    await psql(primary, 5432, MAKE)
    await psql(primary, 5432, SCHEMA, database="shop")

    async def run(argv: list[str], stdin: bytes) -> Completed:
        done = await asyncio.to_thread(lab.inside, *lab.argv_on("witness", *argv), stdin=stdin.decode(), seconds=60)
        return Completed(done.returncode, done.stdout, done.stderr)

    async with writing(run, [(VIPS[INSTANCE], 5432)]) as client:
        commands = (["upgrade", INSTANCE, "--to", str(to)], ["move", "back", INSTANCE], ["move", "cut", INSTANCE])
        for words in commands:
            done = await asyncio.to_thread(lab.run, *words, "--budget", "5", "--json", seconds=UP_S)
            assert json.loads(done.stdout)["differences"] == []
            await client.goes_on()
            assert sorted(client.refused) == []
        await asyncio.to_thread(lab.run, "move", "finish", INSTANCE, "--yes", seconds=UP_S)
        await client.goes_on()
    assert sorted(client.refused) == []
    kept = await psql(machine(lab, lab.primary), 5432, "select n from written;", database="shop")
    assert client.acknowledged <= set(map(int, kept.stdout.split()))


def test_a_pair_with_one_of_everything_is_upgraded_and_goes_back(lab: RealLab) -> None:
    asyncio.run(upgrade_and_go_back(lab, NEW))
    assert lab.version == str(NEW)
    assert lab.state()["problems"] == []
