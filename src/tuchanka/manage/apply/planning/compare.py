"""Compares the wanted, the last applied and the observed state, and finds the origin of each difference. Pure."""

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from difflib import unified_diff

from tuchanka.base.files import File, printable
from tuchanka.base.instance_paths import FOLLOWING
from tuchanka.cluster.contract.configuration import ChangeImpact
from tuchanka.cluster.deployment.record import digest
from tuchanka.cluster.deployment.revision import REVISION
from tuchanka.machines.logbook import without_secrets
from tuchanka.manage.apply.planning.model import Difference, Origin, find_gravest_consequence
from tuchanka.manage.apply.planning.observe import Observed, ObservedFile
from tuchanka.manage.apply.planning.server import SYSTEM, Server, Setting
from tuchanka.manage.apply.planning.wanted import PROGRAMS, Wanted
from tuchanka.migrations.servers.old_files import FORMER_RIGHTS
from tuchanka.node.pair.settings import PairFiles
from tuchanka.node.slots.rules import SLOT_PARAMETERS
from tuchanka.postgres.known import Parameter, in_unit
from tuchanka.postgres.logical_slots import SLOT_OVERRIDES, TIMEOUT_OVERRIDES
from tuchanka.services.node_package import LINK

SECRET = re.compile(
    r"""((?:passw(?:or)?d|passphrase\w*|token(?!: \d{1,7}$)|_key|secrets?|_pass|bindpw)["']?\s*(?:[=:]| value=)\s*|://[^/:@\s]*:(?=\S*@)).+""",
    re.IGNORECASE,
)
"""What people write into files that have no secret of ours: ``ldapbindpasswd=…``, ``password: …``, a URI.

Each file has its own way of quoting, so the rest of the line goes with it. Corosync's token is a timeout.
"""


UNWANTED = "is no longer wanted"
FOREIGN = "exists, and was not written by tuchanka"


def mask_secrets(line: str) -> str:
    """Return a line from a machine with its secrets masked."""
    return printable(without_secrets(SECRET.sub(r"\1*", line)).expandtabs())


# --- Files


def compare_files(wanted: Wanted, observed: Observed) -> Iterator[Difference]:
    """Yield what differs in a machine's files; tuchanka's own programs together, unless one was changed by hand."""
    programs: list[Difference] = []
    for path in wanted.usages:
        difference = _compare_file(wanted, observed, path) or _find_unloaded_file(wanted, observed, path)
        if difference and path.startswith(PROGRAMS) and difference.origin != "hand":
            programs.append(difference)
        elif difference:
            yield difference
    for path in observed.leftovers:
        leftover = Difference(wanted.machine, "file", path, "version", "nothing", (UNWANTED,), outdated=True)
        if path.startswith(PROGRAMS):
            programs.append(leftover)
        else:
            yield leftover
    if programs:
        count = f"{len(programs)} {'files' if programs[1:] else 'file'}"
        yield replace(
            max(programs, key=lambda program: (program.asked, program.outdated)),
            kind="programs",
            subject=f"tuchanka's own programs ({count})",
            consequence=find_gravest_consequence(program.consequence for program in programs),
            lines=(),
            outdated=any(program.outdated for program in programs),
            paths=tuple(program.subject for program in programs),
        )


def _compare_file(wanted: Wanted, observed: Observed, path: str) -> Difference | None:
    """Return how a machine's file differs from the wanted file, and who changed it; ``None`` if they match."""
    file, actual = wanted.secrets.get(path) or wanted.files.get(path), observed.files.get(path)
    if _is_same_file(file, actual):
        return None
    impact, secret, origin = wanted.usages[path], path in wanted.secrets, _find_origin(wanted, observed, path)
    is_foreign = origin == "topology" and actual and observed.record and path not in observed.record
    return Difference(
        wanted.machine,
        "secret" if secret else "file",
        path,
        origin,
        impact.consequence,
        (*([FOREIGN] if is_foreign else []), *map(mask_secrets, _describe_file_difference(file, actual))),
        impact.instance,
        asked=wanted.is_asked(path),
        dormant=path.endswith("/postgresql.conf") or _find_unloaded_file(wanted, observed, path) is not None,
        outdated=origin == "version"
        or (origin == "hand" and path.startswith(LINK))  # no update can keep a part of the package
        or (not secret and origin != "topology" and _is_outdated(wanted, observed, path)),
    )


