"""Runs a user's program on a machine, with this process's standard streams."""

import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack

from tuchanka.api.running import run
from tuchanka.base.runner import ENVIRONMENT
from tuchanka.machines.base import Node


def run_interactively(node: Node, argv: Sequence[str]) -> int:
    """Return the program's exit status, or 128 + N after signal N. At a terminal, Ctrl-C is for the program alone."""
    command = run(node.interactive_command(argv))
    environment = {**ENVIRONMENT, "TERM": os.environ.get("TERM", "dumb")}
    with ExitStack() as restoring:
        if sys.stdin.isatty() and sys.stdout.isatty():  # the program would inherit SIG_IGN
            restoring.callback(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, lambda *_: None))
        status = subprocess.run(command, env=environment, check=False).returncode
    return status if status >= 0 else 128 - status
