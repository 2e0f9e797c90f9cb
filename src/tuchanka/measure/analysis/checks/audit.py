"""What the audit of the nodes says of a trial: each function looks for one kind of harm. Pure.

Every node has its facts from before and after; a node without facts couldn't be asked, and then whatever needs it
isn't checked.
"""

from collections.abc import Iterator, Mapping
from itertools import chain

from tuchanka.measure.analysis.checks import Judgement, judged
from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.events.facts import FEW_FILES, CopyFacts, NodeFacts
from tuchanka.measure.events.kinds import Audited

# The file that finds the limit passed, and the one that was written meanwhile.
SLACK_BYTES = 2 * 16 << 20
NOT_INSPECTED = "the nodes were not inspected after the trial"
Nodes = Mapping[str, NodeFacts]


def _after(trial: TrialRecord) -> dict[str, NodeFacts]:
    """Return node → its state as inspected after the fault trial."""
    return {audit.node: audit.found for audit in trial.select(Audited)}


def _before(trial: TrialRecord) -> dict[str, NodeFacts]:
    """Return node → its state as inspected before the fault trial."""
    return {audit.node: audit.before for audit in trial.select(Audited)}


def _unknown(nodes: Nodes, key: str) -> Iterator[str]:
    """Yield a message for each node that did not report the ``NodeFacts`` field ``key``, or for having no nodes."""
    if not nodes:
        yield NOT_INSPECTED
    for node, facts in nodes.items():
        if getattr(facts, key) is None:
            yield f"{node} did not report its {key.replace('_', ' ')}"


def _copies(nodes: Nodes) -> Iterator[tuple[str, dict[str, CopyFacts]]]:
    """Regroup the nodes' facts by instance: yield each instance's name, with node → the facts of its server there."""
    by_instance: dict[str, dict[str, CopyFacts]] = {}
    for node, facts in nodes.items():
        for name, copy in facts.copies.items():
            by_instance.setdefault(name, {})[node] = copy
    yield from by_instance.items()


def _silent(trial: TrialRecord, nodes: Nodes) -> Iterator[str]:
    """Yield a message for each PostgreSQL server of the trial that is missing from the inspected ``nodes``."""
    if not nodes:
        yield NOT_INSPECTED
        return
    for watched in trial.watched:
        for node in watched.nodes:
            if node not in nodes or watched.instance not in nodes[node].copies:
                yield f"{watched.instance} on {node} did not answer"


def fail_counts(trial: TrialRecord) -> Judgement:
    """Check that no resource has a fail count left on any node after the fault trial."""
    nodes = _after(trial)
    counted = (
        f"{resource} still has {count} failures on {node}"
        for node, facts in nodes.items()
        for resource, count in (facts.fail_counts or {}).items()
    )
    return judged(counted, _unknown(nodes, "fail_counts"))


def settings(trial: TrialRecord) -> Judgement:
    """Check that the fault trial has added, removed or changed no constraint, cluster property or node attribute."""
    after, before = _after(trial), _before(trial)
    unknown = [*_unknown(after, "settings"), *_unknown(before, "settings")]
    changed = []
    for node in after:
        old, new = before[node].settings, after[node].settings
        if old is not None and new is not None:
            changed += [f"left behind: {new[name]}" for name in new if name not in old]
            changed += [f"gone: {old[name]}" for name in old if name not in new]
            changed += [f"{old[name]} is now {new[name]}" for name in new if name in old and old[name] != new[name]]
    return judged(changed, unknown)


def scores(trial: TrialRecord) -> Judgement:
    """Check that after the fault trial each server has a positive promotion score, and each primary the highest."""
    nodes = _after(trial)
    return judged(_stale(nodes), [*_unknown(nodes, "scores"), *_silent(trial, nodes)])


def _stale(nodes: Nodes) -> Iterator[str]:
    """Yield a message for each promotion score that is missing, not positive, or a primary's below a standby's."""
    for name, copies in _copies(nodes):
        node_scores = {node: shown.get(name) for node in copies if (shown := nodes[node].scores) is not None}
        known = [score for score in node_scores.values() if score is not None]
        for node, score in node_scores.items():
            if score is None or score <= 0:
                yield f"{name} on {node} has the promotion score {'none' if score is None else score}"
            elif not copies[node].in_recovery and score < max(known):
                yield f"{name}'s primary on {node} has the promotion score {score}, a standby {max(known)}"


