"""Who is in which group, as an LDAP directory says: the groups that count here are asked for, and then their members.

No size limit is met so, however many others there are: OpenLDAP's counts a whole search, in pages or not. An answer
is taken only if it is whole. Source: ldapsearch(1), RFC 2849 (LDIF), 4514 (distinguished names) and 4515 (filters);
slapo-ppolicy(5); Microsoft, "Searching Using Range Retrieval" and "User-Account-Control attribute".
"""

import base64
import re
import unicodedata
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from tuchanka.base.errors import CommandFailed, DeploymentError
from tuchanka.base.runner import Runner
from tuchanka.node.roles.settings import DIRECTORY_PASSWORD, Synced

ASK_S = 10.0
MOST_TERMS = 50
"""Entries that one search asks for by name: no directory has a size limit below it."""
MOST_CHARACTERS = 3500
"""Of a filter: ldapsearch reads lines of 8 KiB."""
Entry = Mapping[str, tuple[str, ...]]
"""An entry of the directory: attribute, in small letters → values. ``dn`` is one of them."""
Name = tuple[tuple[str, str], ...]
"""A distinguished name; two ways to write the same one are equal."""


async def search(machine: Runner, synced: Synced, filters: Sequence[str], attributes: Sequence[str]) -> list[Entry]:
    """Return the entries that match any filter; a failed or truncated search raises ``DeploymentError``."""
    argv = [
        *("ldapsearch", "-o", "ldif_wrap=no", "-x", "-H", synced.uri, "-D", synced.reader, "-y", DIRECTORY_PASSWORD),
        *("-b", synced.base, "-f", "-", "(&(objectClass=*)%s)", *attributes),
    ]
    terms = "".join(f"{term}\n" for term in filters)
    try:
        text = (await machine.run(argv, stdin=terms.encode(), timeout=ASK_S)).stdout
    except CommandFailed as error:
        why = error.output.strip().rpartition("\n")[2] or f"status {error.status}"
        raise DeploymentError(f"the LDAP directory can't be queried: {why}", where=synced.instance) from error
    # A search says last how it ended.
    if len(re.findall(r"^result: 0\b.*\n", text, re.MULTILINE)) != len(filters):
        raise DeploymentError("the LDAP response was truncated, so no role was changed", where=synced.instance)
    return list(read_ldif(text))


def read_ldif(text: str) -> Iterator[Entry]:
    """Yield the entries of unwrapped LDIF. Pure."""
    for block in text.replace("\r\n", "\n").split("\n\n"):
        entry: dict[str, tuple[str, ...]] = {}
        for line in block.split("\n"):
            attribute, colon, value = line.partition(":")
            if not colon or line.startswith("#"):
                continue
            if value.startswith(":"):
                value = base64.b64decode(value[1:]).decode(errors="replace")
            entry[attribute.lower()] = (*entry.get(attribute.lower(), ()), value.strip())
        if "dn" in entry:
            yield entry


def combine_terms(terms: Iterable[str]) -> Iterator[str]:
    """Yield the filters that together find what fits any of the terms. Pure."""
    found: list[str] = []
    for term in terms:
        if len(found) == MOST_TERMS or len("".join((*found, term))) > MOST_CHARACTERS:
            yield f"(|{''.join(found)})"
            found = []
        found.append(term)
    if found:
        yield f"(|{''.join(found)})"


def escape_value(value: str) -> str:
    """Return a value as it stands in a filter. Pure."""
    return re.sub(r"[\\*()\0]", lambda match: f"\\{ord(match[0]):02x}", value)


def normalize(text: str) -> str:
    """Normalize a text as an LDAP directory does when it compares values. Pure."""
    return " ".join(unicodedata.normalize("NFKC", text).casefold().split())


def read_name(text: str) -> Name:
    """Read a distinguished name. Pure."""
    parts = (part.partition("=") for part in re.findall(r"(?:\\.|[^\\,])+", text))
    return tuple((normalize(attribute), normalize(_unescaped(value))) for attribute, _, value in parts)


def _unescaped(value: str) -> str:
    r"""Return a value in a distinguished name without its escapes: ``\,`` and ``\2C`` are both a comma."""

    def unescape(found: re.Match[bytes]) -> bytes:
        return bytes.fromhex(found[1].decode()) if found[1] else found[2]

    return re.sub(rb"\\(?:([0-9A-Fa-f]{2})|(.))", unescape, value.encode()).decode(errors="replace")


GROUP = ("objectClass", "cn", "sAMAccountName", "distinguishedName", "member", "pwdLockoutDuration")
PERSON = (
    *("objectClass", "uid", "sAMAccountName", "pwdAccountLockedTime", "pwdPolicySubentry"),
    *("nsAccountLock", "userAccountControl"),
)
POLICIES = "(objectClass=pwdPolicy)"
BY_HAND = "000001010000Z"
"""The ``pwdAccountLockedTime`` of an account that an administrator has locked."""
DISABLED = 2
"""The bit of Active Directory's ``userAccountControl`` that locks an account."""


