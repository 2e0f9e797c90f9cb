"""What an archive costs and gives, as a table: ``sudo .venv/bin/python benchmarks/archive.py``.

A pair with its depot (``examples/archive.toml``, a limit of 256 MiB) in a lab of its own, which is taken away again.
Rows are named on the command line (``accidents outage``), all of them without. Nothing else should run meanwhile.
"""

import json
import platform
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from results import record, watch_host

from measure import COMMAND, timed, tuchanka

EXAMPLE = Path(__file__).parents[1] / "examples" / "archive.toml"
CLUSTER, INSTANCE = "tuchanka2", "krogan2"
NODES = ("tuchanka2a", "tuchanka2b")
LIMIT_BYTES = 256 << 20
SEGMENT_BYTES = 16 << 20
AWAY_S = 240
RATE_BYTES = 5_000_000
LOG = "select pg_logical_emit_message(false, 'log', string_agg(md5(random()::text), '')) from generate_series(1, {n})"


@dataclass(frozen=True)
class Lab:
    """The lab's folder, and where the heartbeat writes to."""

    folder: Path
    beats: Path

    def run(self, *words: str) -> str:
        return tuchanka(self.folder, *words)

    def sql(self, node: str, statements: str, *, port: int = 5432) -> str:
        words = ("runuser", "-u", "postgres", "--", "psql", "-XAtq", "-h", "/run/postgresql", "-p", str(port))
        return self.run("exec", node, "--", *words, "-d", "heartbeat", "-c", statements).strip()

    def status(self) -> dict[str, Any]:
        argv: list[str | Path] = [COMMAND, "--lab", self.folder, "archive", "status", "--json"]
        done = subprocess.run(argv, capture_output=True, text=True, check=False)
        found: dict[str, Any] = json.loads(done.stdout)[0] if done.stdout else {"findings": [done.stderr]}
        return found

    def primary(self) -> str:
        state = json.loads(self.run("status", CLUSTER, "--json"))[0]
        return str(next(copy["node"] for copy in state["instances"][0]["copies"] if copy["role"] == "primary"))

    def wait_whole(self, seconds: float = 120) -> float:
        """Wait until the archive is whole and nothing waits; return how long that took."""

        def whole() -> bool:
            seen = self.status()
            return not seen["findings"] and seen["waiting"] < 3

        return wait(whole, seconds)

    def trials(self, fault: str, rounds: int) -> tuple[list[dict[str, Any]], list[dict[str, Any]]]:
        """Try a fault so many times; return the trials of the summary, and all events."""
        out = self.folder.with_name(fault)
        # Status 1: a promise was not kept, and the table says so.
        words = ("test", CLUSTER, "--fault", fault, "--rounds", str(rounds), "--out", out)
        subprocess.run([COMMAND, "--lab", self.folder, *words], capture_output=True, check=False)
        trials = json.loads((out / "summary.json").read_text())["trials"]
        return trials, [json.loads(line) for line in (out / "history.jsonl").read_text().splitlines()]

    @contextmanager
    def heartbeat(self) -> Iterator[None]:
        """Record beats as long as the block runs."""
        with self.beats.open("w") as file:
            argv: list[str | Path] = [COMMAND, "--lab", self.folder, "heartbeat", INSTANCE, "--json"]
            process = subprocess.Popen(argv, stdout=file)
            try:
                time.sleep(3)
                yield
                time.sleep(1)
            finally:
                process.terminate()
                process.wait(timeout=30)

    def writes(self) -> list[dict[str, Any]]:
        events = []
        for line in self.beats.read_text().splitlines():
            with suppress(json.JSONDecodeError):  # the last line of one that was ended
                events.append(json.loads(line))
        return [one for one in events if one["kind"] == "write"]


def outcome(trial: dict[str, Any], check: str) -> str:
    return next((str(one["outcome"]) for one in trial["checks"] if one["name"] == check), "")


def wait(what: Callable[[], object], seconds: float) -> float:
    began = time.monotonic()
    while not what():
        if time.monotonic() - began > seconds:
            sys.exit(f"it did not happen within {seconds:g} s")
        time.sleep(0.5)
    return time.monotonic() - began


def disturbed(writes: list[dict[str, Any]]) -> str:
    """Say how many beats were not acknowledged, and the longest that one took."""
    bad = sum(1 for one in writes if one["outcome"] != "acknowledged")
    return (
        f"{bad} of {len(writes)} beats refused, the slowest took {max(one['t'] - one['due'] for one in writes):.2f} s"
    )


def accidents(lab: Lab) -> tuple[str, str]:
    trials, events = lab.trials("accident", 10)
    points = [one for one in events if one["kind"] == "point-restored"]
    exact = sum(not one["missing"] and not one["surplus"] for one in points)
    took = [one["seconds"] for one in points]
    hindered = [one["trial"] for one in trials if outcome(one, "unhindered") != "kept"]
    return "ten recoveries to one second before a `DELETE`, with `--aside`", (
        f"{exact} of {len(trials)} exact; open after {statistics.median(took):.1f} s (at most {max(took):.1f}); "
        f"beats refused or late in {len(hindered)} of {len(trials)}"
    )


