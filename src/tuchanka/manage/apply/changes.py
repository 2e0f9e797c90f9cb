"""Each ``apply`` that has begun to change something: a file in the state folder, which ``plan --log`` lists.

One that hasn't ended has left files of its topology on some machines. They are ours, whatever is applied next.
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

from tuchanka.cluster.contract.blueprint import profile_timeouts
from tuchanka.cluster.deployment import watchdogs
from tuchanka.cluster.deployment.disk_sizes import with_recorded_sizes
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.errors import DeploymentError
from tuchanka.files import write_atomically
from tuchanka.manage.apply.scope import obstacles
from tuchanka.topology.load import parse
from tuchanka.topology.types import Cluster, Topology

DONE, UNFINISHED = "done", "not finished"
AWAY, NOTES, RETIRED = "changes/away", "changes/notes", "changes/retired"
BEGUN, MADE = "begun", "made"
Noted = Literal["machine", "instance", "cluster"]


@dataclass(frozen=True, slots=True)
class Change:
    """``what`` was to change, by the ``topology`` with this text. ``outcome`` may be an error, too."""

    number: int
    began: str
    user: str
    what: list[str]
    topology: str
    outcome: str = UNFINISHED


def read_changes(folder: Path) -> list[Change]:
    """Return those of a state folder, the oldest first.

    Raises:
        DeploymentError: one can't be read.
    """
    found = []
    for file in sorted((folder / "changes").glob("[0-9]*.json")):
        try:
            found.append(Change(**json.loads(file.read_text(encoding="utf-8"))))
        except (OSError, ValueError, TypeError) as error:
            raise DeploymentError(
                "the record of a change can't be read", where=str(file), hint="remove it"
            ) from error
    return found


def begin(folder: Path, what: Iterable[str], topology: str) -> Change:
    """Write down that a change begins; the caller holds the lock."""
    number = max((change.number for change in read_changes(folder)), default=0) + 1
    user = os.environ.get("SUDO_USER") or getpass.getuser()
    change = Change(number, datetime.now(UTC).isoformat(timespec="seconds"), user, list(what), topology)
    (folder / "changes").mkdir(exist_ok=True)
    keep(folder, change, UNFINISHED)
    return change


def keep(folder: Path, change: Change, outcome: str) -> None:
    """Write down what has become of a change."""
    text = json.dumps(asdict(replace(change, outcome=outcome)))
    if outcome == DONE:
        watchdogs.record_applied(folder, watchdogs.read_record(folder).factors_for(change.topology))
    write_atomically(folder / "changes" / f"{change.number:06d}.json", text)
    if outcome == DONE:
        watchdogs.forget_begun(folder)


def unfinished(folder: Path) -> list[Change]:
    """Return the changes since the last one that was done."""
    return list(takewhile(lambda change: change.outcome != DONE, reversed(read_changes(folder))))


def unfinished_texts(deployment: Deployment) -> dict[str, Topology]:
    """Return text → topology of these, but for those that an upgrade or a rollback has overtaken."""
    if isinstance(deployment, Servers) and not deployment.is_deployed:  # then all is made anew
        return {}
    found = {change.topology: topology_in(deployment, change.topology) for change in unfinished(deployment.path)}
    return {text: topology for text, topology in found.items() if not obstacles(deployment.topology, topology)}


def unfinished_topologies(deployment: Deployment) -> list[Topology]:
    """Return their topologies alone."""
    return [*unfinished_texts(deployment).values()]


def topology_in(deployment: Deployment, text: str) -> Topology:
    """Return a topology that was applied, or begun."""
    topology = successor(
        deployment, parse(text, deployment.topology.source, deployment.folder.topology_folder, existing=True)
    )
    return watchdogs.with_factors(topology, watchdogs.read_record(deployment.path).factors_for(text))


def successor(deployment: Deployment, topology: Topology) -> Topology:
    """Return a topology for an existing deployment, with its reset factors and the timeouts of its profile.

    The way to servers is each administrator's own, and no matter for a change.
    """
    kept = deployment.folder.profiles(deployment.topology.profile).get(topology.profile, {})
    topology, ssh = with_recorded_sizes(deployment.path, topology), deployment.topology.ssh
    ssh = replace(ssh, hosts={**topology.ssh.hosts, **ssh.hosts}) if topology.on_servers else topology.ssh
    return watchdogs.with_factors(
        replace(topology, profile_was=kept, ssh=ssh), watchdogs.factors_of(deployment.topology)
    )


def keep_profile(deployment: Deployment, topology: Topology) -> None:
    """Have the lab keep the timeouts of a profile that is new to it: its nodes will, too."""
    kept = deployment.folder.profiles(deployment.topology.profile)
    if topology.profile not in kept:
        deployment.folder.keep_profiles(kept | {topology.profile: profile_timeouts(topology)})


def node_away(folder: Path) -> str:
    """Return the node that a change has taken out of its cluster, and not brought back."""
    file = folder / AWAY
    return file.read_text(encoding="utf-8") if file.exists() else ""


def keep_away(folder: Path, node: str) -> None:
    """Write down which node is taken out; empty when it is back."""
    (folder / AWAY).parent.mkdir(exist_ok=True)
    write_atomically(folder / AWAY, node)


def note(folder: Path, kind: Noted, name: str) -> str:
    """Return how far a change that hasn't ended has come with something that it makes: ``BEGUN``, or ``MADE``."""
    file = folder / NOTES / f"{kind}.{name}"
    return file.read_text(encoding="utf-8") if file.exists() else ""


def keep_note(folder: Path, kind: Noted, name: str, how_far: str) -> None:
    """Write that down; empty where there is nothing to say."""
    (folder / NOTES).mkdir(parents=True, exist_ok=True)
    write_atomically(folder / NOTES / f"{kind}.{name}", how_far)


def is_set_up(deployment: Deployment, cluster: Cluster) -> bool:
    """Say whether a cluster has data that counts, also where its change hasn't ended."""
    made = note(deployment.path, "cluster", cluster.name) == MADE
    return made or all("setup" in deployment.stages(node.name) for node in cluster.nodes)


def existing_instances(deployment: Deployment) -> set[str]:
    """Return the names of the instances that may have data, also from a change that has not ended."""
    clusters = (
        cluster
        for topology in (deployment.topology, *unfinished_topologies(deployment))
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
    """Forget them: the change has ended."""
    for file in (folder / NOTES).glob("*"):
        file.unlink()


def retired(deployment: Deployment) -> dict[str, Topology]:
    """Return each machine that has gone, and may have something still → the last topology that had it."""
    files = sorted((deployment.path / RETIRED).glob("*.toml"))
    gone = (file for file in files if not deployment.topology.has_machine(file.stem))
    return {file.stem: topology_in(deployment, file.read_text(encoding="utf-8")) for file in gone}


def keep_retired(folder: Path, name: str, text: str) -> None:
    """Write down the text of that topology; empty when nothing is left of the machine."""
    file = folder / RETIRED / f"{name}.toml"
    file.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(file, text) if text else file.unlink(missing_ok=True)
