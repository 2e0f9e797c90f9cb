"""The rules that every set of timeouts must obey; each names its source. Used by the lint and ``tuchanka timing``.

The fencing margin is smaller if Corosync blocks in disk I/O, which only sbd detects: with ``fast`` and no witness,
the node then reboots up to 5 s after the fault, and a standby can be promoted after 5.3 s.
"""

from collections.abc import Callable

from tuchanka.stacks.pacemaker.timing import one_way, qdevice
from tuchanka.stacks.pacemaker.timing.predict import SBD_LOOP_S, SLACK_S, safety_margin_s
from tuchanka.stacks.pacemaker.timing.timeouts import Timing
from tuchanka.topology.prediction import RuleResult

Rule = Callable[[Timing], RuleResult]

AID_S = 5
"""What first aid needs of a monitor's timeout beside the time it waits for an answer."""

ARCHIVE_SLACK_S = 3
"""What stop and promotion need of their timeout beside the archive's part."""


def monitors_differ(timing: Timing) -> RuleResult:
    """The monitor intervals of the two roles differ.

    Pacemaker tells recurring operations of a resource apart by their interval. Source: Pacemaker Explained,
    resource operations; PAF's quick start.
    """
    return RuleResult(
        name="monitor intervals differ",
        holds=timing.monitor_primary_s != timing.monitor_standby_s,
        text=f"monitor of the primary every {timing.monitor_primary_s} s, "
        f"of a standby every {timing.monitor_standby_s} s: not the same",
        source="Pacemaker Explained: monitoring resources in promotable roles; PAF quick start",
        key="monitor_standby_s",
        hint=f"set another interval, for example {timing.monitor_primary_s + 1}",
    )


def first_aid_fits_in_the_monitor(timing: Timing) -> RuleResult:
    """Check that the monitor's timeout >= 2 x hang_timeout + 5 s, which leaves time to restart a hung server.

    The monitor must be able to detect a hung server, kill and restart it, and run its own checks. hang_timeout counts
    twice, because the monitor starts again if the server hangs during those checks.
    Source: the resource agent (``first_aid.pl``): 2 s to kill, 2 s for the queries, the rest to start.
    """
    least = 2 * timing.hang_timeout_s + AID_S
    return RuleResult(
        name="first aid fits in the monitor",
        holds=timing.monitor_timeout_s >= least,
        text=f"monitor timeout {timing.monitor_timeout_s} s "
        f">= 2 x hang_timeout {timing.hang_timeout_s} s + {AID_S} s",
        source="the resource agent: first_aid.pl",
        key="monitor_timeout_s",
        hint=f"set it to at least {least}",
    )


def storage_fits_in_the_monitor(timing: Timing) -> RuleResult:
    """Check that the time limit of the resource agent's monitor >= storage_timeout + hang_timeout + 5 s.

    The monitor checks the storage first, and then the server.
    Source: the resource agent (``first_aid.pl``).
    """
    longest = timing.longest_s("monitor")
    needed = timing.storage_timeout_s + timing.hang_timeout_s + AID_S
    return RuleResult(
        name="storage fits in the monitor",
        holds=longest >= needed,
        text=f"{longest} s for a monitor >= storage_timeout {timing.storage_timeout_s} s "
        f"+ hang_timeout {timing.hang_timeout_s} s + {AID_S} s",
        source="the resource agent: first_aid.pl",
        key="storage_timeout_s",
        hint=f"set it to at most {longest - timing.hang_timeout_s - AID_S}",
    )


def demote_includes_a_stop(timing: Timing) -> RuleResult:
    """The demote timeout >= the stop timeout: PAF demotes by stopping PostgreSQL and starting it as a standby.

    Source: PAF's ``pgsqlms``, action demote.
    """
    return RuleResult(
        name="demote includes a stop",
        holds=timing.demote_timeout_s >= timing.stop_timeout_s,
        text=f"demote timeout {timing.demote_timeout_s} s >= stop timeout {timing.stop_timeout_s} s",
        source="PAF: pgsqlms, demote",
        key="demote_timeout_s",
        hint=f"set it to at least {timing.stop_timeout_s}",
    )


