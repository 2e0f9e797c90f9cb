import asyncio
from unittest.mock import AsyncMock, Mock

from tuchanka.base.runner import Completed
from tuchanka.manage.moves.side import Side
from tuchanka.node.postgres.psql import command


def test_a_side_runs_statements_in_a_database_of_its_primary():
    machine = Mock(run=AsyncMock(return_value=Completed(0, "a b\nc\n", "")))
    side = Side("shop", Mock(port=5433), machine, (), (), 1)
    assert asyncio.run(side.psql("select 1;")) == "a b\nc\n"
    assert asyncio.run(side.ask("select 2;", "orders")) == ["a b", "c"]
    assert [(call.args[0], call.kwargs["stdin"]) for call in machine.run.await_args_list] == [
        (command(5433), b"select 1;"),
        (command(5433, "orders"), b"select 2;"),
    ]
