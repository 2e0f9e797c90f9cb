"""Shortens a plan's differences to what the user has to decide on. Pure."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import PurePath

from tuchanka.manage.apply.planning.compare import FOREIGN, UNWANTED
from tuchanka.manage.apply.planning.model import Difference, find_gravest_consequence
from tuchanka.manage.apply.words import CONSEQUENCES
from tuchanka.topology.remarks import counted

ACCESS_RULES = ("pg_hba.conf", "pg_ident.conf")
"""The generated files whose changed lines are always shown, because they decide who may log in."""
DIFF_FILLER = re.compile(r" |@@|--- |\+\+\+ |[+-]\s*(#|$)")
"""The lines of a unified diff that change no rule: context, headings, comments and empty lines."""
NAMES_SHOWN = 4


def is_generated(difference: Difference) -> bool:
    """Return whether a difference is in generated text, and only follows from the topology or a new version."""
    return difference.kind in {"file", "secret", "shared"} and difference.origin in {"topology", "version"}


def summarize_differences(differences: Iterable[Difference]) -> tuple[Difference, ...]:
    """Return the differences for display: settings in groups, and generated text without its diff, at the end.

    Whatever an administrator may have changed stays as it is.
    """
    settings: dict[tuple[str, ...], list[Difference]] = {}
    files: dict[str, list[Difference]] = {}
    keys: dict[tuple[str, ...], list[Difference]] = {}
    others = []
    for difference in differences:
        if difference.kind == "setting" and not difference.by_hand:
            group = (difference.where, difference.instance, difference.origin, difference.consequence)
            settings.setdefault(group, []).append(difference)
        elif not is_generated(difference):
            others.append(difference)
        elif difference.kind == "shared":
            keys.setdefault((difference.where, difference.origin), []).append(difference)
        elif FOREIGN in difference.lines:
            others.append(replace(difference, lines=(FOREIGN,)))
        elif PurePath(difference.subject).name in ACCESS_RULES:
            rules = tuple(line for line in difference.lines if not DIFF_FILLER.match(line))
            others.append(replace(difference, lines=rules or ("only comments change",)))
        else:
            files.setdefault(difference.origin, []).append(difference)
    return (
        *map(_join_settings, settings.values()),
        *others,
        *map(_join_files, files.values()),
        *map(_join_keys, keys.values()),
    )


def _join_settings(settings: Sequence[Difference]) -> Difference:
    """Return one difference with a line for each setting of a server."""
    lines = tuple(f"{setting.subject}: {line}" for setting in settings for line in setting.lines)
    return replace(settings[0], subject="settings", lines=lines)


def _join_files(files: Sequence[Difference]) -> Difference:
    """Return one difference for the files of all machines, with a line of names for each consequence."""
    lines = [
        f"{words}: {names}"
        for consequence, words in reversed([*CONSEQUENCES.items()])
        if (names := _list_names(file for file in files if file.consequence == consequence))
    ]
    return replace(
        files[0],
        where=", ".join(dict.fromkeys(file.where for file in files)),
        kind="file",
        subject=counted(len({file.subject for file in files}), "generated file"),
        consequence=find_gravest_consequence(file.consequence for file in files),
        lines=tuple(lines),
    )


def _list_names(files: Iterable[Difference]) -> str:
    """Return the names of the first files, and the number of the others; empty without files."""
    names = [*dict.fromkeys(PurePath(file.subject).name + " (removed)" * (UNWANTED in file.lines) for file in files)]
    return ", ".join(names[:NAMES_SHOWN]) + (f" and {len(names) - NAMES_SHOWN} more" if names[NAMES_SHOWN:] else "")


def _join_keys(keys: Sequence[Difference]) -> Difference:
    """Return one difference that counts the changed keys of a cluster's CIB or DCS."""
    consequence = find_gravest_consequence(key.consequence for key in keys)
    return replace(keys[0], consequence=consequence, lines=(counted(len(keys), "generated key"),))