def crashes(trial: TrialRecord) -> Judgement:
    """Check that the fault trial has left no new core dump, and no logged crash of a process."""
    after, before = _after(trial), _before(trial)
    harm = []
    for node, facts in after.items():
        new = [core for core in facts.cores or () if core not in (before[node].cores or ())]
        harm += [f"{node}: core dump {core}" for core in new]
        # A server that can't write (a full disk) ends itself with SIGABRT: on a node that was hit that is no crash.
        harm += [
            f"{node}: {line}" for line in facts.crashes or () if node not in trial.hit or "postgres-" not in line
        ]
    return judged(harm, [*_unknown(after, "cores"), *_unknown(before, "cores")])


def daemons(trial: TrialRecord) -> Judgement:
    """Check that no cluster daemon was restarted, or is gone, on the nodes that the trial's fault did not hit."""
    after, before = _after(trial), _before(trial)
    harm, unknown = [], list(_unknown(after, "daemons"))
    for node, facts in after.items():
        pids_before, pids_after = before[node].daemons, facts.daemons
        if node in trial.hit or pids_after is None:
            continue
        if pids_before is None:
            unknown.append(f"{node} did not report its daemons before the fault")
        elif before[node].boot != facts.boot:
            harm.append(f"{node} was restarted although the fault did not hit it")
        else:
            harm += [f"{name} on {node} is gone" for name in pids_before if name not in pids_after]
            # Its children come and go, some under its name; so does a command of that name (pacemakerd --features).
            restarted = [
                name
                for name in pids_after
                if name in pids_before and not set(pids_before[name]) & set(pids_after[name])
            ]
            harm += [f"{name} on {node} was restarted" for name in restarted]
    return judged(harm, unknown)


def replication(trial: TrialRecord) -> Judgement:
    """Check that after the fault trial every standby streams, and has reached its primary's LSN."""
    nodes = _after(trial)
    return judged(_behind(nodes), _silent(trial, nodes))


def _behind(nodes: Nodes) -> Iterator[str]:
    """Yield a message for each standby that lags or does not stream, and each instance without a single primary."""
    for name, copies in _copies(nodes):
        primaries = [node for node, copy in copies.items() if not copy.in_recovery]
        if len(primaries) != 1:
            yield f"{name} has {len(primaries)} primaries"
            continue
        primary = copies[primaries[0]]
        for node, copy in copies.items():
            if node != primaries[0] and node not in primary.streaming:
                yield f"{name} on {node} does not stream"
            elif copy.lsn < primary.lsn:
                yield f"{name} on {node} is {primary.lsn - copy.lsn} bytes behind"


def rows(trial: TrialRecord) -> Judgement:
    """Check that after the fault trial every server of an instance has the same test rows as its primary."""
    nodes = _after(trial)
    harm = []
    for name, copies in _copies(nodes):
        for node, copy in copies.items():
            others = [other for other in copies if not copies[other].in_recovery and other != node]
            harm += [
                f"{name} differs between copies: {copies[other].rows[0]} rows on {other}, {copy.rows[0]} on {node}"
                for other in others
                if copies[other].rows != copy.rows
            ]
    return judged(harm, _silent(trial, nodes))


def checksums(trial: TrialRecord) -> Judgement:
    """Check that PostgreSQL has counted no page checksum failure since the fault trial began."""
    after, before = _after(trial), dict(_copies(_before(trial)))
    harm = []
    for name, copies in _copies(after):
        for node, copy in copies.items():
            copy_before = before.get(name, {}).get(node)
            earlier, current = copy_before.checksum_failures if copy_before else 0, copy.checksum_failures
            # A restart after a crash, and another copy of the data, begin at 0 again.
            if new := current - earlier if current >= earlier else current:
                harm.append(f"{name} on {node}: {new} checksum failures")
    return judged(harm, _silent(trial, after))


def timelines(trial: TrialRecord) -> Judgement:
    """Check that all servers are on their primary's timeline, which descends from the one before the fault."""
    after, before = _after(trial), dict(_copies(_before(trial)))
    harm, unknown = [], list(_silent(trial, after))
    for name, copies in _copies(after):
        for primary in (copy for copy in copies.values() if not copy.in_recovery):
            timeline = primary.timeline
            harm += [
                f"{name} on {node} is on timeline {copy.timeline}, the primary on {timeline}"
                for node, copy in copies.items()
                if copy.timeline != timeline
            ]
            earlier = [copy for copy in before.get(name, {}).values() if not copy.in_recovery]
            if not earlier:
                unknown.append(f"{name}'s timeline before the fault is not known")
            for old_primary in earlier:
                fork_lsn = primary.parents.get(old_primary.timeline)
                if timeline != old_primary.timeline and (fork_lsn is None or fork_lsn < old_primary.lsn):
                    harm.append(f"{name}'s timeline {timeline} does not descend from {old_primary.timeline}")
    return judged(harm, unknown)