def _is_outdated(wanted: Wanted, observed: Observed, path: str) -> bool:
    """Say whether the file's recorded hash matches nothing that this version renders, for any known topology."""
    return all(
        observed.record.get(path) != (digest(files[path].content) if path in files else None)
        for files in (*wanted.earlier, wanted.files)
    )


def _find_unloaded_file(wanted: Wanted, observed: Observed, path: str) -> Difference | None:
    """Return a difference if the file changed after the server's last reload; no view shows the active rules."""
    impact, actual = wanted.usages[path], observed.files.get(path)
    server = observed.servers.get(impact.instance)
    if impact.consequence != "reload" or not actual or not server or actual.changed <= server.loaded:
        return None
    lines = ("was modified after the server last read it",)
    return Difference(wanted.machine, "file", path, "pending", "reload", lines, impact.instance)


def _format_rights(file: File) -> str:
    return f"{file.mode:o} {file.owner}:{file.group}"


def _is_same_file(file: File | None, actual: ObservedFile | None) -> bool:
    """Say whether a machine's file has the rendered content and permissions, or both files are absent."""
    if file is None or actual is None:
        return file is None and actual is None
    return (actual.digest, actual.rights) == (digest(file.content), _format_rights(file))


def _find_secret_origin(wanted: Wanted, observed: Observed, path: str) -> Origin:
    """Return why a secret differs: an older version, a file ``given`` by the user, a manual edit, or unknown."""
    if path not in observed.files and observed.stamp.revision < REVISION:
        return "version"
    if path in wanted.former_secrets and _is_same_file(wanted.former_secrets[path], observed.files.get(path)):
        return "version"
    return "given" if path in wanted.given else "hand" if observed.record else "unknown"


def _find_origin(wanted: Wanted, observed: Observed, path: str) -> Origin:
    """Return who has made a file differ from what is wanted: the topology, another version, or an administrator."""
    if path in wanted.secrets:
        return _find_secret_origin(wanted, observed, path)
    file, actual = wanted.files.get(path), observed.files.get(path)
    known = (*wanted.earlier, *(files for files in wanted.interim if path in files))
    if any(_is_same_file(files.get(path), actual) for files in known):
        return "topology"
    is_first = any(path not in files for files in wanted.earlier) and not wanted.usages[path].instance
    if file and is_first and observed.record and path not in observed.record:
        return "topology"  # what a package has brought
    if not observed.record or (actual and path not in observed.record):
        return "unknown"
    if file and actual and actual.rights not in {_format_rights(file), FORMER_RIGHTS.get(path.rpartition("/")[2])}:
        return "hand"
    return "version" if observed.record.get(path) == (actual.digest if actual else None) else "hand"


def _describe_file_difference(file: File | None, actual: ObservedFile | None) -> Iterator[str]:
    """Yield lines that say how a machine's ``actual`` file differs from the wanted ``file``; ``None`` is no file."""
    if file is None or actual is None:
        yield "is missing" if file else UNWANTED
        return
    if actual.rights != _format_rights(file):
        yield f"has the permissions {actual.rights}, wanted {_format_rights(file)}"
    if actual.digest != digest(file.content):
        if actual.text is None or actual.text.splitlines() == file.content.splitlines():
            yield "differs" if actual.text is None else "differs only in line endings"
        else:
            actual_lines, rendered = actual.text.splitlines(), file.content.splitlines()
            yield from unified_diff(actual_lines, rendered, actual.path, "wanted", n=1, lineterm="")


# --- What a server runs with


@dataclass(frozen=True, slots=True)
class WantedSettings:
    """Parameter → value of one server, now and by each earlier topology.

    ``file`` is where ours are, and ``origin`` why something else would be there. ``of_stack``: the stack gives them
    to the server; ``ignored``: it does so at will.
    """

    node: str
    instance: str
    values: Mapping[str, str]
    earlier: tuple[Mapping[str, str], ...]
    file: str
    origin: Origin = "hand"
    of_stack: Collection[str] = ()
    ignored: Collection[str] = ()


