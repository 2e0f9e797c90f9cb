"""What was found on servers, as a topology file. Pure."""

import re
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from operator import getitem
from typing import Any

import tomlkit
from pydantic import ValidationError

from tuchanka.base.errors import Problem
from tuchanka.base.files import printable
from tuchanka.manage.adopt.verdicts import find_doubts
from tuchanka.stacks.common.survey import FILES, Account, Table, Unseen, note_unseen, plain_name
from tuchanka.topology.found import SERVERS, FoundCluster
from tuchanka.topology.instance import Instance
from tuchanka.topology.load import parse
from tuchanka.topology.model import TopologyInput
from tuchanka.topology.types import Cluster, Topology

INLINE = re.compile(
    r"sites\.[^.]+|clusters\.[^.]+\.nodes\.[^.]+|.*\.(primary_vip|standby_vips|synchronous|parameters)"
)
"""The tables that take one line."""
SITES = (
    "Sites can't be detected, so each server has its own site here; give servers that fail together the same site."
)


@dataclass(frozen=True, slots=True)
class Adoption:
    """A cluster as ``text`` for a file, and as that means; ``reached``: every server has let us be root."""

    text: str
    topology: Topology
    notes: tuple[str, ...]
    risks: tuple[Problem, ...]
    reached: bool

    @property
    def unseen(self) -> list[str]:
        """The notes about the parts of the cluster that could not be inspected."""
        return [note for note in self.notes if isinstance(note, Unseen)]

    @property
    def whole(self) -> bool:
        """Whether every server was reached as root, and all parts of the cluster could be inspected."""
        return self.reached and not self.unseen

    @property
    def warnings(self) -> list[str]:
        """The lines for the user about risks, losses without a failover, and what could not be inspected."""
        doubts = (f"{doubt.what}; {doubt.hint}" for doubt in find_doubts(self.topology))
        return [*(f"{risk.what}; {risk.hint}" for risk in self.risks), *doubts, *self.unseen]


def adoption_of(known_as: str, account: Account, config: str | None, *, reached: bool) -> Adoption:
    """Render a surveyed cluster (``account``) as a topology file, or raise ``TopologyError`` if none fits it.

    ``config`` is the ssh_config that was used; ``reached`` says whether every server granted root access.
    """
    document = _without_gaps(_document(known_as, account, config))
    unread = [member.known_as for member in account.members if not (member.host or account.files)]
    refused = [*_take_out_refused(document)]
    notes = tuple(
        dict.fromkeys((*(note_unseen(f"the node {node} itself") for node in unread), *account.notes, *refused))
    )
    risks = tuple(dict.fromkeys(account.risks))
    (cluster,) = document["clusters"].values()
    if unknown := [*dict.fromkeys(map(printable, (*account.unknown, *refused)))]:
        cluster["found"]["unknown"] = unknown
    lines = [
        *_comment(f"The cluster {known_as}, as found by 'tuchanka adopt'. {SITES}"),
        *_list("Problems on the servers:", (f"{risk.what}; {risk.hint}" for risk in risks)),
        *_list("Not represented in this topology:", notes),
        "",
        as_toml(document),
    ]
    text = "\n".join(lines) + "\n"
    return Adoption(text, parse(text, f"the cluster {known_as}"), notes, risks, reached)


def _document(known_as: str, account: Account, config: str | None) -> Table:
    """Return the tables of a topology file for a surveyed cluster, with one site for each machine."""
    witness = account.top.get("witness")
    machines = [*(member.name for member in account.members), *([witness["name"]] if witness else ())]
    name = plain_name(re.sub(r"^\d+-", "", known_as), machines)
    sites = {machine: f"site{number}" for number, machine in enumerate(machines, 1)}
    hosts = {member.name: member.host.ssh if member.host else member.known_as for member in account.members}
    nodes = {
        member.name: {
            "address": member.address,
            "site": sites[member.name],
            "known_as": member.known_as if member.known_as != member.name else None,
        }
        for member in account.members
    }
    facts = account.cluster["found"] | {
        "files": account.files[FILES].splitlines() if account.files else None,
        "no_failover": {node: printable(why) for node, why in account.no_failover.items()} or None,
    }
    return {
        "name": name,
        "provider": SERVERS,
        "ssh": {
            "config": config,
            "hosts": {node: host for node, host in hosts.items() if node != host and not account.files} or None,
        },
        "sites": {site: {} for site in sites.values()},
        **account.top,
        "witness": witness and witness | {"site": sites[witness["name"]]},
        "clusters": {name: {"nodes": nodes} | account.cluster | {"found": facts}},
    }


def _without_gaps(table: Table) -> Table:
    """Return the table without its ``None`` values, at any depth."""
    present = {key: value for key, value in table.items() if value is not None}
    return {key: _without_gaps(value) if isinstance(value, dict) else value for key, value in present.items()}


