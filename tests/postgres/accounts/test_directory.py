"""What a directory answers, and what is made of it; an answer in part takes nothing from anybody."""

import asyncio
import contextlib
import json
import re
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tuchanka.base.errors import CommandFailed, DeploymentError
from tuchanka.base.runner import Completed
from tuchanka.node.roles.directory import Entry, Membership, Name, ask_directory, combine_terms, read_ldif, read_name
from tuchanka.node.roles.settings import PEOPLE, Synced, synced_json
from tuchanka.node.roles.sync import sync
from tuchanka.node.timers import read_entry

SYNCED = Synced(
    "krogan2", 17, 5432, "ldaps://depot.tuchanka", "dc=tuchanka", "cn=reader,dc=tuchanka", {"dba": ["pg_monitor"]}
)
OPEN_LDAP = """\
dn: cn=policy,dc=tuchanka
objectClass: device
objectClass: pwdPolicy
cn: policy
pwdLockoutDuration: 60

dn: cn=dba,ou=groups,dc=tuchanka
objectClass: groupOfNames
cn: dba
member: UID=Alice, ou=people, dc=tuchanka
member: uid=carol,ou=people,dc=tuchanka
member: uid=dave,ou=people,dc=tuchanka
member:: dWlkPWrDvHJnZW4sb3U9cGVvcGxlLGRjPXR1Y2hhbmth
member: cn=reader,dc=tuchanka

dn: uid=alice,ou=people,dc=tuchanka
objectClass: inetOrgPerson
uid: alice

dn:: dWlkPWrDvHJnZW4sb3U9cGVvcGxlLGRjPXR1Y2hhbmth
objectClass: inetOrgPerson
uid:: asO8cmdlbg==

dn: uid=carol,ou=people,dc=tuchanka
objectClass: inetOrgPerson
uid: carol
pwdAccountLockedTime: 000001010000Z

dn: uid=dave,ou=people,dc=tuchanka
objectClass: inetOrgPerson
uid: dave
pwdAccountLockedTime: 20261220202147Z

dn: cn=reader,dc=tuchanka
objectClass: organizationalRole
cn: reader
"""
ACTIVE_DIRECTORY = """\
dn: CN=DBA,CN=Users,DC=example,DC=com
objectClass: top
objectClass: group
cn: DBA
sAMAccountName: DBA
distinguishedName: CN=DBA,CN=Users,DC=example,DC=com
member: CN=Liddell\\, Alice,CN=Users,DC=example,DC=com
member: CN=Bob,CN=Users,DC=example,DC=com
member: CN=PC1,CN=Computers,DC=example,DC=com
member: CN=Others,CN=Users,DC=example,DC=com

dn: CN=Liddell\\, Alice,CN=Users,DC=example,DC=com
objectClass: person
objectClass: user
sAMAccountName: Alice
userAccountControl: 512

dn: CN=Bob,CN=Users,DC=example,DC=com
objectClass: person
objectClass: user
sAMAccountName: bob
userAccountControl: 514

dn: CN=PC1,CN=Computers,DC=example,DC=com
objectClass: person
objectClass: computer
sAMAccountName: PC1$
userAccountControl: 4096

dn: CN=Others,CN=Users,DC=example,DC=com
objectClass: group
sAMAccountName: Others
"""
FREE_IPA = """\
dn: cn=dba,cn=groups,cn=accounts,dc=example,dc=com
objectClass: groupofnames
cn: dba
member: uid=alice,cn=users,cn=accounts,dc=example,dc=com
member: uid=bob,cn=users,cn=accounts,dc=example,dc=com

dn: uid=alice,cn=users,cn=accounts,dc=example,dc=com
objectClass: person
uid: alice
nsAccountLock: FALSE

dn: uid=bob,cn=users,cn=accounts,dc=example,dc=com
objectClass: person
uid: bob
nsAccountLock: TRUE
"""


