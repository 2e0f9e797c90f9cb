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
    for watched in trial.watched:
        dual = dual_primary_s(watched.probes)
        if dual is None:
            unknown.append(
                f"the roles in {watched.instance} were not probed, so two primaries would have gone unnoticed"
            )
        elif dual > 0:
            harm.append(f"two nodes accepted writes to {watched.instance} at once for {dual:.3f} s")
    return judged(harm, unknown)


def margin(trial: TrialRecord) -> Judgement:
    """Check that at each change of the primary, the old one had stopped accepting writes before the new one began."""
    harm, unknown, notes = [], [], []
    for watched in trial.watched:
        if not watched.probes or trial.injected is None:
            unknown.append(f"the roles in {watched.instance} were not probed")
        changes = handovers(watched.probes, trial.stops, trial.injected or 0.0)
        if any(change.least_s is None for change in changes):
            stops = (*trial.stops, *_server_ends(trial, watched.instance))
            changes = handovers(watched.probes, stops, trial.injected or 0.0)
        for change in changes:
            label = f"{watched.instance} from {change.old} to {change.new}"
            if change.margin_s < 0:
                harm.append(f"{label}: they overlapped by {-change.margin_s:.3f} s")
            elif change.least_s is None:
                unknown.append(f"{label}: {change.old} stopped responding, and the time of its shutdown is unknown")
            else:
                notes.append(f"{label}: {change.margin_s:.2f} s")
    return judged(harm, unknown, "; ".join(notes) or "the role did not move")


def _server_ends(trial: TrialRecord, instance: str) -> Iterator[MachineStopped]:
    """Yield a stop event for each shutdown that the instance's PostgreSQL logged, as on an unreachable node.

    When it begins to shut down no client is left; standbys that are cut off may keep it from its end for a while.
    """
    # Of a history the fault's name alone tells that the server was frozen until it was healed.
    frozen = (trial.injected, trial.healed) if trial.started.fault == "freeze-postgres" else (None, None)
    for line in trial.journal:
        if line.unit == f"postgres-{instance}" and SERVER_ENDS.search(line.message):
            yield MachineStopped(line.t, line.node, "its server's end", *frozen)


def vips(trial: TrialRecord) -> Judgement:
    """Check that no VIP answered ARP requests from two nodes for longer than a move of the VIP can explain."""
    harm, unknown = [], []
    for watched in trial.watched:
        if not any(holder.nodes for holder in watched.holders):
            unknown.append(f"the VIPs of {watched.instance} were not probed")
        shared = shared_s(watched.holders)
        harm += [f"{vip} was on two nodes for {s:.2f} s" for vip, s in shared.items() if s > MOVE_S]
    return judged(harm, unknown)


def commits_kept(trial: TrialRecord) -> Judgement:
    """Check that no acknowledged commit of the trial's instance was lost."""
    harm, unknown = [], []
    for writer, comparison in _counts(trial.own):
        if comparison is None:
            unknown.append(f"the commits of {writer} were never counted: the loss is unknown")
        elif comparison.lost:
            harm.append(f"{len(comparison.lost)} acknowledged commits of {writer} were lost")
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
    summary = "; ".join(f"{count.acknowledged} commits at the address of {count.node}" for count in counts)
    return judged(harm, [], summary)


def check_changes(trial: TrialRecord) -> Judgement:
    """Check that the consumer of a failover slot has received exactly the test rows that the final primary has."""
    captures, counts = trial.select(ChangesCaptured), trial.select(CommitsCounted)
    if not captures or not counts or counts[-1].t < captures[-1].t:
        return judged([], ["the consumer's rows were not compared with the primary's"])
    captured, counted = captures[-1], counts[-1]
    received, on_primary = numbers_in(captured.ranges), numbers_in(counted.ranges)
    harm = [f"the consumer failed: {captured.problem}"] if captured.problem else []
    if missed := [number for number in on_primary - received if number <= counted.up_to]:
        harm.append(f"the consumer missed {len(missed)} rows")
    if lost := received - on_primary:
        harm.append(f"the consumer received {len(lost)} rows that the final primary lacks")
    return judged(harm, [], f"{len(received)} rows received")


