"""PITR of the recommended pair and by hand: ``sudo PYTHONPATH=. .venv/bin/python benchmarks/recovery.py``.

The arguments are the database's sizes in GB. By hand, pgBackRest restores the same backup into an empty directory on
the same node, and PostgreSQL replays to the same time; that makes neither a cluster nor a standby.
"""

import sys
import tempfile
import time
from itertools import pairwise
from pathlib import Path

from results import record, watch_host
from tests.real.lab import DATA, INSTANCE, NODES, VIPS, RealLab, Running, wait_for
from tests.real.pairs import RECOMMENDED, start_pair

from measure import timed

TOPOLOGY = f'{RECOMMENDED}[machine]\nmemory = "4GiB"\ndata_disk = "16GiB"\n'
SLICE_GB, LONG_S = 0.25, 3600
FILL = "create table part{} as select n, repeat(md5(n::text), 30) from generate_series(1, 245000) n"
BY_HAND = f"""
data=/{DATA}.hand; programs=/usr/lib/postgresql/17/bin; install -d -m 700 $data
pgbackrest --stanza={INSTANCE} --pg1-path=$data --type=time --target="$0" --target-action=promote restore
: > $data/postgresql.conf; : > $data/pg_ident.conf; echo 'local all all peer' > $data/pg_hba.conf
$programs/pg_ctl start -D $data -s -l $data/log -o '-p 5498 -c hot_standby=off -c archive_mode=off'
until $programs/pg_isready -qp 5498; do $programs/pg_ctl status -D $data; sleep 0.2; done
$programs/pg_ctl stop -D $data -s
"""
CLIENT = f"""
import time, psycopg
session, login = None, "host={VIPS[INSTANCE]} user=clerk password=clerk dbname=postgres connect_timeout=2"
while True:
    try:
        session = session or psycopg.connect(login + " tcp_user_timeout=1000", autocommit=True)
        session.execute("insert into beats default values")
        print(time.time(), flush=True)
    except psycopg.Error:
        session = None
    time.sleep(0.1)
"""


def measure_recovery(lab: RealLab) -> dict[str, str]:
    home, waiting = NODES[0], "select count(*) from pg_ls_archive_statusdir() where name like '%.ready'"
    wait_for(lambda: lab.sql(home, waiting) == "0" and lab.is_healthy(), "the archiving", every=3, seconds=LONG_S)
    lab.run("archive", "backup", INSTANCE, "--full", seconds=LONG_S)
    client = Running(lab.argv_inside(sys.executable, "-c", CLIENT))
    try:
        lab.sql(home, "update part0 set n = -n where abs(n) < 30000; select pg_sleep(2)")
        target = lab.sql(home, "select now()")
        lab.sql(home, "drop table part0")
        lab.sql(home, "select pg_switch_wal()")
        wait_for(lambda: lab.sql(home, waiting) == "0", "the archiving", every=1)
        script = ("runuser", "-u", "postgres", "--", "sh", "-ec", BY_HAND, target)
        by_hand = timed(lambda: lab.execute(home, *script, seconds=LONG_S))
        lab.execute(home, "rm", "-r", f"/{DATA}.hand")
        began = time.time()
        done = lab.run("archive", "restore", INSTANCE, "--at", target, "--keep-serving", "--yes", seconds=LONG_S)
        ended = time.time()
    finally:
        client.stop()
    print(done.stderr, lab.sql(NODES[1], "select count(*) from part0"), "rows are back on the standby", flush=True)
    commits = (moment for moment in map(float, client.output.split()) if moment > began)
    stopped, resumed = max(pairwise(commits), key=lambda gap: gap[1] - gap[0])
    seconds = {"write outage": resumed - stopped, "until writes resume": resumed - began, "by hand": by_hand}
    return {
        name: f"{value:.1f} s" for name, value in (seconds | {"until the standby is back": ended - began}).items()
    }


def main() -> None:
    rows, slices = {}, 0
    with tempfile.TemporaryDirectory() as folder, start_pair(TOPOLOGY, Path(folder)) as lab:
        lab.sql(NODES[0], "create user clerk superuser password 'clerk'; create table beats ()")
        for size in sorted(map(float, sys.argv[1:] or ("0.5", "5"))):
            while slices * SLICE_GB < size:
                lab.sql(NODES[0], FILL.format(slices) + f"; alter table part{slices} set (autovacuum_enabled = off)")
                slices += 1
            rows[f"{size:g} GB"] = measure_recovery(lab)
            print(rows, flush=True)
    record("recovery", "benchmarks/recovery.py", rows)


if __name__ == "__main__":
    watch_host()
    main()
