"""Keeps planned work from the clients of an instance's proxies, by pausing PgBouncer.

Each proxy resumes its clients by itself: as soon as another node is the primary, or when the lease is not renewed.
"""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from tuchanka.base.errors import DeadlineExceeded, MachineError, SwitchoverRefused
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.node.proxy.names import LEASE_S, ProxyNames
from tuchanka.topology.instance import Instance
from tuchanka.topology.network import Proxy

ANSWER_S = 3.0
RENEW_S = LEASE_S / 6
BEGIN = 'systemctl is-active --quiet "$1"; systemctl stop "$2"; echo "$3" > "$4"'
# Without a lease the pause lasts until HAProxy has a primary, which is at once unless the primary has just restarted.
END = 'rm -f "$1"; while systemctl is-active --quiet "$2"; do sleep 0.05; done'


@asynccontextmanager
async def pause_clients(deployment: Deployment, instance: Instance, primary: str) -> AsyncIterator[None]:
    """Run the block while no proxy sends a transaction to the node ``primary``; a proxy that is down is left out.

    Raises:
        SwitchoverRefused: a transaction outlasted ``pause_timeout``; the clients go on, and the block is not run.
    """
    proxy, names = instance.proxy, ProxyNames(instance.name)
    if proxy is None or not proxy.is_pooled:
        yield
        return
    machines = [deployment.machine(name) for name in proxy.machines]
    begin = ("sh", "-ec", BEGIN, "pause", names.pgbouncer, names.pause, primary, names.lease)
    states = await together(*(_ask(machine, *begin) for machine in machines))
    running = [machine for machine, is_active in zip(machines, states, strict=True) if is_active]
    try:
        async with _renew_lease(running, "touch", "--no-create", names.lease):
            await _pause(running, instance, proxy)
            yield
    finally:
        await together(*(_ask(machine, "sh", "-c", END, "resume", names.lease, names.pause) for machine in running))


async def is_paused(deployment: Deployment, instance: Instance) -> bool:
    """Say whether the instance's PgBouncer is paused on any proxy machine, so that its clients wait."""
    names = instance.proxy.machines if instance.proxy and instance.proxy.is_pooled else ()
    has_mark = ("test", "-d", ProxyNames(instance.name).pause_mark)
    return any(await together(*(_ask(deployment.machine(name), *has_mark) for name in names)))


async def _pause(machines: list[Node], instance: Instance, proxy: Proxy) -> None:
    """Pause the instance's PgBouncer on all these machines, or raise ``SwitchoverRefused`` if one does not pause."""
    start, most_s = ("systemctl", "start", ProxyNames(instance.name).pause), proxy.pause_s + ANSWER_S
    began = time.monotonic()
    paused = await together(*(_ask(machine, *start, seconds=most_s) for machine in machines))
    for machine in (machine for machine, is_paused in zip(machines, paused, strict=True) if not is_paused):
        what = f"the clients were not paused: a transaction through {machine.name} outlasted {proxy.pause_s} s"
        hint = "end the long transaction, or raise proxy.pause_timeout; the clients were resumed"
        if time.monotonic() - began < proxy.pause_s:
            what, hint = f"PgBouncer on {machine.name} did not pause", f"see 'tuchanka logs {machine.name}'"
        raise SwitchoverRefused(what, where=instance.name, hint=hint, code="proxy-not-paused")


@asynccontextmanager
async def _renew_lease(machines: list[Node], *argv: str) -> AsyncIterator[None]:
    """Repeat ``argv`` on each machine during the block; it renews the lease without which PgBouncer resumes."""

    async def repeat(machine: Node) -> None:
        while True:
            await _ask(machine, *argv)
            await asyncio.sleep(RENEW_S)

    renewals = [asyncio.create_task(repeat(machine)) for machine in machines]
    try:
        yield
    finally:
        for renewal in renewals:
            renewal.cancel()
        await asyncio.gather(*renewals, return_exceptions=True)


async def _ask(machine: Node, *argv: str, seconds: float = ANSWER_S) -> bool:
    """Run a command on a proxy's machine, and say whether it succeeded; false if it is unreachable or too slow.

    Nothing is raised, because a paused PgBouncer that can't be reached resumes by itself.
    """
    with suppress(MachineError, DeadlineExceeded):
        return not (await machine.run(argv, timeout=seconds, check=False)).status
    return False
