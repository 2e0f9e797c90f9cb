"""What people have changed in a file is changed in the one that takes its place, too."""

from hypothesis import given
from hypothesis import strategies as st

from tuchanka.manage.upgrade.by_hand import added, merged

OLD = "# on a\nport = 5415\nmax_connections = 100\n\n# from services\nwal_level = logical\n"
NEW = "# on a\nport = 5417\nmax_connections = 100\nidle = 1\n\n# from services\nwal_level = logical\n"
texts = st.lists(st.text("ab #=", min_size=1, max_size=3), max_size=8, unique=True).map(
    lambda lines: "".join(f"{line}\n" for line in lines)
)


def test_what_was_added_and_what_was_changed_stays_where_it_was():
    found = OLD.replace("= 100", "= 222") + "work_mem = '9MB'\n"
    assert merged(OLD, found, NEW) == NEW.replace("= 100", "= 222") + "work_mem = '9MB'\n"
    assert added(OLD, found) == ["max_connections = 222", "work_mem = '9MB'"]


def test_what_was_removed_is_not_there_again():
    assert merged(OLD, OLD.replace("wal_level = logical\n", ""), NEW) == NEW.replace("wal_level = logical\n", "")


@given(texts, texts)
def test_what_nobody_touched_is_as_it_is_now(rendered: str, now: str):
    assert merged(rendered, rendered, now) == now


@given(texts, texts)
def test_every_line_that_was_written_by_hand_is_there(rendered: str, found: str):
    assert {*added(rendered, found)} <= {line.strip() for line in merged(rendered, found, rendered).splitlines()}
