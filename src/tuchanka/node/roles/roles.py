"""What PostgreSQL's roles lack for the people of a directory. Pure.

A role is never dropped: it may own something. One that may not log in any more has none of the groups' rights, and
its connections are ended.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

from tuchanka.base.quoting import identifier, literal
from tuchanka.node.roles.directory import Membership
from tuchanka.node.roles.settings import PEOPLE

MOST_OUT = 3
"""People who may lose their login at once without confirmation: more look like a mistake in the directory."""
ROLE_BYTES = 63
RESERVED = ("public", "none")
"""PostgreSQL refuses these names, and those that begin with ``pg_``."""
END = "select pg_terminate_backend(pid) from pg_stat_activity where usename ={};\n"


@dataclass(frozen=True, slots=True)
class Role:
    """A role as it is, and those that it is a member of."""

    name: str
    may_log_in: bool
    member_of: frozenset[str]


@dataclass(frozen=True, slots=True)
class Change:
    """What becomes of whom, and the statements that do it; without any it is something that only people can do.

    ``takes``: what the person loses by it.
    """

    who: str
    does: str
    statements: str = ""
    takes: Literal["", "login", "role"] = ""


def plan_changes(
    people: Mapping[str, Iterable[str]], groups: Mapping[str, Sequence[str]], roles: Iterable[Role]
) -> tuple[Change, ...]:
    """Return what makes the roles as the directory wants them.

    ``people`` maps each person who isn't locked to groups of the directory, ``groups`` those to roles of
    PostgreSQL. People who are in none of those get no role.
    """
    known = {role.name: role for role in roles}
    given = {name for names in groups.values() for name in names}
    found = [Change(name, "is not an existing role, so it can't be granted") for name in sorted(given - known.keys())]
    ours = {person: mine for person, theirs in people.items() if (mine := groups.keys() & theirs)}
    for person in sorted(ours):
        wanted = {role for group in ours[person] for role in groups[group] if role in known}
        found += _let_in(person, wanted, known.get(person), given)
    out = [role for role in known.values() if PEOPLE in role.member_of and role.name not in ours]
    for role in sorted(out, key=lambda role: role.name):
        found += _lock_out(role, given)
    return tuple(found)


def select_safe_changes(
    found: Sequence[Change], told: Membership, roles: Iterable[Role]
) -> tuple[tuple[Change, ...], tuple[str, ...]]:
    """Return the changes that need no confirmation, and why the others do: a line for each reason.

    The members of a group that is missing are unknown, so nothing is revoked, except from those whose account
    is locked. If many lose their login at once, or all, these people keep what they have.
    """
    made, why = tuple(found), []
    if told.missing:
        kept = tuple(change for change in made if not change.takes or change.who in told.locked)
        if kept != made:
            why.append(
                f"nothing is revoked while a group is missing from the LDAP directory ({', '.join(told.missing)})"
            )
        made = kept
    able = sum(role.may_log_in and PEOPLE in role.member_of for role in roles)
    out = sorted({change.who for change in made if change.takes == "login"})
    if len(out) > MOST_OUT or len(out) == able > 1:
        names = ", ".join(out[:MOST_OUT]) + (" …" if len(out) > MOST_OUT else "")
        why.append(f"{len(out)} of {able} users would lose their login at once ({names}), so nothing is revoked yet")
        made = tuple(change for change in made if change.who not in out)
    return made, tuple(why)


def _let_in(person: str, wanted: set[str], role: Role | None, given: set[str]) -> Iterator[Change]:
    if role is None and (person in RESERVED or person.startswith("pg_") or len(person.encode()) > ROLE_BYTES):
        yield Change(person, "is not a valid role name, and is skipped")
        return
    if role is None:
        yield Change(person, "may log in", f"create role {identifier(person)} login in role {PEOPLE};\n")
    elif PEOPLE not in role.member_of:
        yield Change(person, "is an existing role that tuchanka does not manage, and is left unchanged")
        return
    elif not role.may_log_in:
        yield Change(person, "may log in again", f"alter role {identifier(person)} login;\n")
    has = role.member_of & given if role else frozenset()
    for granted in sorted(wanted - has):
        yield Change(person, f"gets {granted}", f"grant {identifier(granted)} to {identifier(person)};\n")
    yield from _revoke(person, has - wanted)


def _lock_out(role: Role, given: set[str]) -> Iterator[Change]:
    if role.may_log_in:
        # In this order: a client that connects again at once must not be let in.
        statements = f"alter role {identifier(role.name)} nologin;\n" + END.format(literal(role.name))
        yield Change(role.name, "can no longer log in", statements, takes="login")
    yield from _revoke(role.name, role.member_of & given)


def _revoke(person: str, roles: Iterable[str]) -> Iterator[Change]:
    for role in sorted(roles):
        yield Change(person, f"loses {role}", f"revoke {identifier(role)} from {identifier(person)};\n", takes="role")