def compare_settings(wanted: WantedSettings, server: Server) -> Iterator[Difference]:
    """Yield each parameter that a server runs with another value, or that another file overrides.

    Parameters that the stack or tuchanka's daemons set at will are exempt. Each difference gets its origin: the
    topology, a manual change, a pending reload or restart, or a limit that the node has raised itself (``first
    aid``).
    """
    has_slot_sync = any(line.file.startswith(SLOT_OVERRIDES) for line in server.lines)
    ignored = {*wanted.ignored, *(SLOT_PARAMETERS if has_slot_sync else ())}
    of_daemons = TIMEOUT_OVERRIDES, PairFiles(wanted.instance).names, FOLLOWING.format(wanted.instance)
    ignored |= {line.name for line in server.lines if line.file.startswith(of_daemons)}
    # A daemon may have emptied its file since the server's last reload.
    ignored |= {name for name, setting in server.settings.items() if setting.file.startswith(of_daemons)}
    for name in sorted({*wanted.values, *server.settings, *(line.name for line in server.lines)}):
        setting, value = server.setting(name), wanted.values.get(name)
        by_stack = name in wanted.of_stack or name in ignored
        beside = {line.file: line.value for line in server.lines if line.name == name and line.file != wanted.file}
        overrides = {
            file: text
            for file, text in beside.items()
            if not setting.means_the_same(text, value) and (file.endswith(SYSTEM) or not by_stack)
        }
        # The next ALTER SYSTEM would quote a raised limit's line, which then passes for a manual change.
        if name in server.raised:
            overrides |= {file: text for file, text in beside.items() if file.endswith(SYSTEM)}
        runs = name not in server.settings or name in ignored or setting.runs_with(value)
        if runs and not overrides:
            continue
        asked = any(not setting.means_the_same(values.get(name), value) for values in wanted.earlier)
        origin: Origin = "topology" if asked else wanted.origin
        if overrides:
            origin = "first aid" if name in server.raised and len(overrides) == 1 else "hand"
        elif setting.means_the_same(server.in_files(name), value):
            origin = "pending"
        lines = [describe_override(file, name, text) for file, text in overrides.items()]
        yield Difference(
            wanted.node,
            "setting",
            name,
            origin,
            "restart" if not runs and setting.context == "postmaster" else "reload",
            tuple(map(mask_secrets, lines if runs else [*lines, describe_running_value(setting, value)])),
            wanted.instance,
            asked=asked,
            dormant=name in server.settings and not all(map(setting.runs_with, overrides.values())),
            overrides=tuple(overrides),
            direction=setting.direction(value),
        )


def describe_override(file: str, name: str, value: str) -> str:
    """Describe in which file a parameter is overridden, and with which value."""
    return f"{'ALTER SYSTEM' if file.endswith(SYSTEM) else file}: {name} = '{value}'"


def describe_running_value(setting: Setting, wanted: str | None) -> str:
    """Describe the value that a server runs with, and the wanted value."""
    value = repr(setting.value) if setting.kind == "string" else setting.value
    if setting.unit and setting.kind == "integer":
        value = in_unit(Parameter(setting.name, setting.kind, setting.unit), int(setting.value))
    goal = "the default" if wanted is None else repr(wanted) if setting.kind == "string" else wanted
    return f"runs with {value}, wanted {goal}"


# --- What the nodes of a cluster share


def compare_shared_keys(
    cluster: str,
    wanted: Mapping[str, str],
    earlier: Sequence[Mapping[str, str]],
    live: Mapping[str, str],
    find_impact: Callable[[str], ChangeImpact],
    otherwise: Origin,
    record: Mapping[str, str] | None = None,
) -> Iterator[Difference]:
    """Yield a difference for each CIB or DCS key whose ``live`` value is not the ``wanted`` value.

    Its origin is the topology if an ``earlier`` topology has the live value, another version of tuchanka if the
    ``record`` of what was last written has it, and else ``otherwise``.
    """
    for key in {**live, **wanted}:
        if live.get(key) != wanted.get(key):
            origin = otherwise
            if any(values.get(key) == live.get(key) for values in earlier):
                origin = "topology"
            elif record is not None and record.get(key) == live.get(key):
                origin = "version"
            sides = (("-", live.get(key)), ("+", wanted.get(key)))
            lines = (f"{sign}{key}{text and f' = {text}'}" for sign, text in sides if text is not None)
            impact = find_impact(key)
            yield Difference(
                cluster,
                "shared",
                key,
                origin,
                impact.consequence,
                tuple(map(mask_secrets, lines)),
                impact.instance,
                asked=any(values.get(key) != wanted.get(key) for values in earlier),
                dormant=True,
                outdated=origin in {"version", "unknown"},
            )
