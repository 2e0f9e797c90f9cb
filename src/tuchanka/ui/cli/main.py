"""The program: its own options, its commands, and what becomes of every outcome and every error."""

import gc
import json
import os
import signal
import sys
from collections.abc import Mapping, Sequence
from importlib import import_module
from itertools import takewhile
from pathlib import Path
from types import ModuleType
from typing import Annotated, Any

import typer
from typer.core import TyperGroup
from typer.exceptions import Abort, Exit, TyperException
from typer.main import get_command

import tuchanka
from tuchanka.base.errors import HostError, InputError, TuchankaError
from tuchanka.machines import logbook
from tuchanka.ui.cli.help import FIRST_SCREEN, PURPOSE, format_all_commands, use_plain_layout
from tuchanka.ui.cli.options import Globals, settings, worded
lazy from tuchanka.machines.login_reuse import reuse_logins

HELP = ["--help", "-h"]

COMMANDS: Mapping[str, str] = {
    "init": "init",
    "status": "status",
    "mon": "mon",
    "plan": "plan",
    "apply": "apply",
    "forget": "forget",
    "hand_back": "hand-back",
    "leave": "leave",
    "serve": "serve",
    "clusters": "restore cluster",
    "operations": "switchover standby unstandby maintenance",
    "replicas": "replicas",
    "detach": "detach",
    "moves": "move",
    "update": "update reboot",
    "upgrade": "upgrade",
    "fence": "fence",
    "watchdog": "watchdog",
    "acceptance": "acceptance",
    "archive": "archive",
    "staging": "staging",
    "monitoring": "alarms metrics notify",
    "events": "events",
    "jobs": "jobs",
    "roles": "roles",
    "adopt": "adopt",
    "inspect": "doctor topology check timing render",
    "diagram": "diagram",
    "try_": "try",
    "measure": "measure",
    "ready": "ready",
    "campaign": "demo test patience",
    "reports": "report",
    "explain": "explain",
    "heartbeat": "heartbeat",
    "anomalies": "anomalies",
    "faults": "fault",
    "machines": "up image create install setup snapshots snapshot rollback destroy power-on shut-down power-off",
    "connect": "uri psql",
    "access": "exec ssh hosts ssh-config",
    "logs": "logs",
    "top": "top",
    "completion": "completion",
}
"""A module → its commands. A command is the module's function of that name, or its group ``NAME_app``."""
FUNCTIONS = {
    "acceptance": "accept_servers",
    "exec": "execute",
    "test": "try_faults",
    "try": "try_failover",
    "watchdog": "show_watchdogs",
}
"""The functions that are not named after their commands."""
PASSING_OPTIONS = {"exec", "ssh", "psql"}
"""The commands that leave all words after their first argument to another program."""
REUSING_LOGINS = {"status", "psql", "exec", "events", "logs", "top", "alarms", "plan", "ready"}
"""These never take the lock, whose connections no other command may be able to end."""


class Program(TyperGroup):
    """The root command, whose help is one screen."""

    def get_help(self, ctx: Any) -> str:
        """Return the text of ``--help``."""
        return FIRST_SCREEN.rstrip()


def _show_all_commands(show: bool) -> None:
    if show:
        typer.echo(format_all_commands(), nl=False)
        raise typer.Exit


def _version(show: bool) -> None:
    if show:
        typer.echo(f"tuchanka {tuchanka.__version__}")
        raise typer.Exit


