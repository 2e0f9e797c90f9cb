"""How two nodes part when the link between them fails in one direction only. Pure.

Sources: Corosync 3.1 (totemsrp.c, votequorum.c), kronosnet (threads_heartbeat.c) and corosync-qdevice 3.0
(qnetd-algo-ffsplit.c).

The deaf node forms its membership after ``token`` + ``consensus``, as if its peer had lost power. The peer hears the
deaf node's join messages until knet declares the link down, and those messages delay the peer:

- A peer with the lower node ID answers a join message with a commit token, and waits a whole ``token`` for its
  return. That repeats for as long as join messages arrive, and only then does the peer's ``consensus`` begin.
- A peer with the higher node ID waits one ``token`` for a commit token. If that peer still hears the deaf node form
  its membership, the peer forms two memberships in a row, and the second voids the ticket of a pair's keeper.

The witness votes only after both nodes have reported their memberships, and the deaf node waits no longer than
``sync_timeout``.
"""

import math

from tuchanka.stacks.pacemaker.timing.timeouts import KNET_ROUND_MS, Timing

VOTE_MS = 1000
"""The time allowed for the heuristics, and for the witness's refusal to one node and its vote for the other."""


def compute_link_lifetime_ms(timing: Timing) -> int:
    """Return how long the link can stay up after the last token, which may have passed one hold before the fault."""
    return timing.token_hold_ms + (timing.knet_ping_timeout_ms // KNET_ROUND_MS + 1) * KNET_ROUND_MS


def compute_membership_skew_ms(timing: Timing) -> int:
    """Return how far apart the nodes can form their memberships.

    One token is allowed even if the link is due to go down before the first join message, because knet can be late.
    """
    joins_heard_ms = min(compute_link_lifetime_ms(timing) - timing.token_ms, timing.consensus_ms)
    return max(1, math.ceil(joins_heard_ms / timing.token_ms)) * timing.token_ms


def compute_least_sync_timeout_ms(timing: Timing) -> int:
    """Return the shortest ``sync_timeout`` with which the deaf node still gets the witness's answer."""
    return compute_membership_skew_ms(timing) + VOTE_MS
