"""The limit on a bulk transfer: against a model of a link, and on the real socket of another process."""

import ast
import socket
import subprocess

import pytest

from tuchanka.node.postgres.link_share import ADJUST_EVERY_S, SO_MAX_PACING_RATE, SPARE_BYTES, Flow, LinkShare
from tuchanka.node.postgres.work_unit import LINK_SHARE


def transfer(flow: Flow, capacity: float, round_trip_s: float, others_queue_s: float = 0) -> tuple[float, float]:
    """Return the rate and the length of the queue in seconds, after ten seconds."""
    window = rate = 0
    for _ in range(100):
        rate = min(capacity, window / (round_trip_s + others_queue_s))
        window = flow.find_window(flow.sampled_at + ADJUST_EVERY_S, flow.moved + rate * ADJUST_EVERY_S, round_trip_s)
    return rate, window / capacity - round_trip_s


@pytest.mark.parametrize("capacity", [12e6, 125e6, 1250e6])
@pytest.mark.parametrize("round_trip_s", [0.0001, 0.01, 0.08])
def test_a_transfer_fills_the_link_but_not_its_queue(capacity: float, round_trip_s: float):
    rate, queue_s = transfer(Flow(0, 0), capacity, round_trip_s)
    assert rate == capacity
    assert queue_s < 0.011 + round_trip_s / 4


def test_a_transfer_yields_to_other_traffic_without_starving_and_then_recovers():
    flow = Flow(0, 0)
    rates = [transfer(flow, 100e6, 0.01, queue_s)[0] for queue_s in (0, 0.03, 0)]
    assert rates == pytest.approx([100e6, 11e6, 100e6], rel=0.01)


def test_only_the_connections_of_the_given_process_are_limited():
    def read_limits(connection: socket.socket) -> tuple[bool, bool]:
        window = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_WINDOW_CLAMP)
        return window == SPARE_BYTES, connection.getsockopt(socket.SOL_SOCKET, SO_MAX_PACING_RATE) != -1

    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as bulk,
        socket.create_connection(listener.getsockname()) as other,
        socket.socket(socket.AF_UNIX) as local,
        subprocess.Popen(
            ["cat"], stdin=subprocess.PIPE, pass_fds=[s.fileno() for s in (listener, bulk, local)]
        ) as child,
    ):
        for connection in (bulk, other):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_WINDOW_CLAMP, 1 << 20)
        share = LinkShare()
        for _ in range(2):
            share.adjust([child.pid, 2**22 + 1])
        assert (read_limits(bulk), read_limits(other)) == ((True, True), (False, False))
    share.adjust([child.pid])
    assert not share.flows


def test_the_text_is_valid_on_old_nodes():
    assert ast.parse(LINK_SHARE, feature_version=(3, 6)).body
