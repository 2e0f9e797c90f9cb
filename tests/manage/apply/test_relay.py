"""The relay through which new standbys reach a single server that listens only on 127.0.0.1."""

import socket
import subprocess
import sys
from contextlib import ExitStack, suppress

from tests.patience import HANGS_S, until
from tuchanka.node import relay

NODE, STANDBY, STRANGER = "127.0.0.2", "127.0.0.3", "127.0.0.4"


def test_only_a_standby_is_relayed_and_the_server_does_not_take_it_for_localhost():
    def connect(source: str) -> socket.socket | None:
        assert process.poll() is None
        with suppress(ConnectionRefusedError):
            return stack.enter_context(socket.create_connection((NODE, port), HANGS_S, (source, 0)))
        return None

    with ExitStack() as stack:
        server = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        server.settimeout(HANGS_S)
        port = server.getsockname()[1]
        process = stack.enter_context(
            subprocess.Popen([sys.executable, "-ISB", relay.__file__, NODE, str(port), STANDBY])
        )
        stack.callback(process.kill)
        assert until(lambda: connect(STRANGER), "the relay").recv(1) == b""
        standby = connect(STANDBY)
        backend, (source, _) = server.accept()
        with backend:
            standby.sendall(b"?")
            backend.sendall(b"!")
            assert (source, backend.recv(1), standby.recv(1)) == (NODE, b"?", b"!")
        assert standby.recv(1) == b""
