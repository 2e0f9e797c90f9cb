"""The steps that give a VIP another address, or remove it. ``ordering/addresses.py`` has their order."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import override

from tuchanka.base.errors import SwitchoverRefused
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.blueprint import with_topology
from tuchanka.cluster.proxy_drain import drain_proxies
from tuchanka.machines.base import Node
from tuchanka.manage.apply.acting import addresses
from tuchanka.manage.apply.acting.addresses import DRAIN_S, GAP_S, SWITCH_S
from tuchanka.manage.apply.acting.replicas import certify_replica
from tuchanka.manage.apply.planning.addresses import AddressChange, with_all_addresses
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.steps.base import ClusterStep, Context, Downtime, Step
from tuchanka.manage.install import renewal
from tuchanka.manage.install.renewal import Renewable
from tuchanka.topology.endpoint import list_proxy_ports, list_read_replicas
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology


def _widen_context(context: Context) -> Context:
    """Return the context in which files and certificates are made for both the old and the new addresses."""
    transition = context.transition
    topology = with_all_addresses(context.deployment.topology, transition.topologies)
    return replace(context, transition=replace(transition, deployment=with_topology(context.deployment, topology)))


class CertifyAllAddresses(ClusterStep):
    """Renews the machines' certificates, so that clients can verify a VIP's old address and its new address."""

    summary = "renew the certificates for the old and the new addresses"
    reads_user_files = True

    @override
    async def take(self, context: Context) -> None:
        """Generate and install certificates that name both addresses. The end of ``apply`` drops the old address."""
        deployment = _widen_context(context).deployment
        renewal.renew(deployment, Renewable.CERTIFICATES)
        await renewal.complete(deployment, context.transition.stable.topology.cluster(self.cluster), context.progress)
        cluster = deployment.topology.cluster(self.cluster)
        with_vip = (instance for instance in cluster.instances if instance.proxy_vip)
        behind_vip = {replica.name for instance in with_vip for replica in list_read_replicas(cluster, instance)}
        for name in sorted(behind_vip & context.plan.replicas.keys()):  # the plan leaves out a silent replica
            with context.progress.step("certify", name):
                await certify_replica(deployment, name)


@dataclass(frozen=True)
class WithAllAddresses(Step):
    """Takes another ``step`` with files that suit both the old and the new addresses."""

    step: Step

    @property
    @override
    def target(self) -> str:
        return self.step.target

    @override
    def summarize(self, topology: Topology) -> str:
        return f"{self.step.summarize(topology)}, for the old and the new addresses"

    @override
    def predict_downtime(self, plan: Plan, cluster: Cluster) -> Downtime | None:
        return self.step.predict_downtime(plan, cluster)

    @override
    async def take(self, context: Context) -> None:
        await self.step.take(_widen_context(context))


@dataclass(frozen=True)
class AddressStep(ClusterStep):
    """A step for the addresses that a cluster's clients lose."""

    changes: tuple[AddressChange, ...]

    @property
    def old_addresses(self) -> str:
        """The addresses that are given up, for the step's line in the plan."""
        return ", ".join(str(change.old) for change in self.changes)

    def find_servers(self, context: Context, change: AddressChange) -> tuple[Instance, list[Node]]:
        """Return the instance of an address, and those of its nodes that stay throughout the change."""
        instance = context.transition.stable.topology.cluster(self.cluster).instance(change.instance)
        return instance, [*map(context.deployment.machine, instance.nodes)]

    def list_nodes(self, context: Context) -> list[Node]:
        """Return those of the cluster's nodes that stay throughout the change."""
        return [*context.deployment.nodes(context.transition.stable.topology.cluster(self.cluster))]

    def list_ports(self, context: Context, change: AddressChange) -> Iterator[int]:
        """Yield the ports that clients can use at an address; the server listens on the proxies' VIP, too."""
        instance = self.find_servers(context, change)[0]
        yield instance.port
        if change.is_of_proxies and instance.proxy:
            yield from list_proxy_ports(context.deployment.topology, instance)
            yield from filter(None, [instance.proxy.read_port])

    async def serve_new_addresses(self, context: Context, seconds: float) -> None:
        """Serve each new address for ``seconds`` on the node that now has the old address."""
        for change in self.changes:
            if change.new:
                nodes = self.find_servers(context, change)[1]
                await addresses.serve_interim_address(nodes, change.old, change.new, seconds)

    async def refuse_old_addresses(self, context: Context, seconds: int) -> None:
        """For ``seconds``, have the cluster's nodes reset new connections to the old addresses, and to no others."""
        ports = [(change.old, port) for change in self.changes for port in self.list_ports(context, change)]
        await addresses.refuse_connections(self.list_nodes(context), ports, seconds)

    async def admit_connections(self, context: Context) -> None:
        """Have the cluster's nodes accept new connections to every address again."""
        await addresses.refuse_connections(self.list_nodes(context), (), 0)


