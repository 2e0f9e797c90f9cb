"""No server is reset for a measurement without consent to just that."""

import io

import pytest

from tuchanka.ui.cli.apply import TerminalReviewer
from tuchanka.ui.cli.options import Globals


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(
    ("stdin", "agreed", "measures"),
    [
        (Terminal("y\n"), (), True),
        (Terminal("\n"), (), False),
        (Terminal("y\n"), ("prod",), False),
        (io.StringIO("y\n"), (), False),
    ],
)
def test_without_the_option_only_an_answer_at_a_terminal_is_consent(
    monkeypatch: pytest.MonkeyPatch, stdin: io.StringIO, agreed: tuple[str, ...], measures: bool
):
    monkeypatch.setattr("sys.stdin", stdin)
    assert TerminalReviewer(Globals(), is_unattended=bool(agreed)).offer_measurement(["pg1"]) == measures
