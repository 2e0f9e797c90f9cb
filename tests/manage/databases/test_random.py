"""Random declarations and manual changes on a real server, judged by a model. ``SEEDS=1-100`` plays more."""

# ruff: noqa: S608, RUF001

import os
import random
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote

import pytest

from tests.manage.databases.site import ON_EACH_VERSION, Site, open_site
from tuchanka.base.quoting import identifier, literal

pytestmark = pytest.mark.slow

FIRST, LAST = map(int, os.environ.get("SEEDS", "1-3").split("-"))
ROUNDS = 8
ROLES = ("app", "Wor ker", 'r"; drop role app; --', "o'neil\\", "ü:@/%$(id)`id`", "all")
DATABASES = ("orders", 'My "shop"', "dbname=x host='y'", "postgresql://a\\b :é`id`")
SCHEMAS = ("public", "Sales.2", 'a"b')
PASSWORDS = ("p'a\"s\\s $HOME `id`", "a:b@c/d?e#f%20", "pässwörd ①ﬁ", "שלום1 x", "שלום", "🐘 ①", "md5" + "0" * 31)
SETTINGS = {"work_mem": ("8MB", "9MB"), "search_path": ("Sales.2, public", "a,b"), "DateStyle": ("ISO, DMY",)}
OF_GROUPS = {"readers": {"SELECT"}, "writers": {"SELECT", "INSERT", "UPDATE", "DELETE"}}
PRIVILEGES = ("SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE")


@dataclass
class Table:
    owner: str
    rows: int
    grants: dict[str, set[str]]


@dataclass
class Database:
    """What the model knows of a database on the server; ``sharing`` are the owners with default privileges."""

    owner: str
    is_public: bool = False
    sharing: set[str] = field(default_factory=set)
    tables: dict[str, Table] = field(default_factory=dict)


