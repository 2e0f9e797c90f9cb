"""The recommended cluster, on which a test runs unless it has a reason for another cluster."""

import hashlib
import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from tests.long.lane import SNAPSHOTS
from tests.real.lab import CLUSTER, NODES, UP_S, RealLab, new_lab, wait_for
from tests.topologies import HEALING, add_keys, read_example
from tuchanka.node.common.files import MAY_START
from tuchanka.trials.faults.catalogue import CATALOGUE

ARCHIVE = 'archive.host = "witness"\n'
NOTIFY = """notify.command = 'logger -t notified "$TUCHANKA_EVENT $TUCHANKA_ALARM $TUCHANKA_TEXT"'\n"""

EXAMPLE = read_example("pair").replace("192.168.88.", "192.168.89.")
"""The example, in the subnet of the addresses in ``tests.real.lab``. Appended keys belong to the instance."""
RECOMMENDED = ARCHIVE + NOTIFY + EXAMPLE
"""The example with the archive and the notifications that docs/deploy.md adds."""

PATRONI = add_keys(
    RECOMMENDED, cluster=f'stack = "patroni"\npatroni = {{ profile = "tight", watchdog = "automatic" }}\n{HEALING}'
)

LARGE_AND_DISTANT = (
    RECOMMENDED.replace("[network]\n", "[network]\nround_trip_ms = 10\nbandwidth_mbit = 200\n")
    + "settings = { max_prepared_transactions = 10 }\n"
    + '[machine]\nmemory = "4GiB"\ndata_disk = "16GiB"\nderive_settings = true\n'
)
"""The same with 1 GB of buffers, sites that are apart, and the settings that all habits need."""

STACK = ("corosync", "corosync-qdevice", "pacemaker")
START = ("sh", "-c", f"install -D /dev/null {MAY_START}; systemctl start {' '.join(STACK)}")
"""Starts the stack also on a lone node, which the node's guard would refuse."""
DAEMONS_JOURNAL = (
    "journalctl",
    "--no-pager",
    "--output=short-precise",
    "-n150",
    "-tsbd",
    "-tcorosync",
    "-tpacemakerd",
)
"""Shows why a node was reset, which the lab's removal would hide."""


def remove_keys(text: str, *keys: str, reason: str) -> str:
    """Return a topology without some of its lines. The reason is for the reader of the test."""
    assert reason
    for key in keys:
        assert key in text, f"the topology lacks {key!r}"
        text = text.replace(key, "")
    return text


def run_with(lab: RealLab, text: str, *words: str) -> str:
    file = lab.folder / "wanted.toml"
    file.write_text(text)
    return lab.run("--topology", str(file), *words, seconds=UP_S).stdout


def copy_lab(source: Path, target: Path) -> None:
    subprocess.run(["cp", "-aT", "--sparse=always", source, target], check=True, timeout=UP_S)


def set_up_from_snapshot(lab: RealLab, file: Path, snapshots: Path) -> None:
    """Give a new lab the machines of an earlier lab of the same topology, as they were before their first start."""
    snapshot = snapshots / hashlib.sha256(file.read_bytes()).hexdigest()
    if snapshot.exists():
        copy_lab(snapshot, lab.folder)
        return
    lab.run("--topology", str(file), "up", "--until", "setup", seconds=UP_S)
    lab.run("rollback", "setup", "--yes")  # which switches the witness off, too
    snapshots.mkdir(exist_ok=True)
    copy_lab(lab.folder, snapshots / lab.folder.name)
    with suppress(OSError):  # another lane was faster
        (snapshots / lab.folder.name).rename(snapshot)


@contextmanager
def start_pair(text: str, folder: Path) -> Iterator[RealLab]:
    """Give a running lab of a topology, whose file is written to ``folder``."""
    file = folder / "pair.toml"
    file.write_text(text)
    with new_lab() as lab:
        try:
            if SNAPSHOTS in os.environ:
                set_up_from_snapshot(lab, file, Path(os.environ[SNAPSHOTS]))
            lab.run("--topology", str(file), "up", seconds=UP_S)
        except AssertionError as error:
            for node in NODES:
                error.add_note(lab.run("exec", node, "--", *DAEMONS_JOURNAL, status=None).stdout)
            raise
        yield lab


def run_trial(lab: RealLab, fault: str, out: Path, *options: str) -> dict[str, Any]:
    """Run one trial, and return its summary, with the checks that it did not keep as ``failures``."""
    done = lab.run("test", CLUSTER, "--fault", fault, "--out", str(out), *options, seconds=UP_S, status=None)
    assert done.returncode in {0, 1}, done.stderr
    (trial,) = json.loads((out / "summary.json").read_text())["trials"]
    assert (trial["fault"], done.returncode) == (fault, int(not trial["recovered"])), done.stderr
    failures = [f"{one['name']}: {one['detail']}" for one in trial["checks"] if one["outcome"] != "kept"]
    return {**trial, "failures": [trial["problem"], *failures]}


def omit_included_faults(faults: list[str]) -> list[str]:
    """Omit the mistakes that another of the faults makes before a failover."""
    return [fault for fault in faults if CATALOGUE[fault].family != "people" or f"{fault}-then-primary" not in faults]


def read_pair(lab: RealLab) -> dict[str, str]:
    return lab.state()["instances"][0]["pair"] or {"mode": "", "says": ""}


def lose_standby(lab: RealLab) -> tuple[str, str]:
    """Leave the primary running alone, with a table that the standby lacks; return both nodes."""
    primary, standby = lab.primary, lab.standby
    lab.run("power-off", standby)
    lab.sql(primary, "drop table if exists alone; create table alone as select 1")
    return primary, standby


def wait_for_permits(lab: RealLab) -> None:
    """Wait until the last action of Pacemaker on both nodes is a successful monitor."""
    wait_for(
        lambda: all(".permit" in lab.execute(node, "ls", "/run/tuchanka", status=None) for node in NODES),
        "the monitors",
        every=1,
    )
