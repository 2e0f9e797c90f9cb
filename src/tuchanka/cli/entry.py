"""Where the program begins: a shell that asks what can come next doesn't wait until all of it is there."""

import gc
import locale
import os
import sys


def main() -> int:
    """Run one command, or answer a shell's completion; see ``tuchanka.ui.cli.main``."""
    if "TUCHANKA_COMPLETE" in os.environ:
        from tuchanka.ui.completion.candidates import as_lines, candidates  # noqa: PLC0415 - see above

        sys.stdout.write(as_lines(candidates(sys.argv[1:] or [""])))
        return 0
    if not sys.flags.utf8_mode and locale.getencoding().lower() != "utf-8":
        _in_utf8()
    os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "1")  # the search for them reads every installed package
    gc.disable()  # until the commands are there: of what is imported nothing is garbage
    try:
        from tuchanka.ui.cli.main import main as run  # noqa: PLC0415 - see above

        return run()
    except KeyboardInterrupt:
        sys.stderr.write("tuchanka: interrupted before the command started\n")
        return 3
    except ImportError as error:
        sys.stderr.write(f"tuchanka: error: {outdated(error)}\n")
        return 3


def outdated(error: ImportError) -> str:
    """Say in one line what to do about an environment that lacks something: a clone was updated, and it wasn't."""
    from pathlib import Path  # noqa: PLC0415 - until this module is there, Ctrl-C ends in a traceback

    checkout = Path(__file__).parents[3]
    what = f"--editable {checkout}" if (checkout / "pyproject.toml").exists() else "--force-reinstall tuchanka"
    hint = f"run '{sys.executable} -m pip install {what}' to update the environment"
    return f"{sys.prefix}: the environment is older than the program ({error}); {hint}"


def _in_utf8() -> None:
    """Begin again in Python's UTF-8 mode: files and pipes are UTF-8 whatever the locale says, as XML and TOML are.

    Only a terminal gets what the locale says; what it can't show becomes a question mark.
    """
    shown = {"PYTHONIOENCODING": f"{locale.getencoding()}:replace"} if sys.stdout.isatty() else {}
    os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], {**os.environ, **shown, "PYTHONUTF8": "1"})  # noqa: S606 - this very program
