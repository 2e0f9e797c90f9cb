"""What people read while it is measured. Pure, but for the wall clock that times are shown in."""

import shlex
import time
from collections.abc import Iterator
from datetime import datetime
from typing import Protocol

from tuchanka.measure.analysis.application import ApplicationOutage, ApplicationWatch
from tuchanka.measure.analysis.transactions.story import Example, folded, often, verdict_lines
from tuchanka.measure.client.identity import About
from tuchanka.measure.events.drill import Attempt
from tuchanka.measure.events.kinds import WORDS, TransactionsJudged, Write
from tuchanka.measure.ranges import length
from tuchanka.measure.session.course import Commits, Over, Reads
from tuchanka.measure.session.guest import Table

# What people read for an outcome that isn't good; programs read the other words.
OUTCOMES = {"warned": "not waited for by a standby", "indeterminate": WORDS["indeterminate"], "refused": "refused"}
STANDING = "open connections can't show that new clients are refused; use --reconnect 10 for that"
REMEDY = "remove it with: "
HEAD = "outage             length   refused  waiting  lost  unclear  primary (timeline)"


class Named(Protocol):
    """A server as people call it."""

    @property
    def name(self) -> str:
        """Its name."""
        ...

    @property
    def timeline(self) -> int | None:
        """The timeline that it writes, if it told."""
        ...


def outage(over: Over, lost: int | None, before: Named | None, after: Named | None) -> str:
    """Return an outage in one line, under ``HEAD``."""
    times = f"{clock(over.outage.began)}-{clock(over.back)}"
    return (
        f"{times}  {brief(over.away_s):<7}  {brief(over.waits.refused_s):<7}  {brief(over.waiting_s):<7}  "
        f"{'?' if lost is None else lost:>4}  {over.indeterminate:>7}  {moved(before, after)}"
    )


def changed(lost: int | None, before: Named | None, after: Named | None) -> str:
    """Return that writes go elsewhere now, though none failed."""
    gone = "unknown loss" if lost is None else f"{lost:,} lost"
    return f"{clock(time.monotonic())}  another primary, and no write failed: {gone}, {moved(before, after)}"


def moved(before: Named | None, after: Named | None) -> str:
    """Return who was primary before and after."""
    old, new = (_named(one) for one in (before, after))
    if before and after and before.name == after.name and before.timeline == after.timeline:
        return new
    return f"{old} > {new}"


def _named(one: Named | None) -> str:
    if one is None:
        return "?"
    return one.name + (f" ({one.timeline})" if one.timeline else "")


def measures(rate: float, table: str, about: About, *, own: bool) -> str:
    """Return what is done, and where."""
    return f"{rate:g} writes/s to {table} in {about.database}; {'' if own else 'rows '}removed at the end"


def in_use(name: str, who: str, statement: str) -> str:
    """Return that a table was left alone, and how to remove it."""
    return f"{name} may be in use by {who or 'an earlier release'}; when that has ended, {REMEDY}{statement}"


def still_there(table: Table, conninfo: str) -> str:
    """Return that something was left in the database, and what removes it."""
    what = table.name if table.own else f"what this wrote to {table.name}"
    return _removable(what, conninfo, () if table.own else ("--table", table.name))


def work_still_there(table: str, conninfo: str) -> str:
    """Return the same of the table that transactions had."""
    return _removable(table, conninfo, ())


def _removable(what: str, conninfo: str, given: tuple[str, ...]) -> str:
    remedy = shlex.join(["tuchanka", "measure", conninfo, "--clean", *given])
    return f"{what} was not removed; {REMEDY}{remedy}"


def two_primaries(names: list[str]) -> str:
    """Return that two nodes would accept a write."""
    return f"{clock(time.monotonic())}  TWO PRIMARIES: {' and '.join(names)} accept writes"


def still_waits(what: str, why: str, seconds: float, hint: str) -> str:
    """Say what keeps a round from going on, and how it ends."""
    limit = f"{seconds / 60:.0f} minutes" if seconds >= 120 else f"{seconds:g} s"
    return f"waiting for {what}, for {limit} at most: {why}{'; ' if hint else ''}{hint}"


def application_started(attempt: Attempt) -> str:
    """Return that the application has succeeded for the first time."""
    return f"{clock(attempt.t)}  the application succeeded for the first time"


def application_fails(attempt: Attempt) -> str:
    """Return that an outage of the application has begun."""
    return f"{clock(attempt.due)}  the application fails: {attempt.error}"


def application_back(outage: ApplicationOutage) -> str:
    """Return that an outage of the application has ended."""
    over = outage.over or outage.began
    return f"{clock(over)}  the application is back after {brief(over - outage.began)}"


def application_status(watch: ApplicationWatch, now: float) -> str:
    """Return how the application is just now, in a few words."""
    if watch.current and watch.current.over is None:
        return f"application down for {brief(now - watch.current.began)}"
    return "application ok" if watch.has_succeeded else "application starting"


def heals(name: str) -> str:
    """Return that what the command did is taken back now."""
    return f"{clock(time.monotonic())}  --heal: {name}"


def not_healed(error: str) -> str:
    """Return that this failed, and will be tried again."""
    return f"{clock(time.monotonic())}  --heal failed, and is tried again at the end: {error}"


