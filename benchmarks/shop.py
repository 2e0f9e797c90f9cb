"""A shop's databases in a lab, their clients, and their batch jobs.

pgbench's own tables are mostly blanks, and compress to a tenth. These rows have random keys, times and amounts, and
English text from PostgreSQL's catalog. Each database has 0.5 GB, and is cloned without WAL.
"""

import asyncio
import os
import secrets
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import NamedTuple

from pgbench import changed
from unattended import find_roles

from tuchanka.base.waiting import wait_until
from tuchanka.cluster.deployment.model import Lab
from tuchanka.machines.providers.paths import LabPaths
from tuchanka.node.postgres.psql import psql
from tuchanka.topology.endpoint import find_endpoint

ROWS, TRANSACTIONS_PER_S, CLIENTS, JOB_S, ENDS_S = 1_500_000, 400, 20, 600, 5
MACHINE = '[machine]\nmemory = "4GiB"\ndata_disk = "20GiB"\nderive_settings = true\n\n[network]\n'
PHRASE = "phrases[1 + floor(random() * cardinality(phrases))]"
FILL = f"""
create table orders (id int, customer uuid, placed timestamptz, amount numeric(10, 2), note text);
insert into orders select id, gen_random_uuid(), now() - random() * interval '1000 days', random() * 1000,
    concat_ws(' ', md5(id::text), {", ".join([PHRASE] * 5)})
  from generate_series(1, {ROWS}) as id,
    (select array_agg(distinct description::name) as phrases
       from pg_description where length(description) > 28) as text;
alter table orders add primary key (id);
create table payments (id int, paid timestamptz default now());
grant all on orders, payments to public;
vacuum (freeze, analyze) orders;
"""  # noqa: S608 - constants
PAY = f"""\\set id random(1, {ROWS})
with paid as (update orders set amount = amount + 1 where id = :id returning id) insert into payments table paid"""  # noqa: S608
UPDATE = "update orders set amount = amount + 1 where id between {0} and {0} + {1};"
INDEX = "create index wide on orders (id) include (customer, note);"
DROP_INDEX = "drop index if exists wide;"
LEAVE_TEMPLATE = "select pg_terminate_backend(pid) from pg_stat_activity where datname = 'shop0';"
"""A pooler keeps its connections to a database, which then can't be cloned."""
HAS_CAUGHT_UP = "select bool_and(pg_current_wal_lsn() - replay_lsn < 8e6) from pg_stat_replication;"
REPEAT = """while kill -0 $PPID; do
printf '%s\\n' "$0" | pgbench --no-vacuum --file=- --time=9999 "$@"; sleep 1; done"""


def enlarge(topology: str, round_trip_ms: int, bandwidth_mbit: int) -> str:
    """Return the topology with a server's sizes, and with its sites apart."""
    network = f"round_trip_ms = {round_trip_ms}\nbandwidth_mbit = {bandwidth_mbit}\n"
    return changed(topology, [("[network]\n", MACHINE + network)])


async def query(lab: Lab, node: str, statements: str, database: str = "postgres") -> str:
    port = lab.topology.clusters[0].instances[0].port
    statements = f"set search_path = public; set statement_timeout = 0;\n{statements}"
    return (await psql(lab.machine(node), port, statements, database=database, timeout=JOB_S)).stdout.strip()


async def wait_for_replay(lab: Lab, primary: str) -> None:
    async def has_caught_up() -> bool:
        return await query(lab, primary, HAS_CAUGHT_UP) == "t"

    await wait_until(has_caught_up, deadline_s=JOB_S, interval_s=0.5, what="the standby's replay")


