"""Keeps a load on the instance of a trial, checks afterwards what is there of it, and removes it."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass

from tuchanka.cluster.contract.stack import primary_of, stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.manage.heartbeat import running
from tuchanka.manage.operations.outage import query_ranges
from tuchanka.measure.events.habits import HabitsChosen
from tuchanka.measure.events.kinds import Event, LoadCounted
from tuchanka.measure.load import schema
from tuchanka.measure.load.config import Config, Load
from tuchanka.measure.load.habits import HABITS, Conditions, Mix, choose_table_bytes, explain_left_out
from tuchanka.node.postgres.psql import psql
from tuchanka.postgres.proxy_access import find_own_endpoint
from tuchanka.services.heartbeat import PASSWORD
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster
from tuchanka.trials.campaign.evidence import ask_primary
from tuchanka.trials.campaign.habit_servers import LoadSite, Publisher, Server, refuse_taken_names, remove_load
from tuchanka.trials.campaign.habits import HabitRunner
from tuchanka.trials.faults.marks import has_mark, mark, unmark

# What the throughput during the fault is compared with.
BEFORE_S = 5.0
MARK = "load"
FIRST_PUBLISHER_PORT = 25432
SETTINGS = """
select current_setting('max_prepared_transactions'), current_setting('wal_level'),
       pg_size_bytes(current_setting('shared_buffers'));
"""


@dataclass(frozen=True, slots=True)
class TrialHabits:
    """The mix of a trial, whether the trial promises every commit, and whether its fault is an online upgrade."""

    mix: Mix
    keeps_commits: bool
    is_upgraded: bool


@dataclass(frozen=True, slots=True)
class HabitSwitch:
    """Starts and stops the habits of a trial, if the trial has any. They run for ``lead_s`` before the fault."""

    progress: Progress
    runner: HabitRunner | None = None
    lead_s: float = 0.0

    async def start(self) -> None:
        """Start the trial's background SQL workloads (habits), if any, and let them run until the fault is due."""
        if self.runner:
            with self.progress.step("habits", f"{len(self.runner.habits)} for {self.lead_s:.0f} s"):
                await self.runner.start()
                await asyncio.sleep(self.lead_s)
                await self.runner.wait_for_backlog()

    async def stop(self) -> None:
        """Stop the trial's background SQL workloads (habits), if any; safe to repeat."""
        if self.runner:
            await self.runner.stop()


def find_site(deployment: Deployment, cluster: Cluster, instance: Instance) -> LoadSite:
    """Return the servers, role and directory that an instance's test load may use.

    If the cluster has a witness, a logical replication publisher can run there, on a port for this cluster.
    """
    topology, paths, publisher = deployment.topology, instance.paths, None
    if cluster.witness and topology.witness:
        port = FIRST_PUBLISHER_PORT + topology.clusters.index(cluster)
        directory = f"/var/tmp/tuchanka-publisher-{instance.name}"  # noqa: S108 - on a lab's own machine
        server = Server(deployment.machine(topology.witness.name), port, paths.programs, directory)
        clients = tuple(str(node.address) for node in cluster.nodes)
        publisher = Publisher(server, str(topology.witness.address), clients)
    return LoadSite(
        instance.name,
        {node: Server(deployment.machine(node), instance.port, paths.programs) for node in instance.nodes},
        paths.heartbeat,
        f"/srv/tuchanka-habits-{instance.name}",
        publisher,
        has_archive=topology.archive is not None and bool(instance.archive),
        has_failover_slots=instance.failover_slots,
        replicas=[deployment.machine(replica.name) for replica in cluster.replicas],
    )


async def remove_leftovers(deployment: Deployment, cluster: Cluster) -> None:
    """Drop the test load's objects that failed or killed trials have left, on each instance that has a primary."""
    for instance in cluster.instances:
        if has_mark(deployment, MARK, instance.name) and (
            primary := primary_of(await stack_of(cluster).read_roles(deployment, cluster, instance))
        ):
            await remove_load(find_site(deployment, cluster, instance), primary)
            unmark(deployment, MARK, instance.name)


