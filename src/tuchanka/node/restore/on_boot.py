"""Starts a cluster without a person when its nodes have booted (``start_on_boot``): ``restore --on-boot`` on each.

Where the cluster serves, the node joins it, if its data needs no more than a restart. Where none does, the newest
data may be on a node that isn't there yet. So each shows the others what its copies have, and no node begins before
all of them are seen: then all choose the same copy, and begin together.

A copy is shown by its own server, which runs as a standby outside of the cluster: a setting says how far the data
went when it was started. Who may replicate may ask for that, so it needs no way between the nodes that isn't there.
The server ends as soon as corosync is started.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Literal

from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.instance_paths import START_AGREED
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together, wait_until
from tuchanka.node.pair.marks import Marks
from tuchanka.node.pair.settings import PairFiles
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.controldata import lsn, position_text
from tuchanka.node.postgres.long_work import wait_for_servers
from tuchanka.node.restore.copy_facts import has_other_log, look_at_copy
from tuchanka.node.restore.node_state import (
    KeptInstance,
    NodeSettings,
    ask,
    find_primary,
    look_at_primary,
)
from tuchanka.node.restore.pair_marks import read_marks
from tuchanka.node.restore.plan import CopySeen
from tuchanka.node.restore.scores import keep_scores

ON_BOOT = "tuchanka-on-boot.service"
"""The unit that runs this."""
SHOWN = "tuchanka-shown-*.service"
"""Those of the servers that run meanwhile."""
SETTING = "tuchanka.reached"
EPOCH_SETTING = "tuchanka.epoch"
"""The epoch of a synchronous pair's complete copy."""
START_S = 90.0
LOOK_S = 0.5
# Who still waits for a node that is off takes so long until its next look.
SEEN_S = 8.0
# A node that is gone for longer is none to wait for without a person.
WAIT_S = 30 * 86400.0


@dataclass(frozen=True, slots=True, order=True)
class Reached:
    """How far a copy went: a newer timeline counts more than any position (in bytes). ``system``: what it is of."""

    timeline: int
    position: int
    system: str

    def __str__(self) -> str:
        return f"{self.timeline}:{self.position}:{self.system}"

    @classmethod
    def of(cls, copy: CopySeen) -> "Reached | None":
        """Return that of a copy; ``None`` where its data can't be trusted, or were promoted by hand."""
        if copy.data is None or copy.half_rewound or copy.stray:
            return None
        end = max(lsn(copy.data.position), lsn(copy.log.last or "0/0"))
        return cls(copy.data.timeline, end, copy.data.system)

    @classmethod
    def read(cls, text: str) -> "Reached | None":
        """Read what a server shows; ``None`` where that is something else."""
        timeline, _, rest = text.partition(":")
        position, _, system = rest.partition(":")
        return cls(int(timeline), int(position), system) if timeline.isdecimal() and position.isdecimal() else None


def best(copies: Mapping[str, Reached], home: str) -> str:
    """Return the node whose copy has all commits, of equal ones that on the instance's home. Pure."""
    return max(sorted(copies), key=lambda node: (copies[node], node == home))


@dataclass(frozen=True, slots=True)
class Others:
    """What the other nodes' servers of an instance show: ``copies`` outside of the cluster, or that it ``runs``."""

    copies: Mapping[str, Reached]
    runs: bool


async def look_at_others(machine: Runner, kept: KeptInstance) -> Others:
    """Ask the servers on the other nodes; one that shows no data of its own is the cluster's."""
    asked = [ask(machine, kept, node, "SHOW port", f"SHOW {SETTING}") for node in kept.others]
    answers = dict(zip(kept.others, await together(*asked), strict=True))
    copies = {node: found for node, answer in answers.items() if (found := Reached.read(answer.partition("\n")[2]))}
    return Others(copies, runs=any(answers[node] and node not in copies for node in answers))


Begun = Literal["begun", "runs", "behind"]
"""``runs``: the cluster does, on another node. ``behind``: a copy here is of an older timeline than the best."""


async def may_start_alone(machine: Runner, settings: NodeSettings) -> bool:
    """Say whether every instance is a synchronous pair whose sole copy is here, and that has no primary.

    Raises:
        DeploymentError: the other node shows that the mark is outdated.
    """
    for kept in settings.instances:
        is_sole = (await machine.run(["test", "-e", PairFiles(kept.name).sole], check=False)).status == 0
        if not is_sole or await find_primary(machine, settings, kept):
            return False
    await together(*(_refuse_outdated_mark(machine, settings, kept) for kept in settings.instances))
    return bool(settings.instances)


