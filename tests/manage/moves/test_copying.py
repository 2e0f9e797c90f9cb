from hypothesis import given
from hypothesis import strategies as st

from tuchanka.base.quoting import identifier, literal
from tuchanka.manage.moves.definitions import adapted
from tuchanka.manage.moves.statements import slot


@given(st.text(min_size=1), st.text(min_size=1))
def test_a_slot_has_a_name_that_postgresql_takes(database: str, follower: str):
    name = slot(database, follower)
    assert len(name) < 64
    assert set(name) <= set("abcdefghijklmnopqrstuvwxyz0123456789_")


def test_two_followers_of_one_database_have_two_slots():
    assert slot("shop", "krogan2@15") != slot("shop", "krogan2@17")


def test_names_and_texts_are_quoted():
    assert identifier('a"b') == '"a""b"'
    assert literal("a'b\\") == " E'a\\'b\\\\'"


def test_an_older_version_gets_columns_that_are_not_null_in_its_own_words():
    dump = """SET transaction_timeout = 0;
CREATE TABLE public."a "" b" (
    "x y" integer CONSTRAINT odd NOT NULL NO INHERIT,
    CONSTRAINT "other, one" NOT NULL z,
    NOT NULL "u v"
)
INHERITS (public.parent);
CREATE TABLE public.plain (
    a integer NOT NULL
);
"""
    assert (
        adapted(dump.encode(), {}, older=True).decode()
        == """CREATE TABLE public."a "" b" (
    "x y" integer CONSTRAINT odd NOT NULL
)
INHERITS (public.parent);
ALTER TABLE public."a "" b" ALTER COLUMN z SET NOT NULL;
ALTER TABLE public."a "" b" ALTER COLUMN "u v" SET NOT NULL;
CREATE TABLE public.plain (
    a integer NOT NULL
);
"""
    )


def test_the_text_of_a_function_is_never_taken_for_a_definition():
    body = """CREATE FUNCTION f() LANGUAGE plpgsql AS $_$
SET transaction_timeout = 0;
CREATE TABLE t (
    NOT NULL a
);
$_$;
"""
    whole = body.encode()
    assert adapted(b"SET transaction_timeout = 0;\n" + whole, {}, older=True) == whole
    assert adapted(whole.replace(b"$_$", b"'"), {}, older=True) == whole.replace(b"$_$", b"'")


def test_a_child_keeps_its_columns_in_their_order():
    dump = """CREATE TABLE public.child (
    extra integer DEFAULT 3,
    CONSTRAINT own CHECK ((extra > 0))
)
INHERITS (public.parent)
WITH (fillfactor='70');
"""
    columns = [["a", "a integer not null"], ["extra", "extra integer"], ["b", "b text"]]
    after = ["alter table only public.child inherit public.parent"]
    child = {"columns": columns, "checks": ["constraint theirs CHECK ((a > 0))"], "after": after}
    assert (
        adapted(dump.encode(), {"public.child": child}).decode()
        == """CREATE TABLE public.child (
    a integer not null,
    extra integer DEFAULT 3,
    b text,
    CONSTRAINT own CHECK ((extra > 0)),
    constraint theirs CHECK ((a > 0))
)
WITH (fillfactor='70');
alter table only public.child inherit public.parent;
"""
    )
