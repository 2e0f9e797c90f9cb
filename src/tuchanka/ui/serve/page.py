"""The page: what is watched for it, and its parts as HTML. Whatever comes from outside is escaped here."""

import time
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from pathlib import Path

import jinja2
from markupsafe import Markup

from tuchanka.base.durations import format_duration
from tuchanka.base.sizes import size
from tuchanka.base.waiting import together
from tuchanka.cluster.changes import choose_tone
from tuchanka.measure.events.kinds import WORDS
from tuchanka.measure.ranges import length
from tuchanka.ui.report import wording
from tuchanka.ui.report.charts.phases import colour
from tuchanka.ui.report.findings import application_outcome
from tuchanka.ui.report.nodes import NODES_HEAD
from tuchanka.ui.serve import charts
from tuchanka.ui.serve.board import Board
from tuchanka.ui.serve.clusters import HOUR_S
from tuchanka.ui.serve.course import STEPS, WINDOW_S
from tuchanka.ui.serve.deployment import Clusters, Source
from tuchanka.ui.serve.findings import LEVELS, split_commands
from tuchanka.ui.serve.runs import Runs

VIEWS: Mapping[str, tuple[str, ...]] = {
    "clusters": ("verdict", "beats", "clusters", "hour", "events"),
    "running": ("verdict", "beats", "trials"),
    "runs": ("verdict", "runs"),
}
"""A view → its parts, each of which is a template."""

_COPY = Markup('<button type="button" class="command" title="Copy this command"><code>{}</code></button>')


class Page:
    """Shows the clusters of ``source``, and the runs in ``folders``.

    Of the commands that a text suggests, ``here`` takes out those that don't apply; ``worded`` completes one.
    """

    def __init__(
        self,
        source: Source | None,
        folders: Sequence[Path],
        worded: Callable[[str], str] = str,
        here: Callable[[str], str] = str,
    ) -> None:
        self.board = board = Board(self.render)
        self.clusters = Clusters(source, lambda: board.touch("verdict", "clusters", "hour", "events"))
        self.runs = Runs(folders, lambda: board.touch("beats"), lambda: board.touch("beats", "trials", "runs"))
        self.views = [view for view in VIEWS if source or view != "clusters"]
        self._worded, self._here = worded, here
        self._templates = jinja2.Environment(
            loader=jinja2.PackageLoader("tuchanka.ui.serve"),
            autoescape=True,
            undefined=jinja2.StrictUndefined,
            trim_blocks=True,
            lstrip_blocks=True,
            auto_reload=False,
        )
        self._templates.filters |= {
            "commands": self._with_commands,
            "clock": format_clock,
            "tone": choose_tone,
            "colour": colour,
            "format_duration": format_duration,
            "size": size,
            "length_of_ranges": length,
            "application_outcome": application_outcome,
        }
        self._templates.globals |= {"charts": charts, "wording": wording, "page": self, "WORDS": WORDS}
        self._templates.globals |= {"HOUR_S": HOUR_S, "WINDOW_S": WINDOW_S, "STEPS": STEPS, "VIEWS": VIEWS}
        self._templates.globals |= {"NODES_HEAD": NODES_HEAD}

    async def watch(self) -> None:
        """Watch the clusters and the runs, and refresh the page's parts, until cancelled."""
        await together(self.clusters.run(), self.runs.run())

    def render(self, name: str, **values: object) -> str:
        """Render the template ``name`` as HTML, with ``values`` and the clusters' current findings."""
        worst_first = sorted(
            (watch.findings for watch in self.clusters.watches), key=lambda found: LEVELS.index(found.level)
        )
        template = self._templates.get_template(f"{name}.html.j2")
        text = template.render(values, worst_first=worst_first, now=time.monotonic(), wall=time.time())
        return wording.clean(text).strip()

    def _with_commands(self, text: str) -> Markup:
        """Escape a text as HTML, and turn each command that it suggests into a button that copies the command."""
        return Markup().join(
            _COPY.format(self._worded(f"'{piece}'")[1:-1]) if number % 2 else self._worded(piece)
            for number, piece in enumerate(split_commands(self._here(text)))
        )


def format_clock(wall: float, form: str = "%H:%M:%S") -> str:
    """Format a Unix time in the time zone of this process, as all times on the page are."""
    return format(datetime.fromtimestamp(wall).astimezone(), form)
