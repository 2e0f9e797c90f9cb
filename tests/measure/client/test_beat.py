"""What became of a commit: a wrong class would call a lost commit refused, or the other way round."""

import pytest

from tuchanka.measure.client.beat import outcome_of, rolled_back


@pytest.mark.parametrize("state", ["25006", "40001", "57014"])
def test_an_error_of_the_statement_rolls_it_back(state: str):
    assert rolled_back(state)


@pytest.mark.parametrize("state", ["", "08006", "57P01", "57P02", "57P03"])
def test_a_connection_that_ended_says_nothing_of_the_commit(state: str):
    assert not rolled_back(state)


def test_each_answer_has_its_outcome():
    def outcome(*, answered: bool = False, warning: str = "", sent: float | None = 1.0, said_no: bool = False) -> str:
        return outcome_of(answered=answered, warning=warning, sent=sent, said_no=said_no)

    assert outcome(answered=True) == "acknowledged"
    assert outcome(answered=True, warning="canceling the wait for synchronous replication") == "warned"
    assert outcome(said_no=True) == outcome(sent=None) == "refused"
    assert outcome() == "indeterminate"
