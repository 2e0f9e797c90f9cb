"""What the timeouts lead to: the predicted reactions, and the safety margin of a cut-off primary. Pure arithmetic.

The phases of a reaction are named as the journals' anatomy names them.

Two delays are not predicted. If a node's link returns while the others wait for its fencing, and then fails again, a
fixed timeout in Pacemaker adds 30 s. Pacemaker 3.0.2 and later request fencing up to 1.8 s later.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import replace

from tuchanka.stacks.pacemaker.timing import qdevice
from tuchanka.stacks.pacemaker.timing.timeouts import Timing
from tuchanka.topology.prediction import Phase, Prediction, Reaction

SLACK_S = 0.5
"""The least safety margin: room for late timers and for clocks that tick differently."""

# What doesn't follow from a timeout is calibrated, here and nowhere else, with the journals of power losses under
# "fast" on two cores: medians of 5.9 s (two nodes) and 6.5 s (four). "steady", three trials, 18.2 s, checks it.
DEVICE_S = 0.35
"""A BMC that answers: the agent asks for the state, switches off, and asks again."""
COMMIT_FENCE_S = 0.15
"""The commit fence: the agent asks the keepers, which flush a file and add a rule to the firewall."""
RELOAD_S = 0.2
"""A pair's keeper flushes a file, and the server reloads its configuration."""
REQUEST_S = 0.3
"""Until fencing is asked for: 0.1 s, and up to twice 0.1 s where Pacemaker's controller finds updates of the CIB
pending and sleeps (controld_schedulerd.c), until ``pacemaker-watch`` wakes it."""
SLEEPS_S = 2.1
"""The same where nothing wakes it: 0.1 s, and two sleeps of 1 s. From Pacemaker 3.0.2 on nothing can: there it has a
timer of 1 s in place of the sleep."""
PROMOTED_S = 0.6
"""PAF's four notifications and its election among the standbys, then ``pg_ctl promote``."""
ASKED_S = 0.35
"""What is added where PAF is asked about every notification and validates its configuration in each action (measured:
10.1 s instead of 8.1 s together with the sleeps)."""
VIP_UP_S = 0.2
"""PAF's notification after the promotion, then starting the VIP and announcing it."""
FIRST_WRITE_S = 0.1
"""A client that reconnects at once and writes ten times a second."""
FIRST_WRITE = Phase("first write", FIRST_WRITE_S, "measured time of a client that reconnects immediately")

STATUS_S = 10.0
"""A standby that receives nothing says nothing for so long: the default of wal_receiver_status_interval."""

# In place of a failover.
SBD_LOOP_S = 1
"""sbd feeds the watchdog once a loop (sbd(8), option -3 and its default); on average half of one was over when the
fault came."""
NOTICED_S = 0.2
"""The agent's start, and its first question to the server."""
EVENT_S = 0.15
"""The watch over the servers starts first aid, which asks for Pacemaker's configuration first."""
RECOVERED_S = 0.4
"""PostgreSQL's start and recovery from a short log."""
MOVED_S = 4.0
"""A failed demotion, a stop, and the promotion of another, with all their notifications (measured on a busy host)."""
GIVEN_UP_S = 1.6
"""From a monitor's failure over a failed demotion to a failed stop, which asks for the fencing."""
STUCK_S = 3.4
"""The same where nothing can be killed: each action looks at the storage again, for 0.5 s, and tries to kill."""
LEFT_S = 1.1
"""Until the others ask for the fencing of a member whose controller has gone."""
MONITORED_S = 2.3
"""What Pacemaker's recovery of a dead server takes more than first aid's (measured with plain PAF): demotion, stop,
start and promotion, each with its notifications."""
SYSTEMD_S = 1.0
"""How long systemd waits before it starts pacemakerd again, without the drop-in of ``pacemaker-watch``."""
SBD_BELIEVES = 3
"""So many of its loops sbd needs at most to believe in a pacemakerd that was started again."""


