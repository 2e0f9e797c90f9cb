"""What a node's monitor keeps for ``status``, which reads it when the node is too busy for fresh probes. Pure.

``status`` uses a stored report only while the monitor, which samples every second, has seen no change of a role, the
replication or the VIP, and the node has recorded no event.
"""

import json
import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field

from tuchanka.cluster.incidents.news import CopyNews, build
from tuchanka.services.monitor import OBSERVATION

LAST_REPORT = f"{OBSERVATION}.report"
OLDEST_SAMPLE_S, OLDEST_REPORT_S = 10, 400
SPARE_TASKS = 16
"""A machine is overloaded if it has so many more running and blocked tasks than twice its processors."""


@dataclass(frozen=True, slots=True)
class Observation:
    """The ``copies`` as the monitor's open connections have shown them; times are by the node's clock.

    ``reported_at`` is when the last report began, or 0 if a copy has changed or an event was recorded since then.
    """

    copies: Mapping[str, CopyNews] = field(default_factory=dict)
    sampled_at: float = 0.0
    reported_at: float = 0.0
    is_overloaded: bool = False

    def has_sample(self, now: float) -> bool:
        """Return whether the monitor's last sample of the local servers is recent enough at the time ``now``."""
        return abs(now - self.sampled_at) < OLDEST_SAMPLE_S

    def has_report(self, now: float) -> bool:
        """Say whether the last report may stand in for fresh probes."""
        return self.has_sample(now) and abs(now - self.reported_at) < OLDEST_REPORT_S


def format_observation(observation: Observation) -> str:
    """Return the observation as the line of JSON that the monitor stores for ``status``."""
    return json.dumps(asdict(observation)) + "\n"


def parse_observation(text: str) -> Observation:
    """Parse the monitor's stored JSON; return an empty observation if the text is invalid."""
    try:
        members = json.loads(text)
        copies = {name: build(CopyNews, copy) for name, copy in members["copies"].items()}
        return build(Observation, members | {"copies": copies})
    except (ValueError, KeyError, TypeError):
        return Observation()


def is_overloaded(statistics: str) -> bool:
    """Return whether /proc/stat shows ``SPARE_TASKS`` more running or blocked tasks than twice the CPUs."""
    tasks = sum(map(int, re.findall(r"\nprocs_(?:running|blocked) (\d+)", statistics)))
    return tasks >= 2 * len(re.findall(r"\ncpu\d", statistics)) + SPARE_TASKS