def options(
    context: typer.Context,
    lab: Annotated[Path | None, typer.Option(help="The lab's state directory.", show_default="by lab name")] = None,
    topology: Annotated[
        Path | None,
        typer.Option(help="The topology file, in place of $TUCHANKA_TOPOLOGY or ./my.toml; - is standard input."),
    ] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print the result as JSON.")] = False,
    debug: Annotated[bool, typer.Option("--debug", help="Show each program that is run, and its output.")] = False,
    without_majority: Annotated[
        bool,
        typer.Option(
            "--without-majority", help="Change servers even if most of them are unreachable and can't be locked."
        ),
    ] = False,
    help_all: Annotated[
        bool,
        typer.Option("--help-all", callback=_show_all_commands, is_eager=True, help="List all commands by task."),
    ] = False,
    version: Annotated[
        bool, typer.Option("--version", callback=_version, is_eager=True, help="Print the version.")
    ] = False,
) -> None:
    """Take in the program's own options."""
    ours = settings(context)
    ours.command, ours.without_majority = context.invoked_subcommand or "", without_majority
    if ours.command in REUSING_LOGINS:
        ours.resources.enter_context(reuse_logins())
    if debug:
        logbook.show()
    ours.lab, ours.topology, ours.json = lab, Path("/dev/stdin") if topology == Path("-") else topology, as_json


def _create_app() -> typer.Typer:
    return typer.Typer(
        name="tuchanka",
        cls=Program,
        help=f"{PURPOSE}\n\nExample: [bold]tuchanka init pg1 pg2 qw --instance shop[/], then [bold]tuchanka apply[/]",
        add_completion=False,
        context_settings={"help_option_names": HELP},
        rich_markup_mode="rich",
        pretty_exceptions_enable=False,
        callback=options,
    )


def program(command: str = "") -> typer.Typer:
    """Return the Typer app with only ``command``, for a faster start; with all commands if it is empty or unknown."""
    app = _create_app()
    owners = [module for module, names in COMMANDS.items() if command in names.split()]
    for module in owners or COMMANDS:
        _add_commands(app, import_module(f"tuchanka.ui.cli.{module}"), COMMANDS[module].split())
    return app


def _add_commands(app: typer.Typer, module: ModuleType, names: Sequence[str]) -> None:
    for name in names:
        if group := getattr(module, f"{name}_app", None):
            app.add_typer(group, name=name)
        else:
            function = getattr(module, FUNCTIONS.get(name, name.replace("-", "_")))
            parsing = {"allow_interspersed_args": False} if name in PASSING_OPTIONS else None
            app.command(name, context_settings=parsing)(function)


# Aliases of commands.
WORDS: Mapping[tuple[str, ...], tuple[str, ...]] = {
    ("rejoin",): ("restore",),
    ("purge",): ("forget",),
    ("pause-test",): ("patience",),
    ("start",): ("cluster", "start"),
    ("stop",): ("cluster", "stop"),
    ("power", "on"): ("power-on",),
    ("power", "off"): ("power-off",),
    ("power", "down"): ("shut-down",),
    ("snapshot", "take"): ("snapshot",),
    ("snapshot", "list"): ("snapshots",),
    ("snapshot", "back"): ("rollback",),
}
# Options of the whole program, which people also write after the command.
WITH_VALUE = ("--lab", "--topology")
FLAGS = ("--json", "--debug", "--without-majority")


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command; return 0 = success, 1 = a problem was found, 2 = invalid input, 3 = the command failed."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # ends like Ctrl-C: heals, and says so
    arguments = list(sys.argv[1:] if argv is None else argv)
    if not arguments:
        sys.stdout.write(FIRST_SCREEN)
        return InputError.exit_status
    with logbook.keeping(_command_of(arguments), logbook.USERS_LOGS):
        return _outcome(arguments)


def _outcome(arguments: list[str]) -> int:
    """Run the command line and return its exit status; print errors and interruptions instead of raising them."""
    global_options = Globals()
    try:
        status = _run_command(globals_first(arguments), global_options)
        sys.stdout.flush()
    except TyperException as error:
        return _report_usage_error(error, arguments)
    except TuchankaError as error:
        if error.code == "no-lab" and not (global_options.lab or global_options.topology):
            error.hint += "; for servers, change to the directory of my.toml, or set TUCHANKA_TOPOLOGY"
        error.hint = worded(global_options, error.hint)
        return _say(error, arguments)
    except BrokenPipeError:
        # The reader of the output has closed it; nothing more is to be written at the interpreter's end.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 3
    except OSError as error:
        what = error.strerror or str(error) or type(error).__name__
        return _say(
            HostError(what, where=str(error.filename or ""), hint="check the disk space and the permissions"),
            arguments,
        )
    except (KeyboardInterrupt, Abort) as interrupt:
        hint = worded(global_options, str(interrupt)) or "run the command again to continue"
        sys.stderr.write(f"tuchanka: interrupted; {hint}\n")
        _print_json_error(TuchankaError("interrupted", hint=hint, code="interrupted"), arguments)
        return 3
    return status


