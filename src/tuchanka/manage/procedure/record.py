"""Ends the journal's changes, and copies their reports to the nodes for ``status`` and the monitor."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Iterable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.open_changes import FILE, LEASE_S, OpenChange, format_changes
from tuchanka.cluster.state_store.journal import AnyEntry, edit_entries, edit_journal, end_entry, read_journal
from tuchanka.machines.servers import without_login_retries
from tuchanka.machines.slowness import await_answer, sum_timeouts

ANSWER_S, RENEW_S = 5.0, LEASE_S / 5
WRITE = f"""umask 022; mkdir -p {Path(FILE).parent}
[ -z "$2" ] || logger --tag=tuchanka "$2 [event: change]" || true
if [ -z "$1" ]; then rm -f {FILE}
elif [ "$(cat {FILE} 2> /dev/null)" = "$1" ]; then exec touch {FILE}
else printf '%s\\n' "$1" > {FILE}.$$; sync {FILE}.$$; mv {FILE}.$$ {FILE}
fi
sync {Path(FILE).parent}
"""


def abandon_changes(folder: Path) -> list[OpenChange]:
    """Record that no command works on a change, as the caller's lock proves; return the unfinished changes."""
    edit_entries(folder, lambda entry: replace(entry, report=entry.report and entry.report.abandon()))
    return [report for report in read_journal(folder).reports if report.state == "unfinished"]


async def end_change(deployment: Deployment, entry: AnyEntry) -> None:
    """Close the journal ``entry`` of an operation that needs no resuming any more, and update the nodes' copies."""
    end_entry(deployment.path, entry)
    await NodeCopies(deployment).send_last()


async def end_stopping_changes(deployment: Deployment, clusters: Iterable[str]) -> None:
    """End the journal's open changes that a start of these clusters makes obsolete, and update the nodes' copies."""
    names = {*clusters}
    for entry in read_journal(deployment.path).entries:
        if entry.ENDS_WITH_START and entry.report and names & {*entry.report.clusters}:
            end_entry(deployment.path, entry)
    if read_journal(deployment.path).serial:
        await NodeCopies(deployment).send_last()


def _format_copy(folder: Path) -> str:
    """Return the text of the nodes' file that lists the journal's unfinished operations; "" removes that file."""
    journal = read_journal(folder)
    return format_changes(journal.serial, journal.reports) if journal.serial else ""


class NodeCopies:
    """The nodes' copies of the journal's reports. A node that does not answer delays a change only once.

    A change that is urgent for some clusters waits only for the first answer from one of their nodes.
    """

    def __init__(self, deployment: Deployment, urgent_clusters: Collection[str] = ()) -> None:
        self._deployment = deployment
        clusters = map(deployment.topology.cluster, urgent_clusters)
        self._urgent_nodes = {node.name for cluster in clusters for node in cluster.nodes}
        self._answered = set[str]()
        self._background: dict[asyncio.Task[bool], str] = {}
        # A call that is given up must not be in the middle of storing the deployment's state.
        self._unguarded = replace(deployment, hold=None) if isinstance(deployment, Servers) else deployment
        self._turns, self._silent = defaultdict[str, asyncio.Lock](asyncio.Lock), set[str]()

    def _list_nodes(self) -> list[str]:
        """Return the nodes that are set up far enough to hold a copy of the journal."""
        topology = self._deployment.topology
        stage = "setup" if topology.environment.owns_machines else "create"
        nodes = (node.name for cluster in topology.clusters for node in cluster.nodes)
        return [name for name in nodes if stage in self._deployment.stages(name)]

    async def send(self, event: str = "") -> None:
        """Copy the journal's unfinished operations to each node that still answers, and log ``event`` there."""
        await together(*(self._send_to(name, event) for name in self._list_nodes() if name not in self._silent))

    async def send_urgently(self) -> None:
        """Write the journal's reports to the nodes, but wait only until one node of the urgent clusters has them."""
        names = (name for name in self._list_nodes() if name not in self._silent)
        writes = {asyncio.create_task(self._send_to(name, "")): name for name in names}
        self._background |= writes
        for write in asyncio.as_completed([write for write, name in writes.items() if name in self._urgent_nodes]):
            if await write:
                return

    async def _end_background_writes(self) -> None:
        """Give up the nodes that have not answered any write, and wait for the writes to the other nodes."""
        for write, name in self._background.items():
            if name in self._silent or name not in self._answered:
                self._silent.add(name)
                write.cancel()
        if self._background:
            await asyncio.wait(self._background)

    async def send_last(self, event: str = "") -> None:
        """Send the nodes the final list of unfinished operations, and log ``event`` there.

        If the list is empty and every node has answered, the nodes' files are deleted. Otherwise an empty list has to
        stay, to overrule an unreachable node's older copy.
        """
        await self.send(event)
        if not (self._silent or read_journal(self._deployment.path).reports):
            edit_journal(self._deployment.path, lambda journal: replace(journal, serial=0))
            await self.send()

    @asynccontextmanager
    async def keep_fresh(self) -> AsyncIterator[None]:
        """Rewrite the nodes' copies of the journal periodically in the block, to show that the command is alive."""

        async def renew(name: str) -> None:
            while True:
                await asyncio.sleep(RENEW_S)
                if name in self._list_nodes():
                    await self._send_to(name, "")

        clusters = self._deployment.topology.clusters
        renewals = {
            node.name: asyncio.create_task(renew(node.name)) for cluster in clusters for node in cluster.nodes
        }
        try:
            yield
        finally:
            await self._end_background_writes()
            for name, renewal in renewals.items():
                if name in self._silent:
                    renewal.cancel()
                async with self._turns[name]:  # a write that is under way must not overtake the next
                    renewal.cancel()

    async def _send_to(self, name: str, event: str) -> bool:
        """Write the journal's reports on a node, log ``event`` there, and say whether the node has answered."""
        machine = self._unguarded.machine(name)
        async with self._turns[name]:
            argv = ["sh", "-ec", WRITE, "record", _format_copy(self._deployment.path), event]
            try:
                with without_login_retries():
                    work = machine.run(argv, timeout=sum_timeouts(2 * ANSWER_S))
                    done = await await_answer(machine, work, subject="a command", timeout_s=ANSWER_S)
            except MachineError, DeadlineExceeded:
                done = None
            if done:
                self._answered.add(name)
                self._silent.discard(name)
            else:
                self._silent.add(name)
            return bool(done)
