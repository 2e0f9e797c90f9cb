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
    """Return the table row for an ended outage: its times, ``lost`` and unanswered commits, and the primaries."""
    times = f"{clock(over.outage.began)}-{clock(over.back)}"
    return (
        f"{times}  {brief(over.away_s):<7}  {brief(over.waits.refused_s):<7}  {brief(over.waiting_s):<7}  "
        f"{'?' if lost is None else lost:>4}  {over.indeterminate:>7}  {moved(before, after)}"
    )


def moved(before: Server | None, after: Server | None) -> str:
    """Return "OLD > NEW" for a change of the primary or its timeline, or only the primary if nothing changed."""
    old, new = (str(server or "?") for server in (before, after))
    if before and after and before.name == after.name and before.timeline == after.timeline:
        return new
    return f"{old} > {new}"


def in_use(name: str, who: str, statement: str) -> str:
    """Return the message that another run's table or rows were left alone, with the SQL that removes them."""
    return f"{name} may be in use by {who or 'an earlier release'}; when that has ended, {REMEDY}{statement}"


def measures(rate: float, table: str, about: About, *, own: bool) -> str:
    """Return the opening line with the write rate and the table; ``own``: the table is ours, and not the user's."""
    return f"{rate:g} writes/s to {table} in {about.database}; {'' if own else 'rows '}removed at the end"


def still_there(table: Table, conninfo: str) -> str:
    """Return the message that the test table or its rows were not removed, with the command that removes them."""
    what = table.name if table.own else f"what this wrote to {table.name}"
    return _removable(what, conninfo, () if table.own else ("--table", table.name))


def work_still_there(table: str, conninfo: str) -> str:
    """Return the message that the workload's table was not removed, with the command that removes it."""
    return _removable(table, conninfo, ())


def _removable(what: str, conninfo: str, given: tuple[str, ...]) -> str:
    remedy = shlex.join(["tuchanka", "measure", conninfo, "--clean", *given])
    return f"{what} was not removed; {REMEDY}{remedy}"


def still_waits(what: str, why: str, seconds: float, hint: str) -> str:
    """Return the message that a round is waiting for ``what``, with its time limit, the cause and any hint."""
    limit = f"{seconds / 60:.0f} minutes" if seconds >= 120 else f"{seconds:g} s"
    return f"waiting for {what}, for {limit} at most: {why}{'; ' if hint else ''}{hint}"


def application_back(outage: ApplicationOutage) -> str:
    """Return the line that reports the end and the length of an outage of the user's application."""
    over = outage.over or outage.began
    return f"{clock(over)}  the application is back after {brief(over - outage.began)}"


def application_status(watch: ApplicationWatch, now: float) -> str:
    """Return a few words for the status line: the user's application is down, ok or starting."""
    if watch.current and watch.current.over is None:
        return f"application down for {brief(now - watch.current.began)}"
    return "application ok" if watch.has_succeeded else "application starting"


def still_broken(name: str, error: str) -> str:
    """Return the final warning that the fault remains, because the ``--heal`` command ``name`` kept failing."""
    return (
        f"NOT REPAIRED: the effect of --run remains, because --heal failed each time: {error}. Run it by hand: "
        f"{name} …"
    )


def first(write: Write) -> str:
    """Return the line that reports the outcome of the measurement's first test write."""
    if write.outcome == "acknowledged":
        return f"{clock(write.t)}  the first write was acknowledged after {brief(write.t - write.sent)}"
    return f"{clock(write.t)}  the first write was not acknowledged: {write.error}"


def status(commits: Commits, since: float | None, now: float, application: ApplicationWatch | None = None) -> str:
    """Return the status line: the length of an outage that goes on ``since`` then, or latency and write counts."""
    begin = f"{clock(now)}  " + (f"{application_status(application, now)}; " if application else "")
    if since is not None:
        return f"{begin}no write for {brief(now - since)}: {commits.error}"
    counts = ", ".join(
        f"{number:,} {OUTCOMES.get(outcome, outcome)}" for outcome, number in sorted(commits.outcomes.items())
    )
    median = commits.median_s
    return f"{begin}{'' if median is None else f'answered in {brief(median)}; '}{counts}"


def away_at_the_end(seconds: float, waits_for: str, wait_s: float) -> str:
    """Return the message for a measurement that ends ``seconds`` into an outage, and waits ``wait_s`` for a primary.

    ``waits_for`` is the wait event of the hanging commits, or empty.
    """
    why = f" (commits wait {WAITS.get(waits_for, waits_for)})" if waits_for else ""
    return (
        f"no write for {brief(seconds)} so far{why}; "
        f"waiting up to {wait_s:g} s for a primary on which to count the commits"
    )


def summary(
    commits: Commits, overs: list[Over], reads: dict[str, Reads], *, still_away: bool, counted: bool, wrote: bool
) -> list[str]:
    """Return the measurement's closing lines: outages and latency, lost commits, and each read endpoint.

    ``overs`` are the ended outages, and ``still_away`` says that another goes on. ``wrote``: test writes were made.
    ``counted``: they were compared with the primary at the end.
    """
    lengths = [over.away_s for over in overs]
    outages = f"{len(lengths) or 'no'} outage{'' if len(lengths) == 1 else 's'}"
    outages += f", {brief(sum(lengths))} in all, the longest {brief(max(lengths))}" if lengths else ""
    outages += "; another one is not over" if still_away and lengths else ""
    median = commits.median_s
    return [
        ("an outage that is not over" if still_away and not lengths else outages)
        + ("" if median is None else f"; answered in {brief(median)}, at most {brief(commits.longest_s)}"),
        *([_fate(commits, counted=counted)] if wrote else []),
        *(
            f"reads through {name}: {brief(got.oldest_s)} old at most, {got.back:,} went back, {got.failed:,} failed"
            for name, got in reads.items()
        ),
    ]


def _fate(commits: Commits, *, counted: bool) -> str:
    """Return a phrase with the lost and the failed commits; unless they were ``counted``, the loss is unknown."""
    outcomes = commits.outcomes
    others = "".join(f"; {outcomes[outcome]:,} {word}" for outcome, word in OUTCOMES.items() if outcomes[outcome])
    if not counted:
        return f"loss unknown: no primary could be queried{others}"
    return f"{length(commits.lost):,} of {outcomes['acknowledged']:,} acknowledged commits lost{others}"


def command_name(command: str) -> str:
    """Return a shell command's display name: its program and first plain word, since the rest may be secret."""
    try:
        tokens = shlex.split(command)
    except ValueError:
        tokens = command.split()
    program, *others = [word for word in tokens if "=" not in word and not word.startswith("-")] or ["the command"]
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
    """Yield the lines of the verdict on the workload's isolation level, with an example of each anomaly."""
    for line in verdict_lines(found):
        yield from folded(line)
    for anomaly in found.anomalies:
        yield from folded(f"{anomaly['words']} ({anomaly['name']}{often(anomaly['times'])})")
        yield from (f"  {line}" for line in Example(anomaly["who"], anomaly["after"], anomaly["more"]).lines())