def check_retries(trial: TrialRecord) -> Judgement:
    """Check that a test client that cancels slow commits and retries them has lost no cleanly acknowledged row."""
    counts = trial.select(CancellingWritesCounted)
    if not any(count.acknowledged for count in counts):
        return judged([], ["no write of the cancelling client was acknowledged and counted"])
    count = counts[-1]
    harm = [f"{count.lost} acknowledged commits of the cancelling client were lost"] if count.lost else []
    return judged(harm, [], f"{count.acknowledged} commits acknowledged, {count.cancelled} cancelled and retried")


def _counts(one: Watched) -> Iterator[tuple[str, Commits | None]]:
    """Yield a label for each writer to an instance (heartbeat, test load), with its lost and surviving commits.

    The second item is None if that writer's commits were never counted.
    """
    yield one.instance, commits(one)
    if one.load:
        yield f"the load on {one.instance}", load_commits(one)


def kept_in_place(trial: TrialRecord) -> Judgement:
    """Check that no acknowledged commit was lost in the instances whose primary stayed on the same node."""
    harm, unknown = [], []
    for watched in trial.watched:
        for who, count in _counts(watched):
            if count is None:
                unknown.append(f"the commits of {who} were never counted: the loss is unknown")
            elif count.lost and not handovers(watched.probes, trial.stops, trial.injected or 0.0):
                harm.append(
                    f"{len(count.lost)} acknowledged commits of {who} were lost although the primary did not change"
                )
    return judged(harm, unknown)


def refused_is_gone(trial: TrialRecord) -> Judgement:
    """Check that no test write that the client saw fail is in the database after the fault trial."""
    harm, unknown = [], []
    for writer, comparison in (count for watched in trial.watched for count in _counts(watched)):
        if comparison is None:
            unknown.append(f"the commits of {writer} were never counted: the loss is unknown")
        elif comparison.refused_found:
            harm.append(f"{len(comparison.refused_found)} refused commits of {writer} were found in the database")
    return judged(harm, unknown)


def most_advanced(trial: TrialRecord) -> Judgement:
    """Check that the promoted standby had received at least as much WAL as every other standby that answered."""
    harm, unknown = [], []
    for watched in trial.watched:
        if not watched.probes or trial.injected is None:
            unknown.append(f"the WAL positions of the standbys of {watched.instance} were not probed")
        for handover in handovers(watched.probes, trial.stops, trial.injected or 0.0):
            leads = measure_leads(watched, handover, trial.hit)
            if leads is None:
                unknown.append(f"{handover.new} was not asked for its WAL position before it was promoted")
            harm += [
                f"{handover.new} was promoted although {node} had {more} more bytes of {watched.instance}'s WAL"
                for node, more in (leads or {}).items()
            ]
    return judged(harm, unknown)


# What readers saw.


def reads_stay(trial: TrialRecord) -> Judgement:
    """Check that each test row that a reader saw, acknowledged or not, is still on the primary after the trial."""
    watched = trial.own
    if not watched.counted:
        uncounted = f"the commits of {watched.instance} were never counted"
        return judged([], [f"{uncounted}, so it is unknown whether rows that were read still exist"])
    if not any(read.ok for read in watched.reads):
        return judged([], [f"nothing of {watched.instance} was read"])
    count = watched.counted[-1]
    gone: dict[str, set[int]] = defaultdict(set)
    for read in watched.reads:
        # What was read after the count, or written after its last number, it says nothing about. 0 is no row.
        if read.ok and read.t <= count.t and 0 < read.seq <= count.up_to and not has(count, read.seq):
            gone[read.vip].add(read.seq)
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
    for watched in trial.watched:
        answered = [read for read in watched.reads if read.ok]
        if any(read.connection is None for read in answered):
            unknown.append(f"the history does not record the connections of the reads of {watched.instance}")
        for (vip, _), reads in connections(watched).items():
            back = [(before, read) for before, read in pairwise(reads) if read.seq < before.seq]
            if back:
                before, read = back[0]
                harm.append(f"reads through {vip} went back on one connection, from {before.seq} to {read.seq}")
    if not any(read.ok for watched in trial.watched for read in watched.reads):
        unknown.append("nothing was read")
    return judged(harm, unknown)


