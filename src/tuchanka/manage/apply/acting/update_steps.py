"""Takes the steps that bring machines up to this version of tuchanka; ``update_order`` decides them.

They work on the topology that was applied last, so a change of the topology finds up-to-date machines.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import replace

from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.record import RECORD, with_record
from tuchanka.cluster.deployment.revision import REVISION, own_stamp
from tuchanka.manage.apply import pending
from tuchanka.manage.apply.acting.directories import find_migrations
from tuchanka.manage.apply.acting.files import activate_files, replace_in_force, write_files
from tuchanka.manage.apply.acting.machines import add_packages
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.steps import Step
from tuchanka.manage.apply.planning.wanted import PROGRAMS, find_impact
from tuchanka.manage.apply.transition import Transition
from tuchanka.manage.install import machines
from tuchanka.manage.install.needs import instances_on
from tuchanka.manage.install.package import render_call
from tuchanka.manage.install.supplies import meet_requirements
from tuchanka.postgres.dependencies import check_named_extensions
from tuchanka.services import registry
from tuchanka.services.node_package import LINK


def _find_applied_deployment(transition: Transition, machine: str) -> Deployment:
    return transition.find_last_with(machine)[1]


async def _give_secrets(transition: Transition, step: Step, progress: Progress) -> None:
    deployment = _find_applied_deployment(transition, step.where)
    secrets = machines.all_secrets(deployment, step.where)
    if deployment.topology.is_node(step.where):
        secrets |= configuration_of(deployment.topology.cluster_of(step.where)).secret_files(deployment)
    with progress.step("secrets", step.where):
        await add_packages(deployment.topology, deployment.machine(step.where))  # for the migrations that follow
        await write_files(deployment.machine(step.where), deployment.topology, step.subjects, secrets)


async def _supply(transition: Transition, step: Step, progress: Progress) -> None:
    """Meet the requirements of the wanted topology, on which its settings may rely."""
    deployment, machine = transition.deployment, transition.deployment.machine(step.where)
    with progress.step("supply", step.where):
        await add_packages(deployment.topology, machine)
        await meet_requirements(deployment, machine)
        for instance in instances_on(deployment.topology, step.where):
            await check_named_extensions(machine, instance)


async def _migrate(transition: Transition, step: Step, progress: Progress) -> None:
    deployment = next(iter(transition.earlier.values()))
    cluster = deployment.topology.cluster(step.where)

    async def write(machine: str, paths: Collection[str]) -> None:
        await write_files(deployment.machine(machine), deployment.topology, paths)

    for migration in await find_migrations(deployment, cluster):
        if migration.title in step.subjects:
            await migration.run(deployment, write, progress)


async def _update(transition: Transition, step: Step, progress: Progress) -> None:
    deployment, name = _find_applied_deployment(transition, step.where), step.where
    topology, machine = deployment.topology, deployment.machine(name)
    with progress.step("update", name):
        await add_packages(topology, machine)
        await replace_in_force(machine, topology, step.subjects)
        await activate_files(machine, topology, step.subjects)
        if any(find_impact(topology, name, path).activation is None for path in step.subjects):
            configures = any(not path.startswith(PROGRAMS) for path in step.subjects)
            await _refresh_services(deployment, name, restart=configures)
        if any(path.startswith(LINK) for path in step.subjects):
            await machine.run(["sh", "-e"], stdin=render_call("remove_unused_packages").encode())
        pending.mark_done(deployment.path, name, step.subjects)


async def _refresh_services(deployment: Deployment, name: str, *, restart: bool) -> None:
    """Repeat what follows the files at an installation, and have the optional services read their files."""
    machine = deployment.machine(name)
    await machine.run(["systemctl", "daemon-reload"])
    await machines.prepare(deployment.topology, machine)
    if units := registry.units(deployment.topology, name):
        await machine.run(["systemctl", "restart" if restart else "start", "--no-block", *units])


STEPS: Mapping[str, Callable[[Transition, Step, Progress], Awaitable[None]]] = {
    "give secrets": _give_secrets,
    "supply": _supply,
    "migrate": _migrate,
    "update": _update,
}


async def stamp_current_machines(deployment: Deployment, plan: Plan) -> Plan:
    """Give each older machine on which nothing differs a record of this version, and return the plan after that."""
    differing = {difference.where for difference in plan.differences}
    current = [name for name, stamp in plan.stamps.items() if stamp.revision < REVISION and name not in differing]
    for name in current:
        await deployment.machine(name).put({RECORD: with_record(machine_files(deployment.topology, name))[RECORD]})
    return replace(plan, stamps={**plan.stamps, **dict.fromkeys(current, own_stamp())})
