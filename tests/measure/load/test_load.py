"""The load as it is asked for, and what is counted of it."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.refusals import raises_code
from tuchanka.base.errors import InputError
from tuchanka.measure.load.clients import Tally
from tuchanka.measure.load.config import CLIENTS, MOST_CLIENTS, MOST_RATE, Config, Load
from tuchanka.measure.ranges import numbers_in, to_ranges

CONFIG = Config(Load(200, 8), "krogan2", "192.168.89.103", 5432, "heartbeat", "hush-4711")


@given(st.builds(Load, st.integers(1, MOST_RATE), st.integers(1, MOST_CLIENTS)))
def test_a_load_is_read_as_it_is_written(load: Load) -> None:
    assert Load.of(str(load)) == load


def test_clients_may_be_left_out() -> None:
    assert Load.of("200") == Load(200, CLIENTS)


@pytest.mark.parametrize("text", ["", "0", "200:", "200:0", "-5", "2e2", "200:8:1", "10001", "200:51", "9" * 5000])
def test_what_is_no_load_is_refused(text: str) -> None:
    with raises_code(InputError, "invalid-load"):
        Load.of(text)


def test_the_config_hides_the_password() -> None:
    assert "hush" not in repr(CONFIG)


def test_what_was_due_while_a_client_waited_has_waited_too() -> None:
    tally = Tally("krogan2", 100.0)
    assert tally.served(100.0, 100.012, 0.5) == 100.5
    # One transaction hangs for 2 s: four more were due meanwhile.
    assert tally.served(100.5, 102.5, 0.5) == 103.0
    assert tally.part(103.0).waits == [[0.0, 1], [0.012, 1], [0.5, 1], [1.0, 1], [1.5, 1], [2.0, 1]]


def test_each_part_has_its_own_transactions() -> None:
    tally = Tally("krogan2", 100.0)
    for number in (1, 3, 2):
        tally.ended(number, "acknowledged")
    tally.ended(4, "indeterminate")
    first = tally.part(100.5)
    tally.ended(5, "refused")
    second = tally.part(101.0)
    assert (first.due, first.t, first.acknowledged, first.indeterminate) == (100.0, 100.5, [[1, 3]], [[4, 4]])
    assert (second.due, second.t, second.acknowledged, second.refused) == (100.5, 101.0, [], [[5, 5]])


def test_ranges() -> None:
    assert to_ranges([5, 1, 2, 3, 3, 9]) == ((1, 3), (5, 5), (9, 9))


@given(st.sets(st.integers(0, 60)))
def test_ranges_hold_the_same_numbers(numbers: set[int]) -> None:
    assert numbers_in(to_ranges(numbers)) == numbers
