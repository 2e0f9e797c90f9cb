"""What a schedule can do to a node. Each action is possible in every state, so that any step can be left out."""

from collections.abc import Callable
from functools import partial

from tests.stacks.pacemaker.pair.simulation.administrator import replace_data, restore_node, start_cold
from tests.stacks.pacemaker.pair.simulation.links import LINK_FAULTS
from tests.stacks.pacemaker.pair.simulation.node import Node
from tuchanka.node.pair.settings import KEPT
from tuchanka.stacks.pacemaker.timing.predict import SBD_LOOP_S

Action = Callable[[Node, float], None]
"""Takes the node, and the seconds for which the action lasts."""
FAULTS = {
    "isolated": "The node reaches neither its peer nor the witness.",
    "cut link": "The nodes do not reach each other.",
    "deaf": "The node drops what its peer sends.",
    "no corosync": "Only Corosync's packets between the nodes are lost.",
    "no replication": "Only PostgreSQL's packets between the nodes are lost.",
    "no witness": "The node does not reach the witness.",
    "stalled receiver": "The WAL receiver stays connected, and flushes nothing.",
    "paused replay": "The standby flushes WAL, but commits with remote_apply go on waiting.",
    "namesake": "Another replica streams from the node under the peer's name.",
    "typo": "The server rejects every reload.",
    "busy checkpointer": "The checkpointer reads no new settings.",
    "no login": "The server refuses the keeper's sessions.",
    "hung server": "The server answers nobody.",
    "read-only disk": "The keeper cannot write its marks.",
    "failing commands": "nft and systemctl fail.",
}


def begin_fault(name: str, node: Node, seconds: float) -> None:
    node.faults.add(name)
    node.world.follow_network()
    node.world.timers.call_later(seconds, end_fault, name, node)


def end_fault(name: str, node: Node) -> None:
    node.log(f"is rid of: {name}")
    node.faults.discard(name)
    node.world.follow_network()
    if node.server and name == "busy checkpointer":
        node.server.update_checkpointer()
    if node.server and name == "namesake":
        node.server.has_keeper_seen_namesake = False


def cut_power(node: Node, seconds: float) -> None:
    node.cut_power()
    node.timers.call_later(seconds, restore_node, node)
    node.timers.call_later(seconds, give_order, "start", node, 0)


def withdraw(node: Node, seconds: float) -> None:
    """Seal the server in any state, and offer it again whatever the peer has done meanwhile."""
    if node.corosync and not node.timers.is_paused:
        node.seal()
        node.timers.call_later(seconds, restore_node, node)
        node.timers.call_later(seconds, give_order, "start", node, 0)


def reboot_switch(node: Node, seconds: float) -> None:
    for member in node.world.nodes:
        withdraw(member, seconds)


def resume_early(node: Node, seconds: float) -> None:
    """Reboot the switch, and let each sealed primary serve before Pacemaker, whichever copy is newer."""
    reboot_switch(node, seconds)
    for member in node.world.nodes:
        member.timers.call_later(seconds, give_order, "serve", member, 0)


def shut_down(node: Node, seconds: float) -> None:
    """Stop the server, and a moment later the machine."""
    give_order("stop", node, 0)
    if node.pacemaker:
        node.pacemaker.has_given_up = True
    node.timers.call_later(1.5, cut_power, node, seconds)


def pause(node: Node, seconds: float) -> None:
    """sbd fed the watchdog up to a loop before the pause. After a long pause, it first waits for its servants."""
    world, timers, timing = node.world, node.timers, node.world.setup.timing
    watchdog_s = timing.watchdog_s - SBD_LOOP_S * world.random.random()
    unfed_s = seconds + (seconds > timing.sbd_servant_s + SBD_LOOP_S) * SBD_LOOP_S * world.random.random()

    def resume() -> None:
        timers.resume()
        world.follow_network()

    def reset() -> None:
        if timers is node.timers:
            node.reset("by its watchdog")

    timers.is_paused = True
    world.follow_network()
    world.timers.call_later(seconds, resume)
    if unfed_s > watchdog_s and not world.is_adversarial:
        world.timers.call_later(watchdog_s, reset)


def lose_witness(node: Node, seconds: float) -> None:
    for member in node.world.nodes:
        begin_fault("no witness", member, seconds)


def flap(node: Node, seconds: float) -> None:
    stall_s = node.settings.patience_s + 1
    for number in range(3):
        node.timers.call_later(number * (stall_s + seconds), begin_fault, "stalled receiver", node, stall_s)


def stall_keeper(node: Node, seconds: float) -> None:
    if node.keeper_process:
        node.keeper_process.stalled_until = node.world.clock.now + seconds


