"""The records of ``apply``: the journal has the unfinished runs, and a log those up to the last completed change.

An unfinished change has left files of its topology on some machines. They count as ours for the next ``apply``.
"""

import getpass
import os
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path, PurePosixPath

from tuchanka.cluster.contract.blueprint import profile_timeouts
from tuchanka.cluster.deployment import watchdogs
from tuchanka.cluster.deployment.disk_sizes import with_recorded_sizes
from tuchanka.cluster.deployment.family import with_recorded_family
from tuchanka.cluster.deployment.inherited import with_recorded_inheritance
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.node_ids import with_recorded_ids
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.state_store.journal import ApplyEntry, ApplyRun, Noted, read_entry, write_entry
from tuchanka.cluster.state_store.record import Record, TextRecord, list_records
from tuchanka.manage.apply.planning.scope import find_refused_keys
from tuchanka.topology.load import parse
from tuchanka.topology.types import Cluster, Topology

DONE, UNFINISHED = "done", "not finished"
RETIRED = "changes/retired"
BEGUN, MADE = "begun", "made"


def read_changes(folder: Path) -> list[ApplyRun]:
    """Return all runs of ``apply`` that have begun a change, the oldest first, as ``plan --log`` lists them."""
    logged = (Record(name, ApplyRun).read(folder) for name in list_records(folder, "changes/[0-9]*.json"))
    runs = {run.number: run for run in (*filter(None, logged), *read_entry(folder, ApplyEntry()).runs)}
    return [runs[number] for number in sorted(runs)]


def begin_change(folder: Path, what: Iterable[str], topology: str) -> ApplyRun:
    """Record and return a new run of ``apply`` for this ``topology`` text; the caller holds the lock."""
    number = max((run.number for run in read_changes(folder)), default=0) + 1
    user = os.environ.get("SUDO_USER") or getpass.getuser()
    run = ApplyRun(number, datetime.now(UTC).isoformat(timespec="seconds"), user, list(what), topology, UNFINISHED)
    record_outcome(folder, run, UNFINISHED)
    return run


def record_outcome(folder: Path, change: ApplyRun, outcome: str) -> None:
    """Record the ``outcome`` of the run ``change`` of ``apply`` in the deployment's state ``folder``.

    On ``DONE``, it and all unfinished runs move to the permanent log, and its watchdog factors are recorded as
    applied.
    """
    entry = read_entry(folder, ApplyEntry())
    runs = (*(run for run in entry.runs if run.number != change.number), replace(change, outcome=outcome))
    if outcome != DONE:
        write_entry(folder, replace(entry, runs=runs))
        return
    watchdogs.record_applied(folder, watchdogs.read_record(folder).factors_for(change.topology))
    for run in runs:
        Record(f"changes/{run.number:06d}.json", ApplyRun).write(folder, run)
    write_entry(folder, replace(entry, runs=()))
    watchdogs.forget_begun(folder)


def read_unfinished_changes(folder: Path) -> list[ApplyRun]:
    """Return the runs that were begun after the last completed change, the latest first."""
    return [*reversed(read_entry(folder, ApplyEntry()).runs)]


def read_unfinished_texts(deployment: Deployment) -> dict[str, Topology]:
    """Return TOML text → parsed topology for the interrupted or failed runs of ``apply``.

    The last topology of each replaced node is included. A topology that ``apply`` could no longer reach, as after an
    upgrade or a rollback, is left out.
    """
    if isinstance(deployment, Servers) and not deployment.is_deployed:  # then all is made anew
        return {}
    texts = [change.topology for change in read_unfinished_changes(deployment.path)]
    if texts:
        replaced = read_entry(deployment.path, ApplyEntry()).notes.get("replaced", {})
        texts += (replaced[node] for node in sorted(replaced))
    begun = {text: parse_topology(deployment, text) for text in texts}
    return {
        text: topology for text, topology in begun.items() if not find_refused_keys(deployment.topology, topology)
    }


def read_unfinished_topologies(deployment: Deployment) -> list[Topology]:
    """Return the topologies that failed or interrupted runs of ``apply`` have begun to apply."""
    return [*read_unfinished_texts(deployment).values()]


def parse_topology(deployment: Deployment, text: str) -> Topology:
    """Parse the text of a topology that was applied to the deployment, or begun."""
    topology = inherit_timing(
        deployment, parse(text, deployment.topology.source, deployment.folder.topology_folder, existing=True)
    )
    return watchdogs.with_factors(topology, watchdogs.read_record(deployment.path).factors_for(text))


def inherit_timing(deployment: Deployment, topology: Topology) -> Topology:
    """Return the topology with what the deployment has recorded and no topology file states.

    That is its timeouts, watchdog reset factors, inherited settings, disk sizes, OS family and node IDs. On servers
    the deployment's SSH settings are kept, too: they are each administrator's own, and no change.
    """
    timeouts = deployment.folder.read_profiles().get(topology.profile, {})
    topology = with_recorded_inheritance(deployment.folder, with_recorded_sizes(deployment.path, topology))
    topology = with_recorded_family(deployment.path, topology)
    topology = with_recorded_ids(deployment.path, topology, deployment.topology)
    if not topology.environment.owns_network:
        own = deployment.topology.ssh
        topology = replace(topology, ssh=replace(own, hosts={**topology.ssh.hosts, **own.hosts}))
    return watchdogs.with_factors(replace(topology, profile_was=timeouts), watchdogs.factors_of(deployment.topology))


