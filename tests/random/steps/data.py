"""What applications and their owners do in a database."""

from tests.random.mortal import Wrong
from tests.random.steps import Many, Which, step
from tests.random.world import World, pick
from tuchanka.base.quoting import literal

TEXTS = ("v", "Käse €", "it's", "a\tb\n", "\\N", "\\.", "{},;--", " ")


@step
def insert(world: World, database: Which, table: Which, many: Many) -> str | None:
    """The application inserts rows."""
    one = world.choose(database, only_open=True)
    if one is None:
        return None
    name = pick(list(one.tables), table)
    rows = one.tables[name]
    first = max(rows, default=0) + 1
    new = {number: f"{pick(TEXTS, number)}{number}" for number in range(first, first + many)}
    values = ", ".join(f"({number}, {literal(text)})" for number, text in new.items())
    written(world.as_owner(one, f"insert into {name} (id, v) values {values}"), one.server)
    rows.update(new)
    return f"{many} rows into {one.name}.{name}"


@step
def update(world: World, database: Which, table: Which, some: Which) -> str | None:
    """The application changes rows."""
    one = world.choose(database, only_open=True)
    if one is None:
        return None
    name = pick(list(one.tables), table)
    rows = one.tables[name]
    written(world.as_owner(one, f"update {name} set v = v || 'u' where id % {some + 1} = 0"), one.server)
    rows.update({key: f"{value}u" for key, value in rows.items() if key % (some + 1) == 0})
    return f"one of {some + 1} rows of {one.name}.{name} changed"


@step
def delete(world: World, database: Which, table: Which, some: Which) -> str | None:
    """The application deletes rows."""
    one = world.choose(database, only_open=True)
    if one is None:
        return None
    name = pick(list(one.tables), table)
    rows = one.tables[name]
    written(world.as_owner(one, f"delete from {name} where id % {some + 2} = 1"), one.server)
    one.tables[name] = {key: value for key, value in rows.items() if key % (some + 2) != 1}
    return f"one of {some + 2} rows of {one.name}.{name} deleted"


def written(why_not: str, server: str) -> None:
    if why_not:
        raise Wrong(f"{server} serves, and refuses a write: {why_not[:300]}")


@step
def new_role(world: World, database: Which) -> str | None:
    """Somebody gets an account."""
    one = world.choose(database)
    if one is None:
        return None
    number = world.new()
    name = f"{one.name}_{number}"
    one.roles[name] = f"p{number}"
    world.sql(one, f"create role {name} login password 'p{number}'", f"comment on role {name} is 'number {number}'")
    world.learn(one)
    return f"role {name}"


@step
def new_password(world: World, database: Which, role: Which) -> str | None:
    """Somebody gets a new password."""
    one = world.choose(database)
    if one is None:
        return None
    name = pick(list(one.roles), role)
    one.roles[name] = f"p{world.new()}"
    world.sql(one, f"alter role {name} password '{one.roles[name]}'")
    world.learn(one)
    return f"{name} has a new password"


@step
def membership(world: World, database: Which, role: Which, group: Which) -> str | None:
    """Somebody gets the rights of another one, or no longer has them."""
    one = world.choose(database)
    if one is None:
        return None
    names = list(one.roles)
    member, of = pick(names, role), pick(names, group)
    if names.index(member) <= names.index(of):
        return None
    was = world.sql(one, f"select pg_has_role('{member}', '{of}', 'member')") == "t"
    world.sql(one, f"revoke {of} from {member}" if was else f"grant {of} to {member}")
    world.learn(one)
    return f"{member} {'leaves' if was else 'joins'} {of}"


@step
def setting(world: World, database: Which, role: Which, value: Which) -> str | None:
    """The database, a role, or a role in the database gets a setting."""
    one = world.choose(database)
    if one is None:
        return None
    name = pick(list(one.roles), role)
    whose = pick((f"database {one.name}", f"role {name}", f"role {name} in database {one.name}"), value)
    world.sql(one, f"alter {whose} set work_mem = '{value + 1}MB'")
    world.learn(one)
    return f"{whose} has work_mem {value + 1}MB"


@step
def close_or_open(world: World, database: Which) -> str | None:
    """The owner lets nobody into the database, or everybody again."""
    one = world.choose(database)
    if one is None:
        return None
    one.closed = not one.closed
    limit = 0 if one.closed else -1
    world.hands.sql(one.server, "postgres", f"alter database {one.name} connection limit {limit}")
    world.learn(one)
    return f"{one.name} is {'closed' if one.closed else 'open'}"


@step
def restart(world: World, server: Which, crash: Which) -> str:
    """A server is restarted, or its machine crashes."""
    name = pick(list(world.hands.servers), server)
    mode = pick(("fast", "immediate"), crash)
    world.hands.restart(name, mode)
    world.doubt = True
    return f"{name} restarts ({mode})"
