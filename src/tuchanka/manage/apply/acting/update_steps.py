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
from tuchanka.manage.apply.acting.files import activate_files, replace_in_force, reset_and_reload, write_files
from tuchanka.manage.apply.acting.machines import add_packages
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.step import Step
from tuchanka.manage.apply.planning.wanted import PROGRAMS, find_impact
from tuchanka.manage.apply.transition import Transition
from tuchanka.manage.install import machines
from tuchanka.manage.install.needs import instances_on
from tuchanka.manage.install.package import render_call
from tuchanka.manage.install.supplies import meet_requirements
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.psql import psql
from tuchanka.postgres.dependencies import check_named_extensions
from tuchanka.services import registry
from tuchanka.services.node_package import LINK
from tuchanka.services.proxy.service import PROXY_PATHS, ProxyService, render_lookup

ON_PRIMARY = "select not pg_is_in_recovery() as is_primary \\gset\n\\if :is_primary\n{}\\endif\n"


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


async def _admit_proxies(transition: Transition, step: Step, progress: Progress) -> None:
    """Give a server the proxies' roles and rules. The file comes last, so an interrupted step is planned again."""
    is_update = step.action == "update rules"
    deployment = _find_applied_deployment(transition, step.where) if is_update else transition.deployment
    instance, machine = (
        deployment.topology.cluster_of(step.where).instance(step.instance),
        deployment.machine(step.where),
    )
    with progress.step("rules", step.where):
        is_running = not (await machine.run(["sh", "-c", pg_ctl.runs(instance.paths.data)], check=False)).status
        if is_running:
            roles = ON_PRIMARY.format(render_lookup(instance, deployment.secrets().services))
            await psql(machine, instance.port, roles, programs=instance.paths.programs)
        await write_files(machine, deployment.topology, step.subjects)
        if is_running:
            await reset_and_reload(machine, instance, ())


async def _update(transition: Transition, step: Step, progress: Progress) -> None:
    deployment, name = _find_applied_deployment(transition, step.where), step.where
    topology, machine = deployment.topology, deployment.machine(name)
    with progress.step("update", name):
        await add_packages(topology, machine)
        paths = [*step.subjects]
        if any(path.startswith((LINK, *PROXY_PATHS)) for path in paths):
            paths += _list_asked_proxy_files(transition, name, but=paths)
        await replace_in_force(machine, topology, paths)
        await activate_files(machine, topology, step.subjects)
        if any(find_impact(topology, name, path).activation is None for path in step.subjects):
            configures = any(not path.startswith(PROGRAMS) for path in step.subjects)
            await _refresh_services(deployment, name, restart=configures)
        if any(path.startswith(LINK) for path in step.subjects):
            await machine.run(["sh", "-e"], stdin=render_call("remove_unused_packages").encode())
        pending.mark_done(deployment.path, name, step.subjects)


def _list_asked_proxy_files(transition: Transition, name: str, but: Collection[str]) -> list[str]:
    """Return the proxy's files that a later step changes again; this version's program cannot run on old files."""
    was = machine_files(_find_applied_deployment(transition, name).topology, name)
    now = machine_files(transition.deployment.topology, name)
    return [path for path in was if path.startswith(PROXY_PATHS) and path not in but and was[path] != now.get(path)]


async def _refresh_services(deployment: Deployment, name: str, *, restart: bool) -> None:
    """Repeat what follows the files at an installation, and have the optional services read their files."""
    machine = deployment.machine(name)
    await machine.run(["systemctl", "daemon-reload"])
    await machines.prepare(deployment.topology, machine)
    of_proxies = ProxyService().units(deployment.topology, name)  # a restart would end their sessions
    if units := [unit for unit in registry.units(deployment.topology, name) if unit not in of_proxies]:
        await machine.run(["systemctl", "restart" if restart else "start", "--no-block", *units])


STEPS: Mapping[str, Callable[[Transition, Step, Progress], Awaitable[None]]] = {
    "give secrets": _give_secrets,
    "supply": _supply,
    "migrate": _migrate,
    "update": _update,
    "update rules": _admit_proxies,
    "admit proxies": _admit_proxies,
}


async def stamp_current_machines(deployment: Deployment, plan: Plan) -> Plan:
    """Give each older machine on which nothing differs a record of this version, and return the plan after that."""
    differing = {difference.where for difference in plan.differences}
    current = [name for name, stamp in plan.stamps.items() if stamp.revision < REVISION and name not in differing]
    for name in current:
        await deployment.machine(name).put({RECORD: with_record(machine_files(deployment.topology, name))[RECORD]})
    return replace(plan, stamps={**plan.stamps, **dict.fromkeys(current, own_stamp())})
