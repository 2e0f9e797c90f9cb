"""How the relay in front of Patroni waits for its port, and ends connections. ``test_tls.py`` runs it for real."""

import asyncio
import errno
import time
from unittest.mock import AsyncMock, Mock, call

import pytest

from tests import clock
from tuchanka.node import http_relay

CONTEXT = Mock()


@pytest.fixture
def connect(monkeypatch: pytest.MonkeyPatch) -> AsyncMock:
    monkeypatch.setattr(asyncio, "open_connection", connect := AsyncMock())
    return connect


def make_writer() -> Mock:
    return Mock(asyncio.StreamWriter)


def test_a_health_check_that_only_connects_does_not_reach_patroni(connect: AsyncMock):
    to_client = make_writer()
    clock.run(http_relay.relay(8008, CONTEXT, (), Mock(read=AsyncMock(return_value=b"")), to_client))
    assert (connect.called, to_client.mock_calls) == (False, [call.close()])


@pytest.mark.parametrize(("first", "context"), [(b"GET", CONTEXT), (b"\x16", None)])
def test_a_client_that_has_closed_its_side_gets_the_answer(connect: AsyncMock, first: bytes, context: object):
    async def answer(_size: int) -> bytes:
        await asyncio.sleep(1)
        return b"" if to_client.write.called else b"200"

    to_client, to_patroni = make_writer(), make_writer()
    to_patroni.can_write_eof.return_value = context is None  # TLS has no half-closed connections
    connect.return_value = Mock(read=answer), to_patroni
    clock.run(http_relay.relay(8008, CONTEXT, (), Mock(read=AsyncMock(side_effect=[first, b"more", b""])), to_client))
    connect.assert_called_once_with("127.0.0.1", 8008, ssl=context)
    assert to_patroni.write.mock_calls == [call(first), call(b"more")]
    assert to_patroni.write_eof.called == (context is None)
    assert to_client.mock_calls == [call.write(b"200"), call.drain(), call.close()]


def test_no_task_waits_for_a_silent_client_once_patroni_has_closed(connect: AsyncMock):
    async def count_tasks() -> int:
        from_client = asyncio.StreamReader()
        from_client.feed_data(b"GET")
        await http_relay.relay(8008, CONTEXT, (), from_client, make_writer())
        await asyncio.sleep(1)
        return len(asyncio.all_tasks())

    connect.return_value = Mock(read=AsyncMock(return_value=b"")), make_writer()
    assert clock.run(count_tasks()) == 1


def test_the_port_is_taken_once_patroni_listens_and_has_left_it(connect: AsyncMock, monkeypatch: pytest.MonkeyPatch):
    async def time_listening() -> float:
        began = time.monotonic()
        assert await http_relay.listen("192.0.2.1", 8008, CONTEXT, ()) == "server"
        return time.monotonic() - began

    probe = make_writer()
    connect.side_effect = [ConnectionRefusedError(), *3 * [(None, probe)]]
    outcomes = [OSError(errno.EADDRINUSE, ""), "server", OSError(errno.EADDRNOTAVAIL, "no such address")]
    monkeypatch.setattr(asyncio, "start_server", AsyncMock(side_effect=outcomes))
    assert clock.run(time_listening()) == pytest.approx(http_relay.RETRY_S + 1, abs=0.01)
    assert probe.close.call_count == 2
    with pytest.raises(OSError, match="no such address"):
        clock.run(time_listening())


@pytest.mark.parametrize(
    ("parts", "is_passed"),
    [
        ([b"GET /primary HTTP/1.0"], True),
        ([b"OPT", b"IONS /primary HTTP/1.0"], True),
        ([b"\x16\x03"], True),
        ([b"POST /restart HTTP/1.0"], False),
        ([b"GET", b"X / HTTP/1.0"], False),
        ([b"PATCH"], False),
    ],
)
def test_without_tls_only_the_listed_methods_reach_patroni(connect: AsyncMock, parts: list[bytes], is_passed: bool):
    to_client, from_client = make_writer(), Mock(read=AsyncMock(side_effect=[*parts, b"", b""]))
    connect.return_value = Mock(read=AsyncMock(return_value=b"")), make_writer()
    clock.run(http_relay.relay(8008, CONTEXT, ("GET", "HEAD", "OPTIONS"), from_client, to_client))
    assert connect.called == is_passed
    assert to_client.write.mock_calls == ([] if is_passed else [call(http_relay.REFUSAL)])
