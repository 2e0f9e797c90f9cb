"""How a command passes a server's login shell and sudo, and how its output is told from theirs. Pure.

sshd gives each command to the account's shell, which may be tcsh or fish. Its startup files, PAM and a
``ForceCommand`` may print text before and after the command, and may drop the exit status.

A login may also have output from startup files, a strict umask, ``requiretty``, a low ``MaxSessions``, a locale other
than English and a full /tmp.
"""

import re
import shlex
import signal

from tuchanka.base.runner import ENVIRONMENT

# sudo's messages are parsed, so they must be in English.
_PREPARE = f'export LC_ALL=C PATH="{ENVIRONMENT["PATH"]}:$PATH"; '
BECOME = ("/bin/sh", "-c", _PREPARE + '[ "$(id -u)" = 0 ] || set -- sudo -n "$@"; exec "$@"', "become")
"""Put before a command, runs it as root."""
SUDO_ON_TERMINAL = ("sudo", "-n", "setsid", "--wait")
"""Replaces ``BECOME`` in a line for ``give_terminal``. The command itself has no terminal, as on other servers."""
NEEDS_TERMINAL = "you must have a tty to run sudo"
"""What sudo says under ``Defaults requiretty``."""

# Arguments: the file that cancels the command, then the command. Programs keep temporary files in /tmp, and a full
# /tmp must not prevent a repair.
FRAMED = """\
umask 022
[ ! -e "$0" ] || exit
[ "$(stat --file-system --format=%a /tmp)" -gt 1024 ] || export TMPDIR=/dev/shm
frame() { printf '\\036%s %s\\036' "${0##*/}" "$1"; }
frame begin; frame begin >&2
"$@"
status=$?
frame $status; frame $status >&2
exit $status
"""
UNSAFE = re.compile(r"['\\!\n]")
"""What tcsh or fish interprets between single quotes."""


def quote_for_any_shell(line: str) -> str:
    """Return a line that makes sh, bash, zsh, tcsh and fish alike run ``line`` in ``/bin/sh``."""
    escaped = UNSAFE.sub(lambda found: f"\\0{ord(found[0]):03o}", line)
    return f"""exec /bin/sh -c 'eval "$(printf %b "$0")"' '{escaped}'"""


def give_terminal(line: str) -> str:
    """Return a line that runs ``line`` with a controlling terminal, through which none of its data passes."""
    inner = shlex.quote(f"{line} <&3 >&4 2>&5 3<&- 4>&- 5>&-")
    script = f"script --quiet --return --command {inner} /dev/null"
    return f"{_PREPARE}export SHELL=/bin/sh; exec {script} 3<&0 4>&1 5>&2 < /dev/null > /dev/null"


def begin_of(mark: str) -> bytes:
    """Return the bytes that precede the output of the command with this mark."""
    return f"\x1e{mark} begin\x1e".encode()


def unframe(mark: str, status: int, stdout: bytes, stderr: bytes) -> tuple[int, bytes, bytes]:
    """Return the status, output and errors of a ``FRAMED`` command, without what the login has added."""
    end = re.compile(b"\x1e" + re.escape(mark.encode()) + rb" (\d+)\x1e")

    def cut(stream: bytes) -> bytes:
        _, begun, rest = stream.partition(begin_of(mark))
        return end.split(rest)[0] if begun else stream

    if ended := end.search(stdout):
        return int(ended[1]), cut(stdout), cut(stderr)
    return status or 128 + signal.SIGKILL, cut(stdout), cut(stderr)


def is_bare_frame(mark: str, stdout: bytes) -> bool:
    """Say whether the login has added nothing to the output of a ``FRAMED`` command."""
    return stdout.startswith(begin_of(mark)) and stdout.endswith(b"\x1e")
