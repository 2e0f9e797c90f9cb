"""The state of a synchronous pair, from the files of its two keepers. Pure."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from tuchanka.base.advice import advise, quote_command
from tuchanka.cluster.state import InstanceState, PairState, TimeAlone
from tuchanka.node.pair.settings import PairFiles
from tuchanka.topology.types import Cluster

JOURNAL = ("journalctl", "-t", "pair-keeper")
RESTORE = ("tuchanka", "restore", "CLUSTER")


@dataclass(frozen=True, slots=True)
class KeeperReport:
    """What a node shows of its copy. ``sole_since`` is in seconds since 1970; the rest needs a running keeper."""

    sole_since: int | None = None
    runs: bool = False
    complete: bool = False
    ticket: bool = False
    why: str = ""
    blocked: str = ""
    outdated: bool = False
    time_alone: TimeAlone | None = None
    lacks_lease: bool = False


def list_sections(cluster: Cluster, node: str) -> dict[str, str]:
    """Return section → the shell command that prints pair-keeper's state files, for each pair on the node.

    pair-keeper is the daemon that lets a two-node synchronous primary commit alone when its standby is lost.
    """
    pairs = (PairFiles(pair.name) for pair in cluster.instances if pair.is_pair and node in pair.nodes)
    return {
        f"pair {files.instance}": f"echo $(stat --format=%Y {files.sole} || echo -; date +%s; "
        f"cat {files.time_alone} && stat --format=%Y {files.time_alone}); cat {files.report}"
        for files in pairs
    }


def read_keepers(sections: Mapping[str, str]) -> dict[str, KeeperReport]:
    """Parse the output of ``list_sections``: return instance → the report of its pair-keeper on that node."""
    return {
        heading.removeprefix("pair "): _read_keeper(text)
        for heading, text in sections.items()
        if heading.startswith("pair ") and text
    }


def _read_keeper(text: str) -> KeeperReport:
    """Parse one node's state of a synchronous pair: a line of times, then pair-keeper's JSON status if it runs.

    The first time is since when the copy has been committing without its standby, or "-".
    """
    times, _, report = text.partition("\n")
    since, *numbers = times.split(" ")
    status = json.loads(report) if report.endswith("}") else {}
    return KeeperReport(
        int(since) if since.isdecimal() else None,
        runs=bool(status),
        complete=status.get("complete", False),
        ticket=status.get("ticket", False),
        why=status.get("why", ""),
        blocked=status.get("blocked", ""),
        outdated=status.get("outdated", False),
        lacks_lease=status.get("lacks_lease", False),
        time_alone=_read_time_alone(since, numbers),
    )


def _read_time_alone(since: str, numbers: list[str]) -> TimeAlone | None:
    """Return how long the copy has run without its standby; ``None`` if the input is malformed.

    ``since`` is the start of the current period, if any. ``numbers`` are the node's time, and optionally the total
    and last duration from ``PairFiles.time_alone``, and that file's time.
    """
    if len(numbers) not in {1, 4} or not all(map(str.isdecimal, numbers)):
        return None
    now, total_s, last_s, ended, *_ = *map(int, numbers), 0, 0, 0
    return TimeAlone(total_s + (max(now - int(since), 0) if since.isdecimal() else 0), last_s, ended)


def judge_pair(instance: InstanceState, keepers: Mapping[str, KeeperReport]) -> PairState | None:
    """Return whether a two-node synchronous instance is synchronous, running alone or waiting; ``None`` if unknown.

    ``keepers`` maps each node to the report of its pair-keeper, the daemon that switches synchronous replication.
    """
    ran_alone = tuple(node for node, keeper in keepers.items() if keeper.sole_since is not None)
    if instance.primary:
        state = _judge_with_primary(instance, instance.primary, keepers)
    else:
        state = _judge_without_primary(instance, ran_alone, keepers) if keepers else None
    if state and (cause := keepers.get(instance.primary or "", KeeperReport()).blocked):
        says = "blocks commits"
        if state.mode == "alone":
            says = f"is running alone on {state.node}, but each commit waits until pair-keeper cancels the wait"
        hint, remedy = advise(f"correct the cause; {{}} on {instance.primary} has the details", *JOURNAL)
        state = replace(state, says=f"{says} ({cause})", hint=hint, remedy=remedy, blocked=True)
    time_alone = {node: keeper.time_alone for node, keeper in keepers.items() if keeper.time_alone}
    return state and replace(state, sole=ran_alone, time_alone=time_alone)


def _judge_with_primary(
    instance: InstanceState, primary: str, keepers: Mapping[str, KeeperReport]
) -> PairState | None:
    """Return whether a synchronous pair with a ``primary`` is synchronous, commits without its standby, or waits.

    ``keepers`` maps nodes to their pair-keeper daemon's report. Without the primary's, or without a standby, the
    result is ``None``.
    """
    standby = next((copy for copy in instance.copies if copy.node != primary), None)
    keeper = keepers.get(primary)
    if keeper is None or standby is None:
        return None
    standby_keeper, name = keepers.get(standby.node, KeeperReport()), standby.node
    if keeper.sole_since is not None:
        since = f"{datetime.fromtimestamp(keeper.sole_since, UTC):%Y-%m-%d %H:%M:%S} UTC"
        why = keeper.why if keeper.runs else f"pair-keeper does not run on {primary}"
        says = f"has been running alone on {primary} since {since}{why and f' ({why})'}"
        return PairState(
            "alone", primary, says, f"{name} cannot be promoted before it has caught up", (), keeper.sole_since, name
        )
    if any(copy.replaying for copy in instance.copies if copy.node == primary):
        return PairState("waiting", primary, f"is waiting for the crash recovery on {primary}")
    if standby.state != "streaming":
        advice = advise(f"see {quote_command(JOURNAL)} on {primary}, or run {{}}", "tuchanka", "restore", name)
        return PairState("waiting", name, f"blocks commits: they wait for {name}", *advice)
    return _judge_synchronous(primary, keeper, name, standby_keeper)


def _judge_synchronous(primary: str, own: KeeperReport, name: str, other: KeeperReport) -> PairState:
    """Return the status of a pair that replicates synchronously, with what would hinder a failover.

    ``own`` is the report of pair-keeper on the node ``primary``, and ``other`` that on the standby's node ``name``.
    """
    for node, keeper, consequence in ((name, other, "take over"), (primary, own, "go on alone")):
        if why := _find_weakness(keeper):
            says = f"is synchronous, but {node} could not {consequence} ({why})"
            advice = advise(f"see {{}} on {node}", *JOURNAL, "-t", "corosync-qdevice")
            return PairState("synchronous", name, says, *advice, held_back=name if node == name else "")
    if own.lacks_lease:
        says = f"is synchronous, but a failover would wait for ordinary fencing ({primary} has no lease)"
        return PairState("synchronous", name, says, *advise(f"see {{}} on {primary}", *JOURNAL))
    return PairState("synchronous", name, f"is synchronous: commits wait for {name}")


def _find_weakness(keeper: KeeperReport) -> str:
    """Return why a synchronous pair's node could not continue without its peer; empty if it could.

    ``keeper`` is its daemon's report; the ``ticket`` is the peer's assurance that it has not committed alone.
    """
    if not keeper.runs:
        return "pair-keeper does not run there"
    if not keeper.complete:
        return "its data is new, and has not been confirmed"
    return "" if keeper.ticket else "it needs the witness and the other node's pair-keeper first"


def _judge_without_primary(
    instance: InstanceState, sole: tuple[str, ...], keepers: Mapping[str, KeeperReport]
) -> PairState:
    """Return the status of a synchronous pair that has no primary: which node it waits for, and why.

    ``sole`` are the nodes that have committed without a standby; ``keepers`` has the reports of the nodes'
    pair-keepers.
    """
    nodes = [copy.node for copy in instance.copies]
    for node in (node for node in sole if keepers[node].outdated):
        says = (
            f"is waiting for a decision: {node} was running alone, but the other copy has been in service since then"
        )
        return PairState("waiting", node, says, *advise("{} compares the copies", *RESTORE), held_back=node)
    runs = [node for node in nodes if keepers.get(node, KeeperReport()).runs]
    silent = [node for node in nodes if node not in keepers]
    awaited = next(iter(sole or silent or [node for node in nodes if node not in runs]), "")
    if not awaited or (awaited in runs and keepers[awaited].complete):
        return PairState("waiting", awaited, f"is waiting for the promotion of {awaited or 'a copy'}")
    why = "has the only complete copy" if sole else "may have acknowledged commits alone"
    says = f"is waiting for {awaited}, which {why}"
    if not (sole or silent or runs):
        says = "is waiting for the cluster to start"
    advice = advise("{} brings that node back; if its data is lost, add --force to accept the loss", *RESTORE)
    held_back = next((node for node in nodes if node != awaited), "")
    since = keepers[awaited].sole_since if sole else None
    return PairState("waiting", awaited, says, *advice, since, held_back)
