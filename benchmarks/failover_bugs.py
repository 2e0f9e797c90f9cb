"""Does ``tuchanka try`` fail public failover bugs and pass their fixes, and does its own advice help?

    .venv/bin/python benchmarks/failover_bugs.py bugs DIR      # needs npm
    .venv/bin/python benchmarks/failover_bugs.py advice DIR

DIR gets the libraries and the reports. The clients are in benchmarks/clients/bugs. The exit status is 1 if more than
one bug, or any advice, has a wrong verdict. A trial that fails before its fault is wrong, too.
"""

import argparse
import json
import re
import shlex
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

from results import record, watch_host

CLIENTS = Path(__file__).absolute().with_name("clients") / "bugs"
TUCHANKA = Path(sys.executable).with_name("tuchanka")
SETUP = 'psql -Xqc "CREATE TABLE orders (id serial PRIMARY KEY, number int)"'
PSYCOPG = "psycopg[binary]==3.2.3 psycopg-pool==3.2.3"
ASYNCPG = "asyncpg==0.29.0 sqlalchemy[asyncio]==2.0.36"
PG = "pg@8.13.1 drizzle-orm@0.35.2"


@dataclass(frozen=True)
class Case:
    """``client`` is a function in clients.py or clients.js. Without ``fixed`` packages, the client has the remedy."""

    client: str
    problem: str
    remedy: str
    options: str
    packages: str = PSYCOPG
    fixed: str = ""
    report: str = ""


BUGS = (
    Case(
        "psycopg_hosts",
        "psycopg 3.1.12 never tries the second host",
        "3.1.13",
        "silent",
        "psycopg[binary]==3.1.12",
        "psycopg[binary]==3.1.13",
        "psycopg/psycopg/issues/674",
    ),
    Case(
        "asyncpg_hosts",
        "asyncpg spends its whole timeout on a dead host",
        "a timeout for each host",
        "silent",
        ASYNCPG,
        report="MagicStack/asyncpg/issues/1155",
    ),
    Case(
        "asyncpg_standby",
        "asyncpg's pool stays on a standby",
        "a low `max_queries`",
        "read-only",
        ASYNCPG,
        report="MagicStack/asyncpg/pull/253",
    ),
    Case(
        "sqlalchemy_standby",
        "SQLAlchemy's ping accepts a standby",
        "a listener for `handle_error`",
        "read-only",
        ASYNCPG,
        report="gpustack/gpustack/issues/6105",
    ),
    Case(
        "peewee_reuse",
        "peewee reuses a closed connection",
        "closing after each request",
        "crash",
        "peewee==3.17.8 psycopg2-binary==2.9.10",
        report="coleifer/peewee/issues/2036",
    ),
    Case(
        "pgListen",
        "pg-listen gives up after three seconds",
        "an infinite `retryTimeout`",
        "switchover --downtime 6s",
        "pg-listen@1.7.0 pg@8.7.1",
        report="andywer/pg-listen/issues/56",
    ),
    Case(
        "postgresListeners",
        "Postgres.js 3.3.0 loses its listeners",
        "3.3.1",
        "switchover",
        "postgres@3.3.0",
        "postgres@3.3.1",
        "porsager/postgres/issues/490",
    ),
    Case(
        "pgListener",
        "node-postgres listens to a dead server",
        "a regular query with a timeout",
        "silent",
        PG,
        report="brianc/node-postgres/issues/3003",
    ),
    Case(
        "drizzleTransaction",
        "Drizzle exits during a transaction",
        "an error listener on each client",
        "switchover --strikes 2",  # more strikes find the leak of drizzleBegin, too
        PG,
        report="drizzle-team/drizzle-orm/issues/3908",
    ),
    Case(
        "graphileWorker",
        "Graphile Worker 0.11.0 exits",
        "0.11.1",
        "crash --strikes 0",  # 0.11.1 still exits if it cannot mark a job as done
        "graphile-worker@0.11.0 pg@8.6.0",
        "graphile-worker@0.11.1 pg@8.6.0",
        "graphile/worker/issues/178",
    ),
    Case(
        "drizzleBegin",
        "Drizzle leaks a connection if BEGIN fails",
        "releasing the connection yourself",
        "crash",
        "pg@8.13.1 drizzle-orm@0.45.2",
        report="drizzle-team/drizzle-orm/issues/6341",
    ),
    Case(
        "tortoise_transaction",
        "Tortoise ORM 0.22.1 stays in a broken transaction",
        "0.25.1, and a task for each transaction",
        "crash",
        "tortoise-orm==0.22.1 asyncpg==0.29.0",
        "tortoise-orm==0.25.1 asyncpg==0.29.0 typing-extensions==4.12.2",
        "tortoise/tortoise-orm/issues/1793",
    ),
)
ADVICE = (
    Case("advise_reconnect", "reuses a closed connection", "reconnect", "crash"),
    Case("advise_pool", "keeps one connection of a pool", "take a connection for each transaction", "crash"),
    Case("advise_timeouts", "has no timeout", "libpq's timeouts", "silent"),
    Case("advise_discard", "stays on a standby", "discard after SQLSTATE 25006", "read-only"),
    Case("advise_delay", "pauses after an error", "a shorter delay", "crash"),
    Case("advise_rollback", "continues a failed transaction", "roll back", "crash", ASYNCPG),
    Case("advise_prepare", "prepares a statement once", "prepare on each connection", "crash"),
    Case(
        "advise_upsert",
        "stores an order twice",
        "`ON CONFLICT DO UPDATE`",
        "commit-unanswered --keys 'SELECT number FROM orders'",
    ),
    Case("advise_pooler", "waits for PgBouncer's next login", "`server_login_retry = 1`", "crash"),
    Case("advise_primary", "misses its own write", "read it from the primary", "stale-reads"),
)
TABLES = {"bugs": ("public bugs", BUGS, 1), "advice": ("advice", ADVICE, 0)}


