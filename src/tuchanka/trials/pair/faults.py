"""The failovers of a pair, as clients meet them in production."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

from tuchanka.base.errors import DeadlineExceeded, UnknownName
from tuchanka.base.waiting import UNLIMITED_S, together, truth, wait_until
from tuchanka.trials.pair.aim import Aim, NotApplicable
from tuchanka.trials.pair.link import TERMINATED, Link
from tuchanka.trials.pair.proxy import can_drop_packets, drop_packets
from tuchanka.trials.pair.servers import ADMIN, Server, Servers
from tuchanka.trials.pair.strikes import Break
from tuchanka.trials.pair.wire import Moment, encode_fatal
from tuchanka.trials.pair.workspace import POLL_S

DOWNTIME_S = 1.0
STALL_S = 0.5
"""How long a silent primary's kernel still acknowledges, so that a busy client is caught waiting for a reply."""
LOSS_S = 1.0
"""``lose-commits`` stops the replication for at least this long, and until the application has committed a write."""
LISTENER_S = 2.0
"""How long a session with LISTEN may take to find out by a write that its server has become a standby."""
STRIKES = 12
"""Enough to exhaust a leaking pool of ten connections, which is a common default."""
WAITING = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
NO_DROPPING = (
    "This system still answers TCP keepalives on the silent connections, so only the client's own timeouts end a "
    "hang here; test keepalives and tcp_user_timeout on Linux."
)


@dataclass(frozen=True, slots=True)
class Timing:
    """How a failover is coordinated with the application.

    ``on_effect`` is called as soon as the application would meet the fault. ``commit-unanswered`` waits for a commit
    for ``commit_s``, or until the application ``has_ended``; it fails without a commit if it ``needs_commit``.
    ``lose-commits`` loses the commits of one second, and further commits while the application ``is_acting``;
    ``stale-reads`` lasts that long, too. With an ``aim``, a fault lasts until the application has met it.
    """

    downtime_s: float = DOWNTIME_S
    on_effect: Callable[[], None] = lambda: None
    has_ended: Callable[[], bool] = lambda: False
    is_acting: Callable[[], bool] = lambda: False
    commit_s: float = 60.0
    needs_commit: bool = True
    aim: Aim | None = None
    listener_s: float = LISTENER_S


@dataclass(frozen=True, slots=True)
class PairFault:
    """A fault, which ``exposes`` a kind of client.

    ``inject`` takes the primary out of service, and returns the time at which the clients' downtime began.
    Unless the fault ``fails_over``, ``inject`` is the whole fault, and the primary stays.
    ``break_link`` does the same to a single connection, by default in ``strikes`` rounds.
    """

    name: str
    effect: str
    exposes: str
    inject: Callable[[Servers, Timing], Awaitable[float]]
    loses_commits: bool = False
    fails_over: bool = True
    is_silent: bool = False
    break_link: Break | None = None
    strikes: int = STRIKES

    @property
    def caveat(self) -> str:
        """How the fault differs from the real fault on this system; usually empty."""
        return NO_DROPPING if self.is_silent and not can_drop_packets() else ""


async def fail_over(servers: Servers, standby: Server, fault: PairFault, timing: Timing) -> float:
    """Inject a fault, and promote the prepared standby after the downtime; return when the downtime began."""
    began = await fault.inject(servers, timing)
    if not fault.fails_over:
        return began
    is_writer = servers.traffic.commits > 0
    servers.note_fault()
    if timing.aim and servers.standby and servers.standby is not standby:
        await timing.aim.end_deaf_listeners(servers.standby.address, timing.listener_s)
        await timing.aim.wait_for_demoted(servers.standby.address, is_writer=is_writer)
    await asyncio.sleep(began + timing.downtime_s - time.monotonic())
    await servers.promote(standby)
    servers.lead_to_primary()
    return began


async def _reset_clients(servers: Servers) -> float:
    for proxy in servers.clients:
        await proxy.reset()
    return time.monotonic()


async def _crash(servers: Servers, timing: Timing) -> float:
    began = await _reset_clients(servers)
    timing.on_effect()
    await servers.stop_primary()  # the clients no longer see it, and an orderly stop loses nothing
    return began


async def _go_silent(servers: Servers, timing: Timing) -> float:
    began = time.monotonic()
    for proxy in servers.clients:
        proxy.stall()
    timing.on_effect()
    await asyncio.sleep(STALL_S)
    for proxy in servers.clients:
        await proxy.go_silent()
    await servers.stop_primary()
    return began


async def _switch_over(servers: Servers, timing: Timing) -> float:
    began = time.monotonic()
    for proxy in servers.clients:
        await proxy.refuse()
    await servers.stop_primary()
    timing.on_effect()
    return began


