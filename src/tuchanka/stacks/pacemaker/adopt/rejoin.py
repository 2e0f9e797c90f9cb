"""The restore of a node of an adopted cluster, with the cluster's own agent and replication account."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

from tuchanka.base.errors import DeploymentError, RestoreRefused
from tuchanka.cluster.contract.restore import PlannedStep
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.unknowns import find_node_unknowns
from tuchanka.machines.base import make_ready
from tuchanka.node.postgres.copy_checks import remove_future_prepared
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.restore.copy_facts import inspect_copy
from tuchanka.node.restore.facts import Capabilities, Seen
from tuchanka.node.restore.node_state import KeptInstance
from tuchanka.node.restore.plan import RestoreStep, make_plan
from tuchanka.node.restore.restorer import Steps
from tuchanka.stacks.pacemaker.adopt.tools import Tools, has_lock_file
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.operate import control
from tuchanka.stacks.pacemaker.restore.repair import RemoteRestorer, extract_node

COPY_ANEW = Path(__file__).with_name("copy_anew.sh").read_text(encoding="utf-8")
REFUSED = 3
"""The exit status with which that script gives a reason and a hint."""


class AdoptedRestorer(RemoteRestorer):
    """Deletes no data: a copy that cannot follow the primary is renamed, and replaced with a base backup."""

    capabilities = Capabilities(can_rewind=False, owns_instances=False)

    @staticmethod
    def publish(step: RestoreStep) -> PlannedStep:
        """Use the names that the actions have in the JSON output for an adopted cluster."""
        action = {"clean-up": "rejoin", "start-cluster": "start"}.get(step.action, step.action)
        return PlannedStep(action, step.instance, step.text, step.why)

    async def plan(self) -> Steps:
        """Plan without tuchanka's replication account. The cluster's own archive may have any WAL that is missing."""
        await make_ready(self.machine)
        state, copies = (await control.find_contact(self.deployment, self.cluster)).state, []
        for what, hint in self._find_refusals(state):
            raise RestoreRefused(what, where=self.node, hint=hint)
        for kept in self._find_broken(state):
            primary, server = str(state.instance(kept.name).primary), state.instance(kept.name).copy(self.node)
            copy = await inspect_copy(self.machine, kept.paths)
            source = replace(await self.inspect_primary(kept, primary, copy), segments=None)
            copies.append(
                Seen(kept.name, self.node, copy, primary, source, other_log=bool(server and server.diverged))
            )
        node = extract_node(state, self.node)
        node = replace(node, failed=[kept.name for kept in self.instances if kept.name in node.failed])
        return make_plan(copies, node, force=self.force, capabilities=self.capabilities)

    def _find_broken(self, state: PacemakerState) -> list[KeptInstance]:
        node = extract_node(state, self.node)
        return [
            kept for kept in self.instances if kept.name not in node.primaries and not node.servers[kept.name].streams
        ]

    def _find_refusals(self, state: PacemakerState) -> Iterator[tuple[str, str]]:
        for unknown in find_node_unknowns(state, self.node):
            yield unknown, "repeat the command when the nodes answer"
        if state.maintenance:
            yield "the cluster is in maintenance", f"run 'tuchanka maintenance off {state.name}'"
        if state.node(self.node).unclean:
            yield "the node waits to be fenced", "wait for the fencing"
        for seen in (state.instance(kept.name) for kept in self.instances):
            primary, copy = seen.writable_primary, seen.copy(self.node)
            if primary is None:
                hint = "tuchanka doesn't choose an adopted cluster's primary; start it manually"
                yield f"{seen.name} has no primary", hint
            if copy and copy.writes_outside:
                yield f"{seen.name} takes writes outside the cluster", "stop that server"

    async def run(self, steps: Steps, progress: Progress) -> None:
        """Carry out the steps, and wait for no other node."""
        self.progress = progress
        await self.carry_out(steps)

    async def start_cluster(self) -> None:
        """Start the stack's units, and leave no file of tuchanka's."""
        await control.join_units(self.machine, *self.settings.services)

    async def clean_up(self, kept: KeptInstance) -> None:
        """Remove the agent's lock file, the ban and the failures."""
        contact = await control.find_contact(self.deployment, self.cluster)
        instance = self.cluster.instance(kept.name)
        tools = Tools(contact.machine, self.cluster)
        if has_lock_file(instance) and kept in self._find_broken(contact.state):
            directory = await tools.read_parameter(instance, "tmpdir", "/var/lib/pgsql/tmp")
            await self.machine.run(["rm", "-f", f"{directory}/PGSQL.lock"], user="postgres")
        await tools.lift_ban(instance, self.node)
        if contact.state.node(self.node).online:
            await tools.forget_failures(instance, self.node)

    async def change_data(self, kept: KeptInstance, step: RestoreStep, note: Note) -> None:
        """Take the base backup. A ban keeps Pacemaker off the data, also after a reboot or an interruption."""
        instance, paths, node, source = self.cluster.instance(step.instance), kept.paths, self.node, ""
        tools = Tools(self.deployment.machine(await self.locate_primary(kept)), self.cluster)

        def find_running(state: PacemakerState) -> str:
            copy = state.instance(kept.name).copy(node)
            return f"{kept.name} runs on {node}" if copy and copy.role != "stopped" else ""

        if has_lock_file(instance):  # that agent writes primary_conninfo only when it starts the server
            user = await tools.read_parameter(instance, "repuser", "postgres")
            source = f"host={await tools.read_parameter(instance, 'master_ip')} port={kept.port} user={user}"
        await tools.ban(instance, node)
        await control.wait_for(
            self.deployment, self.cluster, find_running, f"the stop of {kept.name} on {node}", note
        )
        note(step.summary)
        argv = ["sh", "-c", COPY_ANEW, "copy", paths.programs, paths.data, paths.config, source]
        done = await run_long(self.machine, argv, what="the base backup", user="postgres", check=False)
        if done.status:
            what, _, hint = " ".join(done.stderr.split()).rpartition("; ")
            if done.status != REFUSED:
                what, hint = f"the base backup failed: {' '.join(done.stderr.split())}", "correct that, and repeat"
            raise DeploymentError(f"{what} ({kept.name} stays banned from the node)", where=node, hint=hint)
        await remove_future_prepared(self.machine, paths)
        if old := done.stdout.strip():
            note(f"the old data is in {old}; delete it when you no longer need it")

    async def wait_for_standbys(self, names: Iterable[str]) -> list[str]:
        """Wait for all standbys, or raise ``DeadlineExceeded``: only ``--force`` leads to another method."""

        def find_missing(state: PacemakerState) -> str:
            if not state.node(self.node).online:
                return f"{self.node} is not online"
            if not state.node(self.node).standby and (broken := self._find_broken(state)):
                return f"{broken[0].name} on {self.node} is not streaming; --force takes a base backup"
            return ""

        with self.show("streaming") as note:
            await control.wait_for(self.deployment, self.cluster, find_missing, f"the return of {self.node}", note)
        return []
