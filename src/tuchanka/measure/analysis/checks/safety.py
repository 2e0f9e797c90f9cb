"""Whether harm was done to the data of any instance of the cluster, or to a node. Pure; a function is one check."""

import re
from collections import defaultdict
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from itertools import pairwise

from tuchanka.measure.analysis.checks import Judgement, judged
from tuchanka.measure.analysis.checks.audit import NOT_INSPECTED
from tuchanka.measure.analysis.commits import Commits, commits, has, load_commits
from tuchanka.measure.analysis.outages import went_back
from tuchanka.measure.analysis.roles import MOVE_S, dual_primary_s, handovers, measure_leads, shared_s
from tuchanka.measure.analysis.transactions.story import verdict_lines
from tuchanka.measure.analysis.trial_record import TrialRecord, Watched
from tuchanka.measure.events.journal import Fencing
from tuchanka.measure.events.kinds import (
    Audited,
    CancellingWritesCounted,
    ChangesCaptured,
    CommitsCounted,
    DatabaseMoved,
    MachineStopped,
    PinnedWritesCounted,
    Read,
)
from tuchanka.measure.ranges import numbers_in

# The server's own words, not what it says to clients who come too late.
SERVER_ENDS = re.compile(r"LOG: +(shutting down|database system is shut down)$")


def one_primary(trial: TrialRecord) -> Judgement:
    """Check that no two nodes accepted writes at once."""
    harm, unknown = [], []
    for one in trial.watched:
        dual = dual_primary_s(one.probes)
        if dual is None:
            unknown.append(f"the roles in {one.instance} were not probed, so two primaries would have gone unnoticed")
        elif dual > 0:
            harm.append(f"two nodes accepted writes to {one.instance} at once for {dual:.3f} s")
    return judged(harm, unknown)


def margin(trial: TrialRecord) -> Judgement:
    """Check that wherever the role moved, the old primary had ended before the new one began."""
    harm, unknown, seen = [], [], []
    for one in trial.watched:
        if not one.probes or trial.injected is None:
            unknown.append(f"the roles in {one.instance} were not probed")
        found = handovers(one.probes, trial.stops, trial.injected or 0.0)
        if any(over.least_s is None for over in found):
            found = handovers(one.probes, (*trial.stops, *_server_ends(trial, one.instance)), trial.injected or 0.0)
        for over in found:
            words = f"{one.instance} from {over.old} to {over.new}"
            if over.margin_s < 0:
                harm.append(f"{words}: they overlapped by {-over.margin_s:.3f} s")
            elif over.least_s is None:
                unknown.append(f"{words}: {over.old} stopped responding, and the time of its shutdown is unknown")
            else:
                seen.append(f"{words}: {over.margin_s:.2f} s")
    return judged(harm, unknown, "; ".join(seen) or "the role did not move")


def _server_ends(trial: TrialRecord, instance: str) -> Iterator[MachineStopped]:
    """Yield when a server ended by its own words: an unreachable node may have stopped it in time.

    When it begins to shut down no client is left; standbys that are cut off may keep it from its end for a while.
    """
    # Of a history the fault's name alone tells that the server was frozen until it was healed.
    frozen = (trial.injected, trial.healed) if trial.started.fault == "freeze-postgres" else (None, None)
    for line in trial.journal:
        if line.unit == f"postgres-{instance}" and SERVER_ENDS.search(line.message):
            yield MachineStopped(line.t, line.node, "its server's end", *frozen)


def vips(trial: TrialRecord) -> Judgement:
    """Check that no VIP was on two nodes for longer than a request takes."""
    harm, unknown = [], []
    for one in trial.watched:
        if not any(holder.nodes for holder in one.holders):
            unknown.append(f"the VIPs of {one.instance} were not probed")
        shared = shared_s(one.holders)
        harm += [f"{vip} was on two nodes for {s:.2f} s" for vip, s in shared.items() if s > MOVE_S]
    return judged(harm, unknown)


def commits_kept(trial: TrialRecord) -> Judgement:
    """Check that no acknowledged commit of the trial's instance was lost."""
    harm, unknown = [], []
    for of, found in _counts(trial.own):
        if found is None:
            unknown.append(f"the commits of {of} were never counted: the loss is unknown")
        elif found.lost:
            harm.append(f"{len(found.lost)} acknowledged commits of {of} were lost")
    return judged(harm, unknown)


