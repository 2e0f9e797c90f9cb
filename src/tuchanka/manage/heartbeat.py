"""Starts a process that records in the lab's network, and hands on its events: the parent's side of ``serve``."""

import asyncio
import contextlib
import pickle
import signal
import sys
import uuid
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace

from tuchanka.base.child_environment import make_environment
from tuchanka.base.errors import HostError
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.measure.events.history import from_json
from tuchanka.measure.events.kinds import Event
from tuchanka.measure.heartbeat.config import Config, InstanceConfig, Probe, ProxyVip, Reader
from tuchanka.postgres.proxy_access import find_own_endpoint
from tuchanka.services.heartbeat import PASSWORD
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import find_client_address
from tuchanka.topology.types import Cluster

STOP_S = 30.0
"""A recorder ends within a second, unless the host's disk stalls; its trial must not fail for that."""
LINE_BYTES = 1 << 20


@asynccontextmanager
async def running(
    deployment: Deployment,
    module: str,
    config: object,
    sink: Callable[[Event], None],
    *,
    what: str,
    end_s: float = STOP_S,
) -> AsyncIterator[asyncio.Task[None]]:
    """Run ``python -m MODULE`` in the deployment's network during the block, and pass its events to ``sink``.

    ``config`` is pickled to its stdin, and ``what`` names it in errors. The yielded task is done if the process ends
    by itself. At the block's end the process is told to stop, and killed after ``end_s`` seconds.

    Raises ``HostError`` if the process ends with an error.
    """
    process = await asyncio.create_subprocess_exec(
        *deployment.inside([sys.executable, "-m", module]),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        limit=LINE_BYTES,
        cwd="/",
        env=make_environment(),
        start_new_session=True,  # Linux shares the CPUs between sessions first; see ``raise_priority``
    )
    stdout = _stream(process.stdout)

    async def hand_on() -> None:
        async for line in stdout:
            sink(from_json(line.decode(), where=module))

    reading = asyncio.create_task(hand_on())
    try:
        with contextlib.suppress(ConnectionError):  # it has ended already: its status and words say why
            stdin = _stream(process.stdin)
            stdin.write(pickle.dumps(config))
            await stdin.drain()
        yield reading
    finally:
        status, complaint = await _stop(process, reading, end_s)
        if status != 0:
            # Whatever failed meanwhile failed because of this.
            raise HostError(f"{what} ended with status {status}: {complaint}")


async def _stop(process: asyncio.subprocess.Process, reading: asyncio.Task[None], end_s: float) -> tuple[int, str]:
    """Stop a child process, killing it after ``end_s``, and return its exit status and stderr.

    ``reading`` is the task that forwards its stdout; it is awaited, so that no event is lost.
    """
    # The end of its input ends it. A signal would not do: sending one asks first whether the process has ended, and
    # so can take its exit status away from asyncio, which then makes up another one (255).
    _stream(process.stdin).close()
    try:
        async with asyncio.timeout(end_s):
            await reading
            complaint = (await _stream(process.stderr).read()).decode().strip()
            return await process.wait(), complaint
    except TimeoutError:
        return -signal.SIGKILL, f"it did not stop within {end_s:g} s"
    finally:
        if process.returncode is None:
            process.kill()


def _stream[S](stream: S | None) -> S:
    """Return a stream that was asked for as a pipe, and so is there."""
    if stream is None:
        raise HostError("the recorder process has no pipe")
    return stream


# Runs the recorder in the lab's network and hands on its events.


def configure(
    deployment: Deployment,
    instances: Sequence[tuple[Cluster, Instance]],
    *,
    rate: float | None = None,
    duration_s: float | None = None,
) -> Config:
    """Return the configuration of the heartbeat (the test client) for these instances, with a new run ID.

    ``rate`` is in writes per second, by default the topology's. Without ``duration_s`` it runs until it is stopped.
    """
    password = deployment.secrets().services[PASSWORD]
    return Config(
        run=uuid.uuid4().hex,
        rate=rate or deployment.topology.heartbeat.rate,
        duration_s=duration_s,
        instances=tuple(
            InstanceConfig(
                name=instance.name,
                port=instance.port,
                database=instance.paths.heartbeat,
                user=instance.paths.heartbeat,
                password=password,
                primary=",".join(endpoint.addresses),
                attributes=endpoint.attributes,
                is_pooled=endpoint.is_pooled,
                is_forwarded=not deployment.topology.environment.owns_network,
                proxy_port=endpoint.port if endpoint.kind == "proxy" else 0,
                node_names=cluster.node_names,
                readers=tuple(Reader(vip.name, str(vip.address)) for vip in instance.standby_vips),
                probes=tuple(Probe(name, str(find_client_address(cluster.node(name)))) for name in instance.nodes),
                vip=instance.primary_vip.name if endpoint.kind == "vip" else "",
                proxy_vip=ProxyVip(vip.name, str(vip.address)) if vip else None,
            )
            for cluster, instance in instances
            for endpoint in [find_own_endpoint(deployment.topology, instance)]
            for vip in [instance.proxy_vip]
        ),
    )


@asynccontextmanager
async def recording(
    deployment: Deployment, config: Config, sink: Callable[[Event], None]
) -> AsyncIterator[asyncio.Task[None]]:
    """Run the heartbeat, a client that sends test writes and reads, during the block; ``sink`` gets its events.

    Where the servers can't be reached directly, their ports are forwarded by SSH; ``NoWay`` is raised if that fails.
    The yielded task is done if the client's process ends by itself.
    """
    async with AsyncExitStack() as ways:
        instances = []
        for instance in config.instances:
            cluster = deployment.topology.cluster_with_instance(instance.name)
            addresses = (
                *(() if instance.proxy_port else instance.hosts),
                *(reader.address for reader in instance.readers),
            )
            addresses += tuple(probe.address for probe in instance.probes)
            local_address, port = await ways.enter_async_context(deployment.way_to(cluster, addresses, instance.port))
            readers = tuple(replace(reader, address=local_address[reader.address]) for reader in instance.readers)
            probes = tuple(replace(probe, address=local_address[probe.address]) for probe in instance.probes)
            proxy_port = 0
            if instance.proxy_port:
                way = deployment.way_to(cluster, instance.hosts, instance.proxy_port)
                local_address, proxy_port = await ways.enter_async_context(way)
            primary = ",".join(local_address[host] for host in instance.hosts)
            instances.append(
                replace(instance, port=port, proxy_port=proxy_port, primary=primary, readers=readers, probes=probes)
            )
        reachable = replace(config, instances=tuple(instances))
        async with running(
            deployment, "tuchanka.measure.heartbeat", reachable, sink, what="the heartbeat's recorder"
        ) as process:
            yield process
