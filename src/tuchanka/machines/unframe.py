"""A program that runs ssh, and passes on only the output of the framed command: ``unframe.py PID MARK COMMAND...``.

ssh gets the environment of the connection's master, PID, because the user's SSH configuration may need any variable.
Without a MARK, nothing is framed, and ssh replaces this program.

The frame is ``keeper.FRAMED``. This program imports nothing of tuchanka, to start quickly.
"""

import os
import re
import signal
import subprocess
import sys
import threading
from typing import IO

EDGE = b"\x1e"


def relay(mark: bytes, source: IO[bytes], target: IO[bytes]) -> int | None:
    """Copy the command's output as it arrives; return its exit status, if it has ended.

    If the command never begins, everything is copied at the end, because it says why.
    """
    prefix, pending, begun = EDGE + mark + b" ", b"", False
    end = re.compile(re.escape(prefix) + rb"(\d+)" + EDGE)
    while chunk := os.read(source.fileno(), 1 << 16):
        pending += chunk
        if not begun:
            _, begin, rest = pending.partition(prefix + b"begin" + EDGE)
            if not begin:
                continue
            pending, begun = rest, True
        if ended := end.search(pending):
            target.write(pending[: ended.start()])
            target.flush()
            source.read()
            return int(ended[1])
        edge = pending.rfind(EDGE)
        may_be_end = edge >= 0 and prefix.startswith(pending[edge:][: len(prefix)])
        certain = edge if may_be_end else len(pending)
        target.write(pending[:certain])
        target.flush()
        pending = pending[certain:]
    target.write(pending)
    target.flush()
    return None


def main(master: str, mark: str, *command: str) -> int:
    """Run the command, which ends with this process; return the status of the framed command."""
    try:
        with open(f"/proc/{master}/environ", "rb") as file:  # noqa: PTH123 - pathlib takes long to import
            environment = dict(entry.partition(b"=")[::2] for entry in file.read().split(b"\0") if entry)
    except (FileNotFoundError, ProcessLookupError):
        environment = {}
    if not environment:
        sys.stderr.write("the SSH connection has ended\n")
        return 255
    argv, pipe = ["setpriv", "--pdeathsig", "TERM", "--", *command], subprocess.PIPE
    if not mark:
        os.execvpe(argv[0], argv, environment)  # noqa: S606 - no shell is wanted
    with subprocess.Popen(argv, stdout=pipe, stderr=pipe, env=environment) as ssh:
        assert ssh.stdout is not None  # noqa: S101 - it was asked for
        errors = threading.Thread(target=relay, args=[mark.encode(), ssh.stderr, sys.stderr.buffer])
        errors.start()
        status = relay(mark.encode(), ssh.stdout, sys.stdout.buffer)
        errors.join()
    return (ssh.returncode or 255) if status is None else status


if __name__ == "__main__":
    for number in (signal.SIGINT, signal.SIGPIPE):  # end as ssh does, without a traceback
        signal.signal(number, signal.SIG_DFL)
    sys.exit(main(*sys.argv[1:]))
