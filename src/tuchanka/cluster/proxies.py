"""Keeps planned work from the clients of an instance's proxies, by pausing PgBouncer.

Each proxy resumes its clients by itself: as soon as another node is the primary, or when the lease is not renewed.
A loop on the proxy renews the lease. That loop ends with this process, but outlasts its stalls.
"""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

from tuchanka.base.errors import DeadlineExceeded, MachineError, SwitchoverRefused
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Liveness, Node
from tuchanka.node.proxy.names import LEASE_S, ProxyNames
from tuchanka.topology.instance import Instance
from tuchanka.topology.network import Proxy

ANSWER_S = 3.0
FIRST_TRY_S, SECOND_TRY_S = 3.0, 15.0
"""The time for a proxy's first answer. Only a machine that is known to be alive gets the second try."""
RENEW_S = LEASE_S / 6
STALL_S = 15.0
"""The pause outlasts a stall of this process for at least so long, and for at most twice as long."""
BEGIN = 'systemctl is-active --quiet "$1"; systemctl stop "$2"; echo "$3" > "$4"'
NOT_RUNNING = (3, 4)
"""The statuses of ``systemctl is-active`` for a unit that is inactive or missing."""
# The output ends the loop as soon as its reader is gone.
RENEW = 'for _ in $(seq "$2"); do echo; touch --no-create "$1"; sleep "$3"; done'
# Without a lease the pause lasts until HAProxy has a primary, which is at once unless the primary has just restarted.
END = 'rm -f "$1"; while systemctl is-active --quiet "$2"; do sleep 0.05; done'
# PgBouncer's logins follow the pause, and would compete with the caller's next probes.
RESUMED = 'while [ -d "$1" ]; do echo; sleep 0.2; done; sleep 1'


@asynccontextmanager
async def pause_clients(deployment: Deployment, instance: Instance, primary: str) -> AsyncIterator[None]:
    """Run the block while no proxy sends a transaction to the node ``primary``; a lost proxy is left out.

    Raises:
        SwitchoverRefused: a running proxy did not pause in time; the clients go on, and the block is not run.
    """
    proxy, names = instance.proxy, ProxyNames(instance.name)
    if proxy is None or not proxy.is_pooled:
        yield
        return
    machines = [deployment.machine(name) for name in proxy.machines]
    states = await together(*(_create_lease(machine, names, primary) for machine in machines))
    running = [machine for machine, is_active in zip(machines, states, strict=True) if is_active]
    try:
        async with _renew_lease(running, names.lease):
            await _pause(running, instance, proxy)
            yield
    finally:
        await together(*(_ask(machine, "sh", "-c", END, "resume", names.lease, names.pause) for machine in running))


async def wait_for_resumed_clients(deployment: Deployment, instance: Instance, most_s: float) -> None:
    """Wait at most so long until the instance's proxies have resumed their clients, and have logged in again."""
    names = instance.proxy.machines if instance.proxy and instance.proxy.is_pooled else ()
    wait = ("sh", "-ec", RESUMED, "wait", ProxyNames(instance.name).pause_mark)
    await together(*(_ask(deployment.machine(name), *wait, seconds=most_s) for name in names))


async def _create_lease(machine: Node, names: ProxyNames, primary: str) -> bool:
    """Give a proxy the lease for a pause; return false if its machine is lost, or its PgBouncer is stopped.

    Raises:
        SwitchoverRefused: the machine is alive, and whether it has clients is unknown.
    """
    begin = ("sh", "-ec", BEGIN, "pause", names.pgbouncer, names.pause, primary, names.lease)
    for seconds in (FIRST_TRY_S, SECOND_TRY_S):
        with suppress(MachineError, DeadlineExceeded):
            status = (await machine.run(begin, timeout=seconds, check=False)).status
            if not status or status in NOT_RUNNING:
                return not status
        if not (isinstance(machine, Liveness) and await machine.is_alive()):
            return False
    what, hint = f"the proxy on {machine.name} is too slow, or failed", f"see 'tuchanka logs {machine.name}'"
    raise _make_refusal(names.instance, what, hint)


def _make_refusal(instance: str, reason: str, hint: str) -> SwitchoverRefused:
    what = f"the clients were not paused: {reason}"
    return SwitchoverRefused(what, where=instance, hint=hint, code="proxy-not-paused")


async def _pause(machines: list[Node], instance: Instance, proxy: Proxy) -> None:
    """Pause the instance's PgBouncer on all these machines, or raise ``SwitchoverRefused`` if one does not pause."""
    start, most_s = ("systemctl", "start", ProxyNames(instance.name).pause), proxy.pause_s + ANSWER_S
    began = time.monotonic()
    paused = await together(*(_ask(machine, *start, seconds=most_s) for machine in machines))
    took_s = time.monotonic() - began
    if took_s > most_s + ANSWER_S:  # the lease may have ended since the answers
        raise _make_refusal(instance.name, f"this command stalled for {took_s:.0f} s", "run the command again")
    for machine in (machine for machine, is_paused in zip(machines, paused, strict=True) if not is_paused):
        what = f"a transaction through {machine.name} outlasted {proxy.pause_s} s"
        hint = "end the long transaction, or raise proxy.pause_timeout; the clients were resumed"
        if took_s < proxy.pause_s:
            what, hint = f"PgBouncer on {machine.name} did not pause", f"see 'tuchanka logs {machine.name}'"
        raise _make_refusal(instance.name, what, hint)


@asynccontextmanager
async def _renew_lease(machines: list[Node], lease: str) -> AsyncIterator[None]:
    """Keep each machine's lease renewed during the block, by two loops there that overlap by ``STALL_S``."""
    renew = ("sh", "-ec", RENEW, "renew", lease, str(round(2 * STALL_S / RENEW_S)), str(RENEW_S))

    async def repeat(machine: Node, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        while True:
            if not await _ask(machine, *renew, seconds=3 * STALL_S):
                await asyncio.sleep(RENEW_S)

    renewals = [asyncio.create_task(repeat(machine, delay_s)) for machine in machines for delay_s in (0, STALL_S)]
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