class Administrator:
    """Each method that begins with ``do_`` is a random step; it does nothing where it makes no sense."""

    def __init__(self, site: Site, seed: int) -> None:
        self.site, self.random = site, random.Random(seed)
        self.declared, self.tables_of_roles = site.keys["databases"], site.keys["roles"]
        self.databases: dict[str, Database] = {}
        self.established: set[str] = set()
        self.passwords: dict[str, str] = {}
        """Each existing role → the password that the server has."""
        self.managed: set[str] = set()
        self.disabled: set[str] = set()

    def list_roles(self) -> set[str]:
        named = ([keys["owner"], *keys["readers"], *keys["writers"]] for keys in self.declared.values())
        return {*self.tables_of_roles}.union(*named)

    def locate_file(self, role: str) -> Path:
        return self.site.folder / f"{quote(role, safe='')}.password"

    def pick(self, names) -> str | None:
        return self.random.choice(sorted(names)) if names else None

    def do_declare_database(self) -> None:
        name = self.pick(DATABASES)
        keeps_owner = name in self.declared and self.random.random() < 0.7
        self.declared[name] = {
            "owner": self.declared[name]["owner"] if keeps_owner else self.pick(ROLES),
            **{group: self.random.sample(ROLES, self.random.randrange(3)) for group in OF_GROUPS},
            "extensions": self.random.sample(["citext", "pg_buffercache"], self.random.randrange(2)),
        }

    do_declare_another_database = do_declare_database

    def do_declare_role(self) -> None:
        names = self.random.sample(sorted(SETTINGS), self.random.randrange(3))
        self.tables_of_roles[self.pick(ROLES)] = {
            "settings": {name: self.pick(SETTINGS[name]) for name in names},
            "member_of": self.random.sample(["pg_monitor"], self.random.randrange(2)),
            **self.random.choice([{}, {"connection_limit": self.random.randrange(20, 30)}]),
        }

    def do_remove_table(self) -> None:
        tables = self.random.choice([self.declared, self.tables_of_roles])
        tables.pop(self.pick(tables), None)

    def do_write_password_file(self) -> None:
        self.locate_file(self.pick(ROLES)).write_text(f"{self.pick(PASSWORDS)}\n")

    def do_set_password(self) -> None:
        role, password = self.pick(ROLES), self.pick(PASSWORDS)
        verb = "alter" if role in self.passwords else "create"
        self.site.sql(f"{verb} role {identifier(role)} login password{literal(password)}")
        self.passwords[role] = password
        self.disabled.discard(role)

    def do_create_database(self) -> None:
        name, owner = self.pick({*DATABASES} - self.databases.keys()), self.pick(self.passwords)
        if name and owner:
            self.site.sql(f"create database {identifier(name)} owner {identifier(owner)}")
            self.databases[name] = Database(owner, is_public=True)

    def do_drop_database(self) -> None:
        if self.random.random() < 0.4 and (name := self.pick(self.databases)):
            self.site.sql(f"drop database {identifier(name)} with (force)")
            del self.databases[name]

    def do_migrate(self) -> None:
        for name, database in self.databases.items():
            schema, rows = identifier(self.pick(SCHEMAS)), self.random.randrange(1, 9)
            table = f"{schema}.{identifier(f'T;{len(database.tables)}')}"
            self.site.sql(f"create schema if not exists {schema}", database=name, role=database.owner)
            self.site.sql(f"grant all on schema {schema} to {identifier(database.owner)}", database=name)
            statements = (
                f"create table {table} (id serial)",
                f"insert into {table} select from generate_series(1, {rows})",
            )
            self.site.sql(*statements, database=name, role=database.owner)
            is_shared = database.owner in database.sharing
            grants = {group: {*privileges} if is_shared else set() for group, privileges in OF_GROUPS.items()}
            database.tables[table] = Table(database.owner, rows, grants)

    do_migrate_again = do_migrate

    def do_change_grant(self) -> None:
        name = self.pick(self.established & self.databases.keys())
        if name and (table := self.pick(self.databases[name].tables)):
            group, privilege = self.pick(OF_GROUPS), self.pick(PRIVILEGES)
            granted = self.databases[name].tables[table].grants[group]
            verb, word = ("revoke", "from") if privilege in granted else ("grant", "to")
            self.site.sql(f"{verb} {privilege} on {table} {word} {identifier(f'{name}_{group}')}", database=name)
            granted ^= {privilege}

    def do_open_to_public(self) -> None:
        if name := self.pick(self.databases):
            self.site.sql(f"grant connect on database {identifier(name)} to public")
            self.databases[name].is_public = True

    def do_change_role(self) -> None:
        role, name = self.pick(self.managed), self.pick(self.established)
        if role and name:
            self.site.sql(f"revoke {identifier(f'{name}_readers')}, pg_monitor from {identifier(role)}")
            if "work_mem" in self.tables_of_roles.get(role, {}).get("settings", {}):
                self.site.sql(f"alter role {identifier(role)} set work_mem = '1MB'")

    def play_round(self) -> None:
        steps = [name for name in dir(self) if name.startswith("do_")]
        for name in self.random.choices(steps, k=self.random.randrange(3, 9)):
            getattr(self, name)()
        vanished = (self.established & self.declared.keys()) - self.databases.keys()
        lost = {(f"the database {name}", "lost") for name in vanished}
        self.site.apply()
        assert {origin for _, origin in self.site.list_origins() - lost} <= {"hand", "given"}
        for role in self.passwords.keys() - self.disabled - (self.managed - self.list_roles()):
            assert self.site.can_log_in(role, "postgres", self.passwords[role]), "a login was changed unasked"
        self.site.apply(take_over=True)
        assert self.site.list_origins() == lost
        self.update_model(vanished)
        self.check_roles()
        assert {name for (name,) in self.site.sql("select datname from pg_database")} & {*DATABASES} == {
            *self.databases
        }
        for name, database in self.databases.items():
            self.check_database(name, database)
        assert not any(self.site.verify().values())

    def update_model(self, vanished: set[str]) -> None:
        self.disabled |= self.managed - self.list_roles()
        self.managed, self.established = self.list_roles(), {*self.declared}
        for role in self.managed:
            if role not in self.passwords or self.locate_file(role).exists():
                self.passwords[role] = self.locate_file(role).read_text().strip()
                self.disabled.discard(role)
        for name in self.declared.keys() - vanished:
            owner = self.declared[name]["owner"]
            database = self.databases.setdefault(name, Database(owner))
            database.owner, database.is_public = owner, False
            database.sharing.add(owner)
            for table in (table for table in database.tables.values() if table.owner == owner):
                table.grants = {group: {*privileges} for group, privileges in OF_GROUPS.items()}

    def check_roles(self) -> None:
        for role, password in self.passwords.items():
            assert self.site.can_log_in(role, "postgres", password) == (role not in self.disabled), role
        for role, keys in self.tables_of_roles.items():
            query = "select rolconnlimit, pg_has_role(oid, 'pg_monitor', 'usage'), rolconfig from pg_roles"
            ((limit, monitors, settings),) = self.site.sql(f"{query} where rolname ={literal(role)}")
            assert (limit, monitors) == (keys.get("connection_limit", -1), bool(keys["member_of"]))
            wanted = {f"{name}={value}".replace(" ", "") for name, value in keys["settings"].items()}
            assert wanted <= {line.replace(" ", "").replace('"', "") for line in settings or ()}

    def check_database(self, name: str, database: Database) -> None:
        keys = self.declared.get(name, {})
        for role, password in self.passwords.items():
            groups = [group for group in OF_GROUPS if role in keys.get(group, ())]
            may_connect = bool(role == database.owner or groups or database.is_public) and role not in self.disabled
            assert self.site.can_log_in(role, name, password) == may_connect, (role, name)
            for table_name, table in database.tables.items():
                arguments = f"{literal(role)}::name,{literal(table_name)}, name"
                query = f"select name from unnest(array{[*PRIVILEGES]}) name where has_table_privilege({arguments})"
                wanted = set().union(*(table.grants[group] for group in groups))
                actual = {privilege for (privilege,) in self.site.sql(query, database=name)}
                assert actual == ({*PRIVILEGES} if role == table.owner else wanted), (role, name, table_name)
        for table_name, table in database.tables.items():
            for writer in keys.get("writers", ()) if table.owner == database.owner else ():
                self.site.sql(f"insert into {table_name} default values", database=name, role=writer)
                table.rows += 1
            assert self.site.sql(f"select count(*) from {table_name}", database=name) == [(table.rows,)]


@ON_EACH_VERSION
@pytest.mark.parametrize("seed", range(FIRST, LAST + 1))
def test_each_apply_reaches_the_declared_rights_and_loses_no_row(programs: Path, tmp_path: Path, seed: int):
    with open_site(programs, tmp_path) as site:
        administrator = Administrator(site, seed)
        for _ in range(ROUNDS):
            administrator.play_round()