def one_history(trial: TrialRecord) -> Judgement:
    """Check that the final primary has every commit that the old primary acknowledged at its own address."""
    counts = trial.select(PinnedWritesCounted)
    if not any(count.acknowledged for count in counts):
        return judged([], ["no write at the old primary's own address was acknowledged and counted"])
    harm = [
        f"{count.node} acknowledged {count.lost} commits at its own address that the final primary lacks"
        for count in counts
        if count.lost
    ]
    seen = "; ".join(f"{count.acknowledged} commits at the address of {count.node}" for count in counts)
    return judged(harm, [], seen)


def check_changes(trial: TrialRecord) -> Judgement:
    """Check that the consumer of a failover slot has received exactly the beats that the final primary has."""
    captures, counts = trial.select(ChangesCaptured), trial.select(CommitsCounted)
    if not captures or not counts or counts[-1].t < captures[-1].t:
        return judged([], ["the consumer's rows were not compared with the primary's"])
    captured, counted = captures[-1], counts[-1]
    received, kept = numbers_in(captured.ranges), numbers_in(counted.ranges)
    harm = [f"the consumer failed: {captured.problem}"] if captured.problem else []
    if missed := [number for number in kept - received if number <= counted.up_to]:
        harm.append(f"the consumer missed {len(missed)} rows")
    if lost := received - kept:
        harm.append(f"the consumer received {len(lost)} rows that the final primary lacks")
    return judged(harm, [], f"{len(received)} rows received")


def check_retries(trial: TrialRecord) -> Judgement:
    """Check that the final primary has every row that the cancelling client saw succeed without a warning."""
    counts = trial.select(CancellingWritesCounted)
    if not any(count.acknowledged for count in counts):
        return judged([], ["no write of the cancelling client was acknowledged and counted"])
    count = counts[-1]
    harm = [f"{count.lost} acknowledged commits of the cancelling client were lost"] if count.lost else []
    return judged(harm, [], f"{count.acknowledged} commits acknowledged, {count.cancelled} cancelled and retried")


def _counts(one: Watched) -> Iterator[tuple[str, Commits | None]]:
    """Yield whose commits were counted, and what was found: of the heartbeat, and of the load if there is one."""
    yield one.instance, commits(one)
    if one.load:
        yield f"the load on {one.instance}", load_commits(one)


def kept_in_place(trial: TrialRecord) -> Judgement:
    """Check that no acknowledged commit was lost where the role of primary did not move."""
    harm, unknown = [], []
    for one in trial.watched:
        for of, found in _counts(one):
            if found is None:
                unknown.append(f"the commits of {of} were never counted: the loss is unknown")
            elif found.lost and not handovers(one.probes, trial.stops, trial.injected or 0.0):
                harm.append(
                    f"{len(found.lost)} acknowledged commits of {of} were lost although the primary did not change"
                )
    return judged(harm, unknown)


def refused_is_gone(trial: TrialRecord) -> Judgement:
    """Check that what was refused isn't there."""
    harm, unknown = [], []
    for of, found in (count for one in trial.watched for count in _counts(one)):
        if found is None:
            unknown.append(f"the commits of {of} were never counted: the loss is unknown")
        elif found.refused_found:
            harm.append(f"{len(found.refused_found)} refused commits of {of} were found in the database")
    return judged(harm, unknown)


def most_advanced(trial: TrialRecord) -> Judgement:
    """Check that the standby that was promoted had as much of the log as every other standby that could be asked."""
    harm, unknown = [], []
    for one in trial.watched:
        if not one.probes or trial.injected is None:
            unknown.append(f"the WAL positions of the standbys of {one.instance} were not probed")
        for over in handovers(one.probes, trial.stops, trial.injected or 0.0):
            leads = measure_leads(one, over, trial.hit)
            if leads is None:
                unknown.append(f"{over.new} was not asked for its WAL position before it was promoted")
            harm += [
                f"{over.new} was promoted although {node} had {more} more bytes of {one.instance}'s WAL"
                for node, more in (leads or {}).items()
            ]
    return judged(harm, unknown)


# What readers saw.


