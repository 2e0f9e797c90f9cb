"""Gives one message to the command or the webhook of ``[notify]``."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from tuchanka.cluster.monitoring import webhook
from tuchanka.cluster.monitoring.outbox import Message
from tuchanka.services.monitor import RECEIVER, URL

SEND_S = 20.0


def send_message(message: Message) -> str:
    """Return why the message was not delivered; empty if it was."""
    try:
        command = json.loads(Path(RECEIVER).read_text(encoding="utf-8"))["command"]
        argv = ["/bin/sh", "-c", command] if command else [sys.executable, "-ISB", webhook.__file__, URL]
        return _run_receiver(argv, message)
    except OSError as error:
        return str(error)


def _run_receiver(argv: Sequence[str], message: Message) -> str:
    variables = {f"TUCHANKA_{name.upper()}": value.replace("\0", "") for name, value in message.items()}
    # Files in memory: a full disk must not matter, nor a mailer's child that would keep a pipe open.
    with os.fdopen(os.memfd_create("message"), "w+b") as given, os.fdopen(os.memfd_create("errors"), "w+b") as errors:
        given.write(json.dumps(message).encode() + b"\n")
        given.seek(0)
        with subprocess.Popen(
            argv, stdin=given, stdout=subprocess.DEVNULL, stderr=errors, env=os.environ | variables, process_group=0
        ) as process:
            try:
                if process.wait(SEND_S) == 0:
                    return ""
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                return f"the receiver did not finish within {SEND_S:g} s"
        errors.seek(0)
        last_line = errors.read(1 << 16).decode(errors="replace").strip().rpartition("\n")[2]
    return last_line[:200] or f"the command ended with status {process.returncode}"