def frozen_postgres_is_stopped(timing: Timing) -> RuleResult:
    """Check that the stop timeout <= 60 s, as PAF recommends.

    If the resource agent cannot kill a hung server (hung storage), the node is fenced only after the monitor and the
    stop have both timed out. Source: PAF's quick start; measured.
    """
    return RuleResult(
        name="frozen PostgreSQL is stopped",
        holds=timing.stop_timeout_s <= 60,
        text=f"stop timeout {timing.stop_timeout_s} s <= 60 s",
        source="PAF quick start; measured with a frozen PostgreSQL",
        key="stop_timeout_s",
        hint="set it to at most 60",
    )


def silent_standby_is_dropped(timing: Timing) -> RuleResult:
    """wal_sender_timeout <= token + consensus + stonith-watchdog-timeout.

    Commits block until the primary drops a silent synchronous standby, and must not block for longer than a failover
    takes.
    Source: PostgreSQL documentation, wal_sender_timeout and synchronous_standby_names.
    """
    failover = timing.token_ms + timing.consensus_ms + timing.stonith_watchdog_timeout_ms
    return RuleResult(
        name="silent standby is dropped",
        holds=timing.wal_sender_timeout_ms <= failover,
        text=f"wal_sender_timeout {timing.wal_sender_timeout_ms} ms "
        f"<= token + consensus + stonith-watchdog-timeout = {failover} ms",
        source="PostgreSQL documentation: wal_sender_timeout, synchronous_standby_names",
        key="wal_sender_timeout_ms",
        hint=f"set it to at most {failover}",
    )


def standby_tries_again(timing: Timing) -> RuleResult:
    """wal_retrieve_retry_interval <= wal_receiver_timeout.

    A longer retry interval delays every reconnection, and therefore the first synchronous commit after a failover.
    Source: PostgreSQL documentation.
    """
    return RuleResult(
        name="standby tries again",
        holds=timing.wal_retrieve_retry_interval_ms <= timing.wal_receiver_timeout_ms,
        text=f"wal_retrieve_retry_interval {timing.wal_retrieve_retry_interval_ms} ms "
        f"<= wal_receiver_timeout {timing.wal_receiver_timeout_ms} ms",
        source="PostgreSQL documentation: wal_retrieve_retry_interval, wal_receiver_timeout",
        key="wal_retrieve_retry_interval_ms",
        hint=f"set it to at most {timing.wal_receiver_timeout_ms}",
    )


def promotion_outlasts_a_fetch(timing: Timing) -> RuleResult:
    """archive_fetch_timeout + 3 s <= the promote timeout.

    During its promotion, a standby queries the archive once more for remaining WAL.
    Source: PostgreSQL, restore_command; measured with a store that hangs.
    """
    return RuleResult(
        name="promotion outlasts a fetch from the archive",
        holds=timing.archive_fetch_timeout_s + ARCHIVE_SLACK_S <= timing.promote_timeout_s,
        text=f"archive_fetch_timeout {timing.archive_fetch_timeout_s} s + {ARCHIVE_SLACK_S} s "
        f"<= promote timeout {timing.promote_timeout_s} s",
        source="PostgreSQL documentation: restore_command; measured with an unresponsive S3 service",
        key="archive_fetch_timeout_s",
        hint=f"set it to at most {max(1, timing.promote_timeout_s - ARCHIVE_SLACK_S)}",
    )


LEVELS = "clusters.CLUSTER.fencing.levels"
"""The key of a rule that isn't about a timeout."""

WATCH_LATE_S = 0.2
"""How much later than its patience ``pacemaker-watch`` kills at most: it looks ten times a second, and twice."""

SUSE_MARGIN_MS = 5000
"""How much longer than ``sync_timeout`` SUSE's crmsh makes the watchdog when there is a quorum device."""


def rules(timing: Timing) -> tuple[RuleResult, ...]:
    """Check the timeouts against each rule that applies to the cluster; return the results, always in one order."""
    return tuple(rule(timing) for rule in asked(timing))


