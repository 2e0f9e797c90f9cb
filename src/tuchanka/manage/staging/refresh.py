"""Makes, refreshes and removes a staging copy. The deployment is not locked, because a refresh may take hours."""

from dataclasses import dataclass, replace
from functools import partial

from tuchanka.base.errors import DeploymentError, TuchankaError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import apart as gather_apart
from tuchanka.cluster.archive.targets import check_backups, find_point
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.deployment.shared_state import server_of
from tuchanka.machines.base import Node
from tuchanka.machines.servers import Server
from tuchanka.manage.install.borrowed_files import borrow_missing
from tuchanka.manage.leave.plain_server import render_role_removal
from tuchanka.manage.staging import host as hosts
from tuchanka.manage.staging import layout, masking
from tuchanka.manage.staging.archive_access import Access, check_access, choose_access, lend_archive
from tuchanka.manage.staging.layout import GENERATIONS, StagingCopy
from tuchanka.manage.staging.logins import replace_passwords
from tuchanka.manage.staging.selection import drop_other_databases, require_databases, select_databases
from tuchanka.node.archive import apart
from tuchanka.node.archive.attempts import try_backups
from tuchanka.node.archive.contents import info
from tuchanka.node.archive.isolated import IsolatedCopy, find_free_port, select_known_settings
from tuchanka.node.archive.paths import Repository
from tuchanka.node.archive.pgbackrest import Unavailable
from tuchanka.node.archive.repositories import get_repository, use_repository
from tuchanka.node.archive.resolve import Scope
from tuchanka.node.archive.restore import Recovered
from tuchanka.node.archive.target import RecoveryPoint, Target
from tuchanka.node.postgres import pg_ctl, storage
from tuchanka.node.postgres.long_work import psql_long, run_long
from tuchanka.node.postgres.work_unit import Command, Work, run_work
from tuchanka.postgres.single_server import read_as_postgres


@dataclass(frozen=True, slots=True)
class Refresh:
    """A planned refresh. ``node`` has read the archive, and ``serving`` is the existing copy's generation, if any.

    The ``point`` is ``None`` in a dry run whose target has not been archived yet.
    """

    copy: StagingCopy
    access: Access
    node: str
    point: RecoveryPoint | None
    serving: str
    has_space_for_both: bool


async def plan_refresh(
    deployment: Deployment, copy: StagingCopy, target: Target, access: Access, progress: Progress, *, dry_run: bool
) -> Refresh:
    """Lock a staging copy, check its host and the archive, and return the plan for recovering it to ``target``.

    The host is not changed. A ``dry_run`` does not test the S3 key, and may leave the recovery point unresolved.
    """
    host, instance = server_of(deployment.topology, copy.host), copy.instance
    with progress.step("check", copy.host):
        await hosts.lock_copy(host, copy)
        facts = await hosts.read_facts(host, copy)
        serving = layout.find_serving_generation(copy, facts)
        copy = replace(copy, databases=copy.databases or await hosts.read_databases(host, copy))
        node = await _find_node(deployment, copy)
        await hosts.check_host(node, copy, facts)
        access = await choose_access(deployment, node, instance, access)
        scope = Scope((access.repository,))
        backup_bytes = await check_backups(deployment, instance, node.name, target, scope)
        await check_access(deployment, node, instance.name, access, dry_run=dry_run)
        free, used = await hosts.measure_space(host, copy, serving)
    point = await find_point(deployment, instance, node.name, target, progress, dry_run=dry_run, scope=scope)
    copy = replace(copy, version=point.version if point else 0)
    if point:
        client = use_repository(node, access.repository)
        needed = (await select_databases(client, instance.name, point.backup, copy.databases)).size
    else:  # the size of the chosen databases depends on the backup
        needed = 0 if copy.databases else backup_bytes
    return Refresh(copy, access, node.name, point, serving, layout.has_space_for_both(copy, needed, free, used))


