"""The longest write outage that each single fault may cause."""

from tests.stacks.pacemaker.pair.simulation.world import CLIENT_S, Setup
from tuchanka.stacks.pacemaker.timing import predict, qdevice

PRIMARY, STANDBY = 0, 1
TICK_S, DISCONNECTED_S, CANCEL_S = 0.2, 0.5, 1.0
"""What the manual says of the keeper. They are not imported, so that a slower keeper fails."""
HARMLESS = (
    "no witness",
    "lose witness",
    "end session",
    "drop at witness",
    "kill keeper",
    "stall keeper",
    "full ring",
)
LATENT = ("typo", "no login", "busy checkpointer", "delete state", "failing commands")
"""Faults that no client notices. On the primary, they must not prevent the fallback after the standby's loss."""
PASSING = ("pause", "isolated", "cut link", "no corosync", "deaf")
"""Faults that are also tried with an end at about the time when the nodes decide."""
VOTE_S = 0.36
"""From a membership to the witness's vote, with corosync-qdevice's heuristics; measured in a lab."""


def list_limits(setup: Setup) -> dict[tuple[str, int], float]:
    """Return (action, node) → seconds. A prediction has the mean wait for the vote, and a limit the longest."""
    timing = setup.timing
    late_vote_s = max(0, setup.dead_peer_s - setup.membership_s) - qdevice.mean_vote_delay_ms(timing) / 1000
    failover_s = predict.predict_power_off(timing).seconds + late_vote_s
    fallback_s = predict.predict_lost_standby_s(timing) + late_vote_s
    stall_s = timing.standby_patience_s + 2 * TICK_S + predict.RELOAD_S
    disconnected_s = DISCONNECTED_S + 2 * TICK_S + predict.RELOAD_S
    either = {
        **dict.fromkeys((*HARMLESS, *LATENT, "read-only disk"), 0.0),
        **dict.fromkeys(("cut link", "no corosync"), fallback_s),
        "deaf": fallback_s + setup.one_way_skew_s,
        "no replication": stall_s,
    }
    limits = {
        **{(action, node): seconds for action, seconds in either.items() for node in (PRIMARY, STANDBY)},
        **{(action, PRIMARY): failover_s for action in ("power cut", "isolated", "pause")},
        **{(action, STANDBY): fallback_s for action in ("power cut", "isolated", "pause")},
        **{(action, STANDBY): stall_s for action in ("stalled receiver", "paused replay")},
        **{(action, STANDBY): disconnected_s for action in ("crash server", "replace data")},
        ("crash server", PRIMARY): predict.predict(timing, "crash").seconds + disconnected_s,
        ("namesake", PRIMARY): predict.RELOAD_S,
    }
    # An outage is measured from the commit before it, and pairing again holds commits for a moment.
    return {fault: seconds + 1.5 * CLIENT_S for fault, seconds in limits.items()}
