"""Brings a deployment up, and destroys a lab."""

from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from tuchanka.api.call import Call
from tuchanka.api.checking import refuse_errors
from tuchanka.api.opening import (
    is_built_from,
    load_topology,
    locate_lab,
    lock_deployment,
    lock_lab,
    refuse_servers,
    require_root,
    select_clusters,
)
from tuchanka.api.operating import require_start_permit, run_with_consent
from tuchanka.api.running import run
from tuchanka.cluster.deployment.declarations import read_declarations
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.state_store.marker import guess_provider
from tuchanka.machines.doctor import require_host
from tuchanka.machines.providers import registry
from tuchanka.machines.providers.paths import LabPaths
from tuchanka.manage.apply.acting.replicas import update_replicas
from tuchanka.manage.databases.establishing import establish_declarations
from tuchanka.manage.databases.logins import verify_logins
from tuchanka.manage.operations import up
from tuchanka.manage.procedure.record import end_stopping_changes
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults.injection import heal_injected

Stages = Callable[[Lab, tuple[Cluster, ...], Progress], Coroutine[Any, Any, None]]


def bring_up_clusters(call: Call, names: Sequence[str] | None) -> None:
    """Make the named clusters, or all clusters, healthy; in a lab, create what is missing first."""
    if not load_topology(call)[0].on_servers:
        build_lab(call, names, _create_with_replicas)
        return
    with lock_deployment(call) as servers:
        for cluster in select_clusters(servers.topology, names):
            require_start_permit(call, servers, cluster)
            run_with_consent(call, partial(up.bring_up, servers, cluster))
            run(end_stopping_changes(servers, [cluster.name]))


async def _create_with_replicas(lab: Lab, clusters: tuple[Cluster, ...], progress: Progress) -> None:
    """Create and start the lab's clusters, close unfinished changes that a start ends, and update the replicas.

    The declared databases and roles are created only once; after that, only ``apply`` changes them.
    """
    await up.create_and_start(lab, clusters, progress, heal=heal_injected)
    await end_stopping_changes(lab, [cluster.name for cluster in clusters])
    for instance in (instance for cluster in clusters for instance in cluster.instances):
        if instance.roles and not read_declarations(lab.path, instance.name).roles:
            await establish_declarations(lab, instance.name, progress)
            await verify_logins(lab, instance.name, progress)
    await update_replicas(lab, [replica.name for cluster in clusters for replica in cluster.replicas], progress)


def build_lab(call: Call, names: Sequence[str] | None, stages: Stages) -> None:
    """Check the topology and the host, lock or create the lab, and run ``stages`` on the named clusters or all."""
    topology, _ = load_topology(call)
    refuse_servers(call, topology)
    clusters = select_clusters(topology, names)
    refuse_errors(call, topology, existing=is_built_from(call, topology))
    require_host(topology.provider, state=locate_lab(call))
    with lock_lab(call, create=True) as lab:
        run_with_consent(call, partial(stages, lab, clusters))


def destroy_lab(call: Call, *, dry_run: bool = False) -> tuple[Path, tuple[str, ...] | None]:
    """Delete a lab's machines, network, processes and state directory, after the frontend has confirmed that.

    Return the directory, and what a ``dry_run`` would delete; ``None`` if there is no lab.
    """
    folder = StateFolder(locate_lab(call))
    provider_name = guess_provider(folder.path)
    require_root(call, provider_name if folder.exists else load_topology(call)[0].provider, "destroying a lab")
    folder.refuse_foreign_directory()
    if not folder.path.exists() and not LabPaths(folder.path).run.exists():
        return folder.path, None
    provider = registry.kind(provider_name)
    if dry_run:
        return folder.path, (*provider.traces(folder.path), str(folder.path))
    if folder.exists:
        call.frontend.confirm(f"destroy the lab in {folder.path} with all its data")
    with (
        folder.locked("destroy"),
        call.frontend.show_progress() as progress,
        progress.step("destroy", folder.path.name),
    ):
        run(provider.destroy(folder.path))
        folder.remove()
    return folder.path, ()
