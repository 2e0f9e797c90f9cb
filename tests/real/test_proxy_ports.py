"""The read port, a session pool, and the clients that wait through a failover, with a proxy on the witness."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.manage.apply.test_proxies import THREE_MACHINES
from tests.patience import HANGS_S
from tests.real.conftest import Watched
from tests.real.lab import AS_POSTGRES, UP_S, RealLab, new_lab, wait_for
from tests.real.test_proxies import FENCING, WHERE
from tests.real.test_routed import NODES, PATRONI, find_primary

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

REPLICA = "192.168.72.30"
TOPOLOGY = f"""{THREE_MACHINES}\
proxy = {{ machines = ["witness"], pooling = "transaction" }}
databases.app = {{ owner = "app", pool_size = 10 }}
databases.jobs = {{ owner = "app", pooling = "session" }}

[clusters.main.replicas.far]
address = "{REPLICA}"
site = "dc2"
"""
READ_PORT = 'machines = ["witness"], read_port = 5732'
CONSOLE = ("-h", "/run/proxy-pgbouncer-shop", "-U", "pgbouncer")
Psql = subprocess.Popen[str]


@contextmanager
def open_psql(lab: RealLab, conninfo: str) -> Iterator[Psql]:
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    argv = lab.argv_inside("timeout", str(2 * HANGS_S), "psql", "-XAtqw", "-vON_ERROR_STOP=1", conninfo)
    with subprocess.Popen(argv, **pipes) as psql:
        yield psql


def ask(psql: Psql, query: str = WHERE) -> str:
    """Return the first line of the answer, which is empty if psql has failed."""
    psql.stdin.write(f"{query};\n")
    return psql.stdout.readline().strip()


@pytest.mark.parametrize("stack", [FENCING, PATRONI], ids=["pacemaker", "patroni"])
def test_readers_are_spread_and_pooled_clients_outlive_a_failover(watched: Watched, stack: str, tmp_path: Path):
    assert watched
    file, text = tmp_path / "t.toml", TOPOLOGY.replace(FENCING, stack)

    def print_uri(*options: str) -> str:
        return json.loads(lab.run("--topology", str(file), "--json", "uri", "shop", *options).stdout)["libpq"]

    def wait_for_readers(*servers: str) -> None:
        def list_reached() -> set[str]:
            with ExitStack() as sessions:
                return {ask(sessions.enter_context(open_psql(lab, reading))) for _ in range(3)}

        wait_for(lambda: list_reached() == {*servers}, f"readers on {servers}", every=1)

    def read_journal() -> str:
        return lab.execute("witness", "journalctl", "--unit=proxy-watch@shop", "--output=cat")

    def has_left_the_primary(journal: str) -> bool:
        servers = lab.execute("witness", *AS_POSTGRES, "psql", "-XAt", *CONSOLE, "-c", "show servers")
        return "pooled clients continue" in journal or ("pooled clients wait" in journal and "|idle|" not in servers)

    with new_lab() as lab, ExitStack() as sessions:
        file.write_text(text)
        lab.run("--topology", str(file), "up", seconds=UP_S)
        file.write_text(text.replace('machines = ["witness"]', READ_PORT))
        lab.run("--topology", str(file), "apply", "--yes", "main", seconds=UP_S)
        reading, pooled = print_uri("--database=app", "--read"), print_uri("--database=app")
        assert "verify-full" in reading
        first = find_primary(lab)
        (second,) = {*NODES} - {first}
        wait_for_readers(NODES[second], REPLICA)

        lab.sql("far", "select pg_wal_replay_pause()")
        clients = [sessions.enter_context(open_psql(lab, pooled)) for _ in range(3)]
        assert ask(clients[0], f"create table written (); {WHERE}") == NODES[first]
        wait_for_readers(NODES[second])
        lab.sql("far", "select pg_wal_replay_resume()")

        job = sessions.enter_context(open_psql(lab, print_uri("--database=jobs")))
        assert ask(job, "set work_mem = '7MB'; show work_mem") == "7MB"
        lab.run("switchover", "shop", "--to", second, "--prewarm", "0")
        assert {*map(ask, clients)} == {NODES[second]}
        wait_for_readers(NODES[first], REPLICA)
        wait_for(lambda: not lab.run("status", status=None).returncode, "a healthy cluster", every=2)

        seen = len(read_journal())
        lab.run("power-off", second)
        wait_for(lambda: has_left_the_primary(read_journal()[seen:]), "the proxy's notice", every=0.5)
        for psql in clients:
            psql.stdin.write(f"insert into written default values; {WHERE};\n")
        assert [psql.stdout.readline().strip() for psql in clients] == 3 * [NODES[first]], read_journal()
        wait_for_readers(REPLICA)
