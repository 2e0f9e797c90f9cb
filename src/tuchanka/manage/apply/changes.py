"""The record of each ``apply`` that has begun a change: a file in the state folder, which ``plan --log`` lists.

An unfinished change has left files of its topology on some machines. They count as ours for the next ``apply``.
"""

import getpass
import json
import os
from collections.abc import Iterable
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from itertools import takewhile
from pathlib import Path
from typing import Literal

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import write_atomically
from tuchanka.cluster.contract.blueprint import profile_timeouts
from tuchanka.cluster.deployment import watchdogs
from tuchanka.cluster.deployment.disk_sizes import with_recorded_sizes
from tuchanka.cluster.deployment.family import with_recorded_family
from tuchanka.cluster.deployment.inherited import with_recorded_inheritance
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.node_ids import with_recorded_ids
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.manage.apply.planning.scope import find_refused_keys
from tuchanka.topology.load import parse
from tuchanka.topology.types import Cluster, Topology

DONE, UNFINISHED = "done", "not finished"
AWAY, NOTES, RETIRED = "changes/away", "changes/notes", "changes/retired"
BEGUN, MADE = "begun", "made"
Noted = Literal["replaced", "voter", "machine", "instance", "cluster", "archive", "directory", "copy"]
"""The last two have the data directory that was begun for an instance, or for a node's copy of a single server.

``replaced`` has the last topology with a node that is being replaced, and ``voter`` the cluster's new voter.
"""


@dataclass(frozen=True, slots=True)
class Change:
    """One run of ``apply``: ``what`` it changes, the text of its ``topology``, and its ``outcome`` or error."""

    number: int
    began: str
    user: str
    what: list[str]
    topology: str
    outcome: str = UNFINISHED


def read_changes(folder: Path) -> list[Change]:
    """Return the changes that a state folder records, the oldest first.

    Raises:
        DeploymentError: one can't be read.
    """
    found = []
    for file in sorted((folder / "changes").glob("[0-9]*.json")):
        try:
            found.append(Change(**json.loads(file.read_text(encoding="utf-8"))))
        except (OSError, ValueError, TypeError) as error:
            what = "the record of a change can't be read"
            raise DeploymentError(what, where=str(file), hint="remove the file", code="state-unreadable") from error
    return found


def begin_change(folder: Path, what: Iterable[str], topology: str) -> Change:
    """Record that a change begins; the caller holds the lock."""
    number = max((change.number for change in read_changes(folder)), default=0) + 1
    user = os.environ.get("SUDO_USER") or getpass.getuser()
    change = Change(number, datetime.now(UTC).isoformat(timespec="seconds"), user, list(what), topology)
    (folder / "changes").mkdir(exist_ok=True)
    record_outcome(folder, change, UNFINISHED)
    return change


def record_outcome(folder: Path, change: Change, outcome: str) -> None:
    """Record the outcome of a change."""
    text = json.dumps(asdict(replace(change, outcome=outcome)))
    if outcome == DONE:
        watchdogs.record_applied(folder, watchdogs.read_record(folder).factors_for(change.topology))
    write_atomically(folder / "changes" / f"{change.number:06d}.json", text)
    if outcome == DONE:
        watchdogs.forget_begun(folder)


def read_unfinished_changes(folder: Path) -> list[Change]:
    """Return the changes that were begun after the last completed change."""
    return list(takewhile(lambda change: change.outcome != DONE, reversed(read_changes(folder))))


def read_unfinished_texts(deployment: Deployment) -> dict[str, Topology]:
    """Return text → topology of the unfinished changes, except those overtaken by an upgrade or rollback."""
    if isinstance(deployment, Servers) and not deployment.is_deployed:  # then all is made anew
        return {}
    texts = [change.topology for change in read_unfinished_changes(deployment.path)]
    if texts:
        texts += (file.read_text(encoding="utf-8") for file in sorted((deployment.path / NOTES).glob("replaced.*")))
    found = {text: parse_topology(deployment, text) for text in texts}
    return {
        text: topology for text, topology in found.items() if not find_refused_keys(deployment.topology, topology)
    }


def read_unfinished_topologies(deployment: Deployment) -> list[Topology]:
    """Return the topologies of the unfinished changes."""
    return [*read_unfinished_texts(deployment).values()]


def parse_topology(deployment: Deployment, text: str) -> Topology:
    """Parse the text of a topology that was applied to the deployment, or begun."""
    topology = inherit_timing(
        deployment, parse(text, deployment.topology.source, deployment.folder.topology_folder, existing=True)
    )
    return watchdogs.with_factors(topology, watchdogs.read_record(deployment.path).factors_for(text))


