"""What the lab providers have in common: images, the lab's network, its BMCs, and taking all of it away."""

import shutil
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from tuchanka.base.errors import HostError
from tuchanka.base.waiting import together
from tuchanka.machines import programs
from tuchanka.machines.base import Bmc, Latency, Missing, Network, Traffic
from tuchanka.machines.providers import bridge, cgroups, host, images
from tuchanka.machines.providers.bmc import control as bmcs
from tuchanka.machines.providers.bmc.control import BmcSpec
from tuchanka.machines.providers.distance import ShapedTraffic
from tuchanka.machines.providers.paths import DATA, LabPaths
from tuchanka.machines.recipe import Recipe
from tuchanka.machines.systems.debian_image import added_packages, recipe, service_recipe
from tuchanka.services import registry
from tuchanka.topology.load import KEPT
from tuchanka.topology.types import Topology


class LabProvider:
    """The machines of one lab: those of the clusters are made from one base image, those beside them from another.

    ``missing`` is asked for the capabilities that this host can't give; ``adapt`` fits an image to the machines.
    """

    def __init__(
        self,
        folder: Path,
        topology: Topology,
        watchdog_s: float,
        missing: Callable[[], Missing],
        adapt: Callable[[Recipe], Recipe] = lambda recipe: recipe,
    ) -> None:
        self.paths = LabPaths(folder)
        self.topology = topology
        self.watchdog_s = watchdog_s
        self.missing = missing
        self.recipe = adapt(recipe(self._versions(), added_packages(topology)))
        self.service_recipe = adapt(service_recipe(registry.machine_packages(topology), DATA))
        self.bridge = ShapedTraffic(self.paths, topology, partial(self._enter, "router"))
        self.network: Network = self.bridge

    def _versions(self) -> tuple[int, ...]:
        """Return the versions of PostgreSQL in the image: those that the machines were made with."""
        kept = self.paths.image_versions
        return tuple(map(int, kept.read_text().split())) if kept.exists() else self.topology.versions

    @property
    def recipes(self) -> tuple[Recipe, ...]:
        """Those of the images that the lab needs."""
        return (self.recipe, *([self.service_recipe] if self.topology.services else []))

    async def make_image(self, note: Callable[[str], None]) -> None:
        """Build the base images that the lab needs, or check those that are there."""
        await together(*(images.ensure(one, note) for one in self.recipes))

    def image_of(self, name: str) -> Path:
        """Return the root file system of the image that a machine is made from."""
        serves = any(one.name == name for one in self.topology.services)
        return images.root_of(self.service_recipe if serves else self.recipe)

    async def prepare(self) -> None:
        """Make the lab's network namespace, and what has to run in it."""
        self.paths.run.mkdir(parents=True, exist_ok=True, mode=0o700)
        await bridge.make_network(self.paths.namespace, self.topology.network.subnet, self.topology.network.host)
        if subnet := self.topology.network.client_subnet:
            await bridge.make_client_network(self.paths.namespace, subnet, self.topology.network.find_gateway(subnet))
        if len(self.topology.subnets) > 1:
            await bridge.start_router(self.topology, self._enter("router"))
        if self.topology.network.has_distance:
            await self._set_sites_apart()
        await self.start_hypervisor()
        if addresses := bmcs.addresses(self.topology):
            await self._start_bmcs(addresses)

    async def start_hypervisor(self) -> None:
        """Start what has to run before any machine; the network is there."""

    async def _set_sites_apart(self) -> None:
        if why := host.missing().get(Latency) or host.missing().get(Traffic):
            hint = "remove network.round_trip_ms and network.bandwidth_mbit, or use another kernel"
            raise HostError(f"the lab's sites can't be set apart: {why}", hint=hint)
        await self.bridge.set_sites_apart()

    async def _start_bmcs(self, addresses: dict[str, str]) -> None:
        if why := self.missing().get(Bmc):
            raise HostError(
                f"the machines' BMCs can't be created: {why}", hint="run 'tuchanka doctor' for the remedy"
            )
        folder = self.paths.folder
        topology = str(folder / KEPT)
        spec = BmcSpec(str(folder), topology, self.watchdog_s, str(self.paths.bmcs), addresses)
        await bmcs.start(spec, self._enter("bmcs"), folder / "bmcs.log")

    def _enter(self, purpose: str) -> list[str]:
        """Return the beginning of a command that runs in the lab's network, and in a control group of the lab."""
        group = f"{self.paths.group}/{purpose}"
        cgroups.make(group)
        return cgroups.entering(group, ["nsenter", f"--net={self.paths.namespace_file}", "--"])

    def has_bmc(self, name: str) -> bool:
        """Say whether the machine has one."""
        return name in bmcs.addresses(self.topology)

    def inside(self, argv: Sequence[str]) -> list[str]:
        """Return the command that runs ``argv`` in the lab's network namespace and dies with its parent."""
        enter = ["nsenter", f"--net={self.paths.namespace_file}", "--"]
        return [*programs.WITH_PARENT, *enter, *argv]


def traces(folder: Path) -> tuple[str, ...]:
    """Return what the lab in the folder has on this host outside of it."""
    paths = LabPaths(folder)
    return (
        f"every process in the control group {paths.group}",
        f"the network namespace {paths.namespace}",
        str(paths.run),
    )


async def remove(paths: LabPaths) -> None:
    """Remove the network, control groups and machines of a lab whose processes have ended."""
    await bridge.remove_network(paths.namespace)
    await cgroups.remove(paths.group)
    for left in (paths.run, paths.folder / "machines"):
        if left.exists():
            shutil.rmtree(left)
