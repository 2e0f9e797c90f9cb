"""Roles, privileges and settings: what a move takes along, and what the other side keeps."""

import json
from dataclasses import replace
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.base.quoting import identifier, literal
from tuchanka.manage.moves.global_objects import (
    FOLLOWS,
    Alike,
    Globals,
    Grant,
    Known,
    alike,
    carry_out,
    create_database,
    failures,
    open_databases,
    parse,
    setting,
)

VERIFIER = "SCRAM"
ATTRIBUTES = ("SUPERUSER", "INHERIT", "CREATEROLE", "CREATEDB", "LOGIN", "REPLICATION", "BYPASSRLS")
SHOP: dict[str, Any] = {
    "owner": "postgres",
    "limit": -1,
    "comment": None,
    "labels": {},
    "acl": [["", "CONNECT", False]],
}


def role(oid: int, password: str = VERIFIER, *, login: bool = True, **more: Any) -> dict[str, Any]:
    attributes = {word: word == "INHERIT" or (word == "LOGIN" and login) for word in ATTRIBUTES}
    facts = {"oid": oid, "attributes": attributes, "limit": -1, "password": password, "until": "infinity"}
    return {**facts, "comment": None, "labels": {}, **more}


def member(group: str, name: str, *options: bool | None) -> Grant:
    return Grant(identifier(group), name, options or (False, None, None), group)


def server(
    roles: dict[str, Any] | None = None, *grants: Grant, settings: Any = None, version: int = 17, **shop: Any
) -> Globals:
    known = {"postgres": role(10), "replicator": role(11), **(roles or {})}
    databases = {"shop": {**SHOP, **shop}}
    return Globals(version, known, {one.key: one for one in grants}, settings or {}, databases)


def done(found: Alike) -> list[str]:
    return [statement for _, statement in found.steps]


def test_a_role_that_is_missing_comes_along_as_it_is():
    old = server(
        {"app": role(20, "it's", comment="for\nCREATE ROLE evil SUPERUSER;")}, settings={("", "app"): {"a.b": "'"}}
    )
    first, second, third, fourth = done(alike(old, server(), Known()))
    assert first == 'create role "app"'
    assert second.endswith("NOBYPASSRLS connection limit -1 password E'it\\'s'")
    assert third == "comment on role \"app\" is E'for\nCREATE ROLE evil SUPERUSER;'"
    assert fourth == 'alter role "app" set "a.b" to E\'\\\'\''


def test_one_that_is_there_keeps_its_password_and_gets_what_it_lacks():
    old = server(
        {"app": role(20), "staff": role(21)}, member("staff", "app"), settings={("", "app"): {"work_mem": "9MB"}}
    )
    new = server({"app": role(30, "other"), "staff": role(31)})
    found = alike(old, new, Known(), ["shop"])
    assert done(found) == [
        'grant "staff" to "app" with admin False',
        'alter role "app" in database "shop" set "work_mem" to E\'9MB\'',
    ]
    assert found.kept == ["role app keeps its own password"]


def test_what_has_changed_since_the_copy_began_is_done_there_too():
    first = server({"app": role(20), "staff": role(21), "gone": role(22)}, member("staff", "app"))
    known = alike(first, server(), Known()).known
    copied = server({"app": role(30), "staff": role(31), "gone": role(32)}, member("staff", "app"))
    now = server({"app": role(20, "new"), "staff": role(21), "late": role(23)}, member("staff", "late"))
    changed = done(alike(now, copied, known))
    assert [one.split(" NOSUPER")[0] for one in changed] == [
        'alter role "app"',
        'create role "late"',
        'alter role "late"',
        'revoke "staff" from "app" cascade',
        'grant "staff" to "late" with admin False',
        'alter role "gone" nologin password null',
        'drop role "gone"',
    ]


def test_a_renamed_role_is_renamed_there_unless_others_have_it():
    known = alike(server({"app": role(20)}), server(), Known()).known
    now = server({"shop": role(20)})
    assert done(alike(now, server({"app": role(30)}), known)) == ['alter role "app" rename to "shop"']
    with raises_code(DeploymentError, "role-conflict", "'shop'"):
        alike(now, server({"app": role(30)}), replace(known, made=()))


def test_what_a_renamed_role_was_granted_is_its_own_still():
    known = alike(server({"app": role(20), "staff": role(21)}, member("staff", "app")), server(), Known()).known
    copied = server({"app": role(30), "staff": role(31)}, member("staff", "app"))
    assert done(alike(server({"shop": role(20), "staff": role(21)}, member("staff", "shop")), copied, known)) == [
        'alter role "app" rename to "shop"'
    ]


