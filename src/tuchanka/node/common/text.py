"""Reads and replaces small text files."""

import os
from contextlib import suppress
from pathlib import Path


def read_text(path: str) -> str:
    """Return a file's text; empty if the file, or its process, is gone."""
    with suppress(FileNotFoundError, ProcessLookupError):
        return Path(path).read_text(encoding="utf-8", errors="replace")
    return ""


def replace_text(path: str, text: str) -> None:
    """Replace a file that has a single writer atomically and durably, and make its directory; or raise ``OSError``.

    Unlike ``write_atomically``, this flushes the rename, and a reset leaves no temporary file that is never reused.
    """
    target, new = Path(path), Path(f"{path}.new")
    target.parent.mkdir(parents=True, exist_ok=True)
    with new.open("w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    new.replace(target)
    directory = os.open(target.parent, os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