def safety_margin_s(timing: Timing) -> float:
    """Return the seconds between the last moment a cut-off primary can live and the first moment of a new one.

    The cut-off side waits out ``sync_timeout`` until it knows that it has no quorum (not at all without a quorum
    device), and then the watchdog's reset; the majority starts to count stonith-watchdog-timeout at the membership
    change. Negative: two primaries are possible. ``SLACK_S`` is the least that the rules accept.
    """
    last = timing.reset_ms + timing.decision_ms
    return (timing.stonith_watchdog_timeout_ms - last) / 1000


def fenced_when_paused_s(timing: Timing) -> float:
    """Return after about how many seconds a node that is paused is fenced.

    After token and consensus the others have formed a cluster without it. Its watchdog counts from when sbd fed it
    last, up to a loop before the pause. Source: measured, 'tuchanka patience --kind pause'.
    """
    lost_ms = timing.token_ms + timing.consensus_ms
    reset_ms = 1000 * (timing.watchdog_s - SBD_LOOP_S)
    return (min(lost_ms, reset_ms) if timing.fencing.watchdog else lost_ms) / 1000


def predict_power_off(timing: Timing) -> Prediction:
    """Predict the phases of the failover after a power loss of the primary's node.

    The phases follow one another, and are named like those measured from the journals. A fencing device is assumed to
    answer, since it has its own power.
    """
    *before, write = _list_failover_phases(timing, device=timing.fencing.device)
    if timing.waits_for_tcp:
        waits = _predict_reconnection_s(timing, sum(phase.seconds for phase in before))
        rule = (
            f"commits wait until a standby reconnects: the standby reports its status after {STATUS_S:g} s, "
            "and TCP doubles each retransmission interval"
        )
        write = replace(write, seconds=write.seconds + waits, rule=rule)
    return Prediction(reaction="failover", phases=(*before, write))


def _predict_reconnection_s(timing: Timing, moved_s: float) -> float:
    """Return how long a standby keeps its dead connection after the VIP has moved, ``moved_s`` after the fault.

    The VIP's new node resets it at the next attempt. Each comes after twice the time of the last, so on average the
    next is 1 / ln 2 times as far from the first as the move. Source: RFC 6298, 5.5.
    """
    attempt = STATUS_S + max(0.0, moved_s - STATUS_S) / math.log(2)
    return max(0.0, min(attempt, timing.wal_receiver_timeout_ms / 1000) - moved_s)


def predict_lost_standby_s(timing: Timing) -> float:
    """Return how long the commits of a synchronous pair wait after the standby's node has fallen silent."""
    detected, decided, *_ = _predict_failover(timing)
    return detected.seconds + decided.seconds + RELOAD_S


def _list_failover_phases(timing: Timing, *, device: bool, silent: bool = True) -> tuple[Phase, ...]:
    """Return the phases of a failover after a node's loss; with ``device``, a fencing device powers the node off.

    ``silent``: the node has left Corosync's membership. Only then can the commit fence, which blocks the old
    primary's commits, replace the wait for its power-off or reset. ``helpers.stock`` means plain PAF and Pacemaker.
    """
    token = timing.token_ms / 1000
    consensus = timing.consensus_ms / 1000
    heartbeat = qdevice.heartbeat_ms(timing) / 1000
    late = qdevice.mean_vote_delay_ms(timing) / 1000 if timing.quorum_device else 0.0
    vote = f", then the quorum device's vote (heartbeat {heartbeat:g} s; corosync-qdevice(8))"
    fencing_s, by = _predict_fencing(timing, device=device)
    if silent and timing.fencing.commit_fence:
        fencing_s, by = COMMIT_FENCE_S, f"the commit fence, {COMMIT_FENCE_S:g} s (calibrated)"
    request = predict_fencing_request_s(timing)
    woken = f" (from 3.0.2 on up to {SLEEPS_S:g} s)"
    why = ": its controller sleeps twice" if timing.helpers.stock else woken
    promoted = PROMOTED_S + (ASKED_S if timing.helpers.stock else 0.0)
    return (
        Phase("detected", token, f"token {timing.token_ms} ms without an answer (corosync.conf(5))"),
        Phase(
            "quorum decided",
            consensus + late,
            f"consensus {timing.consensus_ms} ms{vote if timing.quorum_device else ''}",
        ),
        Phase(
            "fenced",
            fencing_s + request,
            f"{by}, and {request:g} s until Pacemaker requests the fencing{why} (calibrated)",
        ),
        Phase(
            "promoted",
            promoted,
            "measured time for Pacemaker's scheduling, the election among the standbys, and the promotion",
        ),
        Phase("VIP up", VIP_UP_S, "measured time to start the virtual IP address"),
        FIRST_WRITE,
    )


