"""Plans and takes the steps of ``tuchanka leave``. A repeated call continues an interrupted call.

The stacks stop in maintenance mode, so each primary restarts only once. The state is deleted last.
"""

import os
import shutil
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from tuchanka.base.certificates import share_certificate
from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError, TuchankaError
from tuchanka.base.sections import read_sections, side_by_side
from tuchanka.base.waiting import together
from tuchanka.cluster.archive.backup import push_all
from tuchanka.cluster.contract.single_server import handover_of
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.authorities import read_all_authorities
from tuchanka.cluster.deployment.leaving import refuse_while_leaving
from tuchanka.cluster.deployment.majority import version_in
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.record import RECORD
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.deployment.shared_state import STATE, WITNESSED
from tuchanka.cluster.deployment.state_copy import read_version
from tuchanka.cluster.state_store.journal import LeaveEntry, Leaving, read_entry, write_entry
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting.copies import set_data_aside
from tuchanka.manage.apply.single_server.hand_back import stop_around_servers
from tuchanka.manage.apply.single_server.hand_over import is_primary
from tuchanka.manage.install.own_files import password_in
from tuchanka.manage.leave import removal
from tuchanka.manage.leave.plain_server import describe_plain_server, make_plain_server
from tuchanka.manage.procedure.tasks import STOPPED, Procedure, Task, carry_out
from tuchanka.node.archive.paths import SECRETS
from tuchanka.node.postgres import data_files, trial_start
from tuchanka.node.postgres.recover import is_standby
from tuchanka.services.base import LAB_CA
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology
from tuchanka.topology.variables import is_variable

OWNERSHIP = {
    "record": f"ls {RECORD}",
    "version": f"tar --extract --to-stdout --file={STATE} version",
    "witnessed": f"ls {WITNESSED}",
    "authority": f"cat {LAB_CA}",
}
SHARED, SILENT, CLEAN = "another cluster uses it", "it does not answer", "it has no files of tuchanka"


@dataclass(frozen=True, slots=True)
class Departure:
    """What ``leave`` is about to do; ``skipped`` maps each machine that keeps its files to the reason."""

    topology: Topology
    record: Leaving
    skipped: Mapping[str, str]

    @property
    def cleaned(self) -> list[str]:
        """The machines from which tuchanka is removed."""
        return [machine.name for machine in self.topology.machines if machine.name not in self.skipped]

    def list_primaries(self) -> list[tuple[Instance, str]]:
        """Return each instance that stays in service, with its node."""
        primaries = self.record.primaries.items()
        return [(self.topology.cluster_with_instance(name).instance(name), node) for name, node in primaries]

    def describe_steps(self) -> Iterator[str]:
        """Yield a line for each step."""
        clusters = ", ".join(cluster.name for cluster in self.topology.clusters)
        yield f"{clusters}: end the failover, VIPs, proxies, backups and monitoring"
        for instance, node in self.list_primaries():
            yield f"{node}: restart {instance.name} as {describe_plain_server(self.topology, instance).unit}"
            yield f"{node}: drop the cluster's roles and slots, and the database {instance.paths.heartbeat}"
            yield f"stop the standbys, and rename their data to {instance.paths.data}{data_files.KEPT}TIME"
        if not self.record.primaries:
            yield "stop PostgreSQL everywhere; each data directory stays in its place"
        yield f"{', '.join(self.cleaned)}: remove tuchanka's units, files and secrets"
        yield from (f"{name}: skip it, because {reason}" for name, reason in self.skipped.items())


def is_used_by_others(facts: Mapping[str, str], deployment: str, own_authority: str) -> bool:
    """Say whether another deployment uses a machine; ``facts`` is the output of the ``OWNERSHIP`` commands there."""
    witnessed = (name.partition(".")[0] for name in facts["witnessed"].split())
    if {version_in(facts["version"]).deployment, *witnessed} - {"", deployment}:
        return True
    return bool(facts["authority"].strip()) and not share_certificate(facts["authority"], own_authority)


