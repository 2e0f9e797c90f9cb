"""The growth of the daemons' memory and of tuchanka's files on a lab's machines.

A reboot hides a leak, so memory is compared within each *life* of a daemon, from its start to its end. It is also
compared between the thirds of the run, because a daemon can load more state at each start.
"""

import asyncio
import json
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import NamedTuple

from tuchanka.base.sizes import size
from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment.model import Lab

PROBE = Path(__file__).with_name("growth_probe.py")
SAMPLE_S, SMOOTHED_SAMPLES = 15.0, 3
THIRDS = ("first third", "second third", "last third")
PATHS = (
    "/var/lib/tuchanka",
    "/var/lib/tuchanka-*",
    "/usr/lib/tuchanka",
    "/run/tuchanka*",
    "/run/postgresql",
    "/var/lib/pacemaker",
    "/var/log",
    "/var/lib/postgresql/discarded-wal",
    "/var/lib/postgresql/archive",
)


class Sample(NamedTuple):
    """``daemons`` maps a unit to its start and its bytes, and ``files`` a pattern to its bytes."""

    t: float
    machine: str
    daemons: Mapping[str, Sequence[int]]
    files: Mapping[str, int]


async def collect_samples(lab: Lab, samples: list[Sample]) -> None:
    """Add samples until the task is cancelled. A machine that does not answer is left out."""
    data = lab.topology.clusters[0].instances[0].paths.data
    command = ["python3", "-c", PROBE.read_text(encoding="utf-8"), *PATHS, f"{data}.*", f"{data}/pg_wal"]

    async def add_sample(machine: str) -> None:
        done = await lab.machine(machine).run(command, timeout=SAMPLE_S)
        samples.append(Sample(time.monotonic(), machine, **json.loads(done.stdout)))

    while True:
        await apart(*(add_sample(machine.name) for machine in lab.topology.machines))
        await asyncio.sleep(SAMPLE_S)


def find_peaks(sizes: Sequence[tuple[float, int]], samples: Sequence[Sample]) -> dict[str, str]:
    """Return the greatest size in each third of the samples' time."""
    began, duration_s = samples[0].t, samples[-1].t - samples[0].t
    peaks: dict[str, int] = {}
    for t, size_bytes in sizes:
        third = THIRDS[min(2, int(3 * (t - began) / (duration_s or 1)))]
        peaks[third] = max(peaks.get(third, 0), size_bytes)
    return {third: size(peaks[third]) if third in peaks else "" for third in THIRDS}


def measure_life(life: Sequence[tuple[float, int]]) -> tuple[float, float]:
    """Return the bytes that a daemon has gained, and the seconds for which it was watched."""
    sizes, count = [size_bytes for _, size_bytes in life], min(SMOOTHED_SAMPLES, len(life) // 2)
    return median(sizes[-count:]) - median(sizes[:count]), life[-1][0] - life[0][0]


def summarize_memory(samples: Sequence[Sample]) -> dict[str, dict[str, str]]:
    """Return a row for each unit that runs at the end."""
    last, rows = {sample.machine: sample for sample in samples}, {}
    for unit in sorted({unit for sample in last.values() for unit in sample.daemons}):
        lives = defaultdict(list)
        for sample in samples:
            if unit in sample.daemons:
                started, size_bytes = sample.daemons[unit]
                lives[sample.machine, started].append((sample.t, size_bytes))
        growth = "unknown"
        if gains := [measure_life(life) for life in lives.values() if len(life) > 1]:
            gained_bytes, seconds = max(gains)
            growth = f"{gained_bytes / 2**20:+.1f} MiB in {seconds / 60:.0f} min"
        peaks = find_peaks([point for life in lives.values() for point in life], samples)
        rows[f"`{unit}`"] = peaks | {"largest growth without a restart": growth}
    return rows


def summarize_files(samples: Sequence[Sample]) -> dict[str, dict[str, str]]:
    """Return a row for each pattern, with the size on the machine that has most."""
    last = {sample.machine: sample for sample in samples}
    return {
        f"`{pattern}`": {
            **find_peaks([(sample.t, sample.files[pattern]) for sample in samples], samples),
            "at the end": size(max(sample.files[pattern] for sample in last.values())),
        }
        for pattern in (samples[0].files if samples else ())
    }
