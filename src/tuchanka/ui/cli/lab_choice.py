"""Chooses the lab of a command that has neither ``--lab`` nor a topology file."""

import os
import shlex
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from tuchanka.api.call import Call
from tuchanka.api.opening import is_named_after_topology
from tuchanka.cluster.deployment.folder import DEFAULT_ROOT, USERS_ROOT, StateFolder
from tuchanka.topology.examples import locate_example

BUILT_IN_LAB, PAIR_LAB = "tuchanka", "pair"
OF_BUILT_IN = frozenset(
    {"up", "image", "create", "install", "setup", "test", "patience"}
    | {"topology", "check", "timing", "render", "diagram", "doctor"}
)
"""The commands that need no lab, because they build or describe the built-in topology."""
DELETING = frozenset({"destroy", "rollback", "forget"})


def list_labs() -> list[Path]:
    """Return the labs that are in their default directories, which are named after their topologies."""
    roots = (DEFAULT_ROOT,) if os.geteuid() == 0 else (DEFAULT_ROOT, USERS_ROOT)
    return [path for root in roots for path in sorted(root.glob("*")) if is_named_after_topology(StateFolder(path))]


def locate_built_in_lab() -> Path:
    """Return the directory of the built-in topology's lab, which need not exist."""
    return DEFAULT_ROOT / BUILT_IN_LAB


def list_all_labs() -> list[Path]:
    """Return the labs of ``list_labs``, and the built-in lab even if it is damaged or unreadable."""
    built_in = [locate_built_in_lab()] if os.path.lexists(locate_built_in_lab()) else []
    return list(dict.fromkeys((*built_in, *list_labs())))


def format_lab_options(labs: Sequence[Path]) -> str:
    """Return the options that name each of the labs, as alternatives."""
    return " or ".join(f"--lab {shlex.quote(str(lab))}" for lab in labs)


def can_use_only_lab(command: str, options: Mapping[str, object], *, has_terminal: bool) -> bool:
    """Return whether a command may default to the only existing lab; one that deletes must be able to ask. Pure."""
    if command in DELETING:
        return has_terminal and not options.get("yes")
    return command not in OF_BUILT_IN or bool(options.get("live") or options.get("diff"))


def _starts_from_pair(call: Call, options: Mapping[str, object]) -> bool:
    """Whether to default to the two-node example: for ``demo`` or ``topology`` without a topology file or a lab."""
    if call.topology or call.command not in {"demo", "topology"} or options.get("diff"):
        return False
    return not StateFolder(call.lab or DEFAULT_ROOT / (PAIR_LAB if call.command == "demo" else BUILT_IN_LAB)).exists


def choose_lab(call: Call, options: Mapping[str, object]) -> None:
    """If no lab is named and the built-in lab is absent, set ``call.lab`` to the only lab, or list the choices."""
    if call.command == "topology" and options.get("host"):  # it reads from a server
        return
    if _starts_from_pair(call, options):
        call.topology = locate_example(PAIR_LAB)
    elif call.command == "demo" and not (call.lab or call.topology):
        call.lab = DEFAULT_ROOT / PAIR_LAB
    if call.lab or call.topology or os.path.lexists(locate_built_in_lab()):
        return
    labs = list_labs()
    if len(labs) == 1 and can_use_only_lab(call.command, options, has_terminal=sys.stdin.isatty()):
        call.lab = labs[0]
        call.frontend.inform(f"tuchanka: using the lab in {call.lab}")
    elif labs:
        choices = format_lab_options(labs)
        call.frontend.warn(f"'{call.command}' uses the built-in topology; for an existing lab, add {choices}")
