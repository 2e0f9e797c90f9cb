"""The timers of corosync-qdevice and corosync-qnetd, and how long a silence between them may last. Pure.

Sources: corosync-qdevice 3.0.3 (qdevice-net-echo-request-timer.c, qnetd-client-dpd-timer.c, qdevice-net-instance.c)
and Corosync 3.1.9 (votequorum.c). Three timers take the witness's vote from a node:

- corosync-qdevice sends an echo request every heartbeat, and disconnects if the previous request is unanswered.
- corosync-qnetd disconnects a client that has sent nothing for ``dpd_interval_coefficient`` heartbeats. The remaining
  nodes get no vote before that, so a long heartbeat delays a failover.
- Corosync drops the vote after ``timeout``; corosync-qdevice renews it every half ``timeout``.

A silence can begin just before a message is due, so each timer tolerates its timeout less one interval. With a
coefficient of 2 and a heartbeat of half the ``timeout``, all three tolerate one heartbeat.
"""

from tuchanka.stacks.pacemaker.timing.timeouts import Timing

COEFFICIENT, STOCK_COEFFICIENT = 2.0, 1.5
"""``dpd_interval_coefficient`` on a witness that tuchanka has installed, and by default."""

HEARTBEAT_SHARE = 0.8
"""Within its bounds, the heartbeat is this share of ``quorum.device.timeout``."""

HEARTBEAT_LEAST_MS, STOCK_HEARTBEAT_MOST_MS = 100, 120_000
"""The lower bound that both daemons are given (by default 1 s), and the default upper bound."""

PAIR_VOTE_DELAY_MS = 600
"""The longest wait of a synchronous pair for the vote. Its lone primary needs no long heartbeat: it votes itself."""

RETRANSMISSION_MS = 205
"""Linux resends a lost segment after this time on a local network, and then after twice the time so far."""


def longest_heartbeat_ms(timing: Timing) -> int:
    """Return the upper bound of corosync-qdevice's heartbeat interval, ``net_heartbeat_interval_max``.

    corosync-qnetd has to give up a lost node before half of the others' ``sync_timeout`` has passed. Without
    tuchanka's watch daemon (``helpers.stock``), a frozen Corosync is not killed, and its quorum device stays in touch
    for one more heartbeat. ``stock_qdevice``: the daemon runs with its default options.
    """
    if timing.stock_qdevice:
        return STOCK_HEARTBEAT_MOST_MS
    lost_ms, sync_ms = timing.token_ms + timing.consensus_ms, timing.qdevice_sync_timeout_ms
    heartbeats = COEFFICIENT + 1 if timing.helpers.stock else COEFFICIENT
    delay_ms = min(sync_ms / 2, PAIR_VOTE_DELAY_MS) if timing.only_pairs else sync_ms / 2
    if timing.only_pairs and timing.is_short_steady:
        # The vote is ready with the membership, unless a long timeout in [timing] needs a longer heartbeat.
        delay_ms = min(delay_ms, max(0, heartbeats * (timing.qdevice_timeout_ms - sync_ms) - lost_ms))
    return max(int(min(lost_ms, sync_ms, (lost_ms + delay_ms) / heartbeats)), HEARTBEAT_LEAST_MS)


def heartbeat_ms(timing: Timing) -> float:
    """Return the interval of corosync-qdevice's echo requests."""
    return min(max(HEARTBEAT_SHARE * timing.qdevice_timeout_ms, HEARTBEAT_LEAST_MS), longest_heartbeat_ms(timing))


def connect_timeout_ms(timing: Timing) -> int:
    """Return how long an attempt to reach the witness may take: a heartbeat, but at least a second, for TLS."""
    return max(round(heartbeat_ms(timing)), 1000)


def dead_peer_ms(timing: Timing) -> float:
    """Return how long after a node's last message corosync-qnetd disconnects it; ``stock_qdevice``: by default."""
    return (STOCK_COEFFICIENT if timing.stock_qdevice else COEFFICIENT) * heartbeat_ms(timing)


def mean_vote_delay_ms(timing: Timing) -> float:
    """Return the mean wait of the surviving nodes for the quorum device's vote, after their new membership.

    The lost node's last message was sent at any time in the heartbeat before the fault.
    """
    heartbeat = heartbeat_ms(timing)
    longest = max(0.0, dead_peer_ms(timing) - timing.token_ms - timing.consensus_ms)
    return longest - heartbeat / 2 if longest > heartbeat else longest**2 / (2 * heartbeat)


def tolerated_pause_ms(timing: Timing) -> float:
    """Return how long a node or the witness can be paused without the node losing the vote, if no packet is lost."""
    heartbeat = heartbeat_ms(timing)
    return min(heartbeat, dead_peer_ms(timing) - heartbeat, timing.qdevice_timeout_ms / 2)


def tolerated_cut_ms(timing: Timing) -> float:
    """Return how long all packets to the witness can be lost: until TCP's last retransmission that is in time."""
    heartbeat = heartbeat_ms(timing)
    latest, tolerated = min(heartbeat, dead_peer_ms(timing) - heartbeat), 0
    while (resent := 2 * tolerated or RETRANSMISSION_MS) < latest:
        tolerated = resent
    return tolerated
