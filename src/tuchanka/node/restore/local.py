"""A node's restore of itself, without superuser access to other servers and without a login on other nodes."""

from collections.abc import Collection, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace

from tuchanka.base.directories import parent_of
from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import wait_until
from tuchanka.node.common.files import MAY_START
from tuchanka.node.postgres import replicator
from tuchanka.node.postgres.long_work import wait_for_servers
from tuchanka.node.postgres.storage import flush_command
from tuchanka.node.postgres.work_state import Note, thin_out
from tuchanka.node.restore import node_state
from tuchanka.node.restore.facts import Capabilities, CopySeen, NodeSeen, PrimarySeen
from tuchanka.node.restore.node_state import KeptInstance, NodeSettings
from tuchanka.node.restore.plan import RestoreStep
from tuchanka.node.restore.primary import SQL, query_primary, read_primary, rewind_as_replicator
from tuchanka.node.restore.restorer import Restorer, Steps

START_S, JOIN_S = 90.0, 60.0


class LocalRestorer(Restorer):
    """Runs on the node; ``say`` gets each line for the user."""

    capabilities = Capabilities(can_rewind=False, can_reach_peers=False)

    def __init__(
        self, machine: Runner, settings: NodeSettings, say: Note, names: Sequence[str] = (), *, force: bool = False
    ) -> None:
        super().__init__(machine, settings, names, force=force)
        self.say = thin_out(say)
        self.capabilities = replace(self.capabilities, can_rewind=settings.rejoins)

    def show(self, stage: str) -> AbstractContextManager[Note]:
        """Print the details without their stage."""
        return nullcontext(self.say)

    async def observe(self) -> NodeSeen:
        """Ask the node's own Pacemaker and servers."""
        return await node_state.observe_node(self.machine, self.settings)

    async def survey(self) -> NodeSeen:
        """Find the primaries over the replication protocol."""
        for kept in self.instances[:1]:
            await replicator.has_password(self.machine, kept.paths)
        node = await self.observe()
        servers = dict(node.servers)
        for kept in self.instances:
            server = servers[kept.name]
            if server.is_unknown:
                what = f"the state of {kept.name} is unknown: Pacemaker or PostgreSQL did not answer in time"
                hint = "check the node's load, then repeat the command"
                raise DeploymentError(what, where=self.node, hint=hint, code="state-unknown")
            if not (server.streams or server.primary):
                primary = await node_state.find_primary(self.machine, self.settings, kept)
                servers[kept.name] = replace(server, primary=primary)
                for peer in () if primary else kept.others:
                    await self.check_login(kept, peer, "password|pg_hba")
        return replace(node, servers=servers)

    async def locate_primary(self, kept: KeptInstance) -> str:
        """Return the peer that accepts writes."""
        if primary := await node_state.find_primary(self.machine, self.settings, kept):
            return primary
        what = f"{kept.name} has no primary any more"
        raise DeploymentError(what, where=self.settings.cluster, hint="run 'mon' for the cause", code="no-primary")

    async def inspect_primary(self, kept: KeptInstance, primary: str, copy: CopySeen) -> PrimarySeen:
        """Ask in SQL where the node has the privileges, and otherwise over the replication protocol."""
        if not self.capabilities.can_rewind:
            return await node_state.inspect_peer(self.machine, kept, primary)
        answer = await query_primary(self.machine, kept, primary, SQL)
        return await read_primary(self.machine, kept, copy, answer, archived=kept.is_archived)

    async def change_data(self, kept: KeptInstance, step: RestoreStep, note: Note) -> None:
        """Also rewind."""
        if step.action == "rewind" and step.fork:
            await rewind_as_replicator(self.machine, kept, await self.locate_primary(kept), step.fork, note)
        else:
            await super().change_data(kept, step, note)

    async def ask_position(self, kept: KeptInstance, primary: str) -> str:
        """Ask over the replication protocol."""
        return (await node_state.inspect_peer(self.machine, kept, primary)).position

    async def find_primaries(self) -> list[str | None]:
        """Return for each instance the peer that accepts writes, if any."""
        return [await node_state.find_primary(self.machine, self.settings, kept) for kept in self.instances]

    async def is_active(self, unit: str) -> bool:
        """Say whether a unit runs on the node."""
        return (await self.machine.run(["systemctl", "is-active", "--quiet", unit], check=False)).status == 0

    async def start_cluster(self) -> None:
        """Join the nodes that serve."""
        if not await self.is_active("pacemaker"):
            await self.join_membership({peer for peer in await self.find_primaries() if peer})
        await self.start_units()

    async def join_membership(self, peers: Collection[str]) -> None:
        """Run Corosync alone until these peers are members; without ``peers``, any other node.

        With its quorum device and Pacemaker, a node that is cut off could get the witness's vote, and fence them.
        """
        try:
            await self.wait_for_members(peers, JOIN_S)
        except DeadlineExceeded:
            await self.machine.run(["systemctl", "stop", "corosync"], timeout=START_S)
            raise

    async def wait_for_members(self, peers: Collection[str], seconds: float) -> None:
        """Start Corosync, and raise ``DeadlineExceeded`` unless the peers become members in time."""
        known = {peer for kept in self.settings.instances for peer in kept.others}

        async def has_joined() -> bool:
            listed = await self.machine.run(["corosync-quorumtool", "-l"], check=False)
            members = known.intersection(listed.stdout.split())
            return (bool(members) and members.issuperset(peers)) or await self.is_active("pacemaker")

        what = f"a Corosync membership with {', '.join(sorted(peers)) or 'another node'}"
        self.say(f"waiting for {what}")
        await self.machine.run(["systemctl", "start", "corosync"], timeout=START_S)
        hint = "check UDP port 5405 between the nodes"
        await wait_until(has_joined, deadline_s=seconds, interval_s=0.05, what=what, hint=hint)
        self.say("has joined Corosync, and is starting the instances")

    async def start_units(self) -> None:
        """Start the whole stack, which may fence any node that it does not see."""
        await self.machine.run(["install", "-D", "/dev/null", MAY_START])
        await self.machine.run(["systemctl", "start", *self.settings.services], timeout=START_S)

    async def stop_cluster(self) -> None:
        """Stop the stack's units, Pacemaker first."""
        await self.stop_services(self.settings.services)

    async def stop_services(self, services: Sequence[str]) -> None:
        """Stop units in the reverse order, for as long as the servers' shutdown makes progress."""
        data = [kept.paths.data for kept in self.settings.instances]
        for service in reversed(services):
            await wait_for_servers(self.machine, ["systemctl", "stop", service], data, what=f"the stop of {service}")

    async def tell_pacemaker(self, kept: KeptInstance, command: list[str]) -> None:
        """Repeat the command until the node's Pacemaker takes it; a Pacemaker that has exited is started again."""

        async def try_once() -> bool:
            try:
                if not await self.is_active("pacemaker"):
                    await self.start_cluster()
                await self.machine.run(command)
            except (CommandFailed, DeadlineExceeded):
                return False
            return True

        what = f"an answer to {command[0]} for {kept.name}"
        await wait_until(try_once, deadline_s=START_S, interval_s=0.5, what=what, hint="run 'mon' for details")

    async def carry_out(self, steps: Steps) -> None:
        """Carry out the steps, and flush the password file and the marks in and beside the data directories."""
        await super().carry_out(steps)
        paths = [path for kept in self.instances for path in (kept.paths.pgpass, kept.paths.data)]
        await self.machine.run(flush_command(*paths, *map(parent_of, paths)), user="postgres")
