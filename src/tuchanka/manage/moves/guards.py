"""What a move refuses because something else has happened beside it: another move, a restore, a new database."""

from collections.abc import Iterable
from datetime import UTC, datetime
from ipaddress import ip_network
from itertools import product

from tuchanka.base.errors import DeploymentError
from tuchanka.manage.moves.global_objects import following
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.side import Side
from tuchanka.manage.moves.statements import TABLES_OF_USERS
from tuchanka.postgres.logins import Login, is_refused
from tuchanka.postgres.proxy_access import list_client_rules
from tuchanka.postgres.proxy_rules import PLAIN, TLS
from tuchanka.postgres.session import Session
from tuchanka.postgres.tls import offers_tls
from tuchanka.services.base import expand_networks
from tuchanka.topology.types import Topology

DATABASES = "select datname from pg_database where datname not in ('template0', 'template1');\n"


def list_own_databases(side: Side) -> set[str]:
    """Return the databases that belong to the instance itself, and never move to another instance. Pure."""
    return {"postgres", side.paths.heartbeat}


def rival(moves: Iterable[Move], wanted: Move) -> Move | None:
    """Return the move that has one of the same databases on one of the same instances, if any. Pure.

    Each would remove the other's slots, and let a copy of its own serve. An upgrade has all that its instance has.
    """
    for move in moves:
        shared = move.upgrades or wanted.upgrades or {*move.databases} & {*wanted.databases}
        if shared and move.instances & wanted.instances:
            return move
    return None


def must_not_undo_hand_over(moves: Iterable[Move], instance: str, at: datetime | None) -> None:
    """Refuse to set an instance back to before a hand-over; ``at`` is None where the time isn't known. Pure.

    Raises:
        DeploymentError: both sides of a move would serve then, or neither.
    """
    for move in moves:
        if instance not in move.instances:
            continue
        if move.state in {"handing over", "swapping"}:
            hint = f"run 'tuchanka move start {move.name}' to complete the cutover"
            what = f"a cutover of {move.name} was interrupted"
            raise DeploymentError(what, where=instance, hint=hint, code="cutover-interrupted")
        if move.handed_at is not None and (at is None or at.timestamp() < move.handed_at):
            since = f"{datetime.fromtimestamp(move.handed_at + 1, UTC):%Y-%m-%d %H:%M:%S} UTC"
            raise DeploymentError(
                f"{move.serving} has served {move.name} since {since}: after a recovery to an earlier time, "
                "both instances or neither would accept writes",
                where=instance,
                hint=f"pass a later time with --at, use --aside, or run 'tuchanka move finish {move.name}' first",
                code="recovery-before-cutover",
            )


def refuse_lockout(topology: Topology, move: Move) -> None:
    """Raise ``DeploymentError`` if the target refuses a moved database's roles from its declared networks. Pure."""
    source, target = (topology.cluster_with_instance(name).instance(name) for name in (move.source, move.target))
    rules, transport = list_client_rules(topology, target), TLS if offers_tls(target) else PLAIN
    for database in (database for database in source.databases if database.name in move.databases):
        for network in map(ip_network, expand_networks(topology, database.client_networks)):
            for role, address in product(database.logins, (network[0], network[-1])):
                if is_refused(Login(role, database.name, address, transport), rules):
                    what = f"does not admit {role} to {database.name} from {network}"
                    hint = f"declare that database in {target.name}, too, and run 'tuchanka apply'"
                    raise DeploymentError(what, where=target.name, hint=hint, code="cutover-would-lock-out")


async def must_serve(serving: Side, move: Move) -> None:
    """Make sure that the side which counts as serving has the databases, before the other side's are removed.

    Raises:
        DeploymentError: one was dropped, renamed, or set back to when it was a copy.
    """
    only = f"and {move.following} may have the only copy of its rows"
    if gone := sorted({*move.databases} - {*await serving.ask(DATABASES)}):
        hint = "restore the database, or create an empty database of that name to abandon the data"
        raise DeploymentError(f"no longer has {gone[0]}, {only}", where=serving.name, hint=hint)
    if copies := await serving.ask(following(move.databases)):
        hint = "restore the instance to a time after the cutover"
        raise DeploymentError(
            f"has {copies[0]} in its state from before the cutover, {only}", where=serving.name, hint=hint
        )


async def must_have_no_more(serving: Side, admin: Session, move: Move) -> None:
    """Make sure that the serving version has only what was copied: after a hand-over it is removed as a whole.

    Raises:
        DeploymentError: more have been created since the upgrade began.
    """
    others = sorted({*await admin.ask(DATABASES)} - {*move.databases, *list_own_databases(serving)})
    more = [f"the database {name}" for name in others]
    more += [f"the table {name} in postgres" for name in await admin.ask(f"{TABLES_OF_USERS};\n")]
    if more:
        hint = f"dump and drop these objects, or stay on this version with 'tuchanka move finish {move.name}'"
        raise DeploymentError(f"has {', '.join(more)}, which the other version lacks", where=move.serving, hint=hint)
