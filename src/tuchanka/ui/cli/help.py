"""The texts of ``--help`` and ``--help-all``, and the layout of each command's help."""

import json
import re
import shlex
import textwrap
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

from tuchanka.ui.cli.options import MANUAL

MAN_PAGE = MANUAL.with_name("man") / "tuchanka.1"
WIDTH = 80
PURPOSE = "tuchanka keeps PostgreSQL available, with automatic failover and backups."
FIRST_SCREEN = f"""\
{PURPOSE}
Usage: tuchanka COMMAND [ARGUMENTS]; the topology is ./my.toml by default.

Deploy and change
  init pg1 pg2 qw --instance shop
                     write my.toml for two nodes and a witness
  plan, apply        show what my.toml would change, then change it
Watch and connect
  status             show the roles, the problems and how to fix them
  events, top, logs  show what has happened, the sessions, or PostgreSQL's log
  uri shop           show the connection settings for applications
  psql shop          run psql on the primary
Operate
  switchover shop    move the primary to the standby
  reboot pg2         reboot a node while the other node serves
  update prod        update the packages, node by node
  restore pg1        bring a failed node back as a standby
  archive            list backups, take a backup, or recover to a point in time
Test failovers
  demo               build a cluster in containers, and cut its primary's power
  try                test your application against a failover

'tuchanka --help-all' lists all commands; 'tuchanka COMMAND --help' explains it.
"""
TASKS: Mapping[str, str] = {
    "Deploy and change": "init check plan apply topology timing render diagram watchdog acceptance forget",
    "Connect": "uri psql roles",
    "Monitor": "status mon top logs events explain alarms metrics notify replicas jobs serve",
    "Operate": "switchover standby unstandby maintenance reboot update cluster",
    "Back up and repair": "archive staging restore up fence detach",
    "Upgrade and move": "upgrade move",
    "Take over or leave existing servers": "adopt hand-back leave",
    "Test any PostgreSQL": "try measure ready",
    "Test failovers": "demo test patience fault heartbeat report anomalies",
    "Manage labs": "doctor image create install setup snapshot snapshots rollback power-on shut-down power-off "
    "ssh ssh-config destroy",
    "Machines and shell": "exec hosts completion",
}
"""A heading of ``--help-all`` → its commands."""
ENDING = (
    "The options may also follow the command. "
    "Exit status: 0 success, 1 a problem was found, 2 invalid input, 3 the command failed. "
    "'man tuchanka' has all options, the JSON keys, and the codes of errors and findings. "
    "If man does not find that page, run:"
)


def format_all_commands() -> str:
    """Return the text of ``--help-all``. It comes from the data for completion, so that no command is loaded."""
    program = json.loads((Path(__file__).parents[1] / "completion" / "commands.json").read_text(encoding="utf-8"))
    parts = [f"{PURPOSE}\nUsage: tuchanka [OPTIONS] COMMAND [ARGUMENTS]"]
    for task, names in TASKS.items():
        summaries = ((name, program["commands"][name]["help"]) for name in names.split())
        parts.append(_format_list(task, summaries, indent=15))
    values = {"--lab": " DIR", "--topology": " FILE"}
    options = ((name + values.get(name, ""), text) for name, text in program["options"].items())
    parts += [_format_list("Options", options, indent=22), textwrap.fill(ENDING, WIDTH)]
    return "\n\n".join(parts) + f"\n    man {shlex.quote(str(MAN_PAGE))}\n"


def _format_list(heading: str, rows: Iterable[tuple[str, str]], *, indent: int) -> str:
    """Return a heading and its rows, each a name and a sentence that begins at the column ``indent``."""
    lines = (
        textwrap.fill(
            f"{text}.",
            WIDTH,
            initial_indent=f"  {name}".ljust(indent),
            subsequent_indent=" " * indent,
            break_on_hyphens=False,
        )
        for name, text in rows
    )
    return "\n".join((heading, *lines))


def _remove_markup(text: str) -> str:
    return re.sub(r"\[bold\]|\[/\]", "", text)


def use_plain_layout(command: Any) -> None:
    """Give a command and its subcommands a help in two columns, with each example on one line, ready to be copied.

    Typer's panels have six columns, so that one long option squeezes all descriptions. Only the man page uses the
    markup of the docstrings.
    """
    command.rich_markup_mode = None
    command.help = _remove_markup(command.help or "").replace("\n\nExample: ", "\n\n\b\nExample: ")
    command.short_help = command.help.partition("\n\n")[0]  # the default cuts the sentence off
    for parameter in command.params:
        parameter.help = parameter.help and _remove_markup(parameter.help)
    for subcommand in getattr(command, "commands", {}).values():
        use_plain_layout(subcommand)