def asked(timing: Timing) -> tuple[Rule, ...]:
    """Return the functions that check the timing rules which apply to this cluster.

    Rules about a feature that it lacks are left out, as are those about tuchanka's resource agent under plain PAF
    (``helpers.stock``). SUSE's rules apply only to the profile ``cautious``.
    """
    applies: dict[tuple[Rule, ...], bool] = {
        QUORUM_DEVICE_RULES: timing.quorum_device,
        WATCHDOG_RULES: timing.fencing.watchdog,
        PAIR_RULES: timing.has_pairs,
        SUSE_RULES: timing.profile == "cautious",
        (device_before_watchdog,): timing.fencing.device and timing.fencing.watchdog,
        (first_aid_fits_in_the_monitor, storage_fits_in_the_monitor): not timing.helpers.stock,
        (promotion_outlasts_a_fetch,): timing.archive,
        (silent_standby_is_dropped,): timing.synchronous,
    }
    without = {rule for group, is_asked in applies.items() if not is_asked for rule in group}
    return tuple(rule for rule in (*RULES, *SUSE_RULES) if rule not in without)


def least_fencing_ms(timing: Timing) -> int:
    """Return the shortest ``stonith_watchdog_timeout_ms`` that the rules allow beside the other timeouts."""
    slack = round(SLACK_S * 1000)
    last = timing.reset_ms + timing.decision_ms + slack
    frozen = frozen_lives_ms(timing) + slack - timing.token_ms - timing.consensus_ms
    suse = 2 * timing.watchdog_s * 1000 if timing.profile == "cautious" else 0
    return max(last, frozen, suse)


def frozen_lives_ms(timing: Timing) -> int:
    """Return the longest time, in milliseconds, from a freeze of Corosync until the watchdog resets the node.

    tuchanka's daemon ``pacemaker-watch`` kills Corosync, and sbd, which loses its connection, stops feeding the
    watchdog at once. Without that daemon (``helpers.stock``), sbd's servant has to fall silent first.
    """
    if not timing.helpers.stock:
        return round((timing.watch_patience_s + WATCH_LATE_S) * 1000) + timing.reset_ms
    return (timing.sbd_servant_s + SBD_LOOP_S) * 1000 + timing.reset_ms


