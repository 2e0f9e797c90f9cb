"""Copies, checkpoints and restarts of a real server go on for as long as they make progress, and no longer.

The limits are a few seconds here, and the work is slowed until it outlasts them. There is no cluster and no systemd.
"""

import asyncio
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.real import servers
from tests.real.conftest import Watched
from tests.real.test_logins import LIVED_IN, reached
from tuchanka.base.errors import CommandFailed, DeadlineExceeded
from tuchanka.base.instance_paths import PG_SOCKETS, InstancePaths
from tuchanka.cluster.deployment.model import Lab
from tuchanka.node.postgres import base_backup, long_work, pg_ctl, work_unit
from tuchanka.node.postgres.long_work import psql_long
from tuchanka.node.postgres.work_state import Measurement
from tuchanka.postgres.session import session

pytestmark = [pytest.mark.lab, pytest.mark.long]

PORT = 5417
STILL_S = 4
DIRTY = "drop table if exists big; create table big with (fillfactor = 10) as select generate_series(1, 200000) n;"
# Lets the checkpointer write for a moment four times a second, until it has ended or the file /run/fast appears.
SLOW_CHECKPOINTER = """
my ($pid) = `pgrep -f ': [c]heckpointer'` =~ /(\\d+)/;
sub written { open my $io, '<', "/proc/$pid/io" or exit; local $/; return (<$io> =~ /wchar: (\\d+)/)[0] // exit }
kill STOP => $pid; fork and exit; close STDOUT; close STDERR;
until (-e '/run/fast') {
    my $goal = written() + (1 << 20);
    kill CONT => $pid or exit;
    for (1 .. 2000) { last if written() > $goal }
    kill STOP => $pid;
    select undef, undef, undef, 0.25;
}
kill CONT => $pid;
"""


@pytest.fixture
def lab(watched: Watched, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Lab]:
    assert watched
    monkeypatch.setattr("tuchanka.base.waiting.LOOK_EVERY_S", 0.2)
    monkeypatch.setattr(long_work, "MEASURE_EVERY_S", 0)
    with servers.servers(tmp_path, [17]) as made:
        yield made


def test_a_copy_that_progresses_outlasts_its_limit_and_keeps_its_rate(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, paths = lab.machine(servers.NODE), servers.instances(lab)[0].paths
    copy, notes = paths.beside(".copy"), list[str]()
    run_work = work_unit.run_work
    monkeypatch.setattr(
        base_backup, "run_work", lambda on, work, note: run_work(on, replace(work, still_s=STILL_S), note)
    )
    began = time.monotonic()
    with work_unit.limit_rate(2 << 20):
        asyncio.run(base_backup.base_backup(node, copy, PG_SOCKETS, PORT, user="postgres", note=notes.append))
    assert time.monotonic() - began > 2 * STILL_S
    assert any(isinstance(note, Measurement) and note.state.left_s for note in notes)
    assert asyncio.run(base_backup.is_fresh_copy(node, copy, node, paths))


def test_a_copy_does_not_replace_data_that_a_server_has_used_meanwhile(lab: Lab) -> None:
    node, copy = lab.machine(servers.NODE), servers.instances(lab)[0].paths.beside(".copy")
    control = f"{copy.data}/global/pg_control"

    async def use_during_the_copy() -> None:
        copying = asyncio.Event()
        note = lambda text: copying.set() if " of " in text else None  # noqa: E731
        work = asyncio.create_task(base_backup.base_backup(node, copy, PG_SOCKETS, PORT, user="postgres", note=note))
        await copying.wait()
        await node.run(["install", "-D", "/etc/passwd", control], user="postgres")
        await work

    with work_unit.limit_rate(2 << 20), pytest.raises(CommandFailed, match="a server has used"):
        asyncio.run(use_during_the_copy())
    assert asyncio.run(node.get(control)).startswith(b"root:")


def test_a_slow_checkpoint_is_waited_for_and_a_statement_that_only_waits_is_not(lab: Lab) -> None:
    node = lab.machine(servers.NODE)

    async def run() -> None:
        await servers.ask(lab, "v17", DIRTY, "postgres")
        await node.run(["perl", "-e", SLOW_CHECKPOINTER])
        await psql_long(node, PORT, "checkpoint;", what="the checkpoint", still_s=STILL_S)
        await node.run(["touch", "/run/fast"])
        with pytest.raises(DeadlineExceeded, match="the sleep made no progress"):
            await psql_long(node, PORT, "select pg_sleep(20);", what="the sleep", still_s=1)
        read = "pg_sleep(0.3), length(pg_read_binary_file('/proc/self/exe'))"
        busy = f"do $$ begin for n in 1..40 loop perform {read}; end loop; end $$;"
        async with session(node, PORT) as opened:
            await opened.ask_long(busy, what="the loop", still_s=2 * STILL_S)

    asyncio.run(run())


def test_a_restart_lets_a_slow_shutdown_checkpoint_finish(lab: Lab) -> None:
    node, paths = lab.machine(servers.NODE), servers.instances(lab)[0].paths

    async def run() -> list[str]:
        await servers.ask(lab, "v17", f"{DIRTY} create unlogged table carts as select 1;", "postgres")
        await node.run(["perl", "-e", SLOW_CHECKPOINTER])
        await node.run(pg_ctl.restart_command(paths, 2), timeout=600)
        return await servers.ask(lab, "v17", "select count(*) from carts", "postgres")

    assert asyncio.run(run()) == ["1"]  # an immediate stop empties an unlogged table


@pytest.mark.parametrize("setup", ["", LIVED_IN], ids=["stock", "lived-in"])
def test_work_outlives_a_lost_ssh_connection_and_the_command_finds_it_again(tmp_path: Path, setup: str) -> None:
    script = "echo $$ >> /run/starts; echo '1/2 kB'; until [ -e /run/go ]; do sleep 0.1; done; echo whole"
    work = work_unit.Work("copy", InstancePaths(17, "shop"), [work_unit.Command(["sh", "-c", script], user=None)])
    with reached(tmp_path, setup) as (node, running):

        async def cut_the_connection() -> str:
            reported = asyncio.Event()
            following = asyncio.create_task(work_unit.run_work(node, work, lambda _: reported.set()))
            await reported.wait()
            await node.disconnect()
            reported.clear()
            await reported.wait()
            await node.run(["touch", "/run/go"])
            return (await following).stdout

        assert asyncio.run(cut_the_connection()) == "whole\n"
        assert len(running.console("cat /run/starts").split()) == 1