async def create_databases(lab: Lab, count: int) -> None:
    """Create the missing databases of ``shop0`` to ``shop{count - 1}``, and end with a checkpoint on both nodes."""
    standby, primary = await find_roles(lab)
    for number in range(
        int(await query(lab, primary, "select count(*) from pg_database where datname ~ '^shop'")), count
    ):
        if number:
            await query(lab, primary, LEAVE_TEMPLATE)
            await query(lab, primary, f"create database shop{number} template shop0 strategy file_copy;")
        else:
            await query(lab, primary, "create role shop login; create database shop0;")
            await query(lab, primary, FILL, "shop0")
    await query(lab, primary, "checkpoint; set synchronous_commit = remote_apply; comment on role shop is 'filled';")
    await query(lab, standby, "checkpoint;")


class Waits(NamedTuple):
    """The longest wait of any client, and the failed transactions. After an error, a wait lasts until a commit."""

    longest_s: float
    failures: int


def read_waits(logs: Path, since: float) -> Waits:
    """Return what the clients of ``run_clients`` have met since a Unix time. Each error ends a run of pgbench.

    Source: pgbench(1), "Per-Transaction Logging".
    """
    longest_s, failures = 0.0, 0
    for client in logs.iterdir():
        committed_at = 0.0
        runs = sorted((log.stat().st_mtime, log) for log in client.iterdir())
        failures += sum(ended > since for ended, _ in runs[:-1])
        for _, run in runs:
            failed_after = committed_at
            for line in run.read_text(encoding="ascii").splitlines():
                _, _, latency_us, _, seconds, microseconds, lag_us = line.split()
                if latency_us == "skipped":
                    continue
                committed_at = int(seconds) + int(microseconds) / 1e6
                wait_s = committed_at - failed_after if failed_after else (int(latency_us) - int(lag_us)) / 1e6
                failed_after = 0.0
                if committed_at > since:
                    longest_s = max(longest_s, wait_s)
    return Waits(longest_s, failures)


@asynccontextmanager
async def run_clients(
    lab: Lab, databases: int, count: int = CLIENTS, logs: Path | None = None
) -> AsyncIterator[None]:
    """Pay for random orders of all databases. The clients reconnect, and do not make up for an outage.

    With ``logs``, each client writes its transactions to a directory there.
    """
    endpoint, password = find_endpoint(lab.topology, lab.topology.clusters[0].instances[0]), secrets.token_hex()
    await query(lab, (await find_roles(lab))[1], f"alter role shop password '{password}';")
    server = f"host={','.join(endpoint.addresses)} port={endpoint.port} user=shop connect_timeout=2"
    server += " tcp_user_timeout=3000 keepalives_idle=1 keepalives_interval=1"
    command = ["nsenter", f"--net={LabPaths(lab.path).namespace_file}", "sh", "-c", REPEAT, PAY]
    command += [f"--rate={TRANSACTIONS_PER_S / CLIENTS}", "--latency-limit=1000"]
    environment, clients = os.environ | {"PGPASSWORD": password}, []
    try:
        for number in range(count):
            options = [f"{server} dbname=shop{number % databases}"]
            if logs:
                (logs / str(number)).mkdir(parents=True)
                options = ["--log", f"--log-prefix={logs}/{number}/run", *options]
            output, errors = asyncio.subprocess.PIPE, asyncio.subprocess.STDOUT
            client = await asyncio.create_subprocess_exec(
                *command, *options, env=environment, stdout=output, stderr=errors, process_group=0
            )
            clients.append((client.pid, asyncio.create_task(client.communicate())))
        yield
    finally:
        for group, _ in clients:
            os.killpg(group, signal.SIGALRM)  # pgbench ends as after its --time, and completes its log
        for group, ending in clients:
            await asyncio.wait([ending], timeout=ENDS_S)
            if not ending.done():
                os.killpg(group, signal.SIGKILL)
            await ending


async def measure_rate(lab: Lab, primary: str, databases: int) -> float:
    """Return the transactions per second of the last three seconds, according to the last database."""
    count = "select count(*) from payments where paid > now() - interval '3 s';"
    return int(await query(lab, primary, count, f"shop{databases - 1}")) * databases / 3
