"""The way from one set of timeouts to another, on which every rule holds while the cluster serves. Pure.

Timeouts are in three parts, and each part changes by itself: the CIB at once, Corosync on all nodes by one reload,
and the files of the nodes one node after the other. No rule compares two nodes' own values, so a mix of old and new
nodes keeps the rules where the state before and the state after do.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import permutations

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.configuration import PARTS, Part
from tuchanka.stacks.pacemaker.timing.derive import KEYS
from tuchanka.stacks.pacemaker.timing.rules import (
    PAIR_RULES,
    asked,
    quorum_device_decides_in_time,
    stale_vote_expires_in_time,
)
from tuchanka.stacks.pacemaker.timing.timeouts import Timing
from tuchanka.topology.prediction import RuleResult

OF_COROSYNC = ("token_ms", "consensus_ms", "qdevice_timeout_ms", "qdevice_sync_timeout_ms")
OF_NODES = (
    *("watchdog_s", "sbd_servant_s", "hang_timeout_s", "storage_timeout_s", "first_aid_again_s", "helpers"),
    *(key for key in KEYS if key.startswith(("wal_", "tcp_", "archive_"))),
)
FIELDS: dict[Part, tuple[str, ...]] = {
    "quorum": OF_COROSYNC,
    "nodes": OF_NODES,
    "shared": tuple(key for key in KEYS if key not in {*OF_COROSYNC, *OF_NODES}),
}
OF_THE_VOTE = (quorum_device_decides_in_time, stale_vote_expires_in_time)
"""Asked at both ends only: the heartbeat's bound is in a node's file, but follows from Corosync's timeouts."""


def _states(was: Timing, now: Timing, parts: Sequence[Part]) -> Iterator[Timing]:
    """Yield the timeouts in force after each part. What only one of two profiles promises isn't asked of them."""
    state = was if was.profile == now.profile else replace(was, profile="")
    for part in parts:
        state = replace(state, **{key: getattr(now, key) for key in FIELDS[part]})
        yield state


def order(cluster: str, was: Timing, begun: Sequence[Timing], now: Timing) -> tuple[Part, ...]:
    """Return the order of the parts. A change that was ``begun`` is taken back the way that it came.

    Raises:
        DeploymentError: there is none; or the cluster is somewhere on its way to other timeouts than these.
    """
    under_way = {*begun} - {was}
    if under_way and now == was:
        return _safe_order(cluster, was, under_way.pop())[::-1]
    if under_way - {now}:
        hint = "run that apply again, or revert it with 'tuchanka apply' without --topology"
        what = "a change to other timeouts or helpers is unfinished"
        raise DeploymentError(what, where=cluster, hint=hint, code="change-unfinished")
    return _safe_order(cluster, was, now)


def _safe_order(cluster: str, was: Timing, now: Timing) -> tuple[Part, ...]:
    """The rules hold all the way for watchdogs that both ends allow for, and as early as possible for slower ones."""
    factor = min(was.reset_factor, now.reset_factor)

    def broken_rules(states: Iterable[Timing], reset_factor: float) -> list[RuleResult]:
        late = (replace(state, reset_factor=reset_factor) for state in states)
        results = (rule(state) for state in late for rule in asked(state) if rule not in {*OF_THE_VOTE, *PAIR_RULES})
        return [rule for rule in results if not rule.holds]

    ends = {rule.name for rule in broken_rules((was, now), factor)}
    broken = {
        parts: [rule for rule in broken_rules(_states(was, now, parts), factor) if rule.name not in ends]
        for parts in permutations(PARTS)
        if _has_its_agents(was, now, parts)
    }

    def count_broken(parts: Sequence[Part]) -> tuple[int, int, bool]:
        slower = broken_rules(_states(was, now, parts), now.reset_factor) if now.reset_factor > factor else []
        # A pair of an earlier version may run with shorter timeouts than ``was``; its fencing has to grow first.
        is_fencing_late = was.has_pairs and parts.index("quorum") < parts.index("shared")
        return len(broken[tuple(parts)]), len(slower), is_fencing_late

    best = min(broken, key=count_broken)
    if broken[best]:
        rule = broken[best][0]
        what = f'every order of the changes violates a rule, at best "{rule.name}": {rule.text}'
        hint = "change helpers, longer and shorter timeouts in separate runs of apply"
        raise DeploymentError(what, where=cluster, hint=hint, code="no-safe-order")
    return best


def _has_its_agents(was: Timing, now: Timing, parts: Sequence[Part]) -> bool:
    """Say whether the nodes have our resource agent, and that of the commit fence, whenever the CIB names them."""
    nodes_first = parts.index("nodes") < parts.index("shared")
    changes = ((not was.helpers.stock, not now.helpers.stock), (was.only_pairs, now.only_pairs))
    return all(comes in {had, nodes_first} for had, comes in changes)