def test_what_only_the_target_had_stays_there_on_the_way_back():
    old, new = server({"app": role(20)}), server({"other": role(30), "app": role(31)}, member("other", "app"))
    turned = alike(old, new, Known(), ["shop"]).turned
    assert done(alike(new, old, turned, ["shop"])) == []
    later = server({**new.roles, "late": role(32)}, member("other", "app"))
    assert done(alike(later, old, turned, ["shop"]))[0] == 'create role "late"'


def test_a_database_gets_what_holds_for_all_there_and_leaves_it_on_the_way_back():
    old = server(settings={("", ""): {"statement_timeout": "9s"}, ("shop", ""): {"search_path": '"$user", app'}})
    found = alike(old, server(settings={("shop", ""): {FOLLOWS: "on"}}), Known(), ["shop"])
    assert done(found) == [
        "alter database \"shop\" set \"search_path\" to E'$user', E'app'",
        'alter database "shop" set "statement_timeout" to E\'9s\'',
    ]
    new = server(settings={("shop", ""): {"search_path": '"$user", app', "statement_timeout": "9s"}})
    follower = server(settings={("", ""): {"statement_timeout": "9s"}, ("shop", ""): {FOLLOWS: "on"}})
    assert done(alike(new, follower, found.turned, ["shop"])) == [
        "alter database \"shop\" set \"search_path\" to E'$user', E'app'"
    ]


def test_owner_and_privileges_of_a_database_come_along():
    old = server({"app": role(20)}, owner="app", acl=[["app", "CONNECT", False], ["app", "CREATE", False]])
    assert done(alike(old, server({"app": role(30)}), Known(), ["shop"])) == [
        'alter database "shop" owner to "app"',
        'revoke all on database "shop" from public, "app" cascade',
        'grant CONNECT on database "shop" to "app"',
        'grant CREATE on database "shop" to "app"',
    ]


def test_an_older_version_is_not_asked_for_what_it_does_not_know():
    roles = {"app": role(20), "staff": role(21)}
    inherits, only_grants_on = member("staff", "app", False, True, True), member("staff", "app", True, False, False)
    assert done(alike(server(roles, inherits), server(roles, version=15), Known())) == ['grant "staff" to "app"']
    assert done(alike(server(roles, only_grants_on), server(roles, version=15), Known())) == []


def test_a_next_version_gets_everything():
    old = server(settings={("", ""): {"work_mem": "9MB"}, ("", "postgres"): {"work_mem": "8MB"}})
    assert done(alike(old, server(), Known(), whole=True)) == [
        "alter role all set \"work_mem\" to E'9MB'",
        'alter role "postgres" set "work_mem" to E\'8MB\'',
    ]


@given(st.lists(st.text(st.characters(blacklist_characters="\0"), min_size=1), min_size=1))
def test_a_list_of_names_is_written_as_one_value_for_each(names: list[str]):
    kept = ", ".join(identifier(name) for name in names)
    assert setting("search_path", kept) == ", ".join(literal(name).strip() for name in names)


def test_no_text_ends_what_it_stands_in():
    """Not even one that looks like the end of a function's body."""
    script = carry_out([("comment", "comment on role a is '$$; drop role b; $$ \\'")])
    assert script.count("$$") == 4
    assert "$$" in next(line for line in script.splitlines() if line.startswith("set tuchanka.steps"))


def test_a_step_that_failed_is_told():
    assert failures('["work_mem of role a", "no such thing"]\n') == ("work_mem of role a: no such thing",)


def test_a_database_is_closed_from_its_first_moment_and_marked_until_it_serves():
    facts = {"encoding": "UTF8", "collate": "C", "ctype": "C", "provider": "i", "locale": "de", "rules": None}
    first, *then = create_database('sh"op', {**facts, "tablespace": "pg_default"}).splitlines()
    assert first.startswith('create database "sh""op" template template0')
    assert first.endswith("connection limit 0 allow_connections false;")
    assert f'alter database "sh""op" set {FOLLOWS} = \'on\';' in then
    assert f'alter database "sh""op" reset {FOLLOWS};' in open_databases({'sh"op': 7})


def test_what_several_roles_have_granted_counts_once():
    told = {"version": 17, "roles": {}, "privileges": [], "tablespaces": [], "settings": [], "databases": {}}
    told["members"] = [["g", "m", True, False, False], ["g", "m", False, True, True]]
    (one,) = parse(json.dumps(told)).grants.values()
    assert one.options == (True, True, True)
