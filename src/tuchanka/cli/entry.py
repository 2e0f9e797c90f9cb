"""Where the program begins: a shell that asks what can come next doesn't wait until all of it is there."""

import gc
import os
import sys
from itertools import takewhile
lazy from pathlib import Path

lazy from tuchanka.ui.cli.main import main as run
lazy from tuchanka.ui.completion.candidates import as_lines, candidates

QUICK = frozenset(
    {"status", "uri", "psql", "exec", "events", "logs", "alarms", "metrics", "plan", "hosts", "top"}
    | {"archive", "jobs", "replicas", "explain", "check", "timing", "topology", "watchdog", "diagram", "ready"}
)
"""The commands that import each module at its first use. In a measurement, that would look like a stall."""
LAZY_IMPORTERS = ("tuchanka.", "typer", "inspect", "tokenize", "traceback")
"""The modules whose imports are put off then; each of those imports is free of needed side effects."""


def main() -> int:
    """Run one command, or answer a shell's completion; see ``tuchanka.ui.cli.main``."""
    if "TUCHANKA_COMPLETE" in os.environ:
        sys.stdout.write(as_lines(candidates(sys.argv[1:] or [""])))
        return 0
    os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "1")  # the search for them reads every installed package
    gc.disable()  # until the commands are there: of what is imported nothing is garbage
    if not QUICK.isdisjoint(takewhile("--".__ne__, sys.argv[1:])):
        sys.set_lazy_imports_filter(lambda importer, *_: str(importer).startswith(LAZY_IMPORTERS))
        sys.set_lazy_imports("all")
    try:
        return run()
    except KeyboardInterrupt:
        sys.stderr.write("tuchanka: interrupted before the command started\n")
        return 3
    except ImportError as error:
        sys.stderr.write(f"tuchanka: error: {outdated(error)}\n")
        return 3
    finally:
        gc.freeze()  # otherwise the interpreter's exit searches all modules for garbage


def outdated(error: ImportError) -> str:
    """Say in one line what to do about an environment that lacks something: a clone was updated, and it wasn't."""
    checkout = Path(__file__).parents[3]
    what = f"--editable {checkout}" if (checkout / "pyproject.toml").exists() else "--force-reinstall tuchanka"
    hint = f"run '{sys.executable} -m pip install {what}' to update the environment"
    return f"{sys.prefix}: the environment is older than the program ({error}); {hint}"
