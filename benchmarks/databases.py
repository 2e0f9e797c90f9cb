"""The cost of many declared databases: ``sudo .venv/bin/python benchmarks/databases.py --lab DIR``.

It times ``plan`` with one database, role and table, and then with 100 databases, 500 roles and 10,000 tables. All but
the first database are made by hand and then declared, so ``apply`` grants on existing tables while a client reads,
writes and analyzes some of them. Fails if ``plan`` takes over twice as long, or a query over a second.
"""

import argparse
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median

from pairs import PACEMAKER
from results import record, watch_host

from measure import COMMAND, timed, tuchanka

INSTANCE, TABLE = "krogan2", "clusters.tuchanka2.instances.krogan2.databases"
CLUSTER = PACEMAKER + '[machine]\ndata_disk = "8GiB"\n'
ROUNDS, MOST_RATIO, MOST_WAIT_S = 5, 2.0, 1.0
CREATE_TABLES = "select format('create table t%s (id int)', n) from generate_series({}, {}) n \\gexec\n"
QUERIES = "select count(*) from t1;\ninsert into t1 values (1);\nupdate t1 set id = 2 where id = 1;\nanalyze t1;\n"
CLIENT = """\
while [ ! -e /run/enough ]; do printf '%s%s\\n' "$0" '\\connect db'"$(shuf -i 1-"$1" -n 1)"; sleep 0.05; done |
    runuser -u postgres -- psql -XAtq -v ON_ERROR_STOP=1 -c '\\timing on' -f - db1
"""


def declare(number: int, *, has_readers: bool) -> str:
    """Return the table of a database with an owner, and with or without two writers and two readers."""
    others = f'writers = ["wa{number}", "wb{number}"]\nreaders = ["ra{number}", "rb{number}"]\n'
    return f'[{TABLE}.db{number}]\nowner = "app{number}"\n{others * has_readers}'


def run_sql(lab: Path, script: str) -> None:
    argv: list[str | Path] = [COMMAND, "--lab", lab, "psql", INSTANCE, "--", "-Xq", "-v", "ON_ERROR_STOP=1"]
    subprocess.run(argv, input=script, text=True, check=True)


def create_by_hand(lab: Path, databases: int, tables: int) -> None:
    """Fill the first database up, and create the others with their owners and tables."""
    script = ""
    for number in range(1, databases + 1):
        if number > 1:
            script += f"reset role;\ncreate user app{number};\ncreate database db{number} owner app{number};\n"
        script += f"\\connect db{number}\nset role app{number};\nset synchronous_commit = off;\n"
        script += CREATE_TABLES.format(1 + (number == 1), tables)
    run_sql(lab, script)


def time_plan(lab: Path, file: Path) -> float:
    return median(timed(lambda: tuchanka(lab, "--topology", str(file), "plan")) for _ in range(ROUNDS))


def apply_under_load(lab: Path, file: Path, databases: int) -> tuple[float, list[float]]:
    """Return the seconds of ``apply``, and those of each query that a client on the primary ran meanwhile."""
    on_primary: list[str | Path] = [COMMAND, "--lab", lab, "exec", "tuchanka2a", "--"]
    with tempfile.TemporaryFile("w+") as output:
        with subprocess.Popen([*on_primary, "sh", "-c", CLIENT, QUERIES, str(databases)], stdout=output) as client:
            try:
                took_s = timed(
                    lambda: tuchanka(lab, "--topology", str(file), "apply", "--take-over", "--yes", "tuchanka2")
                )
            finally:
                subprocess.run([*on_primary, "touch", "/run/enough"], check=True)
        assert client.returncode == 0, "a query has failed"
        output.seek(0)
        return took_s, [float(line.split()[1]) / 1000 for line in output if line.startswith("Time: ")]


def measure_lab(lab: Path, file: Path, databases: int, tables: int) -> bool:
    """Record the times, and say whether they are within the limits."""
    file.write_text(CLUSTER + declare(1, has_readers=False), encoding="utf-8")
    tuchanka(lab, "--topology", str(file), "up")
    run_sql(lab, f"\\connect db1\nset role app1;\n{CREATE_TABLES.format(1, 1)}")
    small_s = time_plan(lab, file)
    create_by_hand(lab, databases, tables)
    for number in range(2, databases + 1):  # so that every role's password is set, compared and tried
        (file.parent / f"app{number}.password").write_text(f"password-{number}\n", encoding="utf-8")
    declarations = (declare(number, has_readers=True) for number in range(1, databases + 1))
    file.write_text(CLUSTER + "".join(declarations), encoding="utf-8")
    apply_s, waits_s = apply_under_load(lab, file, databases)
    large_s = time_plan(lab, file)
    size = f"{databases} databases, {5 * databases} roles, {databases * tables:,} tables"
    of_apply = {"apply": f"{apply_s:.0f} s", "longest query": f"{max(waits_s):.2f} s of {len(waits_s):,}"}
    rows = {
        "1 database, 1 role, 1 table": {"plan": f"{small_s:.1f} s"},
        size: {"plan": f"{large_s:.1f} s", **of_apply},
    }
    print(rows, flush=True)
    if (databases, tables) == (100, 100):
        record("databases", "benchmarks/databases.py", rows)
    return large_s <= MOST_RATIO * small_s and max(waits_s) <= MOST_WAIT_S


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--lab", type=lambda text: Path(text).resolve(), required=True)
    parser.add_argument("--databases", type=int, default=100, help="each has five roles; only 100 are recorded")
    parser.add_argument("--tables", type=int, default=100, help="in each database")
    arguments = parser.parse_args()
    if arguments.lab.exists():
        parser.error("--lab must name a new directory")
    watch_host()
    with tempfile.TemporaryDirectory(prefix="tuchanka-databases-") as folder:
        try:
            return int(not measure_lab(arguments.lab, Path(folder, "my.toml"), arguments.databases, arguments.tables))
        finally:
            tuchanka(arguments.lab, "destroy", "--yes")


if __name__ == "__main__":
    sys.exit(main())
