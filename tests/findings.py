"""The findings of a cluster as the lines that a user reads."""

from tuchanka.base.findings import Finding
from tuchanka.cluster.health import list_findings, list_problems
from tuchanka.cluster.state import ClusterState
from tuchanka.topology.types import Cluster


def problems(state: ClusterState, cluster: Cluster) -> tuple[str, ...]:
    return tuple(finding.text for finding in list_problems(state, cluster))


def list_reported_problems(state: ClusterState, cluster: Cluster) -> tuple[str, ...]:
    return tuple(finding.text for finding in list_findings(state, cluster))


def map_texts(state: ClusterState, cluster: Cluster) -> dict[Finding, str]:
    return {finding: finding.text for finding in list_findings(state, cluster)}