def install(directory: Path, packages: str) -> list[str]:
    """Install packages of npm (NAME@VERSION) or PyPI once, and return the command that runs their clients."""
    target = directory / re.sub(r"[^\w.]+", "-", packages)
    if "@" in packages:
        installer = ["npm", "install", "--silent", "--ignore-scripts", "--prefix"]
        command = ["env", f"NODE_PATH={target}/node_modules", "node", f"{CLIENTS}/clients.js"]
    else:
        installer = [
            sys.executable,
            "-m",
            "pip",
            "--quiet",
            "install",
            "--no-compile",
            "--no-warn-conflicts",
            "--target",
        ]
        command = ["env", f"PYTHONPATH={target}", sys.executable, "-S", f"{CLIENTS}/clients.py"]
    if not target.exists():
        unfinished = Path(tempfile.mkdtemp(dir=directory))
        subprocess.run([*installer, str(unfinished), *packages.split()], check=True)
        unfinished.rename(target)
    return command


def run_trial(directory: Path, case: Case, variant: str) -> tuple[str, str]:
    """Return the verdict and the application's outage."""
    packages = case.fixed if case.fixed and variant == "fixed" else case.packages
    client = shlex.join([*install(directory, packages), case.client, variant])
    out = Path(tempfile.mkdtemp(prefix=f"{case.client}-{variant}-", dir=directory))
    options = ["--fault", *shlex.split(case.options), "--wait", "25s", "--setup", SETUP, "--client", client]
    if case in ADVICE:  # advice must not only end the outage, but end it soon
        options += ["--max-outage", "15s" if case.options == "silent" else "5s"]
    print(f"\n== {case.client}, {variant}", flush=True)
    status = subprocess.run([TUCHANKA, "try", "--out", out, *options], check=False).returncode
    (trial,) = json.loads((out / "summary.json").read_text(encoding="utf-8"))["trials"]
    if status > 1 or trial["fault"] != options[1]:
        return "no result", ""
    outage_s = trial["application"]["outage_s"]
    return "FAIL" if status else "PASS", "not back" if outage_s is None else f"{outage_s:.0f} s"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=TABLES)
    parser.add_argument("directory", type=lambda text: Path(text).absolute())
    parser.add_argument("--client", action="append", help="only this case")
    wanted = parser.parse_args()
    wanted.directory.mkdir(parents=True, exist_ok=True)
    table, cases, tolerated = TABLES[wanted.what]
    wrong = []
    for case in (case for case in cases if not wanted.client or case.client in wanted.client):
        (before, outage_before), (after, outage_after) = (
            run_trial(wanted.directory, case, variant) for variant in ("buggy", "fixed")
        )
        print(f"== {case.client}: {before} ({outage_before}), with the remedy {after} ({outage_after})", flush=True)
        row = f"[{case.problem}](https://github.com/{case.report})" if case.report else case.problem
        cells = {"fault": f"`{case.options.split()[0]}`", "remedy": case.remedy, "without": before, "with": after}
        record(table, f"benchmarks/failover_bugs.py {wanted.what}", {row: cells})
        if (before, after) != ("FAIL", "PASS"):
            wrong.append(case.client)
    print(f"wrong verdicts: {', '.join(wrong) or 'none'}")
    sys.exit(len(wrong) > tolerated)


if __name__ == "__main__":
    watch_host()
    main()