def quorum(trial: TrialRecord) -> Judgement:
    """Check that after the fault trial every node has quorum, and sees all votes, including the quorum device's."""
    nodes = _after(trial)
    harm = []
    for node, facts in nodes.items():
        view = facts.quorum
        if view is None:
            continue
        if not view.quorate:
            harm.append(f"{node} has no quorum")
        if view.device is False:
            harm.append(f"{node} has no vote of the quorum device")
        if view.votes != view.expected:
            harm.append(f"{node} sees {view.votes} of {view.expected} votes")
    return judged(harm, _unknown(nodes, "quorum"))


def watchdog(trial: TrialRecord) -> Judgement:
    """Check that every node's watchdog is armed after the fault trial; otherwise the node could not self-fence."""
    nodes = _after(trial)
    harm = (
        f"the watchdog of {node} is {facts.watchdog}"
        for node, facts in nodes.items()
        if facts.watchdog not in {None, "armed"}
    )
    return judged(harm, _unknown(nodes, "watchdog"))


def waiting_log(trial: TrialRecord) -> Judgement:
    """Check that the WAL that waited for archiving during the fault trial never far exceeded its size limit."""
    nodes, harm, notes = _after(trial), [], []
    sampled: dict[tuple[str, str], int] = {}
    for sample in chain(*(watched.waiting for watched in trial.watched)):
        place = sample.instance, sample.node
        sampled[place] = max(sample.waiting_bytes, sampled.get(place, 0))
    for node, facts in nodes.items():
        for name, copy in facts.copies.items():
            if copy.archive is None or copy.archive.limit_bytes is None:
                continue
            limit = copy.archive.limit_bytes
            most = max(copy.archive.waiting_bytes, copy.archive.most_bytes, sampled.get((name, node), 0))
            if most > limit + SLACK_BYTES:
                harm.append(f"{most >> 20} MiB of {name}'s WAL waited on {node}, the limit is {limit >> 20} MiB")
            elif (name, node) in sampled and most:
                notes.append(f"at most {most >> 20} MiB of {name}'s WAL waited on {node}")
            if copy.archive.most_bytes:
                notes.append(f"WAL of {name} was dropped on {node}")
    return judged(harm, [*_silent(trial, nodes), *_unarchived(nodes)], "; ".join(notes))


def archive(trial: TrialRecord) -> Judgement:
    """Check that after the fault trial WAL is not piling up unarchived, and a backup follows each archive gap."""
    nodes, harm, notes = _after(trial), list[str](), list[str]()
    unknown = [*_silent(trial, nodes), *_unarchived(nodes)]
    for name, copies in _copies(nodes):
        states = {node: copy.archive for node, copy in copies.items() if copy.archive is not None}
        notes += (note for state in states.values() for note in state.notes)
        primaries = {node: state for node, state in states.items() if not copies[node].in_recovery}
        for node, state in primaries.items():
            if state.waiting >= FEW_FILES:
                harm.append(f"{state.waiting} WAL segments of {name} still wait for the archive on {node}")
            harm += [f"the archive of {name}: {gap}" for gap in state.gaps or ()]
        if primaries and all(state.gaps is None for state in primaries.values()):
            unknown.append(f"the archive of {name} could not be queried")
    return judged(harm, unknown, "; ".join(dict.fromkeys(notes)))


def _unarchived(nodes: Nodes) -> Iterator[str]:
    for name, copies in _copies(nodes):
        if not any(copy.archive is not None and not copy.in_recovery for copy in copies.values()):
            yield f"no primary of {name} reported the state of its archive"


def unsettled(nodes: Nodes) -> bool:
    """Say whether to inspect again later: a node is silent or has no qdevice vote, or replay or scores lag."""
    silent = any(not facts.answered for facts in nodes.values())
    voteless = any(facts.quorum is not None and facts.quorum.device is False for facts in nodes.values())
    return silent or voteless or any(_behind(nodes)) or any(_stale(nodes))
