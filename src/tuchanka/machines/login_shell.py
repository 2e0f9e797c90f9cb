"""How a command passes a server's login shell and sudo. Pure.

sshd gives each command to the account's shell, which may be tcsh or fish. Its startup files, PAM and a
``ForceCommand`` may print text before and after the command, and may drop the exit status.

A login may also have output from startup files, a strict umask, ``requiretty``, a low ``MaxSessions``, a locale other
than English and a full /tmp.
"""

import re
import shlex

from tuchanka.base.runner import ENVIRONMENT

# sudo's messages are parsed, so they must be in English.
_PREPARE = f'export LC_ALL=C PATH="{ENVIRONMENT["PATH"]}:$PATH"; '
BECOME = ("/bin/sh", "-c", _PREPARE + '[ "$(id -u)" = 0 ] || set -- sudo -n "$@"; exec "$@"', "become")
"""Put before a command, runs it as root."""
SUDO_ON_TERMINAL = ("sudo", "-n", "setsid", "--wait")
"""Replaces ``BECOME`` in a line for ``give_terminal``. The command itself has no terminal, as on other servers."""
NEEDS_TERMINAL = "you must have a tty to run sudo"
"""What sudo says under ``Defaults requiretty``."""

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