def inherit_timing(deployment: Deployment, topology: Topology) -> Topology:
    """Return a new topology with the watchdog factors and the profile's timeouts of the existing deployment.

    The way to servers is each administrator's own, and no matter for a change.
    """
    kept = deployment.folder.read_profiles().get(topology.profile, {})
    topology = with_recorded_inheritance(deployment.path, with_recorded_sizes(deployment.path, topology))
    topology = with_recorded_family(deployment.path, topology)
    topology = with_recorded_ids(deployment.path, topology, deployment.topology)
    topology = replace(topology, has_old_defaults=deployment.folder.has_old_defaults)
    ssh = deployment.topology.ssh
    ssh = (
        topology.ssh if topology.environment.owns_network else replace(ssh, hosts={**topology.ssh.hosts, **ssh.hosts})
    )
    return watchdogs.with_factors(
        replace(topology, profile_was=kept, ssh=ssh), watchdogs.factors_of(deployment.topology)
    )


def record_profile(deployment: Deployment, topology: Topology) -> None:
    """Record the timeouts of the topology's profile, if the deployment has not used that profile before."""
    kept = deployment.folder.read_profiles()
    if topology.profile not in kept:
        deployment.folder.record_profiles(kept | {topology.profile: profile_timeouts(topology)})


def read_absent_node(folder: Path) -> str:
    """Return the node that an unfinished change has taken out of its cluster."""
    file = folder / AWAY
    return file.read_text(encoding="utf-8") if file.exists() else ""


def record_absent_node(folder: Path, node: str) -> None:
    """Record the node that is out of its cluster; an empty name clears the record."""
    (folder / AWAY).parent.mkdir(exist_ok=True)
    write_atomically(folder / AWAY, node)


def read_note(folder: Path, kind: Noted, name: str) -> str:
    """Return how far an unfinished change has created a machine, cluster or instance: ``BEGUN`` or ``MADE``."""
    file = folder / NOTES / f"{kind}.{name}"
    return file.read_text(encoding="utf-8") if file.exists() else ""


def list_unstarted_clusters(deployment: Deployment) -> list[Cluster]:
    """Return the clusters that an unfinished change has created, and has yet to start."""
    clusters = deployment.topology.clusters
    return [cluster for cluster in clusters if read_note(deployment.path, "cluster", cluster.name) == MADE]


def record_note(folder: Path, kind: Noted, name: str, how_far: str) -> None:
    """Record how far a machine, cluster or instance has been created; an empty value clears the record."""
    (folder / NOTES).mkdir(parents=True, exist_ok=True)
    write_atomically(folder / NOTES / f"{kind}.{name}", how_far)


def is_set_up(deployment: Deployment, cluster: Cluster) -> bool:
    """Say whether a cluster has data that must be kept, even if the change that created it is unfinished."""
    made = read_note(deployment.path, "cluster", cluster.name) == MADE
    return made or all("setup" in deployment.stages(node.name) for node in cluster.nodes)


def list_existing_instances(deployment: Deployment) -> set[str]:
    """Return the names of the instances that may have data, also from a change that has not ended."""
    clusters = (
        cluster
        for topology in (deployment.topology, *read_unfinished_topologies(deployment))
        for cluster in topology.clusters
    )
    known = {cluster.name for cluster in deployment.topology.clusters if is_set_up(deployment, cluster)}
    return {
        instance.name
        for cluster in clusters
        if cluster.name in known or is_set_up(deployment, cluster)
        for instance in cluster.instances
    }


def drop_notes(folder: Path) -> None:
    """Delete the notes of a change that has ended."""
    for file in (folder / NOTES).glob("*"):
        file.unlink()


def read_retired_machines(deployment: Deployment) -> dict[str, Topology]:
    """Return each removed machine that may still have data → the last topology that had the machine."""
    files = sorted((deployment.path / RETIRED).glob("*.toml"))
    gone = (file for file in files if not deployment.topology.has_machine(file.stem))
    return {file.stem: parse_topology(deployment, file.read_text(encoding="utf-8")) for file in gone}


def record_retired_machine(folder: Path, name: str, text: str) -> None:
    """Record the last topology that had a removed machine; an empty text clears the record."""
    file = folder / RETIRED / f"{name}.toml"
    file.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(file, text) if text else file.unlink(missing_ok=True)