async def plan_departure(servers: Servers, *, keeps_servers: bool) -> Departure:
    """Check and plan ``tuchanka leave``; with ``keeps_servers`` the primaries stay in service. Changes nothing.

    Raises:
        DeploymentError: it can't.
        MachineError, DeadlineExceeded: a node or the witness doesn't answer.
    """
    topology, record = servers.topology, read_entry(servers.path, LeaveEntry()).leaving
    if not servers.is_deployed:
        what = "tuchanka has no deployment on these servers"
        raise DeploymentError(what, where=topology.source, hint="check the option --topology", code="not-deployed")
    if record and bool(record.primaries) != keeps_servers:
        refuse_while_leaving(servers.path, topology.name)
    names = [machine.name for machine in topology.machines]
    reasons = await together(*(_find_reason_to_skip(servers, name) for name in names))
    if record is None:
        _require_passphrase(topology)
        _refuse_unfinished_change(servers)
        primaries = dict[str, str]()
        for cluster in topology.clusters if keeps_servers else ():
            primaries |= await _find_primaries(servers, cluster)
            await together(
                *(_check_start(servers, instance, primaries[instance.name]) for instance in cluster.instances)
            )
        # No later deployment's change has this number, so none takes these copies for its own.
        record = Leaving(primaries, int(f"{datetime.now(UTC):%Y%m%d%H%M%S}"))
    return Departure(topology, record, {name: reason for name, reason in zip(names, reasons, strict=True) if reason})


async def _find_reason_to_skip(servers: Servers, name: str) -> str:
    """Return why ``tuchanka leave`` skips a machine's uninstallation, or ""; raise for a silent node or witness."""
    topology, machine = servers.topology, servers.machine(name)
    is_witness = topology.machine(name) == topology.witness
    try:
        shown = await machine.run(["sh"], stdin=side_by_side(OWNERSHIP).encode())
    except (MachineError, DeadlineExceeded) as error:
        if is_witness or topology.is_node(name):
            error.hint = "it could start the cluster again, so make it reachable, or replace it with 'tuchanka apply'"
            raise
        return SILENT
    if topology.is_node(name):  # the lock has checked whose it is
        return ""
    facts = dict.fromkeys(OWNERSHIP, "") | read_sections(shown.stdout)
    own_authority = read_all_authorities(servers.folder, topology)
    if is_used_by_others(facts, read_version(servers.folder).deployment, own_authority):
        return SHARED
    own_clusters = {cluster.name for cluster in topology.clusters}
    for cluster in topology.clusters if is_witness else ():
        if await handover_of(cluster).list_witnessed(machine) - own_clusters:
            return SHARED
    return "" if facts["record"] or is_witness else CLEAN


def _require_passphrase(topology: Topology) -> None:
    """Raise ``DeploymentError`` or ``InputError`` unless this computer has each backup repository's passphrase."""
    for repository, place in topology.archive.repositories.items() if topology.archive else ():
        if place.passphrase_file and is_variable(place.passphrase_file):
            password_in(Path(place.passphrase_file))
        elif place.passphrase_file and not os.access(place.passphrase_file, os.R_OK):
            what = "can't be read, and the nodes are about to lose the archive's passphrase"
            hint = f"save the value of repo1-cipher-pass from a node's {repository.locate(SECRETS)} in that file"
            raise DeploymentError(what, where=place.passphrase_file, hint=hint, code="file-unreadable")


def _list_members(topology: Topology) -> set[str]:
    instances = (f"the instance {instance.name}" for cluster in topology.clusters for instance in cluster.instances)
    return {*(f"the machine {machine.name}" for machine in topology.machines), *instances}


def _refuse_unfinished_change(servers: Servers) -> None:
    """Raise ``DeploymentError`` if an interrupted ``apply`` was adding a machine or an instance."""
    for begun in changes.read_unfinished_topologies(servers):
        if added := _list_members(begun) - _list_members(servers.topology):
            what, hint = f"an unfinished change adds {min(added)}", "complete or undo it with 'tuchanka apply'"
            raise DeploymentError(what, where=servers.topology.name, hint=hint, code="obstacle")


async def _find_primaries(servers: Servers, cluster: Cluster) -> dict[str, str]:
    """Return instance → the node of its running primary; raise ``DeploymentError`` unless each has exactly one."""
    primaries = {}
    for instance in cluster.instances:
        nodes = [node for node in instance.nodes if await is_primary(servers, instance, node)]
        if len(nodes) != 1:
            what = f"{instance.name} has {len(nodes) or 'no'} running primaries, so the newest copy is not known"
            hint = f"run 'tuchanka restore {cluster.name}' first, or pass --no-server to start no server"
            raise DeploymentError(what, where=cluster.name, hint=hint, code="no-primary")
        primaries[instance.name] = nodes[0]
    return primaries