def crash_server(node: Node, _seconds: float) -> None:
    if node.server:
        node.stop_server(cleanly=False)
        give_order("give_first_aid", node, 0)


def give_order(action: str, node: Node, _seconds: float) -> None:
    if node.pacemaker:
        node.pacemaker.order(action)


def form_lone_ring(node: Node, _seconds: float) -> None:
    if node.corosync and not node.timers.is_paused:
        node.corosync.form_lone_ring()


def form_full_ring(node: Node, _seconds: float, *, only_here: bool) -> None:
    if node.world.can_nodes_talk():
        node.corosync.install_ring(node, node.peer, only_here=only_here)


def drop_at_witness(node: Node, _seconds: float) -> None:
    if connection := node.world.qnetd.clients.get(node.name):
        node.world.qnetd.drop(connection)


def end_session(node: Node, _seconds: float) -> None:
    if node.corosync and (qdevice := node.corosync.qdevice) and qdevice.connection:
        node.timers.call_later(0, qdevice.disconnect, qdevice.connection)


def delete_state(node: Node, _seconds: float) -> None:
    """Delete the marks of one node; nothing is promised if both nodes lose them."""
    if node.peer.files.record in node.peer.disk.flushed:
        for path in [path for path in node.disk.files if path.startswith(KEPT)]:
            del node.disk.files[path]
        node.disk.flush()


def promote_by_hand(node: Node, _seconds: float) -> None:
    """Nothing is promised for a promotion between the keeper's reload and the checkpointer's reading of it."""
    if node.server and not node.is_primary and node.server.waits and not node.server.is_sealed:
        node.server.promote()


def serve_by_hand(node: Node) -> None:
    """Follow the emergency runbook: run the node without the cluster, and commit locally."""
    world = node.world
    world.close()
    world.run(2)
    world.judge.trusts_marks = False
    world.injected.add("run by hand")
    node.start_server(as_standby=False)
    promote_by_hand(node, 0)
    world.judge.commits += [node.server.write_record() for _ in range(3)]
    node.stop_server(cleanly=True)


def run_by_hand(node: Node, _seconds: float) -> None:
    serve_by_hand(node)
    start_cold(node.world)


def revert(node: Node, _seconds: float) -> None:
    """Revert a node, and start the cluster.

    A sole standby can go on confirming its old primary's commits. If it is reverted within that epoch, the marks
    and the data are those of an ordinary failover, so those commits are not promised.
    """
    if not node.snapshot:
        return
    judge, peer = node.world.judge, node.peer
    judge.trusts_marks = False
    node.world.close()
    node.revert()
    own, other = node.read_marks(), peer.read_marks()
    has_followed = node.data.is_standby and other.watched_timeline == node.data.wal[-1].timeline
    if own.sole and has_followed and own.epoch >= other.epoch:
        judge.commits = [*filter(node.data.has, judge.commits)]
    start_cold(node.world)


ACTIONS: dict[str, Action] = {
    **{name: partial(begin_fault, name) for name in FAULTS},
    **{
        name.replace("_", " "): partial(give_order, name)
        for name in ("start", "stop", "promote", "fail_promotion", "demote", "fence_commits")
    },
    "power cut": cut_power,
    "shut down": shut_down,
    "withdraw": withdraw,
    "reboot switch": reboot_switch,
    "resume early": resume_early,
    "pause": pause,
    "lose witness": lose_witness,
    "flap": flap,
    "kill keeper": Node.restart_keeper,
    "stall keeper": stall_keeper,
    "crash server": crash_server,
    "lone ring": form_lone_ring,
    "full ring": partial(form_full_ring, only_here=False),
    "one-sided ring": partial(form_full_ring, only_here=True),
    "drop at witness": drop_at_witness,
    "end session": end_session,
    "restore": lambda node, _: restore_node(node),
    "replace data": lambda node, _: replace_data(node),
    "cold start": lambda node, _: start_cold(node.world, node.world.random.randint(1, 6)),
    "snapshot": lambda node, _: node.take_snapshot(),
    "revert": revert,
    "delete state": delete_state,
    "promote by hand": promote_by_hand,
    "run by hand": run_by_hand,
}
LINK_ACTIONS: dict[str, Action] = {
    **{name: partial(begin_fault, name) for name in (*LINK_FAULTS, "silent gateway")},
    "restart link watch": lambda node, _: node.restart_link_watch(),
}
"""Those of a pair with two networks."""
FOREVER = 1e6


def inject(action: str, node: Node, seconds: float = FOREVER) -> None:
    node.log(f"<<< {action}")
    node.world.injected.add(action)
    (ACTIONS.get(action) or LINK_ACTIONS[action])(node, seconds)
    node.world.judge.check_marks()
