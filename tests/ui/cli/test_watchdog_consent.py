"""No server is reset for a measurement without consent to just that."""

import io

import pytest

from tuchanka.ui.cli.apply import Request, _wants_measurement


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(
    ("stdin", "agreed", "option", "measures"),
    [
        (Terminal("y\n"), (), False, True),
        (Terminal("\n"), (), False, False),
        (Terminal("y\n"), ("prod",), False, False),
        (io.StringIO("y\n"), (), False, False),
        (io.StringIO(), ("prod",), True, True),
    ],
)
def test_only_the_option_or_an_answer_at_a_terminal_is_consent(
    monkeypatch: pytest.MonkeyPatch, stdin: io.StringIO, agreed: tuple[str, ...], option: bool, measures: bool
):
    monkeypatch.setattr("sys.stdin", stdin)
    request = Request("", agreed, take_over=False, prune=False, renew=(), measure_watchdogs=option, dry_run=False)
    assert _wants_measurement(["pg1"], request) == measures
