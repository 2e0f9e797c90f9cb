"""How the agent stops a real server that a client keeps from its end."""

import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from importlib.resources import files

import pytest

from tests.measure.heartbeat.server import Server, binaries, created
from tests.patience import HANGS_S, until

PROGRAMS = binaries()
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("perl") is None, reason="no perl on this host"),
    pytest.mark.skipif(PROGRAMS is None, reason="no PostgreSQL server programs on this host"),
]
STOP = "( $INC[@INC], $ENV{OCF_RESKEY_datadir} ) = @ARGV; require 'postmaster.pl'; exit !Postmaster::stop()"


@pytest.fixture
def refusing() -> Iterator[Server]:
    """A standby that takes no connections: it refuses each once it knows who it is."""
    assert PROGRAMS is not None
    with created(PROGRAMS) as server:
        server.stop()
        (server.data / "standby.signal").touch()
        with (server.data / "postgresql.conf").open("a") as file:
            file.write("hot_standby = off\n")
        server.launch()
        yield server


def silent_client(server: Server) -> socket.socket:
    """Connect, and say nothing."""

    def connected() -> socket.socket | None:
        with suppress(ConnectionRefusedError):
            return socket.create_connection(("127.0.0.1", server.port), timeout=HANGS_S)
        return None

    return until(connected, "a connection")


def test_a_client_that_says_nothing_does_not_keep_a_server_from_its_end(refusing: Server):
    assert PROGRAMS is not None
    with silent_client(refusing):
        time.sleep(0.5)
        programs = str(files("tuchanka.node.agent"))
        done = subprocess.run(
            ["perl", "-e", STOP, programs, str(refusing.data)],
            capture_output=True,
            text=True,
            timeout=HANGS_S,
            check=False,
        )
    assert (done.returncode, done.stderr) == (0, "")
    assert refusing.process is not None
    assert refusing.process.wait(timeout=HANGS_S) == 0