def _take_out_refused(document: Table) -> Iterator[str]:
    """Remove each single value that a topology can't have, and yield a note of it."""
    try:
        TopologyInput.model_validate(document)
    except ValidationError as refusal:
        for error in refusal.errors():
            *path, key = error["loc"]
            table: Any = reduce(getitem, path, document)  # type: ignore[arg-type]
            if isinstance(table, dict) and isinstance(table.get(key), str | int):
                value = tomlkit.item(table.pop(key)).as_string()
                yield f"{'.'.join(map(str, error['loc']))} is {value}, which is not valid in a topology"


def _comment(text: str, first: str = "# ", later: str = "# ") -> list[str]:
    """Wrap text into TOML comment lines, with one prefix for the ``first`` line and one for ``later`` lines."""
    words = printable(" ".join(text.split()))
    return textwrap.wrap(
        words, 80, initial_indent=first, subsequent_indent=later, break_long_words=False, break_on_hyphens=False
    )


def _list(heading: str, entries: Iterable[str]) -> list[str]:
    """Return TOML comment lines with a heading and a bullet for each entry; nothing without entries."""
    lines = [line for entry in entries for line in _comment(entry, "# - ", "#   ")]
    return ["#", f"# {heading}", *lines] if lines else []


def as_toml(table: Table) -> str:
    """Return a table as TOML, without its empty tables."""
    return tomlkit.dumps(_lay_out(table, "")).removesuffix("\n")


def _lay_out(value: Any, path: str) -> Any:
    """Prepare the value at a dotted ``path`` for tomlkit: inline tables, multi-line arrays, no empty tables."""
    if isinstance(value, list):
        (array := tomlkit.array()).extend(_lay_out(entry, path) for entry in value)
        return array.multiline(any(isinstance(entry, str) and " " in entry for entry in value))
    if not isinstance(value, dict):
        return value
    if INLINE.fullmatch(path):
        (inline := tomlkit.inline_table()).update(value)
        return tomlkit.value(f"{{ {inline.as_string()[1:-1]} }}") if value else inline
    entries = {key: _lay_out(entry, f"{path}.{key}".removeprefix(".")) for key, entry in value.items()}
    return {key: entry for key, entry in entries.items() if entry or type(entry) is not dict}


def with_choices_of(file: Topology, found: Sequence[Topology]) -> Topology:
    """Return what a survey has ``found`` (a topology per cluster), with the user's choices from the ``file``.

    The choices are what no survey can detect, such as names, sites and each primary's home node.
    """
    witness = next((topology.witness for topology in found if topology.witness), None)
    if witness and file.witness:
        witness = replace(file.witness, address=witness.address)
    # Every server that has answered has some setting.
    answered = next((topology for topology in found if topology.clusters[0].instances[0].settings), file)
    of_postgres = {key: value for key, value in answered.overrides.items() if key.startswith("wal_")}
    return replace(
        file,
        witness=witness,
        locale=answered.locale,
        timezone=answered.timezone,
        overrides=of_postgres
        | {key: value for topology in reversed(found) for key, value in topology.overrides.items()},
        clusters=tuple(
            _with_choices(declared, surveyed.clusters[0])
            for declared, surveyed in zip(file.clusters, found, strict=True)
        ),
    )


def _with_choices(mine: Cluster, now: Cluster) -> Cluster:
    """Return the surveyed cluster ``now`` with the names, sites and homes of the file's cluster ``mine``.

    These are the user's choices, which no survey can detect. ``found``, the record of the existing setup, keeps the
    file's list of settings that are not understood.
    """
    sites = {node.name: node.site for node in mine.nodes}
    facts = replace(now.found or FoundCluster(), unknown=mine.found.unknown if mine.found else ())
    chosen = {instance.resource: instance for instance in mine.instances}
    return replace(
        now,
        name=mine.name,
        found=mine.found if facts == (mine.found or FoundCluster()) else facts,
        nodes=tuple(replace(node, site=sites.get(node.name, node.site)) for node in now.nodes),
        instances=tuple(_as_chosen(chosen.get(instance.resource, instance), instance) for instance in now.instances),
    )


def _as_chosen(mine: Instance, now: Instance) -> Instance:
    """Return the surveyed instance ``now`` with the user's choices from ``mine``, the topology file's instance.

    These are the name, the ``home`` node and the accepted risks; also the settings, if no server has answered.
    """
    if not now.settings and now.found and mine.found:  # no server has answered, which is no difference
        facts = replace(now.found, sockets=mine.found.sockets, replication=mine.found.replication)
        now = replace(now, settings=mine.settings, synchronous=mine.synchronous, found=facts)
    return replace(now, name=mine.name, home=mine.home, accept=mine.accept)
