"""Real programs as probes and clients; none of their processes is left behind."""

import asyncio
import os
import pwd
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.patience import HANGS_S, state_of
from tuchanka.base.waiting import truth, wait_until
from tuchanka.measure.application.program import Application, run_application
from tuchanka.measure.events.drill import Attempt

KILLED = """
import asyncio, os, signal, sys
signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell ignores it in background jobs
from tuchanka.measure.application.program import Application, run_application
async def main():
    async with run_application(Application(*sys.argv[1:]), os.environ, "shop", lambda _: None):
        await asyncio.sleep(600)
asyncio.run(main())
"""


def run(
    application: Application, enough: Callable[[list[Attempt]], object], user: pwd.struct_passwd | None = None
) -> list[Attempt]:
    attempts: list[Attempt] = []

    async def watch() -> None:
        async with run_application(application, os.environ, "shop", attempts.append, user=user):
            await wait_until(truth(lambda: bool(enough(attempts))), deadline_s=HANGS_S, interval_s=0.02, what="it")

    asyncio.run(watch())
    return attempts


def has(outcome: str) -> Callable[[list[Attempt]], bool]:
    return lambda attempts: any(attempt.outcome == outcome for attempt in attempts)


def test_a_client_needs_no_flush():
    program = "import time; print('ok'); print('noise'); print('fail why'); time.sleep(600)"
    attempts = run(Application("client", shlex.join([sys.executable, "-E", "-c", program])), has("failed"))
    assert [(attempt.outcome, attempt.error) for attempt in attempts] == [("ok", ""), ("failed", "why")]


def test_a_client_that_exits_is_quoted():
    attempts = run(Application("client", "echo ok; echo Error: gone >&2; echo bye; exit 7"), has("ended"))
    assert attempts[-1].error == "the client ended with status 7: Error: gone"


def test_a_probe_that_the_kernel_refuses_is_a_failure():
    (attempt, *_) = run(Application("probe", "x" * 2**23), has("ended"))
    assert "can't be run" in attempt.error


def test_a_probe_counts_by_its_status(tmp_path: Path):
    attempts = run(Application("probe", f"mkdir {tmp_path}/once"), has("failed"))
    assert attempts[0].outcome == "ok"
    assert "once" in attempts[-1].error


def test_a_probe_that_hangs_does_not_hide_the_recovery(tmp_path: Path):
    calls = tmp_path / "calls"
    probe = f'echo >> {calls}; [ "$(wc -l < {calls})" -ne 4 ] || sleep 600'
    attempts = run(Application("probe", probe), lambda found: sum(one.outcome == "ok" for one in found) > 4)
    assert not has("failed")(attempts)


def test_a_probes_output_is_not_stored():
    probe = "head -c 5000000 /dev/zero; [ -p /dev/stdout ]"
    assert run(Application("probe", probe), bool)[0].outcome == "ok"


@pytest.mark.parametrize("escape", ["timeout 600", "env -i setsid"])
def test_a_process_outside_the_group_ends_with_the_client(tmp_path: Path, escape: str):
    service = f"echo $$ > {tmp_path}/pid; echo ok; exec sleep 600"
    run(Application("client", f"({escape} sh -c '{service}' &); sleep 600"), has("ok"))
    assert state_of(int((tmp_path / "pid").read_text())) == ""


def test_the_signal_that_ends_a_client_is_reported():
    assert "status -15" in run(Application("client", "kill $$"), has("ended"))[-1].error


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_root_runs_it_as_the_calling_user():
    client = Application("client", 'echo ok; echo "fail $(id -un) $HOME" > /dev/stdout; sleep 600')
    user = pwd.getpwnam("nobody")
    assert run(client, has("failed"), user)[-1].error == f"nobody {user.pw_dir}"


@pytest.mark.parametrize(("kind", "number"), [("client", signal.SIGKILL), ("probe", signal.SIGINT)])
def test_nothing_is_left_when_the_measurement_dies(tmp_path: Path, kind: str, number: signal.Signals):
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    command = (
        f"exec 3> {pipe}; trap '' TERM; (env -i setsid sleep 600 &); sleep 600 & sleep 0.5; echo started >&3; wait"
    )
    with (
        subprocess.Popen([sys.executable, "-c", KILLED, kind, command], stderr=subprocess.DEVNULL) as measurement,
        subprocess.Popen(["cat", pipe], stdout=subprocess.PIPE) as reader,
    ):
        assert reader.stdout
        assert reader.stdout.readline() == b"started\n"
        measurement.send_signal(number)
        assert reader.wait(HANGS_S) == 0, "the pipe ends with the last process that holds it"
