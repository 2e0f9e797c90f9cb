"""Which files tuchanka has put on a machine: by that a change by hand is told from one of another version.

The record is on the machine, so it goes back with its snapshots. It has no secret, nor the hash of one.
"""

import hashlib
from collections.abc import Mapping

from tuchanka.base.files import File
from tuchanka.base.runner import Runner
from tuchanka.cluster.deployment.revision import own_stamp

REPLACED = "/var/lib/tuchanka/replaced"
"""Keeps every file that was replaced, for root alone."""
RECORD = "/var/lib/tuchanka/applied.sha256"
"""As sha256sum(1) writes it; of several lines for a file the last one holds."""
STAMP = "tuchanka"
"""In place of a path in the record: the line has the ``Stamp`` of the version that has written the lines after it."""
ADD_MATCHING = f"""\
[ -e {RECORD} ] || exit 0
wanted=$(cat)
echo "$wanted" | cut -d ' ' -f 3- | xargs sha256sum 2> /dev/null | grep -Fx "$wanted" >> {RECORD} || true
"""


def digest(text: str) -> str:
    """Return the hash of a file's text."""
    return hashlib.sha256(text.encode()).hexdigest()


def with_record(files: Mapping[str, File]) -> dict[str, File]:
    """Return the files, and the record of them."""
    lines = (f"{digest(file.content)}  {path}\n" for path, file in files.items())
    return {**files, RECORD: File("".join((f"{stamp_line()}\n", *lines)), mode=0o600)}


def stamp_line() -> str:
    """Return the line of the record that names this version."""
    return f"{own_stamp()}  {STAMP}"


async def record_matching(machine: Runner, files: Mapping[str, File]) -> None:
    """Add to the machine's record, if it has one, those of the files that are there unchanged."""
    lines = "".join(f"{digest(file.content)}  {path}\n" for path, file in files.items())
    await machine.run(["sh", "-c", ADD_MATCHING, "record"], stdin=lines.encode())


def read_digests(text: str) -> dict[str, str]:
    """Return path → hash of a record, or of what sha256sum wrote."""
    return {path: value for value, _, path in (line.partition("  ") for line in text.splitlines()) if path}