async def _demote(servers: Servers, timing: Timing) -> float:
    """Restart the primary as a standby. Its idle sessions continue there, as they do behind a pooler."""
    for proxy in servers.clients:
        await proxy.stop_accepting()
    links = [link for proxy in servers.clients for link in proxy.links if link.server is servers.primary.address]
    await together(*(link.detach() for link in links))
    demoted = await servers.demote()
    for link in links:
        await link.attach(demoted.address)
    for proxy in servers.clients:
        proxy.forward_to(demoted.address)
    timing.on_effect()
    return time.monotonic()  # however long the restart took, new connections reach the standby for the whole downtime


async def _delay_replay(servers: Servers, timing: Timing) -> float:
    await servers.replication.reset()
    servers.note_fault()
    began = time.monotonic()
    await _let_act(timing, timing.downtime_s)
    if timing.aim and servers.standby:
        await timing.aim.wait_for_stale_read(servers.standby.address)
    servers.lead_to_primary()
    await servers.prepare_standby()
    return began


async def _let_act(timing: Timing, least_s: float) -> None:
    timing.on_effect()
    await asyncio.sleep(least_s)
    has_acted = truth(lambda: not timing.is_acting())  # the caller's own code, which the caller's own limits end
    await wait_until(has_acted, deadline_s=UNLIMITED_S, interval_s=POLL_S, what="the end of the action")


async def _lose_commits(servers: Servers, timing: Timing) -> float:
    await servers.replication.reset()
    await (timing.aim.wait_for_commit(LOSS_S) if timing.aim else _let_act(timing, LOSS_S))
    began = await _reset_clients(servers)
    if timing.aim:
        timing.aim.release()
    await servers.stop_primary()
    return began


async def _leave_commit_unanswered(servers: Servers, timing: Timing) -> float:
    """Make commits wait for a synchronous standby that doesn't exist: they are durable and replicated by then."""
    primary, waiting = servers.primary, 0
    await _hold_commits(servers)
    timing.on_effect()

    async def has_commit_or_never_will() -> bool:
        nonlocal waiting
        has_ended = timing.has_ended()
        waiting = await primary.ask(f"{WAITING} AND usename <> '{ADMIN}'")
        return waiting > 0 or has_ended

    with suppress(DeadlineExceeded):
        await wait_until(has_commit_or_never_will, deadline_s=timing.commit_s, interval_s=5 * POLL_S, what="a commit")
    if timing.needs_commit and not waiting:
        await primary.configure("synchronous_standby_names", "")
        hint = "this fault needs a client that writes, with synchronous_commit = on"
        raise NotApplicable("the application committed no write, so no commit was left unanswered", hint=hint)
    await asyncio.sleep(STALL_S)  # the commits of the application's other connections arrive, too
    began = await _reset_clients(servers)
    await servers.stop_primary()
    return began


async def _hold_commits(servers: Servers) -> None:
    """Return when commits wait. The checkpointer enables that, some time after the other processes have reloaded."""
    primary = servers.primary
    await primary.configure("synchronous_standby_names", "absent")
    await primary.ask("CHECKPOINT", "CHECKPOINT")  # the second begins after the checkpointer has read its signals


async def _reset_link(link: Link, moment: Moment) -> None:
    if moment is Moment.IDLE:
        await link.end()
    else:
        link.reset()


async def _silence_link(link: Link, _: Moment) -> None:
    link.stall()
    drop_packets(link.client.socket)


async def _terminate_link(link: Link, moment: Moment) -> None:
    if moment is Moment.LOGIN:
        await link.end(encode_fatal("57P03", "the database system is shutting down"))
    else:
        await link.end(TERMINATED)


FAULTS = {
    fault.name: fault
    for fault in (
        PairFault(
            "crash", "Connections are reset. No commit is lost.", "doesn't reconnect", _crash, break_link=_reset_link
        ),
        PairFault(
            "silent",
            "Connections hang, as after a power loss.",
            "has no timeout",
            _go_silent,
            is_silent=True,
            break_link=_silence_link,
            strikes=1,  # each strike takes as long as the client's timeout
        ),
        PairFault(
            "read-only",
            "The primary becomes a standby, and keeps its connections.",
            "keeps a connection after SQLSTATE 25006",
            _demote,
        ),
        PairFault(
            "switchover",
            "The primary shuts down, and ends its sessions with SQLSTATE 57P01.",
            "gives up when a connection is ended or refused",
            _switch_over,
            break_link=_terminate_link,
        ),
        PairFault(
            "lose-commits",
            "A crash loses the acknowledged commits of the last second.",
            "relies on its latest commits, for example in a cache",
            _lose_commits,
            loses_commits=True,
        ),
        PairFault(
            "commit-unanswered",
            "A commit succeeds, but the connection is reset before the reply.",
            "repeats a write that isn't idempotent",
            _leave_commit_unanswered,
        ),
        PairFault(
            "stale-reads",
            "The standby lags behind. There is no failover.",
            "expects its own writes on a replica",
            _delay_replay,
            fails_over=False,
        ),
    )
}


def find_fault(name: str) -> PairFault:
    """Return a fault by its name."""
    if name not in FAULTS:
        raise UnknownName("fault", name, list(FAULTS))
    return FAULTS[name]
