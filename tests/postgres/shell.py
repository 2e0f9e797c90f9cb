"""Runs a shell script of the nodes, with shell functions in place of the programs that a test must not run."""

import subprocess
from pathlib import Path

from tests.patience import HANGS_S


def run_script(directory: Path, functions: str, script: str, *arguments: object) -> tuple[int, list[str]]:
    """Return the exit status, and the lines of both outputs."""
    argv = ["sh", "-c", f"exec 2>&1\n{functions}\n{script}", "script", *map(str, arguments)]
    done = subprocess.run(argv, cwd=directory, stdout=subprocess.PIPE, text=True, check=False, timeout=HANGS_S)
    return done.returncode, done.stdout.splitlines()
