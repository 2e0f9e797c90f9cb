"""The loop of the link watch. test_kernel.py has the real interfaces."""

import subprocess
import sys

from tests.patience import HANGS_S

FAILING_THREAD = """
import threading
from tuchanka.node.links.watch import start_thread
start_thread(lambda: 1 / 0)
threading.Event().wait()
"""


def test_a_failed_thread_ends_the_process_with_its_cause():
    command = [sys.executable, "-c", FAILING_THREAD]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=HANGS_S)
    assert (done.returncode, done.stderr.splitlines()[-1]) == (1, "ZeroDivisionError: division by zero")