@dataclass(frozen=True, slots=True)
class Membership:
    """What a directory says of the groups that count here.

    ``people`` maps each member who isn't locked to those groups. ``locked`` are the others, ``missing`` the
    groups that it doesn't have.
    """

    people: Mapping[str, frozenset[str]]
    locked: frozenset[str] = frozenset()
    missing: tuple[str, ...] = ()


async def ask_directory(machine: Runner, synced: Synced) -> Membership:
    """Return the groups' members; raise ``DeploymentError`` if the directory does not reveal all of them."""
    found = await search(machine, synced, [*map(_match_group, synced.groups), POLICIES], GROUP)
    groups: dict[str, set[Name]] = {}
    terms: dict[Name, str] = {}
    for entry in found:
        names = {normalize(name) for key in ("cn", "samaccountname") for name in entry.get(key, ())}
        ours = [group for group in synced.groups if normalize(group) in names and not _has_class(entry, "pwdPolicy")]
        members = await _list_members(machine, synced, entry) if ours else ()
        terms |= {read_name(name): _match_entry(entry, name) for name in members}
        for group in ours:
            groups.setdefault(group, set()).update(map(read_name, members))
    people = await search(machine, synced, [*combine_terms(terms.values())], PERSON) if terms else []
    if terms and not people:
        raise DeploymentError("the LDAP directory does not reveal the members of its groups", where=synced.instance)
    told = membership(groups, people, [entry for entry in found if _has_class(entry, "pwdPolicy")])
    return Membership(told.people, told.locked, tuple(group for group in synced.groups if group not in groups))


def membership(
    groups: Mapping[str, Collection[Name]], people: Iterable[Entry], policies: Iterable[Entry]
) -> Membership:
    """Return who is in which groups, and who of them is locked. Pure."""
    for_good = {read_name(policy["dn"][0]): _read_number(policy, "pwdlockoutduration") == 0 for policy in policies}
    found: dict[str, frozenset[str]] = {}
    locked: set[str] = set()
    for entry in people:
        who = entry.get("uid", entry.get("samaccountname", ("",)))[0].lower()
        mine = frozenset(group for group, members in groups.items() if read_name(entry["dn"][0]) in members)
        # With a "$" at its end it is the account of a computer.
        if not who or who.endswith("$") or _has_class(entry, "group") or _has_class(entry, "groupOfNames"):
            continue
        if _is_locked(entry, for_good):
            locked.add(who)
        else:
            found[who] = found.get(who, frozenset()) | mine
    return Membership(found, frozenset(locked - found.keys()))


def _is_locked(person: Entry, for_good: Mapping[Name, bool]) -> bool:
    """Say whether an account is locked, as OpenLDAP, FreeIPA and Active Directory put it.

    ``for_good`` maps password policies to whether a lock lasts until it is lifted by hand. One that ends by itself is
    the directory's answer to wrong passwords: it takes none meanwhile, and here nothing changes.
    """
    since = person.get("pwdaccountlockedtime", ("",))[0]
    own = person.get("pwdpolicysubentry")
    policies = [for_good.get(read_name(own[0]), False)] if own else [*for_good.values()]
    return (
        since == BY_HAND
        or bool(since and policies and all(policies))
        or person.get("nsaccountlock", ("",))[0].upper() == "TRUE"
        or bool(_read_number(person, "useraccountcontrol") & DISABLED)
    )


async def _list_members(machine: Runner, synced: Synced, group: Entry) -> tuple[str, ...]:
    """Return all members of a group, or raise ``DeploymentError``. Active Directory returns them in ranges."""
    found, rest = _read_range(group, 0)
    while rest:
        dn = group["dn"][0]
        answer = await search(machine, synced, [_match_entry(group, dn)], [f"member;range={rest}-*"])
        part, following = _read_range(answer[0], rest) if answer else ((), 0)
        if not part:
            what = f"the LDAP directory returned only {rest} members of {dn}, so no role was changed"
            raise DeploymentError(what, where=synced.instance)
        found, rest = (*found, *part), following
    return found


def _read_range(group: Entry, first: int) -> tuple[tuple[str, ...], int]:
    """Return the members that an entry shows from the ``first`` on, and the number of the next; 0 if that is all."""
    for attribute, values in group.items():
        if shown := re.fullmatch(rf"member;range={first}-(\d+|\*)", attribute):
            return values, 0 if shown[1] == "*" else int(shown[1]) + 1
    return (() if first else group.get("member", ())), 0


def _match_group(group: str) -> str:
    """Return the filter that finds a group by its name."""
    value = escape_value(group)
    return f"(&(|(objectClass=groupOfNames)(objectClass=group))(|(cn={value})(sAMAccountName={value})))"


def _match_entry(group: Entry, dn: str) -> str:
    """Return the term that finds an entry by its name, in the directory that has the group."""
    return f"({'distinguishedName' if 'distinguishedname' in group else 'entryDN'}={escape_value(dn)})"


def _has_class(entry: Entry, kind: str) -> bool:
    return kind.lower() in map(str.lower, entry.get("objectclass", ()))


def _read_number(entry: Entry, attribute: str) -> int:
    """Return the number that an attribute has; 0 where it has none."""
    value = entry.get(attribute, ("",))[0]
    return int(value) if re.fullmatch(r"-?\d+", value) else 0
