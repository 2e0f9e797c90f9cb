"""What the pair learns from the bytes of a connection, and from samples of its channels and locks."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tuchanka.measure.application.attempts import EXITED
from tuchanka.measure.events.drill import Attempt
from tuchanka.trials.pair.exits import MOST_FAILURES, Ending, judge_ending
from tuchanka.trials.pair.monitor import SessionState
from tuchanka.trials.pair.strikes import Schedule
from tuchanka.trials.pair.wire import KEPT_BYTES, Address, Dialogue, Framer, Moment, Traffic, encode_message

SERVER = Address(1, Path())


def play(*messages: str) -> Dialogue:
    """Log in, and play messages; those of the server begin with <."""
    dialogue = Dialogue(Traffic())
    for message in map(str.encode, ("<ZI", *messages)):
        if message.startswith(b"<"):
            dialogue.add_reply(encode_message(message[1:2], message[2:]), SERVER)
        else:
            dialogue.add_request(encode_message(message[:1], message[1:]))
    return dialogue


@given(st.lists(st.binary() | st.just(b"x" * (KEPT_BYTES + 9)), max_size=4), st.lists(st.integers(0, 3 * KEPT_BYTES)))
def test_messages_are_found_wherever_the_stream_is_cut(bodies: list[bytes], cuts: list[int]):
    stream, framer, cuts = b"".join(encode_message(b"D", body) for body in bodies), Framer(), sorted(cuts)
    chunks = [stream[start:end] for start, end in zip([0, *cuts], [*cuts, None], strict=True)]
    assert [body for chunk in chunks for _, body in framer.split(chunk)] == [body[:KEPT_BYTES] for body in bodies]
    assert framer.is_between_messages


@given(st.lists(st.builds("{}{}".format, st.sampled_from([*"QPBEDScf", "<Z", "<E", "<C"]), st.text())))
def test_a_malformed_message_is_left_to_the_server(messages: list[str]):
    assert play(*messages).is_logged_in


@pytest.mark.parametrize(
    ("messages", "is_waiting", "is_idle"),
    [
        (["Qa", "Qb", "<ZI"], True, False),
        (["QBEGIN", "<ZT"], False, False),
        (["Ps\0a", "D", "H"], True, False),
        (["P\0a", "S", "<ZI"], False, False),
        (["P\0COPY", "B\0", "E", "S", "<G", "d", "c", "S", "<ZI"], False, True),
    ],
)
def test_a_connection_waits_until_each_request_is_answered(messages: list[str], is_waiting: bool, is_idle: bool):
    dialogue = play(*messages)
    assert (dialogue.is_waiting, dialogue.is_idle) == (is_waiting, is_idle)


@pytest.mark.parametrize(
    ("messages", "channels"),
    [
        (['Q/* worker */ LISTEN Jobs; listen "A--""b"'], {"jobs", 'A--"b'}),
        (["QSELECT '; LISTEN a', $x$; LISTEN b$x$ -- ; LISTEN c"], set()),
        (["Pa\0LISTEN a", "Pb\0LISTEN b", "B\0a"], {"a"}),
        (["QLISTEN a; LISTEN b", "QUNLISTEN a"], {"b"}),
        (["QLISTEN a", "QCLOSE ALL;\nUNLISTEN *"], set()),
        (["QLISTEN a", "QDISCARD ALL"], set()),
    ],
)
def test_channels_follow_the_executed_statements(messages: list[str], channels: set[str]):
    assert play(*messages).channels == channels


@pytest.mark.parametrize(
    ("messages", "query", "moment"),
    [
        ([], "SELECT 'begin'", Moment.STATEMENT),
        ([], "/* shop */ start transaction", Moment.BEGIN),
        (["QBEGIN", "<ZT"], "UPDATE commits", Moment.TRANSACTION),
        (["QBEGIN", "<ZT"], "commit;", Moment.COMMIT),
        (["QBEGIN"], "COMMIT", None),
    ],
)
def test_a_request_has_the_same_moment_in_both_protocols(messages: list[str], query: str, moment: Moment | None):
    assert play(*messages).add_request(encode_message(b"Q", query.encode())) is moment
    assert play(*messages, f"Ps\0{query}").add_request(encode_message(b"B", b"\0s")) is moment


def test_the_names_of_custom_settings_are_found_in_text_and_parameters():
    dialogue = play(
        'QSET "App".tenant = 1.5', "P\0SELECT set_config($1, $2, false)", "B\0\0\x06a.user\0", "QTABLE b.c"
    )
    assert dialogue.setting_names == {"app.tenant", "a.user"}


def test_each_statement_of_a_transaction_is_struck_in_turn():
    schedule, struck = Schedule(), list[str]()
    for number in range(6):
        schedule.begin_round()
        struck += [
            verb for verb in "abcabc" if schedule.choose(Moment.TRANSACTION, f"{verb} '{'x' * number}' {number}")
        ]
    assert struck == [*"abcabc"]
    assert not schedule.pending  # the moments that did not come are no longer awaited


@pytest.mark.parametrize(
    ("before", "after", "missing"),
    [
        pytest.param("a a a", "- a", "", id="restored"),
        pytest.param("a a a", "- -", "a", id="lost"),
        pytest.param("- - a", "- -", "", id="just taken"),
        pytest.param("a - a a", "- -", "", id="taken now and then"),
        pytest.param("a a a", "b b b", "", id="renamed"),
        pytest.param("a a a", "b c d", "a", id="hidden by short jobs"),
        pytest.param("ab ab ab", "b b b", "a", id="one of two restored"),
        pytest.param("ab ab ab", "c c c c", "b", id="one of two renamed"),
    ],
)
def test_only_lasting_locks_must_come_back(before: str, after: str, missing: str):
    state = SessionState()
    for second, held in enumerate(f"{before} {after}".split(), 1):
        state.add_sample(second, [f"lock {key}" for key in held.strip("-")])
        if second == len(before.split()):
            state.note_fault(second)
    assert [*state.missing] == [f"lock {key}" for key in missing]


@pytest.mark.parametrize(
    ("after_strike", "status", "ending"),
    [
        ("failed ok ended ended", "0", Ending.FINISHED),
        ("failed ok ended", "0: all done", Ending.FINISHED),
        ("failed ok ended", "1", Ending.FAILED),
        ("ended", "0", Ending.UNCLEAR),
        ("ok failed ended", "0", Ending.UNCLEAR),
        ("failed " * (MOST_FAILURES + 1) + "ended", "0", Ending.FAILED),
        ("failed silent", "0", Ending.FAILED),
    ],
)
def test_only_a_clean_exit_after_a_success_is_surely_the_end_of_the_work(after_strike, status, ending):
    outcomes = enumerate(["ok", *after_strike.split()])
    attempts = [Attempt(second, "pair", second, outcome, f"{EXITED} {status}") for second, outcome in outcomes]
    assert judge_ending(attempts, struck_at=0.5) is ending
