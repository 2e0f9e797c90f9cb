"""The roles of people: what is changed makes them as the directory wants them, and touches nothing else."""

import re
from collections.abc import Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tuchanka.node.roles.directory import Membership
from tuchanka.node.roles.roles import MOST_OUT, Change, Role, plan_changes, select_safe_changes
from tuchanka.node.roles.settings import PEOPLE

GROUPS = {"dba": ["pg_monitor", "owners"], "readers": ["pg_read_all_data"]}
GIVEN = ("pg_monitor", "owners", "pg_read_all_data")
OTHERS = tuple(Role(name, may_log_in=False, member_of=frozenset()) for name in (PEOPLE, *GIVEN, "sales"))
NAMES = ("alice", "bob", "o'neil", 'a "b"')


def of(name: str, *member_of: str, may_log_in: bool = True) -> Role:
    return Role(name, may_log_in, frozenset(member_of))


def done(roles: Mapping[str, Role], found: tuple[Change, ...]) -> dict[str, Role]:
    """What PostgreSQL makes of the statements."""
    after = dict(roles)
    for statement in "".join(change.statements for change in found).splitlines():
        names = [name.replace('""', '"') for name in re.findall(r'"((?:[^"]|"")+)"', statement)]
        match statement.split()[0]:
            case "create":
                assert names[0] not in after
                after[names[0]] = of(names[0], PEOPLE)
            case "alter":
                had = after[names[0]]
                after[names[0]] = of(had.name, *had.member_of, may_log_in=statement.endswith(" login;"))
            case "grant":
                role, who = names
                after[who] = of(who, *after[who].member_of, role, may_log_in=after[who].may_log_in)
            case "revoke":
                role, who = names
                after[who] = of(who, *(after[who].member_of - {role}), may_log_in=after[who].may_log_in)
    return after


@given(
    people=st.dictionaries(st.sampled_from(NAMES), st.sets(st.sampled_from([*GROUPS, "cooks"]))),
    there=st.dictionaries(
        st.sampled_from(NAMES), st.tuples(st.booleans(), st.booleans(), st.sets(st.sampled_from([*GIVEN, "sales"])))
    ),
)
def test_afterwards_everybody_has_what_the_directory_says(
    people: dict[str, set[str]], there: dict[str, tuple[bool, bool, set[str]]]
):
    before = {role.name: role for role in OTHERS} | {
        name: of(name, *member_of, *([PEOPLE] if ours else []), may_log_in=login)
        for name, (login, ours, member_of) in there.items()
    }
    after = done(before, plan_changes(people, GROUPS, before.values()))
    for name, role in after.items():
        if PEOPLE not in role.member_of:
            assert role == before[name]  # not of the directory: nothing is changed
            continue
        groups = people.get(name, set()) & GROUPS.keys()
        assert role.may_log_in == bool(groups)
        assert role.member_of & set(GIVEN) == {one for group in groups for one in GROUPS[group]}
        assert ("sales" in role.member_of) == ("sales" in before.get(name, role).member_of)
    assert not [change for change in plan_changes(people, GROUPS, after.values()) if change.statements]


def test_connections_end_once_the_way_in_is_closed():
    (out, *_) = plan_changes({}, GROUPS, [*OTHERS, of("o'neil", PEOPLE, "owners")])
    nologin, end = out.statements.splitlines()
    assert nologin == 'alter role "o\'neil" nologin;'
    assert "pg_terminate_backend" in end
    assert end.endswith(r"usename = E'o\'neil';")


def test_a_role_that_is_missing_is_told_and_keeps_nobody_out():
    found = plan_changes({"bob": {"readers"}}, GROUPS, [OTHERS[0]])
    assert [(one.who, one.does) for one in found] == [
        *((name, "is not an existing role, so it can't be granted") for name in sorted(GIVEN)),
        ("bob", "may log in"),
    ]


def test_a_persons_name_that_a_role_has_already_is_told():
    (only,) = plan_changes({"postgres": {"readers"}}, GROUPS, [*OTHERS, of("postgres")])
    assert only == Change("postgres", "is an existing role that tuchanka does not manage, and is left unchanged")


@pytest.mark.parametrize(
    ("leave", "stay", "kept"), [(1, 0, False), (2, 0, True), (MOST_OUT, 9, False), (MOST_OUT + 1, 9, True)]
)
def test_many_people_lose_their_login_at_once_only_if_somebody_says_so(leave: int, stay: int, kept: bool):
    there = [of(f"p{number}", PEOPLE, "owners") for number in range(leave + stay)]
    told = Membership({f"p{number}": frozenset({"dba"}) for number in range(leave, leave + stay)})
    found = plan_changes(told.people, GROUPS, [*OTHERS, *there])
    made, why = select_safe_changes(found, told, there)
    assert bool(why) == kept
    assert ({"p0"} <= {one.who for one in made}) != kept


@pytest.mark.parametrize("name", ["pg_alice", "public", "none", "a" * 64, "ж" * 32])
def test_a_name_that_no_role_can_have_keeps_nobody_else_out(name: str):
    found = plan_changes({name: {"readers"}, "bob": {"readers"}}, GROUPS, OTHERS)
    assert [one.does for one in found if one.who == name] == ["is not a valid role name, and is skipped"]
    assert "bob" in {one.who for one in found if one.statements}


@pytest.mark.parametrize(
    ("role", "does"),
    [(of("bob", PEOPLE, may_log_in=False), ["may log in again"]), (of("bob", PEOPLE), [])],
)
def test_only_a_person_without_a_login_gets_it_back(role: Role, does: list[str]):
    assert [change.does for change in plan_changes({"bob": {"dba"}}, {"dba": []}, [role])] == does


@pytest.mark.parametrize(
    ("missing", "locked", "is_revoked"), [((), (), True), (("dba",), (), False), (("dba",), ("bob",), True)]
)
def test_while_a_group_is_missing_only_a_locked_person_loses_anything(
    missing: tuple[str, ...], locked: tuple[str, ...], is_revoked: bool
):
    there = [*OTHERS, of("bob", PEOPLE, "owners")]
    told = Membership({}, frozenset(locked), missing)
    made, why = select_safe_changes(plan_changes({}, GROUPS, there), told, there)
    assert ([change.takes for change in made], len(why)) == ((["login", "role"], 0) if is_revoked else ([], 1))


@pytest.mark.parametrize(("count", "names"), [(2, "(p0, p1)"), (4, "(p0, p1, p2 …)")])
def test_the_first_people_who_would_lose_their_login_are_named(count: int, names: str):
    there = [of(f"p{number}", PEOPLE) for number in range(count)]
    _, (why,) = select_safe_changes(plan_changes({}, {}, there), Membership({}), there)
    assert names in why
