"""Gitea and Synapse from the registries. They are installed on the host's network, and cached."""

import fcntl
import shutil
import subprocess
import sys
from pathlib import Path

from tests.real.bed.__main__ import KEPT
from tests.real.bed.snapshots import BUILD_S

GITEA = "1.25.5"
OLDER_SYNAPSE, SYNAPSE = "1.163.2", "1.167.1"
MIGRATED_TABLE = "server_announcement_rooms"
"""A table that ``OLDER_SYNAPSE`` lacks, and that a migration of ``SYNAPSE`` creates."""


def ensure_installed(prefix: Path, *commands: list[str | Path]) -> None:
    """Run the commands that fill a directory of the cache, unless an earlier run has completed them."""
    KEPT.mkdir(parents=True, exist_ok=True)
    with Path(f"{prefix}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if (prefix / "complete").exists():
            return
        if prefix.exists():
            shutil.rmtree(prefix)
        for command in commands:
            subprocess.run(command, check=True, timeout=BUILD_S)
        (prefix / "complete").touch()


def ensure_gitea() -> Path:
    """Return conda-forge's Gitea, which uses the host's Git."""
    prefix = KEPT / f"gitea-{GITEA}"
    source = ["--override-channels", "--channel", "conda-forge", "--no-deps", f"gitea={GITEA}"]
    ensure_installed(prefix, ["micromamba", "create", "--quiet", "--yes", "--prefix", prefix, *source])
    return prefix / "bin/gitea"


def ensure_synapse(version: str) -> Path:
    """Return the Python of a virtual environment that has this version of Synapse, from wheels only."""
    prefix = KEPT / f"synapse-{version}-{sys.implementation.cache_tag}"
    python = prefix / "bin/python"
    wheels = ["--only-binary=:all:", "--no-compile", f"matrix-synapse=={version}", "psycopg2-binary"]
    ensure_installed(
        prefix,
        [Path(sys.executable).resolve(), "-m", "venv", prefix],
        [python, "-m", "pip", "install", "--quiet", *wheels],
    )
    return python