class Directory:
    """A machine whose ldapsearch finds entries as a directory does, and whose psql answers with roles.

    ``most``: members that it shows at once, in Active Directory's way. ``cut``: the number of the answer that breaks
    off, and behind which part of it. It keeps what it was asked.
    """

    def __init__(
        self, text: str, people: list[str] | None = None, *, most: int = 0, cut: tuple[int, float] = (-1, 1)
    ) -> None:
        self.name = "tuchanka2a"
        key = "distinguishedname" if "distinguishedName" in text else "entrydn"
        self.entries = [(facts(one, key), block.strip()) for block in text.split("\n\n") for one in read_ldif(block)]
        self.roles = [{"name": "pg_monitor", "may_log_in": False, "member_of": []}]
        self.roles += [{"name": one, "may_log_in": True, "member_of": [PEOPLE]} for one in people or ()]
        self.most, self.cut = most, cut
        self.searches: list[str] = []
        self.statements: list[str] = []

    async def command(self, argv: list[str]) -> list[str]:
        return argv

    async def run(self, argv: list[str], *, stdin: bytes = b"", **_: object) -> Completed:
        if argv[0] == "psql":
            self.statements.append(stdin.decode())
            return Completed(0, json.dumps(self.roles), "")
        self.searches.append(" ".join(argv))
        text = "".join(self.answer(line, argv[-1]) for line in stdin.decode().splitlines())
        at, part = self.cut
        return Completed(0, text[: int(part * len(text))] if len(self.searches) == at + 1 else text, "")

    def answer(self, line: str, wanted: str) -> str:
        """What fits a filter: it has one of the values there, and is of one of the classes."""
        terms = {(key.lower(), read_name(literally(value))) for key, value in re.findall(r"\((\w+)=([^()]*)\)", line)}
        kinds = {term for term in terms if term[0] == "objectclass"}
        values = terms - kinds
        found = [
            self.shown(block, wanted)
            for entry, block in self.entries
            if (not kinds or kinds & entry) and (not values or values & entry)
        ]
        end = f"# search result\nsearch: 2\nresult: 0 Success\n\n# numResponses: {len(found) + 1}\n"
        return "".join(f"# an entry\n{block}\n\n" for block in found) + end + f"# numEntries: {len(found)}\n\n"

    def shown(self, block: str, wanted: str) -> str:
        members = re.findall(r"^member:.*$", block, re.MULTILINE)
        first = int((re.findall(r"range=(\d+)", wanted) or ["0"])[0])
        if not self.most or len(members) <= self.most:
            return block
        end = first + self.most
        last = "*" if end >= len(members) else end - 1
        part = [line.replace("member", f"member;range={first}-{last}", 1) for line in members[first:end]]
        return "\n".join((*(line for line in block.split("\n") if line not in members), *part))


def facts(entry: Entry, key: str) -> frozenset[tuple[str, Name]]:
    """What a filter can ask of an entry; its name is in the attribute ``key``."""
    found = {**entry, key: entry["dn"]}
    return frozenset((attribute, read_name(value)) for attribute, values in found.items() for value in values)


def literally(value: str) -> str:
    """What stands in a filter, without its escapes."""
    return re.sub(r"\\([0-9a-f]{2})", lambda one: chr(int(one[1], 16)), value)


def active_directory(people: int) -> str:
    """One with so many people, all of them in a group."""
    names = [f"CN=P{number},DC=example,DC=com" for number in range(people)]
    own = "CN=DBA,DC=example,DC=com"
    group = [f"dn: {own}", "objectClass: group", "cn: DBA", f"distinguishedName: {own}"]
    accounts = [f"dn: {dn}\nobjectClass: user\nsAMAccountName: p{number}" for number, dn in enumerate(names)]
    return "\n\n".join(("\n".join((*group, *(f"member: {one}" for one in names))), *accounts))


@pytest.mark.parametrize(
    ("text", "told"),
    [
        (OPEN_LDAP, Membership({"alice": {"dba"}, "jürgen": {"dba"}, "dave": {"dba"}}, locked=frozenset({"carol"}))),
        (ACTIVE_DIRECTORY, Membership({"alice": {"dba"}}, locked=frozenset({"bob"}))),
        (FREE_IPA, Membership({"alice": {"dba"}}, locked=frozenset({"bob"}))),
    ],
    ids=["OpenLDAP", "Active Directory", "FreeIPA"],
)
def test_each_directory_says_it_in_words_of_its_own(text: str, told: Membership):
    assert asyncio.run(ask_directory(Directory(text), SYNCED)) == told


@pytest.mark.parametrize(("seconds", "locked"), [("60", False), ("0", True)])
def test_a_lock_that_ends_by_itself_is_left_to_the_directory(seconds: str, locked: bool):
    told = asyncio.run(ask_directory(Directory(OPEN_LDAP.replace("Duration: 60", f"Duration: {seconds}")), SYNCED))
    assert ("dave" in told.locked) == locked


@settings(max_examples=30)
@given(people=st.integers(1, 60), most=st.integers(3, 60))
def test_a_group_is_whole_however_many_members_are_shown_at_once(people: int, most: int):
    told = asyncio.run(ask_directory(Directory(active_directory(people), most=most), SYNCED))
    assert told.people.keys() == {f"p{number}" for number in range(people)}


@given(
    people=st.integers(1, 12),
    most=st.integers(0, 9),
    cut=st.tuples(st.integers(0, 5), st.floats(0, 1, exclude_max=True)),
)
def test_an_answer_that_was_cut_off_takes_a_login_from_nobody(people: int, most: int, cut: tuple[int, float]):
    machine = Directory(active_directory(people), [f"p{number}" for number in range(people)], most=most, cut=cut)
    with contextlib.suppress(DeploymentError):
        asyncio.run(sync(machine, SYNCED, dry_run=False, agreed=True))
    assert not re.search("nologin|revoke", "".join(machine.statements))


@pytest.mark.slow
def test_no_search_meets_a_size_limit():
    machine = Directory(active_directory(1700), most=1500)
    assert len(asyncio.run(ask_directory(machine, SYNCED)).people) == 1700
    assert len(machine.searches) == 3


