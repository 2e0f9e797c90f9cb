"""What the random administrator has found, as a sequence of its own."""

import os
from collections.abc import Iterator

import pytest

from tests.random.administrator import Room
from tests.random.servers import room
from tests.random.world import World

pytestmark = [
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="real servers need root"),
]


@pytest.fixture(scope="module")
def servers() -> Iterator[Room]:
    with room() as made:
        yield made


@pytest.fixture
def world(servers: Room) -> Iterator[World]:
    with servers.begin() as begun:
        yield begun


def test_a_restore_aside_that_was_killed_at_its_end_begins_anew(servers: Room, world: World) -> None:
    servers.judge(world, str(servers.steps["insert"](world, 1, 0, 5)))
    restore = ("archive", "restore", "m17", "--at", world.marks[0].time, "--aside", "one:5499")
    assert world.command(*restore) == ""
    # It serves, and nobody was told.
    world.hands.run("touch", "/var/lib/postgresql/17/m17.aside.making")
    assert world.command(*restore) == ""


def play(servers: Room, world: World, name: str, *drawn: int) -> str:
    """Take a step, and judge what it has left."""
    said = servers.steps[name](world, *drawn)
    assert said
    servers.judge(world, said)
    return said


def test_a_restore_undoes_no_cutover_and_revives_no_move(servers: Room, world: World) -> None:
    play(servers, world, "move_start", 1, 1, 0, 0)
    play(servers, world, "move_cut", 1, 0, 0)
    assert "may not go back" in play(servers, world, "go_back", 1, 0)
    play(servers, world, "move_cut", 1, 0, 0)
    play(servers, world, "move_finish", 1, 0)
    assert "goes back to what it was after 'back" in play(servers, world, "go_back", 1, 0)
    assert "depot has a table" in play(servers, world, "new_table", 1, 0, 0)


def test_a_backup_that_a_second_restore_has_given_up_is_not_begun_with(servers: Room, world: World) -> None:
    for _ in range(2):
        play(servers, world, "insert", 1, 0, 5)
    play(servers, world, "backup", 0, 0)
    assert "after 'a backup" in play(servers, world, "go_back", 0, 0)
    assert "rows into" in play(servers, world, "go_back", 3, 0)
    play(servers, world, "insert", 1, 0, 5)
    play(servers, world, "go_back", 1, 0)
