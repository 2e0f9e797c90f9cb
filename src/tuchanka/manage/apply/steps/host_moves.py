"""The steps that move the witness's vote and the archive to other machines."""

from dataclasses import dataclass
from typing import override

from tuchanka.base.errors import TuchankaError
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.waiting import together
from tuchanka.cluster.archive import mirror
from tuchanka.cluster.archive.backup import make_backup, push_all
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import find_primary_node, stacks_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.secrets import forget_certificates
from tuchanka.machines.providers.machine import Executor
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting import machines
from tuchanka.manage.apply.acting.files import write_files
from tuchanka.manage.apply.planning.archive_place import HOLDER, find_holder
from tuchanka.manage.apply.planning.host_moves import locate_repository
from tuchanka.manage.apply.steps.base import ClusterStep, Context, FileStep, MachineStep
from tuchanka.manage.install.machines import all_secrets
from tuchanka.manage.install.supplies import carry_hosting_packages
from tuchanka.manage.operations import up
from tuchanka.node.archive.contents import must_answer
from tuchanka.node.postgres.psql import psql
from tuchanka.services.archive import repository
from tuchanka.services.archive.service import archive_of

FIRST_PUSH_S = 240.0
"""A push that has begun before the move tries the old host for a minute, and then the archiver may pause."""
LAST_PASS_BYTES = 256 << 20
"""After a pass with less than this, the rest is copied while the WAL waits on the primaries."""


class CertifyNewAddress(MachineStep):
    """Replaces the certificates of a witness or a machine for services whose address has changed."""

    summary = "get certificates for its new address"

    @override
    async def take(self, context: Context) -> None:
        deployment = context.deployment
        with context.progress.step("certificate", self.machine):
            forget_certificates(deployment.folder, [self.machine])
            await _write_secrets(deployment, self.machine)
            if repository.is_repository_host(deployment.topology, self.machine):
                await deployment.machine(self.machine).run(repository.RESTART.split())


@dataclass(frozen=True)
class MoveWitnessVote(FileStep, ClusterStep):
    """Makes the topology's witness a voter of the cluster, in place of the former witness."""

    summary = "give the vote to the new witness; meanwhile there is no failover"

    @override
    async def take(self, context: Context) -> None:
        """Give the cluster's tie-breaking vote to the new witness, and wait until the cluster is healthy.

        A witness that was already a machine of the deployment first gets its packages, secrets and files.
        """
        deployment, topology = context.deployment, context.deployment.topology
        cluster = topology.cluster(self.cluster)
        assert topology.witness  # noqa: S101 - the step is planned only with a witness
        witness = deployment.machine(topology.witness.name)

        async def write_voters() -> None:
            await together(*(write_files(node, topology, self.paths) for node in deployment.nodes(cluster)))

        with context.progress.step("vote", witness.name):
            if context.transition.applied.topology.has_machine(witness.name):  # so this change has not installed it
                await machines.add_packages(topology, witness)
                await _write_secrets(deployment, witness.name)
                paths = {path for stack in stacks_of(topology) for path in stack.render_files(topology, witness.name)}
                await write_files(witness, topology, paths)
                await witness.run(["systemctl", "daemon-reload"])
            await configuration_of(cluster).move_vote(deployment, cluster, witness, write_voters)
        await up.wait_healthy(deployment, cluster, context.progress)


class DismissWitness(MachineStep):
    """Removes the clusters' state from a former witness, if it is reachable."""

    summary = "stop being the witness"

    @override
    async def take(self, context: Context) -> None:
        former = next(
            deployment
            for deployment in context.transition.earlier.values()
            if deployment.topology.witness and deployment.topology.witness.name == self.machine
        )
        if not former.made(self.machine):
            return
        with context.progress.step("dismiss", self.machine) as note:
            if not await machines.is_reachable(former, self.machine):
                note("unreachable, so left unchanged")
                return
            for cluster in former.topology.clusters:
                if cluster.witness:
                    await configuration_of(cluster).dismiss_witness(former, former.machine(self.machine))