async def _check_start(servers: Servers, instance: Instance, node: str) -> None:
    """Raise ``DeploymentError`` if the instance's server on ``node`` would not restart with its configuration."""
    if why := await trial_start.refusal(servers.machine(node), instance.paths):
        what = f"{instance.name} would not start again: {why}"
        raise DeploymentError(what, where=node, hint="correct the configuration", code="configuration-rejected")


async def depart(servers: Servers, planned: Departure, progress: Progress) -> None:
    """Carry out ``tuchanka leave``: stop the stacks, remove tuchanka from the machines, and delete its state.

    Raises:
        TuchankaError: a step has failed; no data is lost, and the next call goes on.
    """
    topology = servers.topology
    await carry_out(servers, describe_departure(servers, planned, progress), progress)
    with progress.step("forget", topology.name):
        if topology.witness and topology.witness.name in planned.skipped:
            file = f"{WITNESSED}/{read_version(servers.folder).deployment}"
            await servers.machine(topology.witness.name).run(["rm", "-f", file])
        for name in sorted(planned.cleaned, key=topology.is_node):
            await removal.remove_state(servers.machine(name))
        shutil.rmtree(servers.path)
        servers.path.mkdir()  # the lock removes it


def describe_departure(servers: Servers, planned: Departure, progress: Progress) -> Procedure:
    """Return the resumable tasks of ``tuchanka leave``: stop the stacks, restart the primaries plainly, uninstall.

    The deletion of the deployment's state is not among them, because that state records their progress.
    """
    topology, record = servers.topology, planned.record

    async def stop() -> None:
        entry = read_entry(servers.path, LeaveEntry())
        if entry.leaving is None:
            for instance, node in planned.list_primaries():
                await _archive_last_wal(servers, instance, node, progress)
            await together(*(_stop_stack(servers, cluster, record, progress) for cluster in topology.clusters))
            write_entry(servers.path, replace(entry, leaving=record))

    async def restart() -> None:
        for instance, node in planned.list_primaries():
            with progress.step("restart", instance.name):
                await make_plain_server(topology, servers.machine(node), instance)

    async def remove() -> None:
        await together(*(_clean_machine(servers, record, name, progress) for name in planned.cleaned))

    tasks = [Task(act.__name__, act, (STOPPED,), has_control=True) for act in (stop, restart, remove)]
    resume = ("leave",) if record.primaries else ("leave", "--no-server")
    return Procedure(LeaveEntry(), tuple(cluster.name for cluster in topology.clusters), resume, tasks, None)


async def _archive_last_wal(servers: Servers, instance: Instance, node: str, progress: Progress) -> None:
    """Archive the remaining WAL of an archived instance's primary on ``node``; a failure is only shown as a note."""
    if servers.topology.archive and instance.archive:
        with progress.step("archive", instance.name) as note:
            try:
                await push_all(servers.machine(node), node, instance.name, instance.port)
            except TuchankaError as error:
                note(f"the archive will lack the latest WAL: {error.what}")


async def _stop_stack(servers: Servers, cluster: Cluster, record: Leaving, progress: Progress) -> None:
    """Stop the cluster software; PostgreSQL keeps running if ``record`` names primaries that stay in service."""
    stack = stack_of(cluster)
    with progress.step("stop", cluster.name) as note:
        if not record.primaries:
            await stack.stop(servers, cluster, servers.nodes(cluster))
            return

        async def require_same_primaries() -> None:
            if not (await _find_primaries(servers, cluster)).items() <= record.primaries.items():
                what = "a primary has moved since the steps were shown"
                raise DeploymentError(what, where=cluster.name, hint="repeat the command", code="primary-moved")

        await stop_around_servers(servers, cluster, require_same_primaries, note)


async def _clean_machine(servers: Servers, record: Leaving, name: str, progress: Progress) -> None:
    """Uninstall tuchanka from a machine, and rename its standbys' data if their primary stays in service."""
    topology, machine = servers.topology, servers.machine(name)
    with progress.step("remove", name):
        # A machine without the record has its packages' files back already.
        if not (await machine.run(["test", "-e", RECORD], check=False)).status:
            await removal.remove_installation(topology, machine)
        for instance in removal.list_copies(topology, name):
            if record.primaries.get(instance.name, name) == name:
                continue
            if name in instance.nodes or await is_standby(machine, instance.paths):
                await set_data_aside(machine, instance.paths, record.number)
