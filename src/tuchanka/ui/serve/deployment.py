"""Follows a deployment's folder: whether it is there, which clusters it has, and which commands work on it."""

import asyncio
import re
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass
from pathlib import Path

from tuchanka.base.errors import TuchankaError
from tuchanka.base.waiting import at_pace
from tuchanka.cluster.deployment.folder import StateFolder, lock_file
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.manage.moves import record
from tuchanka.topology.types import Cluster
from tuchanka.ui.serve.clusters import Past, StuckJobs, Watch
from tuchanka.ui.serve.tail import stamp

EVERY_S = 1.0


@dataclass(frozen=True, slots=True)
class Source:
    """``open`` returns the deployment, the clusters to watch and its pace, or raises ``TuchankaError``."""

    folder: StateFolder
    open: Callable[[], tuple[Deployment, tuple[Cluster, ...], float]]
    stuck_jobs: StuckJobs


class Clusters:
    """The ``watches`` of all clusters, or ``why_none``; ``work`` says what is under way."""

    def __init__(self, source: Source | None, on_news: Callable[[], None]) -> None:
        self.watches: list[Watch] = []
        self.past = Past()
        self.why_none = ""
        self.work: list[str] = []
        self._source, self._on_news = source, on_news
        self._ended: dict[Path, Hashable] = {}

    async def run(self) -> None:
        """Watch the clusters until cancelled, and start over when the deployment is created, changed or destroyed."""
        while source := self._source:
            folder, lock = source.folder, lock_file(source.folder.path)
            files = (folder.marker, folder.topology_file, folder.stages_file)
            before = stamp(*files)
            async with asyncio.TaskGroup() as group:
                with at_pace(self._open(source)):
                    tasks = [group.create_task(watch.run()) for watch in self.watches]
                self._on_news()
                while stamp(*files) == before:
                    self._note_work(folder.path, lock)
                    await asyncio.sleep(EVERY_S)
                for task in tasks:
                    task.cancel()

    def _open(self, source: Source) -> float:
        """Create a watch for each cluster, or set ``why_none``; return the factor that stretches their timeouts."""
        try:
            deployment, clusters, pace = source.open()
        except (TuchankaError, OSError) as error:
            self.watches, self.why_none = [], str(error)
            return 1.0
        self.watches = [
            Watch(deployment, cluster, self.past, source.stuck_jobs, self._on_news) for cluster in clusters
        ]
        return pace

    def _note_work(self, folder: Path, lock: Path) -> None:
        """Refresh the list of running operations; if it changed, have the clusters polled and the page updated."""
        try:
            work = list(self._work(folder, lock)) if self.watches else []
        except (TuchankaError, OSError, ValueError, TypeError) as error:
            work = [f"the running operations can't be read: {error}"]
        if work != self.work:
            for watch in self.watches:
                watch.stir(thorough=len(work) < len(self.work))
            self.work = work
            self._on_news()

    def _work(self, folder: Path, lock: Path) -> Iterator[str]:
        """Yield a line for each running command that holds a lock, and for each unfinished move or upgrade."""
        # A lock is only read: to try it would refuse a command that comes at that moment.
        for file in (lock, *sorted(folder.glob("*.lock"))):
            fingerprint = stamp(file)
            if self._ended.get(file) != fingerprint:
                holder = re.fullmatch(r"'(.*)' \(PID (\d+)\)", file.read_text()) if file.exists() else None
                if holder and Path("/proc", holder[2]).exists():
                    yield f"{holder[1]} (PID {holder[2]})"
                else:
                    self._ended[file] = fingerprint
        for move in record.read_all(folder):
            what = "upgrade" if move.upgrades else "move"
            yield f"{what} of {move.name} from {move.source} to {move.target}: {move.state}, {move.serving} serves"
