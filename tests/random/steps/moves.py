"""Databases move between servers."""

from collections.abc import Sequence

from tests.random.model import Database
from tests.random.mortal import KILLED, Wrong
from tests.random.steps import Killed, Which, step
from tests.random.world import World, pick
from tuchanka.manage.moves import record
from tuchanka.manage.moves.record import Move

BUDGET_S = "120"
"""However busy the host is."""
LEFT = """
select 'slot ' || slot_name from pg_replication_slots where database = '{0}'
union all select 'subscription ' || subname from pg_subscription where subname like 'tuchanka%{0}%'
"""


@step
def move_start(world: World, database: Which, to: Which, whole: Which, killed: Killed) -> str | None:
    """A copy begins to follow: of a database, or of all that the server has."""
    one = pick(world.databases, database)
    goes = [other for other in world.databases if other is one or (whole % 3 == 2 and other.server == one.server)]
    target = pick([name for name in world.hands.servers if name != one.server], to)
    whole_move = any(other.whole and other.first == one.server for other in world.databases)
    if any(each.other for each in goes) or (whole % 3 == 2 and whole_move):
        return None
    what = one.server if whole % 3 == 2 else one.move
    for going in goes:
        # Another database's move has brought them; as the target's own they would keep their old passwords.
        drop_roles(world, going, target)
    why = world.command("move", "start", what, "--to", target, moments=killed)
    there = known(world, one)
    if why and there:
        raise Wrong(f"a move neither begins nor goes away: {why}")
    if not why:
        for each in goes:
            each.first, each.other, each.whole = each.server, target, whole % 3 == 2
    return f"{what} {f'may not follow: {why}' if why else 'follows'} on {target}"


@step
def move_cut(world: World, database: Which, killed: Killed, leave: Which) -> str | None:
    """The other side serves, whichever that is."""
    one = pick(world.databases, database)
    if not one.other:
        return None
    going = together(world, one)
    verb = "cut" if one.server == one.first else "back"
    words = ("move", verb, one.move, "--budget", BUDGET_S)
    why = world.command(*words, moments=killed, leave=leave % 3 == 2)
    if "to copy the missing data" in why:
        why = world.command("move", "start", one.move) or world.command(*words)
    if why == KILLED:
        for each in going:
            each.left = True
        return f"{verb} of {one.move} is killed, and left so"
    move = known(world, one)
    if move is None:
        raise Wrong(f"{verb} has forgotten the move: {why}")
    if why:
        raise Wrong(f"{verb} fails: {why}")
    if move.serving != one.other:
        raise Wrong(f"{verb} says that it is done, and {one.server} serves")
    serves(going, move.serving)
    return f"{verb}: {one.server} serves {one.move}"


@step
def move_at_once(world: World, database: Which, to: Which, killed: Killed, leave: Which) -> str | None:
    """A database is copied, unless it is already, and handed over: short episodes get past a cutover so."""
    move_start(world, database, to, 0, 0)
    return move_cut(world, database, killed, leave)


@step
def move_finish(world: World, database: Which, killed: Killed) -> str | None:
    """The copy that doesn't serve goes, with all that the move has made; its roles go by hand."""
    one = pick(world.databases, database)
    if not one.other:
        return None
    going = together(world, one)
    if one.left:  # what 'finish' removes depends on what became of the hand-over
        world.command("move", "start", one.move)
        if (move := known(world, one)) is None:
            raise Wrong("a move is forgotten")
        serves(going, move.serving)
    why = world.command("move", "finish", one.move, "--yes", moments=killed)
    if known(world, one):
        raise Wrong(f"a move can't be ended: {why}")
    for each in going:
        gone, each.other, each.first, each.whole = each.other, "", "", False
        nothing_left(world, each, gone)
    return f"{one.server} has {' and '.join(each.name for each in going)} alone"


def together(world: World, database: Database) -> list[Database]:
    """Return the databases of a move."""
    return [one for one in world.databases if one.other and one.move == database.move]


def serves(going: Sequence[Database], server: str) -> None:
    for one in going:
        one.left = False
        if one.other == server:
            one.server, one.other = one.other, one.server


def nothing_left(world: World, database: Database, gone: str) -> None:
    """Both servers are as if there had been no move; the administrator removes the roles."""
    for server in (gone, database.server):
        if left := world.hands.sql(server, "postgres", LEFT.format(database.name)):
            raise Wrong(f"after the end of the move {server} has {left}")
    if world.hands.sql(gone, "postgres", f"select 1 from pg_database where datname = '{database.name}'"):
        raise Wrong(f"after the end of the move {gone} has {database.name}")
    drop_roles(world, database, gone)


def drop_roles(world: World, database: Database, gone: str) -> None:
    """Remove the roles of a database from a server that doesn't have it."""
    asked = f"select rolname from pg_roles where rolname ~ '^{database.name}_'"
    names = world.hands.sql(gone, "postgres", asked).split()
    for name in names:
        world.hands.sql(gone, "postgres", f"drop owned by {name}")
    for name in names:
        world.hands.sql(gone, "postgres", f"drop role {name}")


@step
def move_status(world: World) -> str | None:
    """Somebody asks how the moves stand; what can't go on is begun again with the next command."""
    if not any(one.other for one in world.databases) or any(one.left for one in world.databases):
        return None
    seen = {one["move"]["name"]: one["move"]["serving"] for one in world.hands.answer("move", "status")}
    wanted = {one.move: one.server for one in world.databases if one.other}
    if seen != wanted:
        raise Wrong(f"'move status' says {seen}, and it is {wanted}")
    return f"moves: {seen}"


def known(world: World, database: Database) -> Move | None:
    """Return the database's move, if there is one."""
    return next((move for move in record.read_all(world.hands.lab) if database.name in move.databases), None)