def record_profile(deployment: Deployment, topology: Topology) -> None:
    """Record the timeouts of the topology's profile, if the deployment has not used that profile before."""
    profiles = deployment.folder.read_profiles()
    if topology.profile not in profiles:
        deployment.folder.record_profiles(profiles | {topology.profile: profile_timeouts(topology)})


def read_absent_node(folder: Path) -> str:
    """Return the node that an unfinished change has taken out of its cluster; empty if there is none."""
    return read_entry(folder, ApplyEntry()).absent_node


def record_absent_node(folder: Path, node: str) -> None:
    """Record the node that is out of its cluster; an empty name clears the record."""
    write_entry(folder, replace(read_entry(folder, ApplyEntry()), absent_node=node))


def read_pending(folder: Path) -> Mapping[str, tuple[str, ...]]:
    """Return machine → the files that ``apply`` has begun to update there, but may not have activated.

    A file that is written differs no more, so a plan after an interruption would not show that its reload is missing.
    """
    return read_entry(folder, ApplyEntry()).pending_files


def record_pending(folder: Path, paths: Mapping[str, Collection[str]]) -> None:
    """Record machine → the files whose update is not yet activated, in place of the earlier record."""
    pending = {machine: tuple(sorted(files)) for machine, files in paths.items() if files}
    write_entry(folder, replace(read_entry(folder, ApplyEntry()), pending_files=pending))


def clear_pending(folder: Path, machine: str, paths: Collection[str]) -> None:
    """Remove these files from the machine's pending updates, since they are now written and activated."""
    pending = read_pending(folder)
    record_pending(folder, {**pending, machine: {*pending.get(machine, ())} - {*paths}})


def read_note(folder: Path, kind: Noted, name: str) -> str:
    """Return an unfinished change's progress note on ``name``, such as ``BEGUN`` or ``MADE``; empty if none."""
    return read_entry(folder, ApplyEntry()).notes.get(kind, {}).get(name, "")


def list_unstarted_clusters(deployment: Deployment) -> list[Cluster]:
    """Return the clusters that an unfinished change has created, and has yet to start."""
    clusters = deployment.topology.clusters
    return [cluster for cluster in clusters if read_note(deployment.path, "cluster", cluster.name) == MADE]


def record_note(folder: Path, kind: Noted, name: str, how_far: str) -> None:
    """Record a progress note by which an interrupted ``apply`` resumes; an empty ``how_far`` deletes the note.

    ``kind`` and ``name`` say what it is about, such as a machine. ``folder`` is the deployment's state folder.
    """
    entry = read_entry(folder, ApplyEntry())
    of_kind = {noted: text for noted, text in {**entry.notes.get(kind, {}), name: how_far}.items() if text}
    notes = {**entry.notes, kind: of_kind}
    write_entry(folder, replace(entry, notes={noted: texts for noted, texts in notes.items() if texts}))


def is_set_up(deployment: Deployment, cluster: Cluster) -> bool:
    """Say whether a cluster has data that must be kept, even if the change that created it is unfinished."""
    made = read_note(deployment.path, "cluster", cluster.name) == MADE
    return made or all("setup" in deployment.stages(node.name) for node in cluster.nodes)


def list_existing_instances(deployment: Deployment) -> set[str]:
    """Return the names of the instances that may have data, also from a change that has not ended."""
    topologies = (deployment.topology, *read_unfinished_topologies(deployment))
    known = {cluster.name for cluster in deployment.topology.clusters if is_set_up(deployment, cluster)}
    clusters = (cluster for topology in topologies for cluster in topology.clusters)
    existing = (cluster for cluster in clusters if cluster.name in known or is_set_up(deployment, cluster))
    return {instance.name for cluster in existing for instance in cluster.instances}


def drop_notes(folder: Path) -> None:
    """Delete the progress notes by which an interrupted ``apply`` resumes, once its change has ended."""
    write_entry(folder, replace(read_entry(folder, ApplyEntry()), notes={}))


def read_retired_machines(deployment: Deployment) -> dict[str, Topology]:
    """Return each removed machine that may still have data → the last topology that had the machine."""
    files = list_records(deployment.path, f"{RETIRED}/*.toml")
    texts = {PurePosixPath(file).stem: TextRecord(file).read(deployment.path) for file in files}
    gone = {name: text for name, text in texts.items() if text and not deployment.topology.has_machine(name)}
    return {name: parse_topology(deployment, text) for name, text in gone.items()}


def record_retired_machine(folder: Path, name: str, text: str) -> None:
    """Record the last topology that had a removed machine; an empty text clears the record."""
    record = TextRecord(f"{RETIRED}/{name}.toml")
    if text:
        record.write(folder, text)
    else:
        record.delete(folder)
