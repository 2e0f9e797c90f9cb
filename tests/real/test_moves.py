"""An instance goes from PostgreSQL 15 to 17 in another cluster, with a standby on each side, while clients write."""

import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.real.client import client, make_database
from tests.real.conftest import Watched
from tests.real.killing import after, kill_at
from tests.real.lab import wait_for
from tests.real.many import UP_S, ManyLab, many_lab

pytestmark = [pytest.mark.lab, pytest.mark.long]

EXAMPLE = Path(__file__).parents[2] / "tests/asynchronous/two-clusters.toml"
CONTENTS = """
create table kept as select g, md5(g::text) as text from generate_series(1, 300000) g;
alter table kept add primary key (g)
"""
VIP = ["192.168.97.101"]
BOTH = [*VIP, "192.168.97.102"]
MOVE = "shop1"
BUDGET = ("--budget", "30")
# Seconds after a hand-over has begun: the databases close and open within half a second.
KILLED_AFTER = (0.0, 0.02, 0.05, 0.1, 0.2, 0.4, 0.8)
# A hand-over that takes the VIPs along is killed after each of these steps, which leave different states.
VIP_STEPS = ("maintenance", "hand over", "adopt", "healthy")


@pytest.fixture(scope="module")
def lab(watched: Watched) -> Iterator[ManyLab]:
    assert watched
    with many_lab(EXAMPLE) as made:
        made.run("up", seconds=UP_S)
        made.file = None  # the lab's own topology changes with the VIPs
        make_database(made, "old-a", CONTENTS)
        yield made


def primary(lab: ManyLab, instance: str) -> str:
    node = lab.primaries()[instance]
    assert node is not None
    return node


def record(lab: ManyLab) -> dict[str, Any]:
    return json.loads((lab.folder / "moves" / f"{MOVE}.json").read_text())


def serving(lab: ManyLab) -> str:
    return str(record(lab)["serving"])


def test_the_plan_has_no_objection_and_says_how_long_it_takes(lab: ManyLab) -> None:
    points = json.loads(lab.run("move", "plan", MOVE, "--to", "shop2", "--json").stdout)
    assert {point["weight"] for point in points} <= {"note", "mind"}
    assert any("can be read in" in point["what"] for point in points)


def test_clients_go_along_with_the_vip_and_come_back_with_it(lab: ManyLab) -> None:
    with client(lab, VIP) as writes:
        lab.run("move", "start", MOVE, "--to", "shop2", seconds=UP_S)
        told = json.loads(lab.run("move", "cut", MOVE, "--take-vip", *BUDGET, "--json", seconds=UP_S).stdout)
        assert (told["serving"], told["differences"]) == ("shop2", [])
        assert lab.vips() == {"shop1": [primary(lab, "shop2")], "shop2": [primary(lab, "shop1")]}
        lab.run("move", "back", MOVE, *BUDGET, seconds=UP_S)
        assert lab.vips() == {"shop1": [primary(lab, "shop1")], "shop2": [primary(lab, "shop2")]}
        assert writes.lost(primary(lab, serving(lab))) == set()
    assert lab.all_healthy()


def choose_cutover(lab: ManyLab, *options: str) -> list[str]:
    """Return the command after which the other side serves."""
    words = ["back", MOVE] if serving(lab) == "shop2" else ["cut", MOVE, *options]
    return ["move", *words, *BUDGET]


def resume_move(lab: ManyLab) -> None:
    lab.run("move", "start", MOVE, seconds=UP_S)
    assert record(lab)["state"] == "following"


def test_a_hand_over_that_is_killed_ends_on_one_side_or_the_other(lab: ManyLab) -> None:
    with client(lab, BOTH) as writes:
        for delay in KILLED_AFTER:
            running = lab.start(*choose_cutover(lab))
            running.wait_for(lambda: record(lab)["state"] != "following", "the hand-over")
            time.sleep(delay)
            running.stop()
            resume_move(lab)
        assert writes.lost(primary(lab, serving(lab))) == set()
    wait_for(lab.all_healthy, "healthy clusters", every=0.5)


def test_the_vip_ends_on_the_serving_side_after_a_killed_hand_over(lab: ManyLab) -> None:
    lab.run("move", "back", MOVE, *BUDGET, seconds=UP_S)  # only a cut can begin to take the VIPs along
    with client(lab, BOTH) as writes:
        for step in VIP_STEPS:
            kill_at(lab, after(step), *choose_cutover(lab, "--take-vip"))
            resume_move(lab)
            assert lab.vips()["shop1"] == [primary(lab, serving(lab))], step
        assert writes.lost(primary(lab, serving(lab))) == set()
    wait_for(lab.all_healthy, "healthy clusters", every=0.5)


def test_the_end_leaves_one_copy(lab: ManyLab) -> None:
    if serving(lab) == "shop1":
        lab.run("move", "cut", MOVE, *BUDGET, seconds=UP_S)
    lab.run("move", "finish", MOVE, "--yes")
    found = [lab.sql(primary(lab, name), "select datname from pg_database") for name in ("shop1", "shop2")]
    assert ["shop" in names.split() for names in found] == [False, True]
