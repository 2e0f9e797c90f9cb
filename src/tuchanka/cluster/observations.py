"""Reads what the machines' monitors and observers have kept. That takes a few cheap processes, and no server."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from tuchanka.base.sections import read_sections
from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment.asking import ask
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.incidents.news import News
from tuchanka.cluster.incidents.service import judge_service
from tuchanka.cluster.monitoring.observation import LAST_REPORT, Observation, parse_observation
from tuchanka.cluster.outlook import OUTLOOK, SHOW_OUTLOOK
from tuchanka.node.postgres.psql import AS_POSTGRES
from tuchanka.services import observer
from tuchanka.services.monitor import OBSERVATION
from tuchanka.topology.types import Cluster

ANSWER_S = 8.0
# The last of two sections with one name holds. Root follows no link in a directory of postgres.
OF_NODE = f"{AS_POSTGRES} cat {OBSERVATION} {LAST_REPORT}"
OF_OTHER = f"stat --format=%Y {observer.REPORT}; cat {observer.REPORT}"
SHOW = f"echo @@observation; {{}}; echo @@{OUTLOOK}; {SHOW_OUTLOOK}"


@dataclass(frozen=True, slots=True)
class Kept:
    """One machine's last ``report``, its ``outlook``, and its own time when they were read."""

    now: float
    observation: Observation
    report: str
    outlook: str

    @property
    def age_s(self) -> float | None:
        """The age of the report; ``None`` if the report is not known to be valid."""
        return max(self.now - self.observation.reported_at, 0) if self.observation.has_report(self.now) else None


def parse_kept(text: str) -> Kept:
    """Read the output of ``SHOW``."""
    sections = read_sections(text)
    outlook, told = sections.get(OUTLOOK, ""), sections.get("observation", "")
    clock = outlook.partition("\n")[0].removeprefix("now ")
    now = int(clock) if clock.isdecimal() else float("inf")
    observation = Observation({}, now, int(told)) if told.isdecimal() else parse_observation(told)
    return Kept(now, observation, text, outlook)


async def read_kept(deployment: Deployment, machines: Iterable[str], kept: dict[str, Kept]) -> None:
    """Add each machine to ``kept`` as soon as it answers. The fresh probes report a machine that does not."""

    async def read(name: str) -> None:
        script = SHOW.format(OF_NODE if deployment.topology.is_node(name) else OF_OTHER)
        kept[name] = parse_kept((await ask(deployment.machine(name), script, timeout=ANSWER_S)).stdout)

    await apart(*map(read, () if deployment.topology.adopted else dict.fromkeys(machines)))


def describe_service(cluster: Cluster, kept: Mapping[str, Kept]) -> str:
    """Name the primaries and their protection by the monitors' last samples; empty if no node has a sample."""
    nodes = {node.name: own for node in cluster.nodes if (own := kept.get(node.name))}
    nodes = {name: own for name, own in nodes.items() if own.observation.has_sample(own.now)}
    if not nodes:
        return ""
    news = {name: News(own.observation.copies) for name, own in nodes.items()}
    age_s = max(own.now - own.observation.sampled_at for own in nodes.values())
    return f"{judge_service(cluster.instances, next(iter(news)), news).summary} (observed {age_s + 1:.0f} s ago)"