async def _find_node(deployment: Deployment, copy: StagingCopy) -> Node:
    """Return the first reachable node of the copied instance, or raise the first node's error."""

    async def reach(name: str) -> Node:
        await deployment.machine(name).run(["true"])
        return deployment.machine(name)

    nodes, failed = await gather_apart(*map(reach, copy.instance.nodes))
    if not nodes:
        raise failed[0]
    return nodes[0]


async def refresh_copy(deployment: Deployment, planned: Refresh, script: str | None, progress: Progress) -> Recovered:
    """Recover a new staging copy from the archive, and put it in place of the existing copy.

    ``script`` is the text that replaces the host's script. No unit names the new copy before that has succeeded, so
    neither an interruption nor a reboot opens it.

    Raises:
        TuchankaError: a step has failed; the existing copy still serves, if there was space for both.
    """
    copy, host = planned.copy, server_of(deployment.topology, planned.copy.host)
    new, old = reversed(GENERATIONS) if planned.serving == GENERATIONS[0] else GENERATIONS
    await borrow_missing(deployment)  # the archive's passphrase and CA
    with progress.step("install", copy.host):
        await hosts.prepare_host(deployment, host, copy)
        await hosts.store_choices(host, copy, script)
        await hosts.delete_generation(host, copy, new)
    with progress.step("recover", copy.host) as note:
        async with lend_archive(deployment, deployment.machine(planned.node), host, copy, planned.access) as conf:
            reader = use_repository(host, replace(planned.access.repository, config=conf))
            await _require_backups(reader, planned)
            if not planned.has_space_for_both:
                await hosts.remove_unit(host, copy)
            if not (planned.serving and planned.has_space_for_both):
                await hosts.delete_generation(host, copy, old)
            try:
                assert planned.point is not None  # noqa: S101 - only a dry run leaves a target unresolved
                attempt = partial(_recover, deployment, host, get_repository(reader), planned, new, note)
                node = deployment.machine(planned.node)
                recovered = await try_backups(node, copy.instance.paths, planned.point, attempt, note)
            except TuchankaError:
                await hosts.lock_copy(host, copy)
                await hosts.delete_generation(host, copy, new)  # it may have filled the old copy's disk
                raise
    with progress.step("switch", copy.host):
        await hosts.lock_copy(host, copy)
        await hosts.switch_to(host, copy, new)
        await hosts.delete_generation(host, copy, old)
    return recovered


async def _require_backups(reader: Runner, planned: Refresh) -> None:
    """Raise ``DeploymentError`` unless pgBackRest on the staging host ``reader`` can list the instance's backups."""
    try:
        why = "" if (await info(reader, planned.copy.instance.name)).exists else "it finds no backup"
    except Unavailable as error:
        why = str(error)
    if why:
        hint = f"let it reach port {planned.access.port} of the archive's host, with the same version of pgBackRest"
        if planned.access.key_file:
            hint = "check the key, and the route to the S3 endpoint"
        raise DeploymentError(
            f"can't read the archive: {why}", where=reader.name, hint=hint, code="archive-unreadable"
        )