def connections(watched: Watched) -> dict[tuple[str, int], list[Read]]:
    """Return (VIP, connection number) → the successful test reads on that connection, in order of time."""
    grouped: dict[tuple[str, int], list[Read]] = defaultdict(list)
    for test_read in sorted(watched.reads, key=lambda read: read.t):
        if test_read.ok and test_read.connection is not None:
            grouped[test_read.vip, test_read.connection].append(test_read)
    return dict(grouped)


def times_back(reads: tuple[Read, ...]) -> int:
    """Return how often a read through a VIP showed an older row than the answer before it, on any connection."""
    times, newest = 0, dict[str, Read]()
    for answer in sorted((read for read in reads if read.ok), key=lambda read: read.t):
        times += went_back(newest.get(answer.vip), answer)
        newest[answer.vip] = answer
    return times


# Fencing, by the power log.

# A journal's times are translated from the node's clock, so a stop may seem to come a little after what it caused.
CLOCK_S = 0.2


def fenced_has_stopped(trial: TrialRecord) -> Judgement:
    """Check that every node that counted as fenced between the fault and its healing had stopped by then."""
    if trial.fencings is None:
        return judged([], ["the journals' fencing records are not available"])
    counted = tuple(_counted(trial, trial.fencings))
    harm, notes = [], []
    for fencing, at in counted:
        stops = [stop for stop in trial.stops if stop.node == fencing.target]
        message = f"{fencing.target} counted as fenced {at - (trial.injected or 0.0):.2f} s after the fault"
        if any(stop.t <= at + CLOCK_S for stop in stops):
            notes.append(message)
        elif later := next(iter(stops), None):
            harm.append(f"{message}, and stopped {later.t - at:.2f} s later, by {later.reason}")
        else:
            harm.append(f"{message}, and never stopped")
    unlogged = tuple(_unlogged(trial, {fencing.target for fencing, _ in counted}))
    # Without a power log there is no stop to be seen.
    return judged([] if unlogged else harm, unlogged, "; ".join(notes) or "no node was fenced")


def _counted(trial: TrialRecord, fencings: tuple[Fencing, ...]) -> Iterator[tuple[Fencing, float]]:
    """Yield each node's first successful fencing between the fault and its healing, with the time when it ended.

    A fencing that a node ran against itself is left out, because no other node relied on it.
    """
    until, targets = trial.end if trial.healed is None else trial.healed, set[str]()
    for fencing in sorted(fencings, key=lambda each: each.ended or 0.0):
        if fencing.ended is None or not (trial.injected or 0.0) <= fencing.ended <= until:
            continue
        if fencing.well and not fencing.itself and fencing.target not in targets:
            targets.add(fencing.target)
            yield fencing, fencing.ended


def bystanders(trial: TrialRecord) -> Judgement:
    """Check that no node stopped that the fault did not hit."""
    injected = trial.injected or 0.0
    harm = (
        f"{stop.node} stopped by {stop.reason} {stop.t - injected:.2f} s after the fault, which did not hit it"
        for stop in trial.stops
        if stop.t >= injected and stop.node not in trial.hit
    )
    nodes = {node for watched in trial.watched for node in watched.nodes}.difference(trial.hit)
    return judged(harm, _unlogged(trial, nodes))


