"""The machine that a node is to itself."""

import asyncio
import os
from unittest.mock import Mock

import pytest

from tests.patience import state_of
from tuchanka.base.errors import CommandFailed, TuchankaError
from tuchanka.base.runner import Completed
from tuchanka.node.postgres.this_machine import ThisMachine


def test_this_machine_runs_commands_and_says_how_they_ended():
    machine = ThisMachine("here")
    done = asyncio.run(machine.run(["sh", "-c", "cat; pwd; echo oops >&2"], stdin=b"in "))
    assert done == Completed(0, "in /\n", "oops\n")
    with pytest.raises(CommandFailed, match=r"^here: 'false' ended with status 1"):
        asyncio.run(machine.run(["false"]))
    assert asyncio.run(machine.run(["false"], check=False)).status == 1
    with pytest.raises(TuchankaError, match="'sleep 60' did not finish within"):
        asyncio.run(machine.run(["sleep", "60"], timeout=0.05))
    with pytest.raises(TuchankaError, match="can't be run"):
        asyncio.run(machine.run(["/nonexistent"]))


@pytest.mark.parametrize(
    ("own_id", "user", "output"), [(0, "postgres", "postgres "), (0, None, " own"), (1, "postgres", " own")]
)
def test_only_root_becomes_postgres_and_leaves_its_environment_behind(
    monkeypatch: pytest.MonkeyPatch, own_id: int, user: str | None, output: str
):
    monkeypatch.setattr("tuchanka.node.postgres.this_machine.AS_POSTGRES", "env BECAME=postgres")
    monkeypatch.setattr(os, "geteuid", lambda: own_id)
    monkeypatch.setenv("INHERITED", "own")
    done = asyncio.run(ThisMachine("here").run(["sh", "-c", 'printf %s "$BECAME $INHERITED"'], user=user))
    assert done.stdout == output


def test_only_a_command_that_misses_its_deadline_is_killed_with_its_group(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(os, "killpg", kill := Mock(wraps=os.killpg))
    asyncio.run(ThisMachine("here").run(["true"]))
    with pytest.raises(TuchankaError, match="did not finish"):
        asyncio.run(ThisMachine("here").run(["sleep", "1000"], timeout=0))
    (call,) = kill.call_args_list
    assert state_of(call.args[0]) == ""