async def _recover(
    deployment: Deployment,
    host: Server,
    lent: Repository,
    planned: Refresh,
    generation: str,
    note: Note,
    point: RecoveryPoint,
) -> Recovered:
    """Recover a staging copy's data directory ``generation`` to ``point``, cut it off from production, stop it."""
    copy = planned.copy
    instance, paths = copy.instance, copy.locate(generation)
    client = use_repository(deployment.machine(planned.node), planned.access.repository)
    selection = await select_databases(client, instance.name, point.backup, copy.databases)
    lent_point = replace(point, repositories=(lent,), backup=replace(point.backup, size=selection.size))
    isolated = IsolatedCopy(host, instance.paths, paths, lent_point, note)
    await hosts.delete_generation(host, copy, generation)
    await isolated.restore(*selection.options)
    auto_conf, altered = f"{paths.data}/postgresql.auto.conf", await read_as_postgres(host, apart.altered(paths))
    await storage.remove(host, apart.altered(paths))  # it may have secrets
    rendered = machine_files(deployment.topology, planned.node)[f"{instance.paths.config}/postgresql.conf"]
    production = f"{rendered.content}\n{altered}"
    if paths.version != instance.postgresql:
        production = await select_known_settings(host, paths.programs, production)
    port = await find_free_port(host, copy.port)
    texts = {
        auto_conf: layout.select_recovery_settings(altered),
        f"{paths.config}/postgresql.conf": layout.render_conf(copy, paths, production, port, serves=False),
        f"{paths.config}/pg_hba.conf": layout.CLOSED_HBA,
        f"{paths.config}/pg_ident.conf": "",
    }
    await hosts.write_private(host, texts)

    async def check_databases(recovered: Recovered) -> Recovered:
        await require_databases(host, port, copy.databases, selection)
        return recovered

    recovered = await isolated.replay(port, check_databases)
    await _sanitize(deployment, host, copy, paths, port, note)
    texts = {
        auto_conf: "",
        f"{paths.config}/postgresql.conf": layout.render_conf(copy, paths, production, copy.port, serves=True),
        f"{paths.config}/pg_hba.conf": layout.render_hba(copy, deployment.topology),
    }
    await hosts.write_private(host, texts)
    await run_long(host, ["sync", "--file-system", paths.data], what="sync")
    return recovered


async def _sanitize(
    deployment: Deployment, host: Server, copy: StagingCopy, paths: InstancePaths, port: int, note: Note
) -> None:
    """Remove what clients must not get from the recovered and stopped server at ``paths``, and run the script.

    The server runs on ``port`` meanwhile, where only postgres can log in, and is stopped again.
    """
    # A prepared transaction would block DROP DATABASE and the script, and could commit unmasked rows later. SQL can't
    # roll it back in a database that was not restored; without its file, it counts as aborted.
    abort_prepared = Command(["find", f"{paths.data}/pg_twophase", "-type", "f", "-delete"])
    start = Command(apart.replay(paths, ()), user=None)
    await run_work(host, Work("replay", paths, (abort_prepared, start), ("closed",), server=paths.data), note)
    if copy.databases:
        await drop_other_databases(host, port, copy.databases)
    statements = apart.CUT_OFF + render_role_removal(deployment.topology, copy.instance)
    await psql_long(host, port, statements, what="the removal of the cluster's roles")
    await replace_passwords(host, port, await hosts.ensure_passwords(host, copy))
    note(f"running {copy.script}")
    await masking.run_script(host, port, copy.script, next(iter(copy.databases), "postgres"))
    if copy.databases:
        note("rewriting the tables")
        await masking.rewrite_databases(host, port, paths.data)
    await pg_ctl.stop(host, paths)
    await masking.erase_logs(host, paths.data)
    if copy.databases:
        await masking.erase_wal(host, paths)


async def has_copy(deployment: Deployment, copy: StagingCopy) -> bool:
    """Lock a staging copy, and say whether it exists; raise ``DeploymentError`` if its directory has other files."""
    host = server_of(deployment.topology, copy.host)
    await hosts.lock_copy(host, copy)
    facts = await hosts.read_facts(host, copy)
    return bool(layout.find_serving_generation(copy, facts) or facts["marker"])


async def remove_copy(deployment: Deployment, copy: StagingCopy, progress: Progress) -> None:
    """Delete a staging copy's unit, data and secrets; keep its certificate, settings, script and choices."""
    host = server_of(deployment.topology, copy.host)
    with progress.step("remove", copy.host):
        await hosts.remove_unit(host, copy)
        for generation in GENERATIONS:
            await hosts.delete_generation(host, copy, generation)
        await host.run(["rm", "-rf", copy.secrets])