def _report_usage_error(error: TyperException, arguments: list[str]) -> int:
    """Print a parser's error, and return its exit status; a group without a command first lists its commands."""
    what = error.format_message().rstrip(".")
    context = getattr(error, "ctx", None)
    if context and error.format_message() == context.get_help():
        typer.echo(error.format_message())
        what = "a command is missing"
    command = context.command_path if context else "tuchanka"
    option = "--help-all" if command == "tuchanka" else "--help"
    return _say(InputError(what, hint=f"see '{command} {option}'"), arguments)


def _run_command(arguments: list[str], ours: Globals) -> int:
    """Run a command and return its exit status; the global options are stored in ``ours``.

    Calling the Typer app instead would turn Ctrl-C and a closed pipe into Typer's own exit statuses.
    """
    name = _command_of(arguments)
    is_about_program = not name and not {*HELP, "--help-all", "--version"}.isdisjoint(arguments)
    command = get_command(_create_app() if is_about_program else program(name))
    use_plain_layout(command)
    gc.freeze()  # see ``entry``
    gc.enable()
    try:
        with ours.resources, command.make_context("tuchanka", arguments, obj=ours) as context:
            command.invoke(context)
    except Exit as end:
        return end.exit_code
    return 0


def _command_of(arguments: list[str]) -> str:
    """Return the command's name: the first word that is neither an option of the program nor its value."""
    words = iter(arguments)
    for word in words:
        if word in WITH_VALUE:
            next(words, None)
        elif not word.startswith("-"):
            return word
    return ""


def globals_first(arguments: list[str]) -> list[str]:
    """Move global options before ``--`` to the front, and expand aliases; raise if an option lacks its value."""
    end = arguments.index("--") if "--" in arguments else len(arguments)
    global_words, rest = [], []
    words = iter(arguments[:end])
    for word in words:
        if word in WITH_VALUE:
            value = next(words, None)
            if value is None:
                raise InputError(f"Option {word!r} requires an argument", hint="see 'tuchanka --help-all'")
            global_words += [word, value]
        elif word in FLAGS or word.startswith(tuple(f"{name}=" for name in WITH_VALUE)):
            global_words.append(word)
        else:
            rest.append(word)
    return [*global_words, *_translated(rest), *arguments[end:]]


def _translated(words: list[str]) -> list[str]:
    """Expand a command alias; ``snapshot take`` or ``snapshot back`` without a name is left as a snapshot's name."""
    for alias, command in WORDS.items():
        named = any(not word.startswith("-") or word in HELP for word in words[len(alias) :])
        if tuple(words[: len(alias)]) == alias and (named or alias[-1] not in {"take", "back"}):
            return [*command, *words[len(alias) :]]
    return words


def _say(error: TuchankaError, arguments: list[str]) -> int:
    """Print an error to standard error, with the log's path if that may help, and return its exit status."""
    files = [word for word in arguments if word.endswith(".toml") and word in error.what]
    if files and isinstance(error, InputError):  # a topology where something else is expected
        error.hint = f"pass a topology file as --topology {files[0]}"
    log = logbook.place() if logbook.may_explain(error) else None
    more = f"; the command's log is in {log}" if log else ""
    sys.stderr.write(f"tuchanka: error: {error}{more}\n")
    _print_json_error(error, arguments)
    return error.exit_status


def _print_json_error(error: TuchankaError, arguments: list[str]) -> None:
    """Repeat an error as JSON if that was asked for. Standard output may already have the command's result."""
    if "--json" in takewhile("--".__ne__, arguments):
        parts = {"code": error.code, "what": error.what, "where": error.where, "hint": error.hint}
        sys.stderr.write(json.dumps({"error": parts}) + "\n")
