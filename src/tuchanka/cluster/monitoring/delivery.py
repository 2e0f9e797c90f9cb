"""Gives one message to one receiver of ``[notify]``."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from datetime import datetime
from pathlib import Path

from tuchanka.base.memory_file import file_in_memory
from tuchanka.cluster.incidents.desk import format_time
from tuchanka.cluster.incidents.news import Message, build
from tuchanka.cluster.monitoring import webhook
from tuchanka.services.monitor import locate_secret
from tuchanka.topology.body_template import SECRET, fill_template, is_json
from tuchanka.topology.monitoring import Notify, Receiver

SEND_S, SINGLE_S = 20.0, 300


def read_receivers(text: str) -> tuple[Receiver, ...]:
    """Return the receivers in the node's file, which is empty without ``[notify]``."""
    stored = json.loads(text or "{}")
    named = tuple(build(Receiver, members) for members in stored.get("receivers", ()))
    return Notify(stored.get("command"), stored.get("url_file"), named).list_receivers()


def make_body(receiver: Receiver, message: Message, secret: str) -> str:
    """Return the message as JSON, or in the receiver's template, where a non-incident expires soon. Pure."""
    if receiver.body is None:
        return json.dumps(message) + "\n"
    expires = format_time(datetime.fromisoformat(message["time"]).timestamp() + SINGLE_S)
    single = {"incident": message["id"], "summary": message["text"][:1000], "event_action": "trigger"}
    return fill_template(
        receiver.body, {**single, "started": message["time"], "expires": expires, **message, SECRET: secret}
    )


def send_message(receiver: Receiver, message: Message) -> str:
    """Send a message by the receiver's command or webhook; return why that has failed, or an empty string."""
    content_type = "application/json" if is_json(receiver.body or "{}") else "text/plain; charset=utf-8"
    post = [sys.executable, "-ISB", webhook.__file__, locate_secret(receiver, "url_file"), content_type]
    try:
        secret = receiver.secret_file and Path(locate_secret(receiver, "secret_file")).read_text("utf-8").strip()
        argv = ["/bin/sh", "-c", receiver.command] if receiver.command else post
        failure = _run_receiver(argv, message, make_body(receiver, message, secret or ""))
    except OSError as error:
        return str(error)
    return (failure.replace(secret, "…") if secret else failure)[:200]


def _run_receiver(argv: Sequence[str], message: Message, body: str) -> str:
    """Run a command with the body as input and the members as variables; return why it has failed, or ``""``."""
    variables = {f"TUCHANKA_{name.upper()}": value.replace("\0", "") for name, value in message.items()}
    # Files in memory: a full disk must not matter, nor a mailer's child that would keep a pipe open.
    with file_in_memory(body.encode(errors="replace")) as given, file_in_memory() as errors:
        with subprocess.Popen(
            argv, stdin=given, stdout=subprocess.DEVNULL, stderr=errors, env=os.environ | variables, process_group=0
        ) as process:
            try:
                if process.wait(SEND_S) == 0:
                    return ""
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                return f"the receiver did not finish within {SEND_S:g} s"
        last_line = os.pread(errors, 1 << 16, 0).decode(errors="replace").strip().rpartition("\n")[2]
    return last_line or f"the command ended with status {process.returncode}"