def _predict_fencing(timing: Timing, *, device: bool) -> tuple[float, str]:
    """Return the seconds from the fencing request until the node is known to be off, and their explanation."""
    if not timing.fencing.levels:
        return 0.0, "nothing is fenced"
    if device:
        rule = f"the fencing device powers the node off and confirms it within {DEVICE_S:g} s (calibrated)"
        delays = f", {timing.device_waits:g} s of its waits and delays" if timing.device_waits else ""
        return DEVICE_S + timing.device_waits, rule + delays
    waits = timing.stonith_watchdog_timeout_ms / 1000
    rule = f"stonith-watchdog-timeout {timing.stonith_watchdog_timeout_ms} ms (Pacemaker waits for the self-fence)"
    if timing.fencing.device and not timing.counts_at_once:
        return waits + timing.device_timeout_s, f"device_timeout_s {timing.device_timeout_s} s, then the {rule}"
    return waits, rule


def predict_fencing_request_s(timing: Timing) -> float:
    """Return the seconds until Pacemaker's DC requests a fencing; with ``stock``, no daemon ends its sleeps."""
    return SLEEPS_S if timing.helpers.stock else REQUEST_S


def _predict_failover(timing: Timing) -> tuple[Phase, ...]:
    """Return the phases after the primary's node has fallen silent, as after a power loss."""
    return predict_power_off(timing).phases


def _predict_failover_without_device(timing: Timing) -> tuple[Phase, ...] | None:
    """Return the phases after a node and its fencing device have failed together; ``None`` without a watchdog."""
    return _list_failover_phases(timing, device=False) if timing.fencing.watchdog else None


def _predict_watchdog_reset(delay_s: float, rule: str, timing: Timing) -> tuple[Phase, ...]:
    """Return the phases of a failover that begins when the node's watchdog resets it, ``delay_s`` after the fault.

    ``rule`` explains that delay to the user.
    """
    detected, *rest = _predict_failover(timing)
    return (replace(detected, seconds=delay_s + detected.seconds, rule=f"{rule}; then the {detected.rule}"), *rest)


def _predict_self_fence(timing: Timing) -> tuple[Phase, ...]:
    """Return the phases after sbd has stopped feeding the watchdog."""
    delay = timing.reset_ms / 1000 - SBD_LOOP_S / 2
    return _predict_watchdog_reset(delay, f"{timing.watchdog_term}, less half of sbd's loop interval", timing)


def _predict_detection_by_monitor(timing: Timing) -> Phase:
    return Phase(
        "detected",
        timing.monitor_primary_s / 2 + NOTICED_S,
        f"half of the monitor's interval of {timing.monitor_primary_s} s, and {NOTICED_S:g} s (calibrated)",
    )


def _predict_crash(timing: Timing) -> tuple[Phase, ...]:
    """Return the phases after PostgreSQL has crashed; tuchanka's daemon postgres-watch restarts it at once.

    Plain PAF (``helpers.stock``) does so only after the next monitor.
    """
    if timing.helpers.stock:
        rule = "measured time to demote, stop, start and promote PostgreSQL"
        return (
            _predict_detection_by_monitor(timing),
            Phase("recovered", RECOVERED_S + MONITORED_S, rule),
            FIRST_WRITE,
        )
    return (
        Phase("detected", EVENT_S, "measured time until postgres-watch learns of the crash, and begins the restart"),
        Phase("recovered", RECOVERED_S, "measured time to restart PostgreSQL, including crash recovery"),
        FIRST_WRITE,
    )


