"""Before a switchover, the standby reads into its page cache what the primary has cached.

A standby has only the blocks that its replay and its own queries have touched. No extension is installed for this.
"""

import shlex
from pathlib import Path

from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.postgres.psql import ANSWER_S, command

PREWARM_S = 60
"""How long the standby reads at most, by default. The switchover then goes on with the blocks that it has."""
PROGRAM = ["python3", "-I", "-c", Path(__file__).with_name("page_cache.py").read_text(encoding="utf-8")]
# Without the module, or if the function is refused, the page cache alone is listed.
BUFFERS = """
begin;
create function pg_temp.buffers() returns setof record as '$libdir/pg_buffercache', 'pg_buffercache_pages' language c;
copy (
  select database, filenode, fork, block
    from pg_temp.buffers() as buffers (id int, filenode oid, tablespace oid, database oid, fork int2, block int8,
                                       dirty bool, usage int2, pins int)
   where database <> 0
) to stdout (delimiter '|');
rollback;
"""


async def prewarm(primary: Runner, standby: Runner, paths: InstancePaths, port: int, seconds: float) -> int:
    """Have the standby read for at most ``seconds``, the primary's shared buffers first; return the bytes read.

    Raises:
        DeadlineExceeded, MachineError: see ``Runner.run``.
    """
    pipeline = f'{shlex.join(command(port, programs=paths.programs, sockets=paths.sockets))} | "$@"'
    argv = ["sh", "-c", pipeline, "prewarm", *PROGRAM, "list", paths.data]
    listed = await primary.run(argv, stdin=BUFFERS.encode(), user="postgres", timeout=ANSWER_S)
    argv = [*PROGRAM, "read", paths.data, str(seconds)]
    done = await standby.run(argv, stdin=listed.stdout.encode(), user="postgres", timeout=seconds + ANSWER_S)
    return int(done.stdout)
