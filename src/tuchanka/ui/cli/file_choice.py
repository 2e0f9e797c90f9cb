"""Chooses between the default topology file and this host's labs, for a command that names neither."""

import os
import stat
from collections.abc import Mapping, Sequence
from pathlib import Path

from tuchanka.api.opening import ABOUT_THE_FILE, DEPLOYED, load_applied
from tuchanka.base.errors import InputError, TopologyError
from tuchanka.cluster.deployment.folder import StateFolder, labs_root
from tuchanka.topology.differ import differences, in_short
from tuchanka.topology.load import parse, read
from tuchanka.topology.types import Topology
from tuchanka.ui.cli.lab_choice import OF_BUILT_IN, choose_lab, format_lab_options, list_all_labs, locate_built_in_lab
from tuchanka.ui.cli.options import Globals
from tuchanka.ui.default_file import LOCAL_FILE, VARIABLE, find_default_file, is_empty, read_variable

READING = frozenset(
    {"status", "mon", "events", "explain", "alarms", "metrics", "replicas", "jobs", "serve", "logs", "uri", "hosts"}
    | {"plan", "check", "timing", "topology", "render", "diagram", "doctor", "snapshots", "ssh-config", "watchdog"}
    | {"archive status", "move plan", "move status", "fault list", "top"}
)
"""The commands that change no deployment. Any other command counts as a change, also ``psql`` and ``exec``."""


def choose_deployment(call: Globals, command: str, options: Mapping[str, object]) -> None:
    """Set the call's topology file or lab, unless the user has named one. ``command`` includes a subcommand.

    Raises:
        InputError: the default file can't be used, or the command would change it although a lab could be meant.
    """
    file = None if call.lab or call.topology or command == "demo" else find_usable_default_file()
    if file is None or (command == "topology" and is_empty(file)):  # its output may be redirected to that file
        choose_lab(call, options)
        return
    call.is_chosen = True
    topology, labs = _parse_if_valid(file), list_all_labs()
    needs_lab = call.command not in DEPLOYED
    if needs_lab and topology and topology.on_servers and (labs or command in OF_BUILT_IN | {"fault list"}):
        choose_lab(call, options)
        if call.lab is None:
            call.lab = locate_built_in_lab()  # so that the commands in messages don't go to the servers
            if call.lab in labs:
                call.frontend.inform(f"tuchanka: using the lab in {call.lab}")
        return
    other_labs = [] if read_variable() else _list_other_labs(topology)
    if other_labs and not is_reading(command, options):
        raise _make_ambiguity_error(command, file, other_labs)
    if other_labs:
        call.frontend.inform(f"tuchanka: using ./{file}; for a lab, pass {format_lab_options(other_labs)}")
    elif is_run_by_sudo() and not read_variable():
        call.frontend.inform(f"tuchanka: using ./{file}; sudo does not pass {VARIABLE} on")
    call.topology = file
    if topology and (lab := _locate_lab_of(topology)) in labs and call.command not in ABOUT_THE_FILE:
        _use_applied_topology(call, topology, lab)


def find_usable_default_file() -> Path | None:
    """Return the default topology file, or ``None`` if there is none.

    Raises:
        InputError: the variable names no regular file, or a stranger may have written ``./my.toml``.
    """
    file = find_default_file()
    if file and read_variable() and not file.is_file():
        what, hint = f"names {str(file)!r}, which is not a file", "correct the variable, or unset it"
        raise InputError(what, where=VARIABLE, hint=hint, code="file-unreadable")
    if file and not read_variable() and _may_be_planted(file):
        what = "belongs to another user, in a directory where anyone may write"
        raise InputError(what, where=f"./{file}", hint=f"pass --topology {file} if you trust that file")
    return file


def is_reading(command: str, options: Mapping[str, object]) -> bool:
    """Return whether a command with these options changes no deployment. Pure."""
    return bool(options.get("dry_run")) or (command in READING and not options.get("measure"))


def is_run_by_sudo() -> bool:
    """Return whether sudo has started tuchanka, whose environment then differs from that of the user's shell."""
    return "tuchanka" in os.environ.get("SUDO_COMMAND", "")


def is_implied(file: Path) -> bool:
    """Return whether every command that the user types here without an option would take this topology file."""
    default = find_default_file()
    if default is None or is_run_by_sudo() or not _is_same_place(default, file):
        return False
    if read_variable():  # it may be set for one command only, and the next must not go to another deployment
        return not LOCAL_FILE.exists() or _is_same_place(LOCAL_FILE, file)
    return not _may_be_planted(file) and not (list_all_labs() and _list_other_labs(_parse_if_valid(file)))


def _is_same_place(first: Path, second: Path) -> bool:
    """Return whether two paths name one entry of one directory; relative paths in a topology begin there."""
    return first.name == second.name and first.parent.resolve() == second.parent.resolve()


def _may_be_planted(file: Path) -> bool:
    """Return whether another user owns a file in a directory like /tmp. A topology can run commands through ssh."""
    trusted = {0, os.geteuid(), int(os.environ.get("SUDO_UID", "0"))}
    return bool(file.parent.stat().st_mode & stat.S_IWOTH) and file.lstat().st_uid not in trusted


def _parse_if_valid(file: Path) -> Topology | None:
    """Return a file's topology, or ``None`` if it is invalid; a command that takes the file then reports why."""
    try:
        return parse(read(file), str(file), file.parent, existing=True)
    except TopologyError:
        return None


def _locate_lab_of(topology: Topology) -> Path | None:
    """Return the default directory of a topology's lab, or ``None`` for servers."""
    return None if topology.on_servers else labs_root(topology.provider) / topology.name


def _list_other_labs(topology: Topology | None) -> list[Path]:
    """Return this host's labs, except the lab that the topology describes."""
    return [lab for lab in list_all_labs() if topology is None or lab != _locate_lab_of(topology)]


def _make_ambiguity_error(command: str, file: Path, labs: Sequence[Path]) -> InputError:
    what = f"'{command}' could mean ./{file} or the lab in {' or '.join(map(str, labs))}"
    hint = f"pass --topology {file} or set {VARIABLE}={file} for the file, or pass {format_lab_options(labs)}"
    return InputError(what, hint=hint, code="ambiguous-deployment")


def _use_applied_topology(call: Globals, topology: Topology, lab: Path) -> None:
    """If the file was edited since it was applied to its lab, warn, and let the call use the lab's own topology."""
    if edits := differences(load_applied(StateFolder(lab)), topology):
        call.frontend.warn(f"{topology.source} has changes that aren't applied yet: {in_short(edits)}")
        call.lab, call.topology = lab, None
