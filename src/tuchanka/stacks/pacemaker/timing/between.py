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


def _list_states(old: Timing, new: Timing, parts: Sequence[Part]) -> Iterator[Timing]:
    """Yield the mix of ``old`` and ``new`` timeouts after each of the ``parts`` (CIB, Corosync, node files) changes.

    If the two timing profiles differ, the mixes name none, so that no profile's own rules apply.
    """
    state = old if old.profile == new.profile else replace(old, profile="")
    for part in parts:
        state = replace(state, **{key: getattr(new, key) for key in FIELDS[part]})
        yield state


def order(cluster: str, old: Timing, begun: Sequence[Timing], new: Timing) -> tuple[Part, ...]:
    """Return a safe order in which the CIB ("shared"), Corosync ("quorum") and the "nodes" get the ``new`` timeouts.

    ``begun`` are the targets of unfinished changes; such a change is reverted in the reverse order.

    Raises:
        DeploymentError: no order is safe, or a change to other timeouts is unfinished.
    """
    under_way = {*begun} - {old}
    if under_way and new == old:
        return _find_safe_order(cluster, old, under_way.pop())[::-1]
    if under_way - {new}:
        hint = "run that apply again, or revert it with 'tuchanka apply --revert'"
        what = "a change to other timeouts or helpers is unfinished"
        raise DeploymentError(what, where=cluster, hint=hint, code="change-unfinished")
    return _find_safe_order(cluster, old, new)


def _find_safe_order(cluster: str, old: Timing, new: Timing) -> tuple[Part, ...]:
    """Return an order for changing the CIB, Corosync and the node files from ``old`` to ``new`` timeouts, or raise.

    No timing rule that holds at both ends may be violated on the way, for the watchdog delay that both ends allow
    for. Among such orders, the one wins in which the rules hold soonest for slower watchdogs.
    """
    factor = min(old.reset_factor, new.reset_factor)

    def broken_rules(states: Iterable[Timing], reset_factor: float) -> list[RuleResult]:
        late = (replace(state, reset_factor=reset_factor) for state in states)
        results = (rule(state) for state in late for rule in asked(state) if rule not in {*OF_THE_VOTE, *PAIR_RULES})
        return [rule for rule in results if not rule.holds]

    ends = {rule.name for rule in broken_rules((old, new), factor)}
    broken = {
        parts: [rule for rule in broken_rules(_list_states(old, new, parts), factor) if rule.name not in ends]
        for parts in permutations(PARTS)
        if _has_its_agents(old, new, parts)
    }

    def count_broken(parts: Sequence[Part]) -> tuple[int, int, bool]:
        slower = broken_rules(_list_states(old, new, parts), new.reset_factor) if new.reset_factor > factor else []
        # A pair of an earlier version may run with shorter timeouts than ``old``; its fencing has to grow first.
        is_fencing_late = old.has_pairs and parts.index("quorum") < parts.index("shared")
        return len(broken[tuple(parts)]), len(slower), is_fencing_late

    best = min(broken, key=count_broken)
    if broken[best]:
        rule = broken[best][0]
        what = f'every order of the changes violates a rule, at best "{rule.name}": {rule.text}'
        hint = "change helpers, longer and shorter timeouts in separate runs of apply"
        raise DeploymentError(what, where=cluster, hint=hint, code="no-safe-order")
    return best


def _has_its_agents(old: Timing, new: Timing, parts: Sequence[Part]) -> bool:
    """Say whether, with changes in the order ``parts``, the CIB never names an agent that the nodes lack.

    So the files ("nodes") must precede the CIB ("shared") if tuchanka's resource agent or its fence agent for
    synchronous pairs is added, and follow it if one is removed.
    """
    nodes_first = parts.index("nodes") < parts.index("shared")
    changes = ((not old.helpers.stock, not new.helpers.stock), (old.only_pairs, new.only_pairs))
    return all(comes in {had, nodes_first} for had, comes in changes)
