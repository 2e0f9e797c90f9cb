"""Reboots a lab's machine or a server, and says whether the clusters can do without the witness meanwhile."""

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.waiting import wait_until
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment, needed_by
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.health import list_problems
from tuchanka.machines.base import Node, Power, make_ready
from tuchanka.machines.systems import system_of
from tuchanka.manage.operations import up
from tuchanka.topology.types import Cluster

BOOT_ID = "/proc/sys/kernel/random/boot_id"
BOOT_MINUTES = 20
"""A server with much memory tests it for minutes."""


async def needs_reboot(deployment: Deployment, machine: Node) -> bool:
    """Say whether a package has asked for a reboot, or a newer kernel is installed than the one that runs."""
    script = system_of(deployment.topology).commands.needs_reboot
    return not (await machine.run(["sh", "-c", script, "reboot-required"], check=False)).status


async def reboot_machine(machine: Node, progress: Progress) -> None:
    """Reboot a machine that no cluster needs now, and wait until it takes commands, or raise ``DeadlineExceeded``."""
    with progress.step("reboot", machine.name) as note:
        if isinstance(machine, Power):
            await machine.shut_down()
            await make_ready(machine)
            return
        before = await _schedule_reboot(machine)
        await wait_for_boot(
            machine, before, note, then=f"run 'tuchanka unstandby {machine.name}' to bring a node back"
        )


async def reset_server(server: Node, progress: Progress) -> None:
    """Restart a server's kernel without stopping a service or flushing a file, and wait for the boot."""
    with progress.step("reset", server.name) as note:
        before = await _schedule_reboot(server, "--force", "--no-sync")
        await wait_for_boot(server, before, note, then="run 'tuchanka status'")


async def _schedule_reboot(server: Node, *options: str) -> str:
    """Schedule a reboot in 1 s, so that this command still gets its answer, and return the current boot ID."""
    boot = (await server.run(["cat", BOOT_ID])).stdout
    await server.run(
        ["systemd-run", "--quiet", "--on-active=1", "--timer-property=AccuracySec=1", "reboot", *options]
    )
    return boot


async def wait_for_boot(machine: Node, old_boot: str, note: Note, *, then: str) -> None:
    """Wait until the machine has another boot ID, and takes commands; ``then`` is the advice for a late boot."""
    why = "it is still running"

    async def has_booted() -> bool:
        nonlocal why
        try:
            return (await machine.run(["cat", BOOT_ID])).stdout != old_boot
        except (MachineError, DeadlineExceeded) as error:
            note(why := error.what)
            return False

    note("waiting for its boot")
    await wait_until(
        has_booted,
        deadline_s=60 * BOOT_MINUTES,
        interval_s=2,
        what=f"the boot of {machine.name}",
        why_not=lambda: why,
        hint=f"check the machine's console; when the machine is up, {then}",
    )
    await machine.wait_ready()


def list_dependent_clusters(deployment: Deployment, machine: str) -> tuple[Cluster, ...]:
    """Return the created clusters that depend on the machine."""
    made = (cluster for cluster in deployment.topology.clusters if deployment.made(cluster.nodes[0].name))
    return tuple(cluster for cluster in made if machine in needed_by(deployment.topology, [cluster]))


async def refuse_without_spare_vote(deployment: Deployment, witness: str) -> None:
    """Raise ``DeploymentError`` unless each cluster of the witness is healthy, and so keeps its quorum without it."""
    for cluster in list_dependent_clusters(deployment, witness):
        if problems := list_problems(await stack_of(cluster).observe(deployment, cluster), cluster):
            raise DeploymentError(
                f"{cluster.name} may need the witness's vote: {problems[0].text}",
                where=witness,
                hint="correct this problem, then repeat the command",
            )


async def wait_for_clusters(deployment: Deployment, machine: str, progress: Progress) -> None:
    """Wait until the clusters that use the machine are healthy."""
    for cluster in list_dependent_clusters(deployment, machine):
        await up.wait_healthy(deployment, cluster, progress)