@asynccontextmanager
async def loaded(
    deployment: Deployment,
    cluster: Cluster,
    instance: Instance,
    load: Load | None,
    trial: int,
    add: Callable[[Event], None],
    progress: Progress,
    habits: TrialHabits | None = None,
) -> AsyncIterator[HabitSwitch]:
    """Run a background ``load`` on the instance during the block, then count its commits and remove its data.

    ``None`` runs nothing. The block gets a switch to start ``habits``: further SQL workloads, whose invariants are
    checked afterwards. Result events go to ``add``. If the block fails, the data stays until ``remove_leftovers``.
    """
    runner: HabitRunner | None = None
    if load is None:
        yield HabitSwitch(progress)
        return
    site, endpoint = find_site(deployment, cluster, instance), find_own_endpoint(deployment.topology, instance)
    config = Config(
        load,
        instance.name,
        ",".join(endpoint.addresses),
        endpoint.port,
        site.owner,
        deployment.secrets().services[PASSWORD],
        attributes=endpoint.attributes,
        is_pooled=endpoint.is_pooled,
    )

    async def make(primary: str) -> str:
        await refuse_taken_names(site, primary)
        mark(deployment, MARK, instance.name)
        await remove_load(site, primary)
        await psql(deployment.machine(primary), instance.port, schema.create(load, site.owner))
        await psql(deployment.machine(primary), instance.port, schema.tables(site.owner), database=schema.DATABASE)
        return primary

    async def count(primary: str) -> LoadCounted:
        machine = deployment.machine(primary)
        there = (await psql(machine, instance.port, schema.IS_THERE)).stdout.strip()
        ranges = await query_ranges(machine, instance.port, schema.FOUND, schema.DATABASE) if there else []
        return LoadCounted(time.monotonic(), trial, instance.name, primary, ranges)

    async def remove(primary: str) -> None:
        await remove_load(site, primary)
        unmark(deployment, MARK, instance.name)

    async with AsyncExitStack() as stack:
        with progress.step("load", instance.name):
            primary = await ask_primary(deployment, cluster, instance, make, what="for the load's database")
            if habits:
                chosen = await _choose_habits(deployment, site, primary, load, habits, trial)
                add(chosen)
                runner = HabitRunner(site, [HABITS[name] for name in chosen.habits], chosen.table_bytes)
                stack.push_async_callback(runner.close)
                await runner.set_up(primary)
                await runner.start_consumers()
        async with running(deployment, "tuchanka.measure.load", config, add, what="the load"):
            if not habits:  # the habits' own time before the fault is at least as long
                with progress.step("load", f"{load.rate} a second"):
                    await asyncio.sleep(BEFORE_S)
            switch = HabitSwitch(progress, runner, habits.mix.lead_s if habits else 0.0)
            yield switch
            await switch.stop()
        counted = await ask_primary(deployment, cluster, instance, count, what="to count the load's commits on")
        add(counted)
        if runner:
            with progress.step("invariants", instance.name):
                for event in await runner.check(counted.node, trial):
                    add(event)
        await ask_primary(deployment, cluster, instance, remove, what="to remove the load on")


async def _choose_habits(
    deployment: Deployment, site: LoadSite, primary: str, load: Load, habits: TrialHabits, trial: int
) -> HabitsChosen:
    """Return the event that says which of the drawn habits (background SQL workloads) this instance can run.

    It has the invariant that each must keep, why the others are left out, and the size of their tables.
    """
    ((prepared, wal_level, buffer_bytes),) = await site.servers[primary].ask(SETTINGS)
    conditions = Conditions(
        int(prepared),
        wal_level,
        has_standby=len(site.servers) > 1,
        has_archive=site.has_archive,
        has_publisher=site.publisher is not None,
        keeps_commits=habits.keeps_commits,
        is_upgraded=habits.is_upgraded,
    )
    reasons = {name: explain_left_out(HABITS[name], conditions) for name in habits.mix.names}
    return HabitsChosen(
        time.monotonic(),
        trial,
        site.instance,
        {name: HABITS[name].invariant for name, reason in reasons.items() if not reason},
        {name: reason for name, reason in reasons.items() if reason},
        choose_table_bytes(load.table_bytes, int(buffer_bytes), deployment.topology.limits.data_disk_bytes),
        round(habits.mix.lead_s, 1),
    )