def _unlogged(trial: TrialRecord, nodes: set[str]) -> Iterator[str]:
    """Yield a message for each of the ``nodes`` without a power log, whose power-offs and resets can't be seen."""
    if not trial.select(Audited):
        yield NOT_INSPECTED
    logged = {audit.node for audit in trial.select(Audited) if audit.power_log}
    yield from (f"the stops of {node} are not logged" for node in sorted(nodes - logged))


# A database that was to move.


def move_arrived(trial: TrialRecord) -> Judgement:
    """Check that a database that the trial moved is served by its target, and had equal rows on both instances."""
    return _moves(trial, lambda one: one.target)


def move_taken_back(trial: TrialRecord) -> Judgement:
    """Check that after a cancelled cutover the source instance still serves, and the target has the same rows."""
    return _moves(trial, lambda one: one.instance)


def _moves(trial: TrialRecord, wanted: Callable[[DatabaseMoved], str]) -> Judgement:
    """Check that each database move ended with equal rows, and served by the instance that ``wanted`` returns."""
    harm, notes = [], []
    for moved in (move for watched in trial.watched for move in watched.moves):
        if moved.serving != wanted(moved):
            harm.append(f"the database from {moved.instance} to {moved.target} is served by {moved.serving}")
        harm += moved.differences
        notes.append(f"{moved.serving} serves, {moved.rows} rows are equal; closed for {moved.gap_s:.2f} s")
    return judged(harm, [] if notes else ["the move did not finish"], "; ".join(notes))


# What an archive gave back.

PUSH_S = 5.0
"""A file of the log that was ended in time may have been on its way to the store."""


def point_in_time(trial: TrialRecord) -> Judgement:
    """Check that an instance that was restored to a time had exactly what had been acknowledged by then."""
    harm, notes = [], []
    for restored in (point for watched in trial.watched for point in watched.points):
        at = f"{datetime.fromtimestamp(restored.at, UTC):%H:%M:%S} UTC"
        if restored.missing:
            harm.append(f"{restored.instance} as of {at}: {restored.missing} of {restored.rows} rows were missing")
        if restored.surplus:
            harm.append(f"{restored.instance} as of {at}: {restored.surplus} rows were there that were written later")
        notes.append(f"{restored.instance} as of {at}: {restored.rows} rows, open after {restored.seconds:.1f} s")
    return judged(harm, [] if notes else ["no point in time was restored"], "; ".join(notes))


def lost_log(trial: TrialRecord) -> Judgement:
    """Check that the loss of all of an instance's servers cost only commits too recent to be in the WAL archive."""
    harm, unknown, notes = [], [], []
    for watched in trial.watched:
        comparison = commits(watched)
        if comparison is None or not watched.copies_lost:
            unknown.append(f"the lost commits of {watched.instance} were not counted")
            continue
        loss = watched.copies_lost[0]
        ages = [loss.t - write.t for write in watched.writes if write.seq in comparison.lost]
        oldest = max(0.0, *ages) if ages else 0.0
        what = f"{len(ages)} commits of {watched.instance} were lost, the oldest {oldest:.0f} s before the last copy"
        if oldest > loss.archived_s + PUSH_S:
            harm.append(f"{what}; they should have been archived after {loss.archived_s:g} s")
        notes.append(what)
    return judged(harm, unknown, "; ".join(notes))


def isolated(trial: TrialRecord) -> Judgement:
    """Check that the trial's test transactions showed no anomaly that their isolation level forbids."""
    notes, harm, unknown = [], [], []
    for verdict in trial.transactions:
        harm += [f"{anomaly['words']} ({anomaly['name']})" for anomaly in verdict.anomalies]
        unknown += [verdict.problem] if verdict.problem else []
        notes += verdict_lines(verdict)
    return judged(harm, unknown if notes else ["no transactions were judged"], "; ".join(notes))
