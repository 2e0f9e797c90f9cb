"""Drains a machine's proxies before planned work stops them, so that no transaction is broken.

The machine closes PgBouncer's clients itself (``node/proxy/drain.py``). HAProxy can't see transactions, so the
servers end its other sessions, each while it is idle.
"""

import shlex
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, MachineError, SwitchoverRefused
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.unattended import run_to_its_end
from tuchanka.node.postgres.psql import NOT_CONNECTED, psql
from tuchanka.node.proxy.names import ProxyNames
from tuchanka.services.proxy.service import render_control
from tuchanka.topology.instance import Instance

SLACK_S = 30
SESSIONS = "pg_stat_activity where host(client_addr) || ':' || client_port = any('{{{}}}')"
COUNT_LONG = "select count(*) from {} and xact_start < now() - interval '1 s';\n"
CLOSE_IDLE = """\
select count(*) filter (where case
    when xact_start is null and backend_start < now() - interval '0.5 s' then not pg_terminate_backend(pid)
    else true end) from {};
"""
"""Counts the remaining sessions. One that has just logged in is about to begin a transaction."""


@asynccontextmanager
async def drain_proxies(deployment: Deployment, machine: str, instances: Sequence[Instance]) -> AsyncIterator[None]:
    """Run the block after the machine's proxies for these instances have lost their clients, and their VIPs.

    The proxies admit new clients after the block, or after a few seconds, whichever comes first.

    Raises:
        SwitchoverRefused: a transaction outlasted ``pause_timeout``, or no other proxy works; the proxies serve on,
            and the block is not run.
    """
    await wait_for_long_transactions(deployment, machine, instances)
    try:
        for instance in instances:
            await _wait_or_refuse(machine, instance, partial(_drain_once, deployment, machine, instance))
            if instance.proxy_vip:
                await _release_vip(deployment, machine, instance)
        yield
    finally:
        for instance in instances:
            with suppress(CommandFailed, MachineError, DeadlineExceeded):  # the kernel admits them soon in any case
                await _control(deployment, machine, instance, "admit")


async def wait_for_long_transactions(deployment: Deployment, machine: str, instances: Sequence[Instance]) -> None:
    """Wait until no transaction through the machine's proxies for these instances is older than a second.

    No client notices this wait. ``SwitchoverRefused`` is raised after ``pause_timeout``.
    """
    for instance in instances:
        await _wait_or_refuse(machine, instance, partial(_has_no_sessions, deployment, machine, instance, COUNT_LONG))


def parse_sessions(sockets: str) -> dict[str, list[str]]:
    """Return server address → the ADDRESS:PORT of each of HAProxy's connections to it, from ``ss -Htnp``. Pure."""
    sessions = defaultdict(list)
    for line in sockets.splitlines():
        if '"haproxy"' in line:
            local, peer = line.split()[2:4]
            sessions[peer.rpartition(":")[0]].append(local)
    return dict(sessions)


async def _wait_or_refuse(machine: str, instance: Instance, is_done: Callable[[], Awaitable[bool]]) -> None:
    """Wait for the end of transactions through a proxy for the instance's ``pause_timeout``, or refuse the work."""
    seconds = instance.proxy.pause_s if instance.proxy else 0
    try:
        await wait_until(is_done, deadline_s=seconds, interval_s=0.05, what="the end of the transactions")
    except (DeadlineExceeded, CommandFailed) as error:
        what = f"the proxy on {machine} was not drained: {error.what}"
        hint = "end the long transaction, or raise proxy.pause_timeout; the proxy serves on"
        raise SwitchoverRefused(what, where=instance.name, hint=hint, code="proxy-not-drained") from error


async def _drain_once(deployment: Deployment, machine: str, instance: Instance) -> bool:
    """Hold back a proxy's new clients, close those that are between transactions, and say whether none was left."""
    await _control(deployment, machine, instance, "drain")
    return await _has_no_sessions(deployment, machine, instance, CLOSE_IDLE)


async def _release_vip(deployment: Deployment, machine: str, instance: Instance) -> None:
    """Move the proxies' VIP to another node if the machine has it, or raise ``SwitchoverRefused``."""
    try:
        await _control(deployment, machine, instance, "release")
    except CommandFailed as error:
        what = f"the proxies' VIP has stayed on {machine}: {error.what}"
        hint = "repair the other proxy, which 'tuchanka status' names, then repeat the command"
        raise SwitchoverRefused(what, where=instance.name, hint=hint, code="proxy-not-drained") from error


async def _has_no_sessions(deployment: Deployment, machine: str, instance: Instance, query: str) -> bool:
    """Say whether a ``query`` counts 0 among the sessions through the machine's HAProxy, on each server."""
    cluster = deployment.topology.cluster_with_instance(instance.name)
    listing = ["ss", "-Htnp", "state", "established", "dport", "=", f":{instance.port}"]
    sessions = parse_sessions((await deployment.machine(machine).run(listing)).stdout)

    async def count(server: str, sources: Sequence[str]) -> int:
        sql = query.format(SESSIONS.format(",".join(sources)))
        done = await psql(
            deployment.machine(server), instance.port, sql, programs=instance.paths.programs, check=False
        )
        if done.status not in {0, NOT_CONNECTED}:  # a server that has stopped has no sessions
            raise CommandFailed(server, "psql", done.status, done.stderr)
        return 0 if done.status else int(done.stdout.split()[-1])

    servers = {str(node.address): node.name for node in cluster.nodes}
    servers |= {str(replica.address): replica.name for replica in cluster.replicas}
    used = sessions.keys() & servers.keys()
    return not any(await together(*(count(servers[address], sessions[address]) for address in used)))


async def _control(deployment: Deployment, machine: str, instance: Instance, verb: str) -> None:
    """Run a verb of the proxy's program to its end, unless the proxy is stopped."""
    is_running = shlex.join(["systemctl", "is-active", "--quiet", ProxyNames(instance.name).haproxy])
    script = f"! {is_running} || {render_control(deployment.topology, instance, verb)}\n"
    seconds = SLACK_S + (instance.proxy.pause_s if instance.proxy else 0)
    await run_to_its_end(deployment.machine(machine), verb, script, (), seconds)
