"""Warnings while there is time to act: a disk that fills, and security updates. Pure.

A warning makes no cluster unhealthy. ``node/observer/outlook.sh`` keeps the records that are judged here.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import pairwise

from tuchanka.base.advice import Advice, advise
from tuchanka.base.findings import Finding
from tuchanka.base.sizes import size
from tuchanka.cluster.state import ClusterState
from tuchanka.services.monitor import OUTLOOK_DIRECTORY
from tuchanka.topology.types import DAY_S, Cluster

OUTLOOK, SHOW_OUTLOOK = "outlook", f"date '+now %s'; cat {OUTLOOK_DIRECTORY}/disks {OUTLOOK_DIRECTORY}/updates"
"""The section of a report, and the command that prints it."""
HOUR_S, MOST_NAMES = 3600, 3
HORIZONS = {HOUR_S: 6 * HOUR_S, DAY_S: 4 * DAY_S, 7 * DAY_S: 28 * DAY_S}
"""A period of steady growth → how far that growth is extrapolated."""
PARTS = 4


def predict_full(samples: Sequence[tuple[int, int]], now: int) -> float | None:
    """Return the seconds until a disk is full, if that is soon; a sample is a time and the free space.

    The least free space must have fallen in each quarter of a period, and the slowest fall counts. So neither a
    single bulk load nor a backup that expires again is growth.
    """
    for period_s, horizon_s in HORIZONS.items():
        part_s = period_s // PARTS
        parts = [[free for time, free in samples if (now - time) // part_s == age] for age in range(PARTS)]
        if all(parts) and (fall := min(older - newer for newer, older in pairwise(map(min, parts)))) > 0:
            left_s = max(samples)[1] / fall * part_s
            if left_s < horizon_s:
                return left_s
    return None


def list_warnings(state: ClusterState, cluster: Cluster, outlooks: Mapping[str, str]) -> tuple[Finding, ...]:
    """Return the cluster's warnings of filling disks, pending security updates, and failed checks.

    ``outlooks`` maps a machine to its recorded text of free-space samples and pending packages.
    """
    warnings = [warning for machine, text in outlooks.items() for warning in judge_outlook(cluster, machine, text)]
    for instance in state.instances:
        for node in (copy.node for copy in instance.copies if copy.gauges.get("instance_checks_late")):
            says = "may have further problems, because a check has failed or timed out"
            advice = advise("check the node's load and storage, and {}", "tuchanka", "logs", node)
            warning = Finding("check-failed", says, *advice, alarms=("ChecksLate",), observer=node)
            warnings.append(warning.attribute_to_copy(instance.name, node))
    return tuple(warnings)


def judge_outlook(cluster: Cluster, machine: str, text: str) -> Iterator[Finding]:
    """Yield a machine's warnings of filling disks and security updates, by its own clock; skip damaged lines."""
    warn = partial(Finding, subject=machine, observer=machine)
    now, packages, disks = 0, [], defaultdict[str, list[tuple[int, int]]](list)
    for line in text.splitlines():
        match line.split(maxsplit=3):
            case ["now", time] if time.isdecimal():
                now = int(time)
            case ["disk", time, free, mount] if (time + free).isdecimal():
                disks[mount].append((int(time), int(free) << 20))
            case ["update", package]:
                packages.append(package)
            case ["updates-unknown"]:
                says = f"{machine} is not checked for security updates"
                hint = "refresh its package lists, and correct what the package manager reports"
                yield warn("check-failed", says, hint, alarms=("UpdatesPending",))
    for mount, samples in disks.items():
        if (left_s := predict_full(samples, now)) is not None:
            sampled_at, free_bytes = max(samples)
            left = f"{left_s / DAY_S:.0f} days" if left_s > 2 * DAY_S else f"{left_s / HOUR_S:.1f} h"
            says = f"{machine} has {size(free_bytes)} free on {mount}, which lasts {left} at the present growth"
            hint = "add disk space, or find out what grows"
            yield warn("disk-filling", says, hint, alarms=("DiskFilling",), observed_at=sampled_at)
    if packages:
        more = f" and {len(packages) - MOST_NAMES} more" if packages[MOST_NAMES:] else ""
        says = f"{machine} lacks security updates of {', '.join(packages[:MOST_NAMES])}{more}"
        yield warn("updates-pending", says, *_advise_update(cluster, machine), alarms=("UpdatesPending",))


def _advise_update(cluster: Cluster, machine: str) -> Advice:
    """Return the advice on how to update a machine's packages: a node or replica, or else the witness."""
    if any(member.name == machine for members in (cluster.nodes, cluster.replicas) for member in members):
        return advise("run {}", "tuchanka", "update", cluster.name)
    return advise(
        "run {} for the witness, or else its package manager", "tuchanka", "update", cluster.name, "--witness"
    )