def reads_stay(trial: TrialRecord) -> Judgement:
    """Check that the rows that the readers of the trial's instance saw were there at the end, acknowledged or not."""
    own = trial.own
    if not own.counted:
        return judged(
            [],
            [
                (
                    f"the commits of {own.instance} were never counted, "
                    "so it is unknown whether rows that were read still exist"
                )
            ],
        )
    if not any(one.ok for one in own.reads):
        return judged([], [f"nothing of {own.instance} was read"])
    count = own.counted[-1]
    gone: dict[str, set[int]] = defaultdict(set)
    for one in own.reads:
        # What was read after the count, or written after its last number, it says nothing about. 0 is no row.
        if one.ok and one.t <= count.t and 0 < one.seq <= count.up_to and not has(count, one.seq):
            gone[one.vip].add(one.seq)
    return judged(
        f"{len(seqs)} rows that were read through {vip} are gone (the first is {min(seqs)})"
        for vip, seqs in sorted(gone.items())
    )


def reads_in_order(trial: TrialRecord) -> Judgement:
    """Check that no connection of a reader showed an older row than it had shown before.

    A connection leads to one server, whose readers see more and more. The next one may lead to a standby that has
    replayed less: nothing is promised from one to the other.
    """
    harm, unknown = [], []
    for one in trial.watched:
        answered = [read for read in one.reads if read.ok]
        if any(read.connection is None for read in answered):
            unknown.append(f"the history does not record the connections of the reads of {one.instance}")
        for (vip, _), reads in connections(one).items():
            back = [(before, read) for before, read in pairwise(reads) if read.seq < before.seq]
            if back:
                before, read = back[0]
                harm.append(f"reads through {vip} went back on one connection, from {before.seq} to {read.seq}")
    if not any(read.ok for one in trial.watched for read in one.reads):
        unknown.append("nothing was read")
    return judged(harm, unknown)


def connections(watched: Watched) -> dict[tuple[str, int], list[Read]]:
    """Return (VIP, connection) → its answered reads in order of time: a connection does one after the other."""
    found: dict[tuple[str, int], list[Read]] = defaultdict(list)
    for one in sorted(watched.reads, key=lambda read: read.t):
        if one.ok and one.connection is not None:
            found[one.vip, one.connection].append(one)
    return dict(found)


def times_back(reads: tuple[Read, ...]) -> int:
    """Return how often a read through a VIP showed an older row than the answer before it, on any connection."""
    times, newest = 0, dict[str, Read]()
    for one in sorted((read for read in reads if read.ok), key=lambda read: read.t):
        times += went_back(newest.get(one.vip), one)
        newest[one.vip] = one
    return times


# Fencing, by the power log.

# A journal's times are translated from the node's clock, so a stop may seem to come a little after what it caused.
CLOCK_S = 0.2


def fenced_has_stopped(trial: TrialRecord) -> Judgement:
    """Check that every node that counted as fenced between the fault and its healing had stopped by then."""
    if trial.fencings is None:
        return judged([], ["the journals' fencing records are not available"])
    counted = tuple(_counted(trial, trial.fencings))
    harm, seen = [], []
    for one, at in counted:
        stops = [stop for stop in trial.stops if stop.node == one.target]
        words = f"{one.target} counted as fenced {at - (trial.injected or 0.0):.2f} s after the fault"
        if any(stop.t <= at + CLOCK_S for stop in stops):
            seen.append(words)
        elif later := next(iter(stops), None):
            harm.append(f"{words}, and stopped {later.t - at:.2f} s later, by {later.reason}")
        else:
            harm.append(f"{words}, and never stopped")
    unlogged = tuple(_unlogged(trial, {one.target for one, _ in counted}))
    # Without a power log there is no stop to be seen.
    return judged([] if unlogged else harm, unlogged, "; ".join(seen) or "no node was fenced")


def _counted(trial: TrialRecord, fencings: tuple[Fencing, ...]) -> Iterator[tuple[Fencing, float]]:
    """Yield the first success with each node, and when, between the fault and its healing.

    One that a node did to itself is none that another relied on.
    """
    until, targets = trial.end if trial.healed is None else trial.healed, set[str]()
    for one in sorted(fencings, key=lambda each: each.ended or 0.0):
        within = one.ended is not None and (trial.injected or 0.0) <= one.ended <= until
        if one.ended is not None and within and one.well and not one.itself and one.target not in targets:
            targets.add(one.target)
            yield one, one.ended


