"""Tables in narrow terminals: every word is there as a whole, and no line is too long."""

from io import StringIO

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.console import Console, RenderableType
from rich.table import Table

from tests.measure.analysis.forged import power_loss
from tests.ui.cli.conftest import Tuchanka
from tuchanka.measure.analysis.verdict import judge
from tuchanka.ui.cli.output import fitted
from tuchanka.ui.report.console import trials_table

WORD = st.text(alphabet="abcdefgh0123456789-", min_size=1, max_size=25)
CELL = st.lists(WORD, max_size=12).map(" ".join)


def printed(what: RenderableType, width: int) -> str:
    console = Console(file=StringIO(), width=width, highlight=False)
    console.print(fitted(what, console))
    text = console.file.getvalue()  # type: ignore[attr-defined]
    assert all(len(line) <= width for line in text.splitlines())
    assert "…" not in text
    return str(text)


@pytest.mark.parametrize("width", [60, 80, 100, 160])
def test_trials(width: int):
    text = " ".join(printed(trials_table(judge(power_loss())), width).split())
    for words in ("power-off of tuchanka2a (primary)", "krogan2", "inconclusive", "lost"):
        assert words in text


@pytest.mark.parametrize("width", [60, 80, 100, 160])
def test_faults(tuchanka: Tuchanka, monkeypatch: pytest.MonkeyPatch, width: int):
    monkeypatch.setattr("tuchanka.ui.cli.output.PIPE_COLUMNS", width)
    text = tuchanka("fault", "list").out
    assert all(len(line) <= width for line in text.splitlines())
    for words in ("freeze-pacemaker-schedulerd", "kill-pacemaker-controld", "virtualbox", "site-power-off"):
        assert words in text


@given(rows=st.lists(st.tuples(CELL, CELL, CELL, WORD, WORD), min_size=1, max_size=4), width=st.integers(60, 200))
def test_any_table(rows: list[tuple[str, ...]], width: int):
    table = Table("one", "two", "three")
    table.add_column("first figure", justify="right")
    table.add_column("sec-\nond", justify="right")
    for row in rows:
        table.add_row(*row)
    text = printed(table, width)
    for row in rows:
        for cell in row:
            for word in cell.split():
                assert word in text


def test_a_table_of_words_gives_up_its_padding_before_its_headings():
    table, console = Table("node", "role", "ready", box=None, padding=(0, 1)), Console(width=19)
    table.add_row("pg1", "standby", "yes")
    with console.capture() as shown:
        console.print(fitted(table, console))
    assert shown.get().split() == ["node", "role", "ready", "pg1", "standby", "yes"]
