"""The jobs of a search end, whatever happens to them."""

import multiprocessing
import os
import signal
import time

import pytest

from tests.patience import HANGS_S
from tests.random.days import jobs

pytestmark = pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")


def test_each_job_gives_its_result():
    assert sorted(jobs.run_jobs(str, range(5), 2)) == [*"01234"]


def test_a_killed_job_is_named():
    with pytest.raises(ChildProcessError, match="seed 7 has ended"):
        [*jobs.run_jobs(lambda _: os.kill(os.getpid(), signal.SIGKILL), [7], 2)]


def test_a_job_that_hangs_and_ignores_sigterm_is_killed(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(jobs, "JOB_S", 0.2)
    monkeypatch.setattr(jobs, "CLEAN_UP_S", 0.0)
    with pytest.raises(ChildProcessError, match="hang: seed 7"):
        [*jobs.run_jobs(lambda _: (signal.signal(signal.SIGTERM, signal.SIG_IGN), time.sleep(HANGS_S)), [7], 2)]
    assert "seed 7" not in {job.name for job in multiprocessing.active_children()}
