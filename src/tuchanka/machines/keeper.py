"""The keeper, a shell that lives on a machine as long as an SSH connection, and the messages to and from it. Pure.

The keeper starts the commands, so that the login shell and sudo run only once. Every command has its mark in the
environment, which its children inherit: ``LAB.PID.CONNECTION.NUMBER``, after the process here that wants it. The
keeper kills what has a mark that it is told, and at the connection's end every command that still runs: sshd would
let them go on. A command that starts only after the keeper has looked for it finds a file with its mark, and doesn't
begin.

A request is a line ``VERB MARK SIZE INPUT_SIZE``, and SIZE bytes: the input in Base64, and a text. An answer consists
of lines ``MARK FIELD:VALUE``, of which the last has the field ``done``. No input or output touches a disk.
"""

import os
import shlex
from base64 import b64decode, b64encode
from collections.abc import Mapping, Sequence
from pathlib import Path

from tuchanka.base.quoting import with_variables
from tuchanka.base.runner import ENVIRONMENT

MARK = "TUCHANKA_RUN"
USERS = "user"
"""The number of a command that a user started: it ends with its connection, and what it leaves running is spared."""
ENDED = "/run/tuchanka-ssh"
"""The folder on the machine with a file for each mark that was ended, for as long as its connection lasts."""
KEEPER = with_variables(Path(__file__).with_name("keeper.sh").read_text(encoding="utf-8"), variable=MARK, ended=ENDED)
"""For bash. A command that still runs is known by its timeout(1). What an ended command left running is spared."""
SIGN_OF_LIFE = b"\n"
"""sshd takes hours to notice a connection that was cut without a word, so the keeper waits for requests."""
MOST_INPUT_BYTES = 64 << 10
"""The keeper holds a command's input in memory, and a slow link has to deliver it while the keeper waits."""
# Arguments: the file that cancels the command, then the command. The umask is set because sudo and PAM set their own.
# Programs keep temporary files in /tmp, and a full /tmp must not prevent a repair.
PREPARE = """\
umask 022
[ ! -e "$0" ] || exit
[ "$(stat --file-system --format=%a /tmp)" -gt 1024 ] || export TMPDIR=/dev/shm
"""
# A signal that ended the command would end timeout as well, and ssh has no status for that; a shell has.
# A terminal's Ctrl-C reaches that shell too, but is for the command: psql only cancels its query.
UNFRAMED = 'trap : INT QUIT; "$@"; exit $?'
FRAMED = """\
frame() { printf '\\036%s %s\\036' "${0##*/}" "$1"; }
frame begin; frame begin >&2
"$@"
status=$?
frame $status; frame $status >&2
exit $status
"""

type Answer = Mapping[str, Sequence[bytes]]
"""Each field → its values, in the order of their lines."""


def clean_line(argv: Sequence[str], become: Sequence[str], variables: Mapping[str, str] | None = None) -> str:
    """Return a shell line that runs ``argv`` in ``/``, with only our default environment and ``variables``.

    ``become`` is the prefix that gains root, such as ``sudo -n``. Every user may enter ``/``.
    """
    environment = [f"{name}={value}" for name, value in {**ENVIRONMENT, **(variables or {})}.items()]
    return "cd / && exec " + shlex.join([*become, "env", "--ignore-environment", *environment, *argv])


def marked_line(
    argv: Sequence[str],
    become: Sequence[str],
    mark: str,
    *,
    user: str | None = None,
    seconds: float = 0,
    terminal: str = "",
    framed: bool = False,
) -> str:
    """Return a shell line that runs ``argv`` as ``user``, and kills it after ``seconds`` (0: never).

    ``become`` is the prefix that gains root. ``mark`` is an ID in the command's environment, by which its processes
    can be killed. ``terminal`` is its TERM, if any. ``framed`` delimits the output, so that ``unframe.py`` can strip
    what the login shell prints.
    """
    as_user = ["setpriv", f"--reuid={user}", f"--regid={user}", "--init-groups", "--"] if user else []
    limit = ["timeout", "--signal=KILL", *(["--foreground"] if terminal else []), f"{seconds:g}"]
    shell = ["sh", "-c", PREPARE + (FRAMED if framed else UNFRAMED), f"{ENDED}/{mark}"]
    variables = {MARK: mark, **({"TERM": terminal} if terminal else {})}
    return clean_line([*shell, *limit, *as_user, *argv], become, variables)


def encode_request(verb: str, mark: str, text: str = "", stdin: bytes = b"") -> bytes:
    """Return a request with its text, such as a shell line; raise ``ValueError`` if the text has a null character."""
    if "\0" in text:
        raise ValueError("embedded null byte")
    given = b64encode(stdin)
    data = given + os.fsencode(text)
    return f"{verb} {mark} {len(data)} {len(given)}\n".encode() + data


def split_line(line: bytes) -> tuple[str, str, bytes]:
    """Return the mark, the field and the value in a line of the keeper; any other line has no valid mark."""
    head, _, value = line.rstrip().partition(b":")
    mark, _, field = head.decode(errors="replace").partition(" ")
    return mark, field, value


def decode_result(answer: Answer) -> tuple[int, bytes, bytes] | None:
    """Return a command's status, stdout and stderr, or ``None`` if the keeper could not pass all of them on."""
    if answer["done"][0] != b"0":
        return None
    stdout, stderr = (b64decode(b"".join(answer.get(stream, ()))) for stream in ("stdout", "stderr"))
    return int(answer["status"][0]), stdout, stderr