def still_broken(name: str, error: str) -> str:
    """Return, as the last word, that what the command did wasn't taken back."""
    return (
        f"NOT REPAIRED: the effect of --run remains, because --heal failed each time: {error}. Run it by hand: "
        f"{name} …"
    )


def way_failed(name: str) -> str:
    """Return that the server was well in an outage."""
    return f"  {name} answered as primary throughout: the network path failed, not the server"


WAITS = {"SyncRep": "for a synchronous standby: see synchronous_standby_names and pg_stat_replication"}


def let_wait(event: str) -> str:
    """Return that the server had the commits, and let them wait."""
    return f"  the server received the commits, which then waited {WAITS.get(event, f'({event})')}"


def said_no(error: str) -> str:
    """Return that the server itself refused."""
    return f"  the server refused the writes: {error}"


def slower(rate: float, answers_in_s: float) -> str:
    """Return that the wanted rate can't be had."""
    return f"a write takes {brief(answers_in_s)}, so the rate is {rate:.1f} per second"


def first(write: Write) -> str:
    """Return what came of the first write."""
    if write.outcome == "acknowledged":
        return f"{clock(write.t)}  the first write was acknowledged after {brief(write.t - write.sent)}"
    return f"{clock(write.t)}  the first write was not acknowledged: {write.error}"


def status(commits: Commits, since: float | None, now: float, application: ApplicationWatch | None = None) -> str:
    """Return how it is just now, in one line."""
    begin = f"{clock(now)}  " + (f"{application_status(application, now)}; " if application else "")
    if since is not None:
        return f"{begin}no write for {brief(now - since)}: {commits.error}"
    counts = ", ".join(f"{number:,} {OUTCOMES.get(one, one)}" for one, number in sorted(commits.outcomes.items()))
    median = commits.median_s
    return f"{begin}{'' if median is None else f'answered in {brief(median)}; '}{counts}"


def slept(seconds: float) -> str:
    """Return that this computer slept."""
    return f"{clock(time.monotonic())}  this computer slept for {brief(seconds)}: that period was not measured"


def paused(seconds: float) -> str:
    """Return that we were late ourselves."""
    return (
        f"{clock(time.monotonic())}  this computer was too busy for {brief(seconds)}: "
        "the figures may be wrong by that amount"
    )


def round_begins(number: int, rounds: int, name: str) -> str:
    """Return which round begins."""
    return f"{clock(time.monotonic())}  round {number} of {rounds}: {name}"


def away_at_the_end(seconds: float, waits_for: str, wait_s: float) -> str:
    """Return that it ends in the middle of an outage."""
    why = f" (commits wait {WAITS.get(waits_for, waits_for)})" if waits_for else ""
    return (
        f"no write for {brief(seconds)} so far{why}; "
        f"waiting up to {wait_s:g} s for a primary on which to count the commits"
    )


def summary(
    commits: Commits, overs: list[Over], reads: dict[str, Reads], *, still_away: bool, counted: bool, wrote: bool
) -> list[str]:
    """Return what it all came to."""
    away = [over.away_s for over in overs]
    outages = f"{len(away) or 'no'} outage{'' if len(away) == 1 else 's'}"
    outages += f", {brief(sum(away))} in all, the longest {brief(max(away))}" if away else ""
    outages += "; another one is not over" if still_away and away else ""
    median = commits.median_s
    return [
        ("an outage that is not over" if still_away and not away else outages)
        + ("" if median is None else f"; answered in {brief(median)}, at most {brief(commits.longest_s)}"),
        *([_fate(commits, counted=counted)] if wrote else []),
        *(
            f"reads through {name}: {brief(one.oldest_s)} old at most, {one.back:,} went back, {one.failed:,} failed"
            for name, one in reads.items()
        ),
    ]


def _fate(commits: Commits, *, counted: bool) -> str:
    """Return what became of the commits."""
    outcomes = commits.outcomes
    others = "".join(f"; {outcomes[one]:,} {word}" for one, word in OUTCOMES.items() if outcomes[one])
    if not counted:
        return f"loss unknown: no primary could be queried{others}"
    return f"{length(commits.lost):,} of {outcomes['acknowledged']:,} acknowledged commits lost{others}"


def command_name(command: str) -> str:
    """Return what a command is called: its program and the first plain word, for others may be secret."""
    try:
        said = shlex.split(command)
    except ValueError:
        said = command.split()
    program, *others = [word for word in said if "=" not in word and not word.startswith("-")] or ["the command"]
    return " ".join([program.rpartition("/")[2], *[word for word in others if word.isalpha()][:1]])


def clock(t: float) -> str:
    """Return a moment of CLOCK_MONOTONIC as the wall clock had it."""
    return f"{datetime.fromtimestamp(time.time() - time.monotonic() + t):%H:%M:%S}"  # noqa: DTZ006 - for people here


def brief(seconds: float) -> str:
    """Return a duration: milliseconds below a second."""
    if seconds < 1:
        return f"{seconds * 1000:.0f} ms"
    return f"{seconds:.1f} s" if seconds < 100 else f"{seconds:,.0f} s"


def transactions(found: TransactionsJudged) -> Iterator[str]:
    """Say whether transactions saw what their isolation promises, and if not, who shows it."""
    for line in verdict_lines(found):
        yield from folded(line)
    for one in found.anomalies:
        yield from folded(f"{one['words']} ({one['name']}{often(one['times'])})")
        yield from (f"  {line}" for line in Example(one["who"], one["after"], one["more"]).lines())