@pytest.mark.parametrize(
    ("status", "said", "why"),
    [
        (255, "ldap_sasl_bind(SIMPLE): Can't contact LDAP server (-1)", "can't be queried: .*Can't contact"),
        (4, "Size limit exceeded (4)", "can't be queried: Size limit exceeded"),
    ],
)
def test_a_directory_that_refuses_changes_nothing(status: int, said: str, why: str):
    class Refusing(Directory):
        async def run(self, argv: list[str], **_: object) -> Completed:
            raise CommandFailed("tuchanka2a", argv[0], status, said)

    with pytest.raises(DeploymentError, match=why):
        asyncio.run(sync(Refusing(""), SYNCED, dry_run=False))


def test_people_who_are_hidden_from_the_reader_keep_their_login():
    hidden = OPEN_LDAP.partition("\n\ndn: uid=alice")[0]
    with pytest.raises(DeploymentError, match="does not reveal the members of its groups"):
        asyncio.run(sync(Directory(hidden, ["alice"]), SYNCED, dry_run=False))


def test_a_group_that_is_gone_takes_nothing_away_until_somebody_says_so():
    machine = Directory(OPEN_LDAP.replace("cn: dba", "cn: admins"), ["alice"])
    (missing,), why = asyncio.run(sync(machine, SYNCED, dry_run=False))
    assert (missing.who, missing.does) == ("dba", "is not a group in the LDAP directory")
    assert why == ("nothing is revoked while a group is missing from the LDAP directory (dba)",)
    assert len(machine.statements) == 1
    asyncio.run(sync(machine, SYNCED, dry_run=False, agreed=True))
    assert 'alter role "alice" nologin' in machine.statements[-1]


@pytest.mark.parametrize("dry_run", [True, False])
def test_a_dry_run_says_the_same_and_does_nothing(dry_run: bool):
    machine = Directory(ACTIVE_DIRECTORY)
    found, _ = asyncio.run(sync(machine, SYNCED, dry_run=dry_run))
    assert [(one.who, one.does) for one in found] == [("alice", "may log in"), ("alice", "gets pg_monitor")]
    assert len(machine.statements) == (1 if dry_run else 2)


def test_the_password_is_read_from_its_file():
    machine = Directory(FREE_IPA)
    asyncio.run(ask_directory(machine, SYNCED))
    assert all("-y /etc/tuchanka/directory.password" in one for one in machine.searches)


def test_what_it_is_told_is_what_it_reads(tmp_path: Path):
    (file := tmp_path / "settings").write_text(synced_json([SYNCED]))
    assert read_entry(str(file), "krogan2", Synced) == SYNCED
    with pytest.raises(SystemExit, match="2"):
        read_entry(str(file), "krogan4", Synced)


def test_comments_and_the_result_are_no_entries():
    text = "# alice: a person\ndn: uid=alice\nuid: alice\n\nsearch: 2\nresult: 0 Success\n"
    assert [*read_ldif(text)] == [{"dn": ("uid=alice",), "uid": ("alice",)}]


def test_both_escapes_of_a_comma_give_the_same_name():
    assert read_name(r"CN=a\, b,DC=c") == read_name(r"cn=A\2C B, dc=C") == (("cn", "a, b"), ("dc", "c"))


@pytest.mark.parametrize(("count", "length", "sizes"), [(0, 1, []), (51, 1, [50, 1]), (4, 1000, [3, 1])])
def test_a_filter_has_a_limited_number_of_terms_and_a_limited_length(count: int, length: int, sizes: list[int]):
    assert [found.count("=") for found in combine_terms(count * [f"(cn={length * 'a'})"])] == sizes


@pytest.mark.parametrize(("policy", "locked"), [("policy", False), ("strict", True)])
def test_a_persons_own_policy_decides_whether_a_lock_ends(policy: str, locked: bool):
    text = OPEN_LDAP.replace("uid: dave\n", f"uid: dave\npwdPolicySubentry: cn={policy},dc=tuchanka\n")
    text += "\ndn: cn=strict,dc=tuchanka\nobjectClass: pwdPolicy\npwdLockoutDuration: 0\n"
    assert ("dave" in asyncio.run(ask_directory(Directory(text), SYNCED)).locked) == locked


def test_the_members_of_other_entries_are_not_asked_for():
    machine = Directory("dn: cn=policy,dc=tuchanka\nobjectClass: pwdPolicy\nmember: uid=alice,dc=tuchanka")
    assert (asyncio.run(ask_directory(machine, SYNCED)).missing, len(machine.searches)) == (("dba",), 1)


@pytest.mark.parametrize("rest", ["", "dn: CN=DBA\nmember: CN=P0\n\n"], ids=["no entry", "no range"])
def test_a_group_whose_later_members_are_withheld_changes_nothing(rest: str):
    class Withholding(Directory):
        def answer(self, line: str, wanted: str) -> str:
            return f"{rest}result: 0 Success\n" if "range" in wanted else super().answer(line, wanted)

    with pytest.raises(DeploymentError, match="returned only 3 members"):
        asyncio.run(ask_directory(Withholding(active_directory(5), most=3), SYNCED))


def test_an_answer_without_its_result_changes_nothing():
    with pytest.raises(DeploymentError, match="truncated"):
        asyncio.run(ask_directory(Directory(active_directory(5), cut=(1, 0.5)), SYNCED))
