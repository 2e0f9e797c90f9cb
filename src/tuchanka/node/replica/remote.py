"""Short queries between the nodes and a replica, as the role ``replicator``."""

from tuchanka.base.connections import ON_STANDBY
from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.runner import Runner
from tuchanka.node.postgres import replicator
from tuchanka.node.restore.node_state import ASK_S, KeptInstance


def select_file(name: str) -> str:
    """Return the SQL for the text of a file in the data directory; a missing file is empty."""
    return f"coalesce(encode(pg_read_binary_file({name}, 0, 1 << 20, true), 'escape'), '')"


async def query_server(machine: Runner, kept: KeptInstance, address: str, query: str) -> str | None:
    """Return the output of a query, or ``None`` if the server at this address gives no answer."""
    server = await replicator.locate_server(machine, kept.paths, address, kept.port, **ON_STANDBY)
    argv = ["env", f"PATH={kept.paths.programs}:/usr/bin:/bin", "sh", "-c", replicator.QUERY, "query"]
    argv += [f"{server} dbname=postgres connect_timeout=3 tcp_user_timeout=3000", kept.paths.pgpass, query]
    try:
        done = await machine.run(argv, user="postgres", timeout=ASK_S, check=False)
    except DeadlineExceeded:
        return None
    return None if done.status else done.stdout.strip()
