"""What was written to a copy after a position of its log, and whether a failover explains it."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from pathlib import Path
from typing import Any

from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.wal_reader import read_wal

WENT_ON_S = 60.0
"""A lost primary takes writes until it is fenced. One that does for so long after the failover is a second one."""
BRIEF_S = 10.0
# A stop's checkpoint is followed by no commit before the server has been started again. It is so long, at most, with
# what is written beside it: no commit fits in between.
STOPPED_BYTES = 200
COUNT = Path(__file__).with_name("written.awk").read_text(encoding="utf-8")
CANCELLED = "WARNING:  canceling wait for synchronous replication due to user request"
OWN_SUBSCRIPTION = "^tuchanka_move(_[0-9]+)?$"
"""A move's subscriptions. A move copies again after a failover, and its cutover waits for the standby."""
IS_ASYNCHRONOUS = "lower(subsynccommit) in ('off', 'false', 'no', '0', 'local')"
"""SQL for whether a subscription confirms rows to its publisher before a standby has them."""
ORIGINS = f"""(select coalesce(json_agg(json_build_object('id', roident::bigint,
    'name', coalesce('the subscription ' || quote_ident(subname), 'the replication origin ' || roname),
    'is_asynchronous', {IS_ASYNCHRONOUS})), '[]')
  from pg_replication_origin left join pg_subscription on roname ~ ('^pg_' || pg_subscription.oid || '(_|$)')
  where subname is null or subname !~ '{OWN_SUBSCRIPTION}')"""  # noqa: S608 - constants
"""SQL for the replication origins of users, which any role may run."""


@dataclass(frozen=True, slots=True)
class Tail:
    """Committed transactions, and the rows of users' tables that they changed.

    ``again``: how many of them came after a start, the first of them at ``restarted``. ``after``: the time of the
    first one since the failover, ``last`` of the last one, by the node's own clock; empty where there is none.
    ``since``: when the failover was, if that is known. ``cut``: a part of the WAL is gone or unreadable.
    ``origins`` maps a replication origin's ID to the number of commits that were replicated from it.
    ``cancelled``: the waits for a standby that were cancelled since the ``first`` commit, and so have succeeded.
    """

    commits: int = 0
    rows: int = 0
    again: int = 0
    restarted: str = ""
    after: str = ""
    last: str = ""
    since: str = ""
    cut: bool = False
    origins: Mapping[int, int] = field(default_factory=dict)
    first: str = ""
    cancelled: int = 0

    def describe_confirmed(self, origins: Sequence[Mapping[str, Any]]) -> str:
        """Return a phrase for the commits that subscriptions may have confirmed to their publishers, or "".

        ``origins`` are the primary's replication origins, as the query ``ORIGINS`` returns them.

        A worker that waits for the standby is at most one commit ahead of it. More commits prove that the worker
        did not wait, even if the subscription has been corrected since.
        """
        unsafe = [origin["name"] for origin in origins if origin["is_asynchronous"] is not False]
        if self.cut and unsafe:
            return f"an unknown number of commits of {' and '.join(unsafe)}"
        counts = ((self.origins.get(origin["id"], 0), origin) for origin in origins)
        return " and ".join(
            f"{count} commit{'s' * (count != 1)} of {origin['name']}"
            for count, origin in counts
            if count > (0 if origin["is_asynchronous"] else 1)
        )

    def describe_loss(
        self, instance: str, node: str, origins: Sequence[Mapping[str, Any]], *, has_waited: bool
    ) -> str:
        """Return the clause "discard the commits …" for a confirmation prompt; empty if none was acknowledged.

        ``origins`` are the primary's replication origins. A server that ``has_waited`` for its synchronous standbys
        has acknowledged only commits whose wait was cancelled, and those of logical subscriptions.
        """
        confirmed = self.describe_confirmed(origins)
        if not (self.commits or self.cut) or (has_waited and not (self.cancelled or confirmed)):
            return ""
        resending = f"; the publisher may not send {confirmed} again" * bool(confirmed)
        return f"discard the commits of {instance} that only {node} has ({self.words}{resending})"

    @property
    def unexplained(self) -> str:
        """Why a failover can't explain these commits, as the words in "it … the failover"; empty if it can."""
        if self.again:
            # PostgreSQL restarts itself after a crash, and may be lost in the next moment.
            crashed = self.since and not self.after and _seconds(self.restarted, self.last) < BRIEF_S
            return "" if crashed else "was started again after"
        if self.cut:
            return "wrote an unknown amount, whose WAL has been removed or is unreadable, after"
        if self.after and _seconds(self.after, self.last) > WENT_ON_S:
            return "went on after"
        return ""

    @property
    def words(self) -> str:
        """A phrase with the number of transactions and rows, and the time of the last commit."""
        if not self.last:
            return "an unknown number of transactions"
        least = "at least " * self.cut
        transactions = f"{least}{self.commits} transaction{'s' * (self.commits != 1)}"
        rows = f"{self.rows} row{'s' * (self.rows != 1)}"
        succeeded = f", {self.cancelled} of them reported as successful after a cancellation" * bool(self.cancelled)
        return f"{transactions} with {rows}, the last at {self.last.partition('.')[0]} UTC{succeeded}"


NO_TAIL = Tail()


def _seconds(begin: str, end: str) -> float:
    return (datetime.fromisoformat(end) - datetime.fromisoformat(begin)).total_seconds()


def parse_count(text: str) -> Tail:
    """Parse the summary of commits that written.awk makes of pg_waldump's output; without one, ``cut`` is set."""
    match = re.search(r"^(\d+)\|(\d+)\|(\d+)\|([^|\n]*)\|([^|\n]*)\|([^|\n]*)\|(.*)$", text, re.MULTILINE)
    if not match:
        return Tail(cut=True)
    origins = {int(origin): int(count) for origin, count in re.findall(r"(\d+):(\d+)", match[7])}
    tail = Tail(int(match[1]), int(match[2]), int(match[3]), match[4], match[5], match[6], origins=origins)
    return replace(tail, first="".join(re.findall(r"(?m)^first\|(.*)$", text)))


async def _count_cancelled(machine: Runner, instance: str, tail: Tail) -> int:
    """Count the cancelled waits for a synchronous standby in the journal, since the first commit of ``tail``."""
    if not tail.first:
        return 0
    options = f"--identifier=postgres-{instance}", f"--since={tail.first} UTC", f"--grep={CANCELLED}"
    journal = await machine.run(["journalctl", "--quiet", "--output=cat", *options], check=False)  # 1 for no match
    return min(len(journal.stdout.splitlines()), tail.commits)


async def written_after(
    machine: Runner, paths: InstancePaths, timeline: int, position: str, *, stopped: bool, since: str
) -> Tail:
    """Count what was committed on a timeline of the copy after a position.

    ``stopped``: the server had been stopped there. ``since``: when the primary went on without it, in UTC, if that is
    known.
    """
    # A logical message is dumped in one line, and mawk takes seconds for a line of some megabytes.
    count = f"sed '/^rmgr: LogicalMessage/d' | awk -v stopped={int(stopped)} -v since='{since or 9}' '{COUNT}'"
    wal = await read_wal(machine, paths, timeline, lsn(position), through=count)
    tail = parse_count(wal.records)
    cancelled = await _count_cancelled(machine, paths.instance, tail)
    return replace(tail, since=since, cut=tail.cut or not wal.is_complete, cancelled=cancelled)
