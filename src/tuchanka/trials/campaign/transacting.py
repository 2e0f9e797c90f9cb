"""Keeps transactions at work beside the beats of a trial, and has them judged at its end."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from psycopg.conninfo import make_conninfo

from tuchanka.base.waiting import truth, wait_until
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.manage.heartbeat import running
from tuchanka.measure.transactions.beside import files
from tuchanka.measure.transactions.config import Config
from tuchanka.measure.transactions.work import Wanted
from tuchanka.postgres.proxy_access import find_own_endpoint
from tuchanka.services.heartbeat import PASSWORD
from tuchanka.topology.endpoint import list_nodes
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import find_client_address
from tuchanka.topology.types import Cluster
from tuchanka.trials.campaign.history import History

BEGIN_S = 60.0
JUDGE_S = 180.0
"""The last reads, and the verdict on as many transactions as a long trial has."""


@asynccontextmanager
async def transacting(
    deployment: Deployment,
    cluster: Cluster,
    instance: Instance,
    wanted: Wanted | None,
    trial: int,
    history: History,
    *,
    keeps_all: bool,
) -> AsyncIterator[None]:
    """Run the transaction workload ``wanted``, if any, during the block; its verdict then goes to ``history``.

    With ``keeps_all``, the trial guarantees every acknowledged commit, so the workload may lose none.
    """
    if wanted is None:
        yield
        return
    password = deployment.secrets().services[PASSWORD]

    def conninfo(address: object, port: int = instance.port, **more: str) -> str:
        return make_conninfo(
            host=str(address),
            port=port,
            dbname=instance.paths.heartbeat,
            user=instance.paths.heartbeat,
            password=password,
            connect_timeout=2,
            **more,
        )

    reads = tuple(conninfo(vip.address) for vip in instance.standby_vips)
    if not reads:  # as clients find a standby that has no address of its own
        nodes = [str(find_client_address(cluster.node(name))) for name in instance.nodes]
        reads = tuple(conninfo(",".join(order), target_session_attrs="standby") for order in (nodes, nodes[::-1]))
    path = history.folder / f"transactions-{trial}.jsonl"
    last = files(wanted, path)[-1]
    last.unlink(missing_ok=True)  # of this trial, when it was interrupted
    endpoint = find_own_endpoint(deployment.topology, instance)
    if endpoint.is_pooled:  # the workload's sessions keep their isolation level
        endpoint = list_nodes(deployment.topology, instance)
    primary = conninfo(",".join(endpoint.addresses), endpoint.port, target_session_attrs=endpoint.attributes)
    config = Config(primary, reads, wanted, path, trial, instance.name, keeps_all)
    async with running(
        deployment, "tuchanka.measure.transactions", config, history.add, what="the workload", end_s=JUDGE_S
    ) as process:
        await wait_until(truth(lambda: last.exists() or process.done()), deadline_s=BEGIN_S, what="the workload")
        yield