class ServeNewAddresses(AddressStep):
    """Serves each new address beside its old address, until the stack has the new address."""

    @override
    def summarize(self, topology: Topology) -> str:
        return "serve " + ", ".join(f"{change.new} beside {change.old}" for change in self.changes if change.new)

    @override
    async def take(self, context: Context) -> None:
        """Put each new address on the node of the old address, for as long as the following steps can take."""
        with context.progress.step("new VIP", self.cluster):
            await self.admit_connections(context)  # an interrupted change may have refused the new addresses
            await self.serve_new_addresses(context, DRAIN_S + SWITCH_S)


class DrainOldAddresses(AddressStep):
    """Disconnects the clients of the old addresses, while the nodes can still tell them."""

    summary = "refuse new connections to {step.old_addresses}, and end the sessions there after their transactions"

    @override
    def list_pauses(self, cluster: Cluster) -> Iterable[str]:
        for change in self.changes:
            remedy = f"until they connect to {change.new}" if change.new else "until they use another endpoint"
            proxy = cluster.instance(change.instance).proxy
            seconds = proxy.pause_s if proxy and change.is_of_proxies else DRAIN_S
            yield f"clients of {change.old} are cut off {remedy} (open transactions get {seconds} s)"

    @override
    async def take(self, context: Context) -> None:
        with context.progress.step("drain", self.cluster):
            await self.refuse_old_addresses(context, DRAIN_S + SWITCH_S)
            try:
                for change in (change for change in self.changes if change.is_of_proxies):
                    await self._drain_proxy(context, change)
            except SwitchoverRefused:
                await self.admit_connections(context)
                raise
            servers = ((change.old, *self.find_servers(context, change)) for change in self.changes)
            await together(
                *(addresses.drain_address(node, instance, old) for old, instance, nodes in servers for node in nodes)
            )
            await self.refuse_old_addresses(context, SWITCH_S)  # no longer than the new addresses are served
            await self.serve_new_addresses(context, SWITCH_S)  # the VIP may have moved meanwhile

    async def _drain_proxy(self, context: Context, change: AddressChange) -> None:
        """Close the sessions of the proxy with an old address between transactions, or raise ``SwitchoverRefused``.

        PgBouncer can't close only the clients of one address. The VIP stays, since the stable topology lacks it.
        """
        instance, nodes = self.find_servers(context, change)
        for place in await addresses.locate_address(nodes, change.old):
            async with drain_proxies(context.transition.stable, place.node, [instance]):
                pass


class RemoveInterimAddresses(AddressStep):
    """Takes the proxies' new addresses off their nodes, so that the stack can start each on any node."""

    summary = "let the clients of the proxies' new address wait until the cluster has started it"

    @override
    def list_pauses(self, cluster: Cluster) -> Iterable[str]:
        return (f"clients of {change.new} wait some seconds" for change in self.changes if change.is_of_proxies)

    @override
    async def take(self, context: Context) -> None:
        """Remove the proxies' interim addresses without ending their sessions. The old addresses soon serve again."""
        nodes = self.list_nodes(context)
        vips = {change.new for change in self.changes if change.new and change.is_of_proxies}
        with context.progress.step("interim VIP", self.cluster):
            await self.refuse_old_addresses(context, GAP_S)
            await addresses.delay_packets(nodes, vips)
            for vip in vips:
                await addresses.remove_interim_address(nodes, vip)


class ReleaseOldAddresses(AddressStep):
    """Removes what is left of the old addresses, once the stack has been changed."""

    summary = "release {step.old_addresses}"

    @override
    async def take(self, context: Context) -> None:
        with context.progress.step("old VIP", self.cluster):
            for change in self.changes:
                instance, nodes = self.find_servers(context, change)
                if change.new:
                    await addresses.end_interim_address(nodes, change.new)
                await addresses.release_address(nodes, instance, change.old)
            await self.admit_connections(context)
            await addresses.delay_packets(self.list_nodes(context), ())
