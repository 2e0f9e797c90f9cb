"""How late the watchdogs of servers reset them, and what the state folder records about that.

A watchdog's *reset factor* is the time from its last keepalive to the reset, divided by its timeout.

After a change of the driver, the kernel series, the board or the firmware, a node has the factor of an unmeasured
watchdog, or its old factor if that is higher.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Literal

from tuchanka.cluster.deployment.record import digest
from tuchanka.cluster.state_store.record import Record
from tuchanka.topology.machines import UNMEASURED_FACTOR
from tuchanka.topology.types import Topology

EXACT_IDENTITIES = frozenset({"Software Watchdog", "i6300ESB timer"})
"""softdog is a kernel timer. The i6300ESB counts twice, too, but its driver gives each stage half of the timeout.

Sources: Linux, drivers/watchdog/softdog.c and i6300esb.c; QEMU, hw/watchdog/wdt_i6300esb.c. iTCO_wdt halves the
timeout only for version 1 of the chip, and firmware decides for IPMI, WDAT and iLO.
"""
TOLERANCE_S = 0.15
"""A reset this much after a multiple of the timeout counts as that multiple: the rules have more slack."""
PROBE_S = 5
"""The timeout that is measured, unless the cluster's is shorter. A fixed delay weighs less on longer timeouts."""
LOAD_DRIVER = (
    "load the hardware watchdog's driver, also at boot; without hardware, 'modprobe softdog' gives a kernel timer, "
    "which does not reset a hung kernel or a paused virtual machine"
)

Basis = Literal["measured", "exact", "unmeasured", "outdated", "failed"]


@dataclass(frozen=True, slots=True)
class Device:
    """A server's /dev/watchdog. ``fingerprint`` changes with the hardware, the firmware and the driver.

    ``holders`` are the processes that have it open. ``runtime_setting`` is systemd's ``RuntimeWatchdogSec``, if that
    makes systemd open it now or at the next boot. ``shortest_s`` is the least timeout, if the driver tells it.
    """

    identity: str
    fingerprint: str
    holders: tuple[str, ...] = ()
    runtime_setting: str = ""
    shortest_s: int = 0


@dataclass(frozen=True, slots=True)
class Measurement:
    """A device with the timeout ``timeout_s`` reset its server after ``reset_s``; ``None`` if it did not."""

    identity: str
    fingerprint: str
    timeout_s: int
    reset_s: float | None
    date: str

    @property
    def summary(self) -> str:
        """The result, for people."""
        outcome = "no reset" if self.reset_s is None else f"reset after {self.reset_s:.1f} s"
        return f"{outcome} for a timeout of {self.timeout_s} s"

    @property
    def factor(self) -> float:
        """The time until the reset divided by the timeout, rounded up to a tenth; a default without a reset."""
        if self.reset_s is None:
            return UNMEASURED_FACTOR
        multiple = max(1, math.floor(self.reset_s / self.timeout_s))
        if self.reset_s <= multiple * self.timeout_s + TOLERANCE_S:
            return float(multiple)
        return math.ceil(round(10 * self.reset_s / self.timeout_s, 6)) / 10


def rate_device(device: Device, measurement: Measurement | None, timeout_s: int) -> tuple[float, Basis]:
    """Return a watchdog's factor (time until the reset ÷ timeout), and a word for the evidence behind it. Pure.

    ``measurement`` is outdated if it was of other hardware or of another timeout than ``timeout_s``. An outdated
    measurement of the same driver never shortens a timeout, but still counts if it was slow.
    """
    is_exact = device.identity in EXACT_IDENTITIES
    assumed = 1.0 if is_exact else UNMEASURED_FACTOR
    if measurement is None or measurement.identity != device.identity:
        return assumed, "exact" if is_exact else "unmeasured"
    if (measurement.fingerprint, measurement.timeout_s) != (device.fingerprint, timeout_s):
        factor = max(assumed, measurement.factor)
        return factor, "exact" if factor == 1 else "outdated"
    return measurement.factor, "failed" if measurement.reset_s is None else "measured"


@dataclass(frozen=True, slots=True)
class ResetFactors:
    """Node → its measurement; cluster → the factor that its timeouts were ``applied`` for.

    ``begun`` has the factors of each change that has not ended, by the hash of its topology's text.
    """

    measurements: Mapping[str, Measurement] = field(default_factory=dict)
    applied: Mapping[str, float] = field(default_factory=dict)
    begun: Mapping[str, Mapping[str, float]] = field(default_factory=dict)

    def factors_for(self, text: str) -> Mapping[str, float]:
        """Return cluster → watchdog reset factor of the change to this topology text, or else the applied ones."""
        return self.begun.get(digest(text), self.applied)


RECORD = Record("watchdogs.json", ResetFactors)


def read_record(folder: Path) -> ResetFactors:
    """Return what a state folder records about the watchdogs, or raise ``DeploymentError`` if that is damaged."""
    return RECORD.read(folder) or ResetFactors()


def record_measurement(folder: Path, node: str, measurement: Measurement) -> None:
    """Record a node's watchdog measurement; no timeout changes before the next ``apply``."""
    record = read_record(folder)
    _write(folder, replace(record, measurements={**record.measurements, node: measurement}))


def record_begun(folder: Path, text: str, topology: Topology) -> None:
    """Record how late the watchdogs are assumed to fire, before a change to the topology ``text`` touches a server.

    An interrupted change is resumed with the same factors (the time until a reset, divided by the timeout).
    """
    record = read_record(folder)
    _write(folder, replace(record, begun={**record.begun, digest(text): factors_of(topology)}))


def record_applied(folder: Path, factors: Mapping[str, float]) -> None:
    """Record that the servers have the timeouts for these watchdog reset factors, which are by cluster."""
    if (record := read_record(folder)).applied != factors:
        _write(folder, replace(record, applied=factors))


def forget_begun(folder: Path) -> None:
    """Delete the watchdog reset factors that were recorded for unfinished changes, once all have ended."""
    if (record := read_record(folder)).begun:
        _write(folder, replace(record, begun={}))


def factors_of(topology: Topology) -> dict[str, float]:
    """Return cluster → its watchdogs' reset factor: the time until a reset, divided by the timeout. Pure."""
    return {cluster.name: cluster.reset_factor for cluster in topology.clusters}


def with_factors(topology: Topology, factors: Mapping[str, float]) -> Topology:
    """Return the topology with these watchdog reset factors; a lab or an adopted one stays unchanged. Pure.

    A cluster without a factor has the timeouts for exact watchdogs.
    """
    if topology.adopted or not topology.environment.has_hardware:
        return topology
    clusters = (replace(cluster, reset_factor=factors.get(cluster.name, 1.0)) for cluster in topology.clusters)
    return replace(topology, clusters=tuple(clusters))


def _write(folder: Path, record: ResetFactors) -> None:
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    RECORD.write(folder, record)
