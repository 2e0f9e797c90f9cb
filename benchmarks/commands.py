"""How fast the everyday commands answer: ``sudo .venv/bin/python benchmarks/commands.py --before PROGRAM``.

This checkout and an earlier release each deploy ``examples/servers.toml``, with an archive on the witness, to their
own three servers behind a bastion. Both then run each command in turn: on the empty instance, there also with reused
logins, and with 10,000 tables in 50 databases. Fails unless each command takes at most half the time of the earlier
release with new logins, and ``status`` takes at most a fifth longer with the tables. Removes its servers.
"""

import argparse
import os
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import NamedTuple

from pairs import read_example
from results import record, watch_host
from tests.real.bed.driver import BED, Bed
from tests.real.deployed_pair import ARCHIVE

from measure import COMMAND

COMMANDS = {
    "uri": ("uri", "shop"),
    "psql": ("psql", "shop", "--", "-c", "select 1"),
    "events": ("events",),
    "archive status": ("archive", "status"),
    "status": ("status",),
    "plan": ("plan",),
    "apply": ("apply",),
}
LOGIN = "a plain SSH login with psql"
ROUNDS, SETTLE_S, DATABASES = 5, 60, 50
MOST_SHARE, MOST_GROWTH = 0.5, 1.2
CREATE_TABLES = "select format('create table t%s (id int primary key)', n) from generate_series(1, 200) n \\gexec\n"


class Deployed(NamedTuple):
    """Servers, and the program that has deployed them."""

    bed: Bed
    program: Path
    runtime_directory: str = ""
    """Without one, each command logs in anew."""

    def run(self, *words: str, stdin: str = "") -> None:
        program = ("env", f"XDG_RUNTIME_DIR={self.runtime_directory}", self.program)
        self.bed.run(*program, "--topology", self.bed.file, *words, stdin=stdin)

    def time(self, name: str) -> float:
        began = time.monotonic()
        if name == LOGIN:
            self.bed.run("ssh", "-F", self.bed.config, "pg1", "cd /; sudo -u postgres psql -c 'select 1'")
        else:
            self.run(*COMMANDS[name])
        return time.monotonic() - began


@contextmanager
def create_servers(name: str, program: Path, folder: Path) -> Iterator[Deployed]:
    """Yield bare servers with a topology file."""
    (folder / name).mkdir()
    bed = Bed(name, folder / name / "my.toml", "pacemaker")
    example = read_example(program, "servers")
    bed.file.write_text(f'ssh.config = "{bed.config}"\n{example}{ARCHIVE}', encoding="utf-8")
    bed.file.with_name("passphrase").write_text("only the owner knows it\n", encoding="utf-8")
    try:
        bed.run(*BED, "up", "pg1", "pg2", "qw")
        yield Deployed(bed, program)
    finally:
        bed.run(*BED, "down")


def create_tables(deployed: Deployed) -> None:
    script = "".join(
        f"create database db{number};\n\\connect db{number}\nset synchronous_commit = off;\n{CREATE_TABLES}"
        for number in range(DATABASES)
    )
    deployed.run("psql", "shop", "--", "-Xq", "-v", "ON_ERROR_STOP=1", stdin=f"{script}checkpoint;\n")


def time_commands(deployments: Sequence[Deployed]) -> dict[str, list[float]]:
    """Return each command → the median seconds on each deployment, after a first round that does not count."""
    time.sleep(SETTLE_S)
    medians = {}
    for name in (LOGIN, *COMMANDS):
        rounds = [[deployed.time(name) for deployed in deployments] for _ in range(1 + ROUNDS)]
        medians[name] = [*map(median, zip(*rounds[1:], strict=True))]
        print(name, *(f"{seconds:.2f} s" for seconds in medians[name]), flush=True)
    return medians


def describe(times: Mapping[str, Sequence[float]]) -> dict[str, str]:
    return {size: f"{now:.2f} s, {now / before:.2f} of {before:.2f} s" for size, (now, before) in times.items()}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--before", type=Path, required=True, help="the program in the .venv of an earlier release")
    programs = {"commands-now": Path(COMMAND), "commands-before": parser.parse_args().before.absolute()}
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed program has its bytecode
    with tempfile.TemporaryDirectory() as folder, ExitStack() as servers, ThreadPoolExecutor() as pool:
        both = [servers.enter_context(create_servers(*named, Path(folder))) for named in programs.items()]
        list(pool.map(lambda deployed: deployed.run("apply", "--yes", "prod"), both))
        times = time_commands([*both, both[0]._replace(runtime_directory=folder)])
        small = {name: (now, before) for name, (now, before, _) in times.items()}
        list(pool.map(create_tables, both))
        large = time_commands(both)
        rows = {
            name: describe({"empty": small[name], "logins reused": (reused, before), "10,000 tables": large[name]})
            for name, (_, before, reused) in times.items()
        }
        record("commands", "benchmarks/commands.py", rows)
    is_halved = all(now <= MOST_SHARE * before for now, before in map(small.__getitem__, COMMANDS))
    return int(not is_halved or large["status"][0] > MOST_GROWTH * small["status"][0])


if __name__ == "__main__":
    watch_host()
    sys.exit(main())