def outage(lab: Lab) -> tuple[str, str]:
    node, most = lab.primary(), 0
    before = len(lab.status()["backups"])
    per_second = LOG.format(n=RATE_BYTES // 32)
    with lab.heartbeat():
        lab.run("power-off", "depot")
        end = time.monotonic() + AWAY_S
        while time.monotonic() < end:
            began = time.monotonic()
            # Five seconds' worth at once: each command has its own price.
            lab.sql(node, f"do $do$ begin for i in 1..5 loop perform ({per_second}); end loop; end $do$")
            count = "select count(*) from pg_ls_archive_statusdir() where name like '%.ready'"
            most = max(most, int(lab.sql(node, count)) * SEGMENT_BYTES)
            time.sleep(max(0.0, 5 - (time.monotonic() - began)))
        lab.run("power-on", "depot")
        healed = lab.wait_whole()
    made = len(lab.status()["backups"]) - before
    return f"{AWAY_S} s without the store, 5 MB/s of WAL, a limit of {LIMIT_BYTES >> 20} MiB", (
        f"at most {most >> 20} MiB waited; the archive was complete {healed:.0f} s after the store had returned, "
        f"{made} new backup; "
        f"{disturbed(lab.writes())}"
    )


def away(lab: Lab) -> tuple[str, str]:
    node = lab.primary()
    other = next(name for name in NODES if name != node)
    lab.run("power-off", other)
    piece = LOG.format(n=8_000_000 // 32)
    lab.sql(node, f"do $do$ begin for i in 1..64 loop perform ({piece}); end loop; end $do$")
    lab.sql(node, "select pg_switch_wal()")
    lab.wait_whole()
    lab.sql(node, "checkpoint")
    lab.run("power-on", other)
    plan = lab.run("restore", other, "--dry-run")
    took = timed(lambda: lab.run("restore", other))
    how = "WAL from the archive" if "the archive has the WAL that the primary has removed" in plan else "another way"
    measured = f"streaming {replay_s(lab, other):.1f} s after its start, by {how}; healthy after {took:.1f} s"
    return "restore of a standby that missed 512 MiB of WAL, with `wal_keep_size` 256 MiB", measured


def replay_s(lab: Lab, node: str) -> float:
    """Return how long the node's server took from its last start until it received log from the primary."""
    words = ("journalctl", "--output=short-unix", "--since=-5min", "-t", f"postgres-{INSTANCE}")
    lines = lab.run("exec", node, "--", *words).splitlines()
    began, streamed = (
        max(float(line.split()[0]) for line in lines if said in line)
        for said in ("starting PostgreSQL", "started streaming WAL")
    )
    return streamed - began


def loss(lab: Lab) -> tuple[str, str]:
    (trial,), events = lab.trials("total-loss", 1)
    # The trial leaves everything as it is for a while before it restores.
    lost = next(one["t"] for one in events if one["kind"] == "copies-lost")
    begun = min(one["t"] for one in events if one["kind"] == "restore-started")
    return "recovery after the loss of every data directory", (
        f"writable again {trial['reaction_s'] - (begun - lost):.0f} s after the restore began, healthy after "
        f"{trial['restored_s']:.0f} s; {trial['lost']} of {trial['acknowledged']} commits lost"
    )


def rollbacks(lab: Lab) -> tuple[str, str]:
    took = []
    for _ in range(5):
        lab.run("rollback", "setup", "--yes")
        lab.run("up", CLUSTER)
        took.append(lab.wait_whole(180))
    return "five times back to setup and up again", (
        f"archives on without help 5 times, whole {statistics.median(took):.0f} s after up (at most {max(took):.0f})"
    )


ROWS = {one.__name__: one for one in (accidents, outage, away, loss, rollbacks)}


def main() -> None:
    chosen = sys.argv[1:] or list(ROWS)
    if unknown := [name for name in chosen if name not in ROWS]:
        sys.exit(f"there is no row called {unknown[0]}; choose from: {', '.join(ROWS)}")
    folder = Path(tempfile.mkdtemp(prefix="tuchanka-archive."))
    lab, file = Lab(folder / "lab", folder / "beats.jsonl"), folder / "archive.toml"
    file.write_text(EXAMPLE.read_text().replace('limit = "25%"', 'limit = "256MiB"'))
    try:
        up = timed(lambda: tuchanka(lab.folder, "--topology", str(file), "up", CLUSTER))
        print(f"{platform.machine()}; the pair and its depot up in {up:.0f} s\n\n| what | measured |\n|---|---|")
        print(f"| archives by itself after up | {lab.wait_whole():.0f} s |", flush=True)
        for name in chosen:
            what, measured = ROWS[name](lab)
            print(f"| {what} | {measured} |", flush=True)
            record("others", "benchmarks/archive.py", {what: {"measured": measured}})
    finally:
        subprocess.run([COMMAND, "--lab", lab.folder, "destroy", "--yes"], check=False)
        shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    watch_host()
    main()
