"""Reads what a move has left inside its databases, if a development build before 0.1.1 has begun that move.

No conversion of the state folder reaches a database, and a snapshot or a PITR can bring these shapes back.
"""

from collections.abc import Mapping

from tuchanka.base.quoting import literal
from tuchanka.base.runner import Runner
from tuchanka.node.postgres.psql import psql

CONVERT_KEYLESS = """\
select 'insert into tuchanka_move.step select ''identity of '' || name, name, null, ''alter table only '' || name ||
 '' replica identity default'' from tuchanka_move.keyless on conflict do nothing'
 where to_regclass('tuchanka_move.keyless') is not null \\gexec
drop table if exists tuchanka_move.keyless;"""
"""Turns the list of the tables that got REPLICA IDENTITY FULL into rows of the table ``step``, which must exist."""


async def is_opened_without_marks(machine: Runner, port: int, limits: Mapping[str, int]) -> bool:
    """Say whether the target of a database move accepts connections to any of its databases, as after a cutover.

    This is for old moves, which only closed their target databases by a connection limit of 0, and did not mark them
    as copies. ``limits`` maps each database to the connection limit that it has while it serves.
    """
    names = ", ".join(literal(name) for name, limit in limits.items() if limit) or "null"
    question = f"select datname from pg_database where datconnlimit <> 0 and datname in ({names});\n"  # noqa: S608
    return bool((await psql(machine, port, question)).stdout)
