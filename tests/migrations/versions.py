"""What each supported version has stored; ``capture.py`` has made the files in ``stored``."""

import json
from pathlib import Path

LABS = ("29583c3", "83204077", "ccd52552", "5424ffcf", "445110cf", "8425ae85", "68c5ec60", "c7fb8796")
SERVERS = LABS[3:]
RELEASED = "c7fb8796"
"""The last version of format 2."""


def unpack_stored(commit: str, kind: str, folder: Path) -> Path:
    """Write that version's ``lab``, ``servers`` or ``run`` into the folder, and return the folder."""
    for name, text in json.loads((Path(__file__).parent / "stored" / f"{commit}.json").read_text())[kind].items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


def read_files(folder: Path) -> dict[str, bytes]:
    return {str(file.relative_to(folder)): file.read_bytes() for file in folder.rglob("*") if file.is_file()}