def _predict_hang(timing: Timing) -> tuple[Phase, ...]:
    """Return the phases after PostgreSQL was suspended; tuchanka's daemon postgres-watch kills and restarts it.

    With plain PAF (``helpers.stock``), each action times out, until the stop has failed and the node is fenced.
    """
    if timing.helpers.stock:
        monitors, notify = 2 * timing.monitor_timeout_s, timing.notify_timeout_s
        demote, stop = timing.demote_timeout_s, timing.stop_timeout_s
        rule = (
            f"the timeouts of two monitors ({monitors} s), notify ({notify} s), demote ({demote} s) and stop "
            f"({stop} s), one after the other (measured)"
        )
        return _predict_fencing_after_stop(timing, monitors + notify + demote + stop, rule)
    _, *rest = _predict_crash(timing)
    rule = f"a sixth of hang_timeout {timing.hang_timeout_s} s, and {EVENT_S:g} s (calibrated)"
    return (Phase("detected", timing.stopped_patience_s + EVENT_S, rule), *rest)


def _predict_move(timing: Timing) -> tuple[Phase, ...] | None:
    """Return the phases after the primary has become unable to write; Pacemaker moves it, and fences no node.

    The result is ``None`` for plain PAF (``helpers.stock``), whose monitor does not test writes.
    """
    if timing.helpers.stock:
        return None
    _, _, _, _, vip, write = _predict_failover(timing)
    return (
        _predict_detection_by_monitor(timing),
        Phase("promoted", MOVED_S, "measured time to demote and stop the primary, and to promote a standby"),
        vip,
        write,
    )


def _predict_failed_stop(timing: Timing) -> tuple[Phase, ...]:
    """Return the phases after a monitor, the demotion and the stop have failed on a node that still answers."""
    return _predict_fencing_after_stop(timing, GIVEN_UP_S, f"{GIVEN_UP_S:g} s until the stop has failed (calibrated)")


def _predict_stuck_stop(timing: Timing) -> tuple[Phase, ...] | None:
    """Return the phases after the primary's storage has hung, so that neither a demotion nor a stop can end.

    The result is ``None`` for plain PAF (``helpers.stock``), whose monitor writes nothing.
    """
    if timing.helpers.stock:
        return None
    rule = f"storage_timeout {timing.storage_timeout_s} s, {STUCK_S:g} s until the stop has failed (calibrated)"
    return _predict_fencing_after_stop(timing, timing.storage_timeout_s + STUCK_S, rule)


def _predict_fencing_after_stop(timing: Timing, fails_s: float, rule: str) -> tuple[Phase, ...]:
    """Return the phases of a failover in which a stop fails ``fails_s`` after the monitor, and the node is fenced.

    ``rule`` explains that time to the user. Without a fencing device, the node stops its own sbd from feeding the
    watchdog, while the other nodes already wait out stonith-watchdog-timeout.
    """
    detected, decided, fenced, *rest = _list_failover_phases(timing, device=timing.fencing.device, silent=False)
    stop_failed_s = timing.monitor_primary_s / 2 + NOTICED_S + fails_s
    why = f"half of the monitor's interval of {timing.monitor_primary_s} s, {rule}"
    if timing.fencing.device:
        return (replace(detected, seconds=stop_failed_s, rule=why), fenced, *rest)
    detected_s = stop_failed_s + timing.reset_ms / 1000 - SBD_LOOP_S / 2 + detected.seconds
    remaining_s = stop_failed_s + timing.stonith_watchdog_timeout_ms / 1000 - detected_s - decided.seconds
    return (
        replace(detected, seconds=detected_s, rule=f"{why}, then {timing.watchdog_term}; then the {detected.rule}"),
        decided,
        replace(
            fenced,
            seconds=max(0.0, remaining_s) + predict_fencing_request_s(timing),
            rule=f"the remainder of stonith-watchdog-timeout {timing.stonith_watchdog_timeout_ms} ms, which began "
            f"when the stop had failed, and {predict_fencing_request_s(timing):g} s until Pacemaker requests the "
            "promotion (calibrated)",
        ),
        *rest,
    )


def _predict_lost_controller(timing: Timing) -> tuple[Phase, ...]:
    """Return the phases after Pacemaker's controller has exited on a node that stays a member, and is fenced."""
    detected, _, *rest = _list_failover_phases(timing, device=timing.fencing.device, silent=False)
    rule = f"measured time until the other nodes notice that Pacemaker's controller has exited: {LEFT_S:g} s"
    return (replace(detected, seconds=LEFT_S, rule=rule), *rest)


