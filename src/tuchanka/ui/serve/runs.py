"""Finds the runs of this machine, and follows those that go on.

The page also lists the runs in ./tuchanka-reports. Without root, it cannot list root's runs in other directories.
"""

import asyncio
import html
import json
import os
import re
import time
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path

from tuchanka.base.errors import InputError
from tuchanka.cluster.contract.stack import journal_rules
from tuchanka.measure.events.history import FILE, read_history
from tuchanka.measure.events.kinds import Clock, RunStarted, TrialEnded, TrialStarted
from tuchanka.ui.serve.course import Course
from tuchanka.ui.serve.register import Entry, read_entry, registers
from tuchanka.ui.serve.tail import Tail, stamp

REPORT, SUMMARY = "report.html", "summary.json"
BEAT_S, EVERY_S = 0.1, 1.0
# Nothing tells of a report that was removed, or written again.
SEARCH_S = 60.0


@dataclass(frozen=True, slots=True)
class Listing:
    """A run in the list. ``began`` is in seconds since 1970; ``result`` is its report's, empty without a report."""

    entry: Entry
    began: float
    headline: str = ""
    command: str = ""
    result: str = ""
    has_history: bool = False


def read_listing(entry: Entry) -> Listing | None:
    """Return a test run's entry for the page's list: start, command, headline and result; None if it has no files.

    If the files can't be read, the headline says why.
    """
    history, report = entry.folder / FILE, entry.folder / REPORT
    listing = Listing(entry, 0.0)
    try:
        files = [file for file in (history, report) if file.is_file()]
        if not files:
            return None
        listing = Listing(entry, files[0].stat().st_mtime, has_history=history in files)
        if history in files:
            with history.open(encoding="utf-8-sig", errors="replace") as file:
                lines = file.read(1 << 20).splitlines(keepends=True)
            for event in reversed(list(islice(read_history(lines, where=FILE), 4))):
                if isinstance(event, Clock):
                    listing = replace(listing, began=event.wall if 0 < event.wall < 1e10 else listing.began)
                elif isinstance(event, RunStarted):
                    listing = replace(listing, command=event.command)
        if report in files and not entry.running:
            with report.open(encoding="utf-8") as text:
                title = re.search("<title>(.*?)</title>", text.read(8192), re.DOTALL)
            summary = json.loads((entry.folder / SUMMARY).read_bytes())
            by_totals = "failed" if summary["totals"]["failed"] else "passed"
            listing = replace(
                listing,
                headline=html.unescape(title[1]) if title else "",
                result=str(summary.get("result", by_totals)),
            )
    except (InputError, OSError, ValueError, KeyError, TypeError, RecursionError, OverflowError) as error:
        return replace(listing, headline=f"can't be read: {error}")
    return listing


class Follower:
    """Reads along what a run records; ``problem`` is why it can't, ``ends`` when it should (monotonic seconds)."""

    def __init__(self, entry: Entry) -> None:
        self.entry = entry
        self.course = Course(journal_rules())
        self.problem = ""
        self.ends = entry.ends
        self.history = Tail(entry.folder / FILE)
        self._beats = Tail(entry.beats) if entry.beats else None

    def read(self) -> bool:
        """Feed a running test's new events into its live view; return whether the page needs a full update.

        That is so if a run began, a trial began or ended, or the history became unreadable, which sets ``problem``
        for good.
        """
        if self.problem:
            return False
        try:
            events = self.history.read()
            beats = self._beats.read() if self._beats and not self.history.behind else []
        except (InputError, OSError) as error:
            self.problem, self.history.behind = str(error), False
            return True
        for event in events:
            self.course.feed(event)
        for beat in beats:
            self.course.beat(beat)
        self.course.thin(time.monotonic())
        if not any(isinstance(event, RunStarted | TrialStarted | TrialEnded) for event in events):
            return False
        self.ends = min(filter(None, (self.entry.ends, self.course.ends())), default=None)
        return True


class Runs:
    """The ``listings`` by their keys, newest first, and ``followers`` of those that run; ``ended`` ran last.

    ``folders`` are runs, or hold some, beside those of the registers. ``on_beat`` is called ten times a second while
    something runs, ``on_news`` when a run or a trial has begun or ended.
    """

    def __init__(self, folders: Sequence[Path], on_beat: Callable[[], None], on_news: Callable[[], None]) -> None:
        self.listings: dict[str, Listing] = {}
        self.followers: dict[str, Follower] = {}
        self.ended = ""
        self._folders, self._registers = [folder.resolve() for folder in folders], registers()
        self._on_beat, self._on_news = on_beat, on_news
        self._known: dict[Hashable, Listing | None] = {}
        self._searching = asyncio.Lock()

    async def run(self) -> None:
        """Until cancelled, rescan for test runs when their directories change, and follow those that run."""
        before, searched = None, 0.0
        while True:
            live_files = [follower.entry.beats for follower in self.followers.values()]
            entries = [read_entry(path.with_suffix(".run")) for path in live_files if path]
            fingerprint = stamp(*self._registers, *self._folders), entries
            if fingerprint != before or time.monotonic() - searched > SEARCH_S:
                before, searched = fingerprint, time.monotonic()
                await self.search()
            await (self._follow(time.monotonic() + EVERY_S) if self.followers else asyncio.sleep(EVERY_S))

    async def _follow(self, until: float) -> None:
        """Read the running tests' new events until the monotonic time ``until``, and have the page refreshed."""
        while time.monotonic() < until:
            if sum(follower.read() for follower in self.followers.values()):
                self._on_news()
            self._on_beat()
            behind = any(follower.history.behind for follower in self.followers.values())
            await asyncio.sleep(BEAT_S / 10 if behind else BEAT_S)

    async def search(self) -> None:
        """Rescan for test runs: refresh the list, follow those that are running, and notify the page."""
        async with self._searching:
            listings = await asyncio.to_thread(self._find)
        self.listings = {run.entry.key: run for run in sorted(listings, key=lambda run: -run.began)}
        before = self.followers
        self.followers = {
            key: self.followers.get(key) or Follower(run.entry)
            for key, run in self.listings.items()
            if run.entry.running and run.has_history
        }
        self.ended = next((key for key in before if key not in self.followers), self.ended)
        self._on_news()

    def _find(self) -> list[Listing]:
        """Return the listing of each test run in the directories and registers, rereading only runs that changed."""
        readable = [folder for folder in self._folders if os.access(folder, os.R_OK | os.X_OK)]
        entries = {path: Entry(path) for folder in readable for path in (folder, *folder.glob("*/"))}
        for register in self._registers:
            entries |= {entry.folder: entry for entry in map(read_entry, register.glob("*.run")) if entry}
        stamps = {(entry, stamp(path / FILE, path / REPORT)): entry for path, entry in entries.items()}
        self._known = {key: self._known.get(key) or read_listing(entry) for key, entry in stamps.items()}
        return list(filter(None, self._known.values()))
