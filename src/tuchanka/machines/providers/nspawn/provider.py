"""The nspawn provider: a lab of systemd-nspawn machines on this host."""

import os
from pathlib import Path

from tuchanka.base.errors import Problem
from tuchanka.machines.base import DiskFaults, Missing, OwnClock, Panic
from tuchanka.machines.providers import cgroups, host, registry
from tuchanka.machines.providers.host import HostCheck, of_cgroups, of_inotify, of_kernel, read
from tuchanka.machines.providers.nspawn import disks, watchdog
from tuchanka.machines.providers.nspawn.machine import NspawnMachine, end_processes
from tuchanka.machines.providers.paths import LabPaths
from tuchanka.machines.providers.provider import LabProvider, remove, traces
from tuchanka.machines.providers.registry import Kind
from tuchanka.topology.types import Topology

NEVER: Missing = {
    Panic: "containers share the host's kernel",
    OwnClock: "containers share the host's clock",
    DiskFaults: "the host's kernel provides the containers' disks, so a single disk can't be made to fail",
}
"""On no host."""


def missing() -> Missing:
    """Return each capability that containers lack on this host → the reason."""
    return {**NEVER, **host.missing()}


def host_checks(state: Path) -> tuple[HostCheck, ...]:
    """Check the kernel's features, with trial mounts in the directory ``state``; only root gets all checks."""
    root_checks: list[HostCheck] = []
    if os.geteuid() == 0:
        root_checks = [
            of_kernel("namespaces", host.try_namespaces(), "the machines"),
            of_kernel("bridge and veth", host.try_links(), "the lab's networks", "-a bridge veth"),
            of_kernel("overlayfs", host.try_overlay(state), "snapshots of the machines", "overlay"),
            of_kernel("loop and ext4", host.try_loop(state), "the machines' disks", "-a loop ext4"),
        ]
    return (
        *root_checks,
        of_cgroups(read("/proc/self/mountinfo"), read("/sys/fs/cgroup/cgroup.controllers")),
        of_inotify(read("/proc/sys/fs/inotify/max_user_instances")),
        of_fuse(there=watchdog.FUSE.exists()),
    )


def of_fuse(*, there: bool) -> HostCheck:
    """Report whether /dev/fuse is ``there``, which emulates Patroni's watchdog; the check passes either way."""
    verdict = "there" if there else "missing: machines with Patroni have no watchdog ('modprobe fuse')"
    return HostCheck(str(watchdog.FUSE), ok=True, found=verdict, needed_for="the watchdog of machines with Patroni")


def findings(topology: Topology) -> tuple[Problem, ...]:
    """Return why containers can't run the topology: the image's limits, or a required watchdog without FUSE."""
    what = f"this host has no {watchdog.FUSE}, so its machines have no watchdog"
    hint = "run 'modprobe fuse', or set watchdog = 'automatic'"
    unwatched = (
        Problem(f"clusters.{cluster.name}.patroni.watchdog", what, hint)
        for cluster in topology.clusters
        if cluster.traits.sets_watchdog and cluster.patroni.watchdog == "required" and not watchdog.FUSE.exists()
    )
    return (*registry.image_findings(topology), *unwatched)


class NspawnProvider(LabProvider):
    """The machines of one lab."""

    def __init__(self, folder: Path, topology: Topology, watchdog_s: float) -> None:
        """Set up the provider of the lab with this state ``folder``; ``watchdog_s`` is the watchdogs' timeout."""
        super().__init__(folder, topology, watchdog_s, missing)

    async def tidy(self) -> None:
        """End the commands in machines that a killed process has left running."""
        for machine in self.topology.machines:
            await cgroups.kill_abandoned(f"{self.paths.group}/{machine.name}/exec")

    def machine(self, name: str) -> NspawnMachine:
        """Return the machine called ``name``; its stack may set the timeout of its watchdog by itself."""
        set_by_stack = self.topology.is_node(name) and self.topology.cluster_of(name).traits.sets_watchdog
        return NspawnMachine(
            self.paths,
            name,
            base=self.image_of(name),
            limits=self.topology.limits,
            watchdog_s=None if set_by_stack else self.watchdog_s,
            has_bmc=self.has_bmc(name),
            ports=self.bridge.wiring.get(name),
        )


async def destroy(folder: Path) -> None:
    """Kill the processes of the lab in the folder, then remove its network, control groups and machines."""
    paths = LabPaths(folder)
    await end_processes(paths.group, paths.folder / "machines")
    await disks.released(paths.folder / "machines")
    await remove(paths)


KIND = Kind(
    make=NspawnProvider,
    missing=missing,
    checks=host_checks,
    findings=findings,
    traces=traces,
    destroy=destroy,
    card=lambda _: "Name=host0",
    needs_root=True,
    # Containers share the host's clock, and the watchdog that sbd has there is a FIFO.
    sets_clock=False,
    sets_watchdog=False,
    pace=lambda _: 1.0,
)