def _predict_hung_controller(timing: Timing) -> tuple[Phase, ...]:
    """Return the phases after pacemaker-controld has hung; tuchanka's daemon pacemaker-watch kills it.

    Without that daemon (``helpers.stock``), sbd resets the node.
    """
    if timing.helpers.stock:
        return _predict_reset_by_sbd(timing)
    detected, *rest = _predict_lost_controller(timing)
    rule = (
        f"the timeout of pacemaker-watch, which is a sixth of SBD_WATCHDOG_TIMEOUT {timing.watchdog_s} s; "
        f"then {detected.rule}"
    )
    return (replace(detected, seconds=timing.watch_patience_s + detected.seconds, rule=rule), *rest)


def _predict_reset_by_sbd(timing: Timing) -> tuple[Phase, ...]:
    """Return the phases after Pacemaker has hung, and sbd has therefore stopped feeding the watchdog."""
    delay = timing.sbd_servant_s + SBD_LOOP_S + timing.reset_ms / 1000
    rule = f"sbd's -I {timing.sbd_servant_s} s, a loop and {timing.watchdog_term}"
    return _predict_watchdog_reset(delay, rule, timing)


def _predict_hung_pacemakerd(timing: Timing) -> tuple[Phase, ...]:
    """Return the phases after pacemakerd has hung: none, since tuchanka's daemon pacemaker-watch restarts it.

    Without that daemon (``helpers.stock``), sbd resets the node.
    """
    return _predict_reset_by_sbd(timing) if timing.helpers.stock else ()


def _predict_killed_pacemakerd(timing: Timing) -> tuple[Phase, ...]:
    """Return the phases after pacemakerd was killed; there are none if sbd accepts its restart in time.

    It always does with tuchanka's shorter restart delay, which plain Pacemaker (``helpers.stock``) lacks.
    """
    if not timing.helpers.stock or timing.watchdog_s >= SYSTEMD_S + SBD_BELIEVES * SBD_LOOP_S:
        return ()
    rule = f"SBD_WATCHDOG_TIMEOUT {timing.watchdog_s} s, which expires before sbd accepts the restarted pacemakerd"
    return _predict_watchdog_reset(timing.watchdog_s, rule, timing)


def _predict_no_outage(timing: Timing) -> tuple[Phase, ...]:
    """Return no phases, for a fault that no client notices."""
    return ()


PHASES: Mapping[Reaction, Callable[[Timing], tuple[Phase, ...] | None]] = {
    "failover": _predict_failover,
    "failover without device": _predict_failover_without_device,
    "self-fence": _predict_self_fence,
    "failed stop": _predict_failed_stop,
    "stuck stop": _predict_stuck_stop,
    "move": _predict_move,
    "crash": _predict_crash,
    "hang": _predict_hang,
    "controller lost": _predict_lost_controller,
    "controller hung": _predict_hung_controller,
    "daemon lost": _predict_no_outage,
    "daemon hung": _predict_no_outage,
    "supervisor lost": _predict_killed_pacemakerd,
    "supervisor hung": _predict_hung_pacemakerd,
    "unnoticed": _predict_no_outage,
}
"""Reaction → its phases; an empty tuple: no client should notice; ``None``: nothing can be said."""


def predict(timing: Timing, reaction: Reaction) -> Prediction | None:
    """Predict the phases and duration of Pacemaker's ``reaction`` to a primary's fault; ``None`` if unknown."""
    unfenced = not timing.fencing.levels and reaction not in {"failover", "crash", "unnoticed"}
    phases = None if unfenced else PHASES[reaction](timing)
    return None if phases is None else Prediction(reaction, phases)


def predict_all(timing: Timing, reactions: Mapping[str, Reaction]) -> dict[str, Prediction]:
    """Return fault → prediction, given fault → kind of reaction; faults without a prediction are left out."""
    predictions = {fault: predict(timing, reaction) for fault, reaction in reactions.items()}
    return {fault: prediction for fault, prediction in predictions.items() if prediction is not None}
