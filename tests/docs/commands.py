"""The program's commands, for the tests of the manual: what there is, and whether a command line is understood."""

from collections.abc import Iterator, Sequence
from typing import Any

from typer.main import get_command

from tuchanka.ui.cli.main import globals_first, program
from tuchanka.ui.cli.options import Globals

PROGRAM: Any = get_command(program())


def walk(command: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[str, Any]]:
    """Every command that does something, by its words."""
    if inner := getattr(command, "commands", None):
        for name, one in inner.items():
            yield from walk(one, (*path, name))
    else:
        yield " ".join(path), command


COMMANDS = dict(walk(PROGRAM))


def parse(words: Sequence[str]) -> None:
    """Read the words after ``tuchanka`` as the program would, and do nothing.

    Raises what the program's parser raises where it doesn't understand them.
    """
    context = PROGRAM.make_context("tuchanka", globals_first(list(words)), obj=Globals())
    command, rest = PROGRAM, [*context._protected_args, *context.args]
    while getattr(command, "commands", None):
        name, command, rest = command.resolve_command(context, rest)
        context = command.make_context(name, rest, parent=context)
        rest = [*getattr(context, "_protected_args", ()), *context.args]
