"""Small commits beside batch jobs: ``sudo .venv/bin/python benchmarks/batch_jobs.py --out DIR``.

The lab is that of ``busy.py``, with half the bandwidth, one database and one client. Each job follows a checkpoint,
and runs once with each ``wal_compression``, and once with the kernel's limit on its CPU time.
Takes about five minutes.
"""

import argparse
import asyncio
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

import shop
from busy import ROUND_TRIP_MS
from results import record, watch_host
from unattended import TOPOLOGIES, create_lab, find_roles

from tuchanka.base.waiting import wait_until
from tuchanka.cluster.deployment.model import Lab

VARIANTS = {"off": ("off", 0), "lz4": ("lz4", 0), "zstd": ("zstd", 0), "lz4, a tenth of a CPU": ("lz4", 10)}
ROWS, PERIOD_US, BANDWIDTH_MBIT = 300_000, 100_000, 200
JOB = """set wal_compression = {}; set max_parallel_maintenance_workers = 0; set maintenance_work_mem = '1GB';
select pg_current_wal_lsn() as began \\gset
{}
insert into payments values (0);
select round((pg_current_wal_lsn() - :'began') / 2^20);"""
COMMITS = """do $$ begin while not exists (select from payments where id = 0) loop
  insert into payments values (1, clock_timestamp()); commit; perform pg_sleep(0.01); end loop; end $$;
insert into payments values (1);
select pg_sleep(0.2) \\gset
select round(extract(epoch from max(wait)), 1)
  from (select paid - lag(paid) over (order by paid) as wait from payments where id = 1) as waits;"""
"""One session commits until the job has ended, and returns its longest wait. It needs no lock of the job."""
TITLE = r"^postgres: \S+ postgres shop0 \[local\] (UPDATE|CREATE INDEX)"


@contextmanager
def create_cpu_group(percent: int) -> Iterator[Path]:
    """Give the file that takes the processes of a control group of the host, of version 1 or 2."""
    old, quota = Path("/sys/fs/cgroup/cpu"), PERIOD_US * percent // 100
    group = (old if old.exists() else old.parent) / "tuchanka-batch-job"
    group.mkdir()
    try:
        (group / ("cpu.cfs_quota_us" if old.exists() else "cpu.max")).write_text(str(quota))
        yield group / "cgroup.procs"
    finally:
        group.rmdir()


async def find_job() -> bytes:
    search = await asyncio.create_subprocess_exec("pgrep", "--full", TITLE, stdout=subprocess.PIPE)
    return (await search.communicate())[0]


async def measure_job(lab: Lab, primary: str, statement: str, compression: str, percent: int) -> str:
    await shop.query(lab, primary, f"{shop.DROP_INDEX} checkpoint; truncate payments;", "shop0")
    with create_cpu_group(percent) if percent else nullcontext() as processes:
        began, commits = time.monotonic(), asyncio.create_task(shop.query(lab, primary, COMMITS, "shop0"))
        job = asyncio.create_task(shop.query(lab, primary, JOB.format(compression, statement), "shop0"))
        if processes:
            processes.write_bytes(await wait_until(find_job, deadline_s=10, interval_s=0.01, what="the job"))
        megabytes, seconds = await job, time.monotonic() - began
        return f"{megabytes} MB in {seconds:.0f} s, commits wait {await commits} s"


async def measure_variants(lab: Lab) -> dict[str, dict[str, str]]:
    await shop.create_databases(lab, 1)
    (_, primary), rows = await find_roles(lab), {}
    await shop.query(lab, primary, "alter table orders set (autovacuum_enabled = off);", "shop0")
    for number, (name, variant) in enumerate(VARIANTS.items()):
        jobs = {"`UPDATE`": shop.UPDATE.format(number * ROWS, ROWS), "`CREATE INDEX`": shop.INDEX}
        rows[name] = {job: await measure_job(lab, primary, jobs[job], *variant) for job in jobs}
        print(name, rows[name], flush=True)
    return rows


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=lambda text: Path(text).resolve(), required=True)
    topology = shop.enlarge(TOPOLOGIES["Pacemaker"], ROUND_TRIP_MS, BANDWIDTH_MBIT)
    with create_lab(parser.parse_args().out, topology) as lab:
        record("batch jobs", "benchmarks/batch_jobs.py", asyncio.run(measure_variants(lab)))


if __name__ == "__main__":
    watch_host()
    main()
