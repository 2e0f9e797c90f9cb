"""Pooled clients wait while Pacemaker's agent shuts the primary down without a pause, as after a command of pcs."""

import os
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from importlib.resources import files

import psycopg
import pytest

from tests.patience import HANGS_S, until
from tests.services.proxy_bed import (
    NFT,
    NODES,
    PATH,
    POOLED,
    PRIMARY,
    PROXY,
    STANDBY,
    TOPOLOGY,
    ProxyBed,
    can_query,
    connect,
    drop_packets,
)
from tests.services.test_haproxy import ask_all, count_pooled
from tests.stacks.pacemaker.helpers.test_stop import STOP
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.stacks.pacemaker.render.helpers import SETTINGS

pytestmark = pytest.mark.slow


@contextmanager
def shut_down_slowly(bed: ProxyBed) -> Iterator[None]:
    """Have the agent stop the server, whose last checkpoint ends after the block."""
    settings = bed.folder / "helpers.conf"
    settings.write_text(machine_files(TOPOLOGY, "pg1")[SETTINGS].content)
    environment = {"PATH": PATH, "OCF_RESOURCE_INSTANCE": "shop", "TUCHANKA_HELPERS_CONF": str(settings)}
    ((checkpointer,),) = bed.server.sql("select pid from pg_stat_activity where backend_type = 'checkpointer'")
    os.kill(checkpointer, signal.SIGSTOP)
    with subprocess.Popen(
        ["perl", "-e", STOP, str(files("tuchanka.node.agent")), bed.server.data], env=environment
    ) as agent:
        try:
            yield
        finally:
            os.kill(checkpointer, signal.SIGCONT)
    assert (agent.returncode, bed.server.process.wait(HANGS_S)) == (0, 0)


def test_clients_wait_through_a_shutdown_that_nothing_has_announced(bed: ProxyBed):
    bed.start(silence_s=HANGS_S)
    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(4))
        sessions = [stack.enter_context(closing(connect(POOLED))) for _ in range(4)]
        bed.come_from(PROXY)
        asked = []
        with shut_down_slowly(bed):
            until(lambda: not count_pooled(bed, "sv_idle", "sv_used"), "the end of the server's sessions")
            for session in sessions:
                asked.append(pool.submit(ask_all, [session]))
                with pytest.raises(TimeoutError):  # together, these waits outlast the first refusal
                    asked[-1].result(1.2)
            bed.answer(pg1=STANDBY)
            until(lambda: bed.look().route != "pg1", "the demotion")
        assert "shutdown" not in subprocess.check_output([NFT, "list", "tables"], text=True)
        bed.server.start()
        bed.answer(pg2=PRIMARY)
        assert [answer.result() for answer in asked] == 4 * [{NODES["pg2"]}]


def test_cancellations_during_a_restart_keep_no_client_from_the_server(bed: ProxyBed):
    """The case of pgbouncer#328, where each queued cancellation cost one more delay between the pooler's logins."""

    def sleep(session: psycopg.Connection) -> None:
        with suppress(psycopg.OperationalError):
            session.execute("select pg_sleep(3600)")

    def cancel(session: psycopg.Connection) -> None:
        with suppress(psycopg.OperationalError):
            session.cancel_safe(timeout=HANGS_S)

    bed.start(silence_s=HANGS_S)
    with ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(81))
        patient, *impatient = (stack.enter_context(closing(connect(POOLED))) for _ in range(41))
        sleeping = [pool.submit(sleep, session) for session in impatient]
        until(lambda: count_pooled(bed, "sv_active") == count_pooled(bed, "cl_waiting") == 20, "a full pool")
        bed.answer(pg1=None)
        with drop_packets(f"ip daddr {NODES['pg1']} tcp flags syn", "reject with tcp reset"):
            cancellations = [pool.submit(cancel, session) for session in impatient]
            until(lambda: count_pooled(bed, "cl_active_cancel_req", "cl_waiting_cancel_req") >= 20, "the requests")
            bed.server.stop()
        bed.server.start()
        bed.answer(pg1=PRIMARY)
        asked = pool.submit(ask_all, [patient])

        def is_answered() -> bool:
            bed.server.sql("select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'PgSleep'")
            return all(future.done() for future in (asked, *sleeping, *cancellations))

        until(is_answered, "the end of all queries")
        assert (asked.result(), can_query(POOLED), bed.is_running()) == ({NODES["pg1"]}, True, True)