class CopyArchive(MachineStep):
    """Copies the archive to its new repository host. The old host stops serving only for the last pass."""

    summary = "copy the archive from its old place, where the files are kept"

    @override
    async def take(self, context: Context) -> None:
        """Copy the archive in passes while the old host serves; then stop that, copy the rest and verify it."""
        deployment, topology = context.deployment, context.deployment.topology
        holder = find_holder(deployment, context.transition.topologies)
        if locate_repository(holder.topology) == locate_repository(topology):
            return
        source, target = _open_repository(holder), _open_repository(deployment)
        host = deployment.machine(self.machine)
        with context.progress.step("copy", self.machine) as note:
            await machines.add_packages(topology, host)
            await carry_hosting_packages(deployment, host)
            await host.run(["sh"], stdin=repository.RepositoryService().prepare(topology, self.machine).encode())
            if not changes.read_note(deployment.path, "archive", _name_copy_note(deployment)):
                await mirror.keep_other_files(target, await source.list_files())
                changes.record_note(deployment.path, "archive", _name_copy_note(deployment), changes.BEGUN)
            previous_bytes, copied_bytes = float("inf"), await mirror.copy_changes(source, target, note)
            changes.record_note(deployment.path, "archive", _name_copy_note(deployment), changes.MADE)
            while LAST_PASS_BYTES < copied_bytes < previous_bytes:
                previous_bytes, copied_bytes = copied_bytes, await mirror.copy_changes(source, target, note)
        with context.progress.step("last pass", self.machine) as note:
            await source.machine.run(["systemctl", "disable", "--quiet", "--now", repository.UNIT])
            await source.machine.run(["sync", "--file-system", "/etc"])
            try:
                await mirror.copy_changes(source, target, note)
                await mirror.verify_copy(source, target)
            except TuchankaError:
                await source.machine.run(["systemctl", "enable", "--quiet", "--now", repository.UNIT])
                raise
            _record_archive_moved(deployment)


class AbandonArchive(MachineStep):
    """Makes a machine the repository host although the old host's archive can't be read."""

    summary = "take over the archive without copying any backup"

    @override
    async def take(self, context: Context) -> None:
        deployment = context.deployment
        with context.progress.step("archive", self.machine):
            # pgBackRest can neither use nor begin an archive that has only some of its files.
            if changes.read_note(deployment.path, "archive", _name_copy_note(deployment)) == changes.BEGUN:
                await mirror.set_aside(_open_repository(deployment))
            _record_archive_moved(deployment)


@dataclass(frozen=True)
class ResumeArchiving(ClusterStep):
    """Has an ``instance`` archive its waiting WAL on the new repository host."""

    instance: str
    summary = "archive the WAL of {step.instance}, and take a backup if there is none"

    @override
    async def take(self, context: Context) -> None:
        deployment, cluster = context.deployment, context.deployment.topology.cluster(self.cluster)
        instance, host = cluster.instance(self.instance), _open_repository(deployment).machine
        with context.progress.step("archive", instance.name) as note:
            await host.run(["systemctl", "enable", "--quiet", "--now", repository.UNIT])
            # The keepers must look for gaps again, and the archiver need not wait after its failures.
            stale = [f"{PG_SOCKETS}/{instance.name}.{name}" for name in ("archive-whole", "push-failed")]
            await together(*(deployment.machine(name).run(["rm", "-f", *stale]) for name in instance.nodes))
            primary = deployment.machine(await find_primary_node(deployment, cluster, instance))
            await psql(primary, instance.port, "select pg_reload_conf()")
            if not (await must_answer(primary, primary.name, instance.name)).backups:
                note("the first backup")
                await make_backup(
                    primary, primary.name, instance.name, "full", instance.postgresql, instance.port, note
                )
            await push_all(primary, primary.name, instance.name, instance.port, FIRST_PUSH_S)


async def _write_secrets(deployment: Deployment, machine: str) -> None:
    secrets = all_secrets(deployment, machine)
    await write_files(deployment.machine(machine), deployment.topology, secrets, secrets)


def _open_repository(deployment: Deployment) -> mirror.Folder:
    """Return the archive's directory on the deployment's repository host."""
    archive = archive_of(deployment.topology)
    machine = deployment.machine(archive.host or "")
    assert isinstance(machine, Executor)  # noqa: S101 - servers and a lab's machines are
    return mirror.Folder(machine, archive.path)


def _name_copy_note(deployment: Deployment) -> str:
    """Return the key under which ``apply`` records its progress in copying the archive to the new location."""
    return locate_repository(deployment.topology).replace("/", ":")


def _record_archive_moved(deployment: Deployment) -> None:
    """Record that the new place has the archive. Nodes may now write there, so no ``apply`` may copy over it."""
    changes.record_note(deployment.path, "archive", HOLDER, locate_repository(deployment.topology))
    changes.record_note(deployment.path, "archive", _name_copy_note(deployment), "")