async def _refuse_outdated_mark(machine: Runner, settings: NodeSettings, kept: KeptInstance) -> None:
    """Compare the epochs, if the peer has booted already or is about to show its copy."""
    peer, epoch = next(iter(kept.others)), "0"
    with suppress(DeadlineExceeded):  # a sole copy does not need its peer
        epoch = await wait_until(
            lambda: ask(machine, kept, peer, f"SHOW {EPOCH_SETTING}"),
            deadline_s=SEEN_S,
            interval_s=LOOK_S,
            what=f"the epoch of {peer}",
        )
    if (await read_marks(machine, kept.name)).is_outdated_by(Marks(complete=True, epoch=int(epoch))):
        raise DeploymentError(
            f"{kept.name} was running alone on this node, but {peer} has been in service since then",
            where=settings.node,
            hint=f"run 'tuchanka restore {settings.cluster}', which inspects both nodes",
        )


async def begin_together(machine: Runner, settings: NodeSettings, say: Callable[[str], None]) -> Begun:
    """Wait until every copy was seen, and begin with the best; say whether that was done, or why not.

    Raises:
        DeploymentError: a copy can't be trusted, or two of them were primaries.
    """
    found = {kept.name: await look_at_copy(machine, kept.paths) for kept in settings.instances}
    mine = {name: reached for name, copy in found.items() if (reached := Reached.of(copy))}
    for kept in settings.instances:
        if kept.name not in mine:
            what = f"{kept.name} has no usable data on this node to start the cluster with"
            raise DeploymentError(
                what, where=settings.node, hint=f"run 'tuchanka restore {settings.cluster}', which inspects all nodes"
            )
        if not (await look_at_others(machine, kept)).runs:
            await _show(machine, kept, mine[kept.name], found[kept.name].marks or Marks())
    missing: list[str] = []
    seen: dict[str, Others] = {}

    async def settled() -> bool:
        nonlocal missing
        seen.update({kept.name: await look_at_others(machine, kept) for kept in settings.instances})
        away = {node for kept in settings.instances for node in kept.others if node not in seen[kept.name].copies}
        if not away or any(one.runs for one in seen.values()) or await started(machine):
            return True
        if sorted(away) != missing:
            missing = sorted(away)
            say(f"waiting for {', '.join(missing)}, which may have newer data")
        return False

    await wait_until(settled, deadline_s=WAIT_S, interval_s=LOOK_S, what=f"a start of {settings.cluster}")
    if any(one.runs for one in seen.values()) or await started(machine):
        return "runs"
    chosen, behind = {}, False
    for kept in settings.instances:
        copies = {settings.node: mine[kept.name], **seen[kept.name].copies}
        await _must_be_one(machine, settings, kept, found[kept.name], copies)
        first = chosen[kept.name] = best(copies, kept.home)
        say(f"{kept.name}: {first} has all commits, up to {position_text(copies[first].position)}")
        behind = behind or mine[kept.name].timeline < copies[first].timeline
    await asyncio.sleep(SEEN_S)
    await stop_showing(machine, settings)
    if behind:  # it may have commits that the others lack, and is restored when they serve
        return "behind"
    await keep_scores(machine, {kept.name: (settings.node, *kept.others) for kept in settings.instances}, chosen)
    await start(machine, settings)
    await machine.run(["install", "-D", "/dev/null", START_AGREED])
    return "begun"


async def _must_be_one(
    machine: Runner, settings: NodeSettings, kept: KeptInstance, copy: CopySeen, copies: Mapping[str, Reached]
) -> None:
    """Refuse copies of which no number says which is newer.

    Raises:
        DeploymentError: two were primaries at the same time.
    """
    for node in kept.others:
        other = await look_at_primary(machine, kept, node)
        parted = await has_other_log(machine, kept.paths, copy, other, kept.others[node], kept.port)
        if parted or copies[node].system != copies[settings.node].system:
            raise DeploymentError(
                (
                    f"{kept.name} was a primary here and on {node}, "
                    "so either node may have the only copy of some commits"
                ),
                where=settings.node,
                hint=f"run 'tuchanka restore {settings.cluster}', which asks which node becomes the primary",
            )


async def started(machine: Runner) -> bool:
    """Say whether the cluster has been started here."""
    return (await machine.run(["systemctl", "is-active", "--quiet", "corosync"], check=False)).status == 0


async def start(machine: Runner, settings: NodeSettings) -> None:
    """Start the cluster here; what runs outside of it ends before."""
    await machine.run(["systemctl", "start", *settings.services], timeout=START_S)


async def _show(machine: Runner, kept: KeptInstance, reached: Reached, marks: Marks) -> None:
    epoch = marks.epoch if marks.complete else 0
    await machine.run(["touch", f"{kept.paths.data}/standby.signal"], user="postgres")
    ends = [f"{relation}=corosync.service" for relation in ("Conflicts", "Before")]
    await pg_ctl.start_to_stay(
        machine,
        kept.paths,
        settings=f"-c {SETTING}={reached} -c {EPOCH_SETTING}={epoch or 0}",
        properties=ends,
        name=SHOWN.replace("*", kept.name),
    )


async def stop_showing(machine: Runner, settings: NodeSettings) -> None:
    """Stop the servers that run outside of the cluster; safe to repeat."""
    data = [kept.paths.data for kept in settings.instances]
    await wait_for_servers(machine, ["systemctl", "stop", SHOWN], data, what="the stop of the servers", check=False)
