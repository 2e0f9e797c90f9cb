"""What people read while it is measured. Pure, but for the wall clock that times are shown in."""

import shlex
import time
from collections.abc import Iterator
from datetime import datetime

from tuchanka.measure.analysis.application import ApplicationOutage, ApplicationWatch
from tuchanka.measure.analysis.transactions.story import Example, folded, often, verdict_lines
from tuchanka.measure.client.identity import About
from tuchanka.measure.events.kinds import WORDS, TransactionsJudged, Write
from tuchanka.measure.ranges import length
from tuchanka.measure.session.course import Commits, Over, Reads
from tuchanka.measure.session.guest import Table
from tuchanka.measure.session.servers import WAITS, Server

# What people read for an outcome that isn't good; programs read the other words.
OUTCOMES = {"warned": "not waited for by a standby", "indeterminate": WORDS["indeterminate"], "refused": "refused"}
STANDING = "open connections can't show that new clients are refused; use --reconnect 10 for that"
REMEDY = "remove it with: "
HEAD = "outage             length   refused  waiting  lost  unclear  primary (timeline)"


def outage(over: Over, lost: int | None, before: Server | None, after: Server | None) -> str:
    """Return an outage in one line, under ``HEAD``."""
    times = f"{clock(over.outage.began)}-{clock(over.back)}"
    return (
        f"{times}  {brief(over.away_s):<7}  {brief(over.waits.refused_s):<7}  {brief(over.waiting_s):<7}  "
        f"{'?' if lost is None else lost:>4}  {over.indeterminate:>7}  {moved(before, after)}"
    )


def moved(before: Server | None, after: Server | None) -> str:
    """Return who was primary before and after."""
    old, new = (str(server or "?") for server in (before, after))
    if before and after and before.name == after.name and before.timeline == after.timeline:
        return new
    return f"{old} > {new}"


def in_use(name: str, who: str, statement: str) -> str:
    """Return that a table was left alone, and how to remove it."""
    return f"{name} may be in use by {who or 'an earlier release'}; when that has ended, {REMEDY}{statement}"


def measures(rate: float, table: str, about: About, *, own: bool) -> str:
    """Return what is done, and where."""
    return f"{rate:g} writes/s to {table} in {about.database}; {'' if own else 'rows '}removed at the end"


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


def still_waits(what: str, why: str, seconds: float, hint: str) -> str:
    """Say what keeps a round from going on, and how it ends."""
    limit = f"{seconds / 60:.0f} minutes" if seconds >= 120 else f"{seconds:g} s"
    return f"waiting for {what}, for {limit} at most: {why}{'; ' if hint else ''}{hint}"


def application_back(outage: ApplicationOutage) -> str:
    """Return that an outage of the application has ended."""
    over = outage.over or outage.began
    return f"{clock(over)}  the application is back after {brief(over - outage.began)}"


def application_status(watch: ApplicationWatch, now: float) -> str:
    """Return how the application is just now, in a few words."""
    if watch.current and watch.current.over is None:
        return f"application down for {brief(now - watch.current.began)}"
    return "application ok" if watch.has_succeeded else "application starting"


def still_broken(name: str, error: str) -> str:
    """Return, as the last word, that what the command did wasn't taken back."""
    return (
        f"NOT REPAIRED: the effect of --run remains, because --heal failed each time: {error}. Run it by hand: "
        f"{name} …"
    )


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


def stamp(text: str, t: float | None = None) -> str:
    """Return a line that begins with the time of day: that of the monotonic time ``t``, or the present."""
    return f"{clock(time.monotonic() if t is None else t)}  {text}"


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