def consensus_over_token(timing: Timing) -> RuleResult:
    """The consensus timeout >= 1.2 x token. Source: corosync.conf(5), totem, consensus.

    It supposes ``token_coefficient: 0``; otherwise corosync lengthens the token with every node over two.
    """
    least = -(-timing.token_ms * 12 // 10)
    return RuleResult(
        name="consensus over token",
        holds=timing.consensus_ms >= least,
        text=f"consensus {timing.consensus_ms} ms >= 1.2 x token {timing.token_ms} ms",
        source="corosync.conf(5), totem: consensus",
        key="consensus_ms",
        hint=f"set it to at least {least}",
    )


def quorum_device_decides_in_time(timing: Timing) -> RuleResult:
    """Check that 2 x heartbeat < token + consensus + sync_timeout (adopted: 1.5 x heartbeat < sync_timeout).

    corosync-qnetd declares a silent node dead after that number of heartbeats, and Corosync must wait for the
    resulting vote. Without tuchanka's daemon that kills a frozen Corosync (``helpers.stock``), half of the quorum
    device's timeout is added, because corosync-qdevice can outlive Corosync by that time. Source:
    corosync-qdevice(8); dpd_interval_coefficient in corosync-qnetd(8).
    """
    heartbeat, silent = qdevice.heartbeat_ms(timing), qdevice.dead_peer_ms(timing)
    left, right, before = f"{silent / heartbeat:g} x heartbeat {heartbeat:g} ms", "sync_timeout", 0
    if not timing.stock_qdevice:
        right, before = "token + consensus + sync_timeout =", timing.token_ms + timing.consensus_ms
        if timing.helpers.stock:
            left, silent = f"{left} + timeout / 2", silent + timing.qdevice_timeout_ms / 2
    return RuleResult(
        name="quorum device decides in time",
        holds=silent < before + timing.qdevice_sync_timeout_ms,
        text=f"{left} = {silent:g} ms < {right} {before + timing.qdevice_sync_timeout_ms} ms",
        source="corosync-qdevice(8); corosync-qnetd(8): dpd_interval_coefficient",
        key="qdevice_sync_timeout_ms",
        hint=f"set it to more than {silent - before:g}",
    )


def stale_vote_expires_in_time(timing: Timing) -> RuleResult:
    """The quorum device's timeout - heartbeat <= sync_timeout.

    A node whose corosync-qdevice hangs keeps the vote for the timeout, and the witness can give it to another node
    after one heartbeat. The safety margin allows for ``sync_timeout`` between the two.
    Source: Corosync's votequorum.c, qdevice_timer_fn.
    """
    heartbeat = qdevice.heartbeat_ms(timing)
    return RuleResult(
        name="stale vote expires in time",
        holds=timing.qdevice_timeout_ms - heartbeat <= timing.qdevice_sync_timeout_ms,
        text=f"timeout {timing.qdevice_timeout_ms} ms - heartbeat {heartbeat:g} ms "
        f"<= sync_timeout {timing.qdevice_sync_timeout_ms} ms",
        source="Corosync: votequorum.c, qdevice_timer_fn",
        key="qdevice_timeout_ms",
        hint=f"set it to at most {timing.qdevice_sync_timeout_ms + heartbeat:g}",
    )


def one_way_link_goes_down_in_time(timing: Timing) -> RuleResult:
    """Check that Corosync's token hold time + the time until knet declares a link down < token + consensus.

    Otherwise, after a cut in one direction, a node hears its peer form a membership, and forms two memberships in a
    row. That node of a synchronous pair then may not commit alone. Source: Corosync's totemsrp.c, memb_join_process;
    measured.
    """
    lifetime, lost = one_way.compute_link_lifetime_ms(timing), timing.token_ms + timing.consensus_ms
    return RuleResult(
        name="one-way link goes down in time",
        holds=lifetime < lost,
        text=f"hold + knet's timeout = {lifetime} ms < token + consensus = {lost} ms",
        source="Corosync: totemsrp.c, memb_join_process; measured with a one-way cut",
        key="consensus_ms",
        hint=f"set it to more than {lifetime - timing.token_ms}, or a one-way cut can leave no primary",
    )


def vote_outlasts_a_one_way_cut(timing: Timing) -> RuleResult:
    """Check that the quorum device's sync_timeout >= the time between the two nodes' new memberships + 1 s.

    After a cut in one direction, that time is one token, or several tokens if the link stays up for more than two
    tokens. The witness waits for the later node, and both nodes can be reset if the earlier node gives up first.
    Source: Corosync's totemsrp.c, timer_function_orf_token_timeout; qnetd-algo-ffsplit.c; measured.
    """
    least = one_way.compute_least_sync_timeout_ms(timing)
    return RuleResult(
        name="vote outlasts a one-way cut",
        holds=timing.qdevice_sync_timeout_ms >= least,
        text=f"sync_timeout {timing.qdevice_sync_timeout_ms} ms "
        f">= {one_way.compute_membership_skew_ms(timing)} ms between the memberships + {one_way.VOTE_MS} ms",
        source="Corosync: totemsrp.c; corosync-qnetd: qnetd-algo-ffsplit.c; measured with a one-way cut",
        key="qdevice_sync_timeout_ms",
        hint=f"set it to at least {least}, or a one-way cut can reset both nodes",
    )


def sbd_trusts_the_quorum(timing: Timing) -> RuleResult:
    """sync_timeout <= SBD_WATCHDOG_TIMEOUT.

    Otherwise sbd doesn't trust the quorum of a cluster with a quorum device, and never becomes ready.
    Source: sbd's cluster servant (``sbd-cluster.c``, CHECK_QDEVICE_SYNC_TIMEOUT).
    """
    return RuleResult(
        name="sbd trusts the quorum",
        holds=timing.qdevice_sync_timeout_ms <= timing.watchdog_s * 1000,
        text=f"sync_timeout {timing.qdevice_sync_timeout_ms} ms <= SBD_WATCHDOG_TIMEOUT {timing.watchdog_s} s",
        source="sbd: sbd-cluster.c, CHECK_QDEVICE_SYNC_TIMEOUT",
        key="qdevice_sync_timeout_ms",
        hint=f"set it to at most {timing.watchdog_s * 1000}",
    )


def fencing_outlasts_the_watchdog(timing: Timing) -> RuleResult:
    """SBD_WATCHDOG_TIMEOUT < stonith-watchdog-timeout.

    Otherwise Pacemaker considers a node fenced before its watchdog has fired.
    Source: Pacemaker Explained, cluster option stonith-watchdog-timeout.
    """
    return RuleResult(
        name="fencing outlasts the watchdog",
        holds=timing.reset_ms < timing.stonith_watchdog_timeout_ms,
        text=f"{timing.watchdog_term} < stonith-watchdog-timeout {timing.stonith_watchdog_timeout_ms} ms",
        source="Pacemaker Explained: stonith-watchdog-timeout",
        key="stonith_watchdog_timeout_ms",
        hint=f"set it to more than {timing.reset_ms}",
    )


def safety_margin(timing: Timing) -> RuleResult:
    """stonith-watchdog-timeout >= SBD_WATCHDOG_TIMEOUT + sync_timeout + slack.

    An isolated primary waits for ``sync_timeout`` and then for its watchdog, whereas the majority starts its
    countdown immediately. Without a quorum device there is no ``sync_timeout``.
    Source: measured, see ``safety_margin_s``.
    """
    least = timing.reset_ms + timing.decision_ms + round(SLACK_S * 1000)
    waits = "sync_timeout" if timing.quorum_device else "noting the loss of quorum"
    return RuleResult(
        name="safety margin of a cut-off primary",
        holds=safety_margin_s(timing) >= SLACK_S,
        text=f"stonith-watchdog-timeout {timing.stonith_watchdog_timeout_ms} ms - {timing.watchdog_term} "
        f"- {waits} {timing.decision_ms} ms = "
        f"{safety_margin_s(timing):g} s >= {SLACK_S:g} s",
        source="measured: a cut-off primary waits out sync_timeout, then its watchdog",
        key="stonith_watchdog_timeout_ms",
        hint=f"set it to at least {least}",
    )


def watchdog_outlasts_sbd_loops(timing: Timing) -> RuleResult:
    """SBD_WATCHDOG_TIMEOUT >= 3 loops of sbd, so that one late wake-up doesn't reset a healthy node.

    Source: sbd(8); sbd writes to the watchdog once a loop of 1 s.
    """
    return RuleResult(
        name="watchdog outlasts sbd's loops",
        holds=timing.watchdog_s >= 3 * SBD_LOOP_S,
        text=f"SBD_WATCHDOG_TIMEOUT {timing.watchdog_s} s >= 3 x sbd's loop {SBD_LOOP_S} s",
        source="sbd(8): -1 (watchdog timeout) and -3 (loop timeout)",
        key="watchdog_s",
        hint=f"set it to at least {3 * SBD_LOOP_S}",
    )


def frozen_stack_is_reset_in_time(timing: Timing) -> RuleResult:
    """The time until a node with a frozen Corosync is reset + slack <= token + consensus + stonith-watchdog-timeout.

    The primary keeps accepting writes while the other nodes lose the token and start their countdown. With
    ``pacemaker-watch``, the node is reset after 7/6 of SBD_WATCHDOG_TIMEOUT. Without that helper, sbd stops feeding
    the watchdog only after its cluster servant has been silent for ``-I`` plus one loop.
    Source: sbd's inquisitor (``sbd-inquisitor.c``, timeout_io + timeout_loop); measured.
    """
    dead = frozen_lives_ms(timing)
    watch = not timing.helpers.stock
    until = (
        f"watch's patience {timing.watch_patience_s:g} s + {WATCH_LATE_S:g} s"
        if watch
        else f"sbd's -I {timing.sbd_servant_s} s + loop {SBD_LOOP_S} s"
    )
    replaced = timing.token_ms + timing.consensus_ms + timing.stonith_watchdog_timeout_ms
    return RuleResult(
        name="frozen corosync is reset in time",
        holds=dead + SLACK_S * 1000 <= replaced,
        text=f"{until} + {timing.watchdog_term} "
        f"+ {SLACK_S:g} s <= token + consensus + stonith-watchdog-timeout = {replaced} ms",
        source="sbd: sbd-inquisitor.c, timeout_io; measured with a frozen corosync",
        key="stonith_watchdog_timeout_ms" if watch else "sbd_servant_s",
        hint=f"set it to at least {round(dead + SLACK_S * 1000) - timing.token_ms - timing.consensus_ms}"
        if watch
        else f"set it to at most {max(1, int(replaced / 1000 - SLACK_S - SBD_LOOP_S - timing.reset_ms / 1000))}",
    )


def first_election_hears_a_peer(timing: Timing) -> RuleResult:
    """dc-deadtime + 1 s >= token: a starting node that elects itself sooner could overlook a peer.

    Source: Pacemaker Explained, cluster option dc-deadtime. Pacemaker needs that second for its own start.
    """
    return RuleResult(
        name="first election hears a peer",
        holds=timing.dc_deadtime_s >= timing.least_dc_deadtime_s,
        text=f"dc-deadtime {timing.dc_deadtime_s} s + 1 s >= token {timing.token_ms} ms",
        source="Pacemaker Explained: dc-deadtime",
        key="dc_deadtime_s",
        hint=f"set it to at least {timing.least_dc_deadtime_s}",
    )


def suse_fencing(timing: Timing) -> RuleResult:
    """stonith-watchdog-timeout >= 2 x SBD_WATCHDOG_TIMEOUT. Source: SUSE HA Administration Guide, diskless SBD."""
    return RuleResult(
        name="SUSE: fencing twice the watchdog",
        holds=timing.stonith_watchdog_timeout_ms >= 2 * timing.watchdog_s * 1000,
        text=f"stonith-watchdog-timeout {timing.stonith_watchdog_timeout_ms} ms "
        f">= 2 x SBD_WATCHDOG_TIMEOUT {timing.watchdog_s} s",
        source="SUSE Linux Enterprise High Availability, Administration Guide: diskless SBD; crmsh",
        key="stonith_watchdog_timeout_ms",
        hint=f"set it to at least {2 * timing.watchdog_s * 1000}, or choose another profile",
    )


def suse_watchdog(timing: Timing) -> RuleResult:
    """SBD_WATCHDOG_TIMEOUT >= sync_timeout + 5 s. Source: SUSE's crmsh (``sbd.py``, QDEVICE_SYNC_TIMEOUT_MARGIN)."""
    least = -(-(timing.qdevice_sync_timeout_ms + SUSE_MARGIN_MS) // 1000)
    return RuleResult(
        name="SUSE: watchdog outlasts the quorum device",
        holds=timing.watchdog_s >= least,
        text=f"SBD_WATCHDOG_TIMEOUT {timing.watchdog_s} s "
        f">= sync_timeout {timing.qdevice_sync_timeout_ms} ms + {SUSE_MARGIN_MS} ms",
        source="SUSE crmsh: sbd.py, QDEVICE_SYNC_TIMEOUT_MARGIN",
        key="watchdog_s",
        hint=f"set it to at least {least}, or choose another profile",
    )


def device_before_watchdog(timing: Timing) -> RuleResult:
    """The device is the first fencing level, because the watchdog level always succeeds and hides any later level.

    Source: Pacemaker Explained, "Fencing topologies".
    """
    return RuleResult(
        name="device before watchdog",
        holds=timing.fencing.levels[0] == "device",
        text=f"levels of fencing: {', then '.join(timing.fencing.levels)}",
        source="Pacemaker Explained: fencing topologies",
        key=LEVELS,
        hint='set it to ["device", "watchdog"]',
    )


PAIR_RULES: tuple[Rule, ...] = (one_way_link_goes_down_in_time, vote_outlasts_a_one_way_cut)
"""A violation can cost the service but no commit, so the lint only warns, and ``apply`` may pass through it."""
RULES: tuple[Rule, ...] = (
    consensus_over_token,
    quorum_device_decides_in_time,
    stale_vote_expires_in_time,
    *PAIR_RULES,
    sbd_trusts_the_quorum,
    fencing_outlasts_the_watchdog,
    safety_margin,
    watchdog_outlasts_sbd_loops,
    frozen_stack_is_reset_in_time,
    first_election_hears_a_peer,
    device_before_watchdog,
    monitors_differ,
    first_aid_fits_in_the_monitor,
    storage_fits_in_the_monitor,
    demote_includes_a_stop,
    frozen_postgres_is_stopped,
    silent_standby_is_dropped,
    standby_tries_again,
    promotion_outlasts_a_fetch,
)
WATCHDOG_RULES: tuple[Rule, ...] = (
    sbd_trusts_the_quorum,
    fencing_outlasts_the_watchdog,
    safety_margin,
    watchdog_outlasts_sbd_loops,
    frozen_stack_is_reset_in_time,
    suse_fencing,
    suse_watchdog,
)
QUORUM_DEVICE_RULES: tuple[Rule, ...] = (
    quorum_device_decides_in_time,
    stale_vote_expires_in_time,
    sbd_trusts_the_quorum,
    suse_watchdog,
)
SUSE_RULES: tuple[Rule, ...] = (suse_fencing, suse_watchdog)
