"""What a year brings to the built-in clusters, one change after the other, under the heartbeat."""

import asyncio
import json
import sys
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import UP_S, machine, new_lab
from tests.real.test_apply_members import Changing
from tuchanka.topology.load import default_text

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]


def changes(size: int) -> list[tuple[str, str]]:
    """Return what is replaced in the topology, each time."""
    cluster, home = f"[clusters.tuchanka{size}]\n", f'home = "tuchanka{size}a"\n'
    table = f"[clusters.tuchanka{size}.instances.krogan{size}.settings]\n"
    vip = f'{{ name = "krogan{size}s1"'
    node = f'[clusters.tuchanka{size}.nodes.more]\naddress = "192.168.89.30"\nsite = "dc3"\n'
    nodes = cluster + default_text().partition(cluster)[2].partition(f"[clusters.tuchanka{size}.instances")[0]
    return [
        (table, f'{table}shared_buffers = "48MB"\n'),
        (table, f"{table}max_connections = 150\n"),
        ("max_connections = 150", "max_connections = 80"),
        (table, f'{table}work_mem = "8MB"\n'),
        (home, f'{home}hba = ["host all clerk 10.1.0.0/16 scram-sha-256"]\n'),
        ('\nprofile = "fast"', '\nprofile = "steady"'),
        ('\nprofile = "steady"', '\nprofile = "fast"'),
        ("\nstock = false", "\nstock = false\nfirst_aid = false"),
        ("\nstock = false\nfirst_aid = false", "\nstock = false"),
        (nodes, nodes.replace("witness = true", "witness = false") + node),
        (vip, f'{{ name = "reports", address = "192.168.89.120" }}, {vip}'),
    ]


@pytest.mark.parametrize("size", [2, 4])
def test_each_change_is_made_and_no_commit_is_lost(watched: Watched, tmp_path: Path, size: int) -> None:
    assert watched
    name = f"tuchanka{size}"
    text = default_text() + "\n[clusters.tuchanka2.instances.krogan2.settings]\n"
    with new_lab() as lab:
        cluster = Changing(lab, tmp_path / "my.toml", name)
        cluster.up(text)
        lab.sql(f"{name}a", "create table kept as select 42 as n")
        for old, new in changes(size):
            assert text.count(old) == 1
            text = text.replace(old, new)
            sys.stdout.write(f"--- {new!r}\n")
            cluster.apply(text)
        emptied = machine(lab, f"{name}b")
        asyncio.run(emptied.power_off())
        asyncio.run(emptied.rollback("create"))
        lab.run("power-on", emptied.name, seconds=UP_S)
        lab.run("apply", "--yes", name, seconds=UP_S)
        assert json.loads(lab.run("plan", "--json").stdout)["differences"] == []
        assert lab.sql(emptied.name, "select n from kept") == lab.sql("more", "select n from kept") == "42"
        cluster.survives_the_primarys_loss()