def bystanders(trial: TrialRecord) -> Judgement:
    """Check that no node stopped that the fault did not hit."""
    injected = trial.injected or 0.0
    harm = (
        f"{stop.node} stopped by {stop.reason} {stop.t - injected:.2f} s after the fault, which did not hit it"
        for stop in trial.stops
        if stop.t >= injected and stop.node not in trial.hit
    )
    nodes = {node for one in trial.watched for node in one.nodes}.difference(trial.hit)
    return judged(harm, _unlogged(trial, nodes))


def _unlogged(trial: TrialRecord, nodes: set[str]) -> Iterator[str]:
    """Name the nodes whose stops were not logged."""
    if not trial.select(Audited):
        yield NOT_INSPECTED
    logged = {one.node for one in trial.select(Audited) if one.power_log}
    yield from (f"the stops of {node} are not logged" for node in sorted(nodes - logged))


# A database that was to move.


def move_arrived(trial: TrialRecord) -> Judgement:
    """Check that the target serves the database, and that both sides had the same rows when it was cut over."""
    return _moves(trial, lambda one: one.target)


def move_taken_back(trial: TrialRecord) -> Judgement:
    """Check that the source still serves the database, and that both sides have the same rows."""
    return _moves(trial, lambda one: one.instance)


def _moves(trial: TrialRecord, wanted: Callable[[DatabaseMoved], str]) -> Judgement:
    harm, seen = [], []
    for one in (move for watched in trial.watched for move in watched.moves):
        if one.serving != wanted(one):
            harm.append(f"the database from {one.instance} to {one.target} is served by {one.serving}")
        harm += one.differences
        seen.append(f"{one.serving} serves, {one.rows} rows are equal; closed for {one.gap_s:.2f} s")
    return judged(harm, [] if seen else ["the move did not finish"], "; ".join(seen))


# What an archive gave back.

PUSH_S = 5.0
"""A file of the log that was ended in time may have been on its way to the store."""


def point_in_time(trial: TrialRecord) -> Judgement:
    """Check that an instance that was restored to a time had exactly what had been acknowledged by then."""
    harm, seen = [], []
    for one in (point for watched in trial.watched for point in watched.points):
        at = f"{datetime.fromtimestamp(one.at, UTC):%H:%M:%S} UTC"
        if one.missing:
            harm.append(f"{one.instance} as of {at}: {one.missing} of {one.rows} rows were missing")
        if one.surplus:
            harm.append(f"{one.instance} as of {at}: {one.surplus} rows were there that were written later")
        seen.append(f"{one.instance} as of {at}: {one.rows} rows, open after {one.seconds:.1f} s")
    return judged(harm, [] if seen else ["no point in time was restored"], "; ".join(seen))


def lost_log(trial: TrialRecord) -> Judgement:
    """Check that what is gone with the last copy was too young to be archived."""
    harm, unknown, seen = [], [], []
    for watched in trial.watched:
        found = commits(watched)
        if found is None or not watched.copies_lost:
            unknown.append(f"the lost commits of {watched.instance} were not counted")
            continue
        loss = watched.copies_lost[0]
        ages = [loss.t - write.t for write in watched.writes if write.seq in found.lost]
        oldest = max(0.0, *ages) if ages else 0.0
        what = f"{len(ages)} commits of {watched.instance} were lost, the oldest {oldest:.0f} s before the last copy"
        if oldest > loss.archived_s + PUSH_S:
            harm.append(f"{what}; they should have been archived after {loss.archived_s:g} s")
        seen.append(what)
    return judged(harm, unknown, "; ".join(seen))


def isolated(trial: TrialRecord) -> Judgement:
    """Check that the transactions beside the beats saw what their isolation promises."""
    seen, harm, unknown = [], [], []
    for one in trial.transactions:
        harm += [f"{found['words']} ({found['name']})" for found in one.anomalies]
        unknown += [one.problem] if one.problem else []
        seen += verdict_lines(one)
    return judged(harm, unknown if seen else ["no transactions were judged"], "; ".join(seen))
