"""Compares the replicas with a topology. A silent or manually changed replica is left for a later ``apply``."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from functools import partial

from tuchanka.base.directories import parent_of
from tuchanka.base.errors import Problem
from tuchanka.base.files import File
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.blueprint import with_topology
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.record import RECORD, digest, read_digests
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.deployment.system import NOT_KEPT
from tuchanka.cluster.replicas.keepers import find_silence, read_mark
from tuchanka.machines.base import Node
from tuchanka.machines.systems.system import UNITS
from tuchanka.manage.apply.planning.bare import inspect_bare_server
from tuchanka.manage.apply.planning.model import TAKE_OVER, Difference, Plan, ReplicaRestart, is_taken
from tuchanka.manage.apply.planning.replica_restarts import describe_restart, predict_restarts
from tuchanka.manage.install.machines import all_secrets
from tuchanka.node.replica import files
from tuchanka.topology.types import Topology

COMPLETE = f"{files.STATE}/complete"
"""Exists while the replica's files are in force, and each copy has been requested."""


@dataclass(frozen=True, slots=True)
class ReplicaSurvey:
    """One replica: the ``work`` that it needs, in words, or what stands against that."""

    name: str
    work: str = ""
    obstacles: tuple[Problem, ...] = ()
    warnings: tuple[Problem, ...] = ()
    has_drift: bool = False
    restarts: tuple[ReplicaRestart, ...] = ()


async def find_differing(machine: Node, wanted: Mapping[str, File]) -> list[str]:
    """Return the paths with another content, and those of tuchanka's units that are no longer wanted.

    The machine compares, so that no hash of a secret is logged.
    """
    sums = "".join(f"{digest(file.content)}  {path}\n" for path, file in wanted.items() if path != NOT_KEPT)
    done = await machine.run(["env", "LC_ALL=C", "sha256sum", "--check", "--quiet"], stdin=sums.encode(), check=False)
    paths = [line.partition(": FAILED")[0] for line in done.stdout.splitlines() if ": FAILED" in line]
    recorded = read_digests(await read_mark(machine, RECORD))
    if unwanted := [path for path in recorded if parent_of(path) == UNITS and path not in wanted]:
        paths += (await machine.run(["ls", "-d", *unwanted], check=False)).stdout.splitlines()
    return paths


async def _find_edited(machine: Node, paths: Collection[str]) -> list[str]:
    """Return those of the files, which have no secrets, that exist and are not as tuchanka has written them."""
    recorded = read_digests(await read_mark(machine, RECORD))
    digests = read_digests((await machine.run(["sha256sum", "/dev/null", *paths], check=False)).stdout)
    return [path for path, value in digests.items() if recorded.get(path, value) != value]


async def _survey_replica(
    deployment: Lab | Servers,
    applied: Topology,
    taken: Collection[Difference],
    name: str,
    silence: str,
    *,
    take_over: bool,
) -> ReplicaSurvey:
    """Return the work that the replica ``name`` needs to match the topology, or what stands against that.

    ``silence`` says why it is unreachable, and is empty if it answers. ``take_over`` overwrites manual changes.
    ``taken`` are the differences that ``apply`` corrects on the nodes.
    """
    machine, install = deployment.machine(name), "install the replica, and copy the data"
    if isinstance(deployment, Lab) and "install" not in deployment.stages(name):
        return ReplicaSurvey(name, install)
    if silence:
        what = f"this replica is left as it is, because it does not answer ({silence})"
        return ReplicaSurvey(name, warnings=(Problem(name, what, "run apply again when it is back", "warning"),))
    if isinstance(deployment, Servers) and not (deployment.made(name) and await read_mark(machine, files.SETTINGS)):
        is_begun = deployment.stages(name) == ("create",)
        obstacles, _ = await inspect_bare_server(deployment, name, (), ours=is_begun, known=deployment.made(name))
        return ReplicaSurvey(name, install, tuple(obstacles))
    secrets = all_secrets(with_topology(deployment, applied), name) if applied.is_replica(name) else {}
    if paths := await find_differing(machine, machine_files(deployment.topology, name) | secrets):
        if not take_over and (edited := await _find_edited(machine, [path for path in paths if path not in secrets])):
            what = f"this replica is left as it is, because of manual changes to {', '.join(edited)}"
            return ReplicaSurvey(name, warnings=(Problem(name, what, TAKE_OVER, "warning"),), has_drift=True)
        names = ", ".join(path.rpartition("/")[2] for path in paths) if len(paths) < 5 else f"{len(paths)} files"
        work = [f"update {names} on the replica, and reload its servers"]
    else:
        work = [] if await read_mark(machine, COMPLETE) else ["complete the last change of the replica"]
    restarts = await predict_restarts(machine, deployment.topology, paths, taken)
    return ReplicaSurvey(name, "; ".join((*work, *map(describe_restart, restarts))), restarts=tuple(restarts))


def _list_replicas(topology: Topology, plan: Plan) -> list[str]:
    """Return the names of the replicas, except those of a lab's clusters that wait for ``up``."""
    return [
        replica.name for cluster in topology.clusters if cluster.name not in plan.idle for replica in cluster.replicas
    ]


async def find_silences(deployment: Lab | Servers, topology: Topology) -> dict[str, str]:
    """Return each existing replica → why it is unreachable, or empty. Run beside other work to hide the wait."""
    reached = with_topology(deployment, topology)
    names = [replica.name for replica in topology.replicas if reached.made(replica.name)]
    return dict(zip(names, await together(*(find_silence(reached.machine(name)) for name in names)), strict=True))


async def add_replicas(
    deployment: Lab | Servers, topology: Topology, plan: Plan, silences: Mapping[str, str], *, take_over: bool
) -> Plan:
    """Return the plan with the work that each replica needs.

    A replica is skipped with a warning if ``silences`` says why it is unreachable, or if it has manual changes that
    ``take_over`` does not permit to overwrite.
    """
    names = _list_replicas(topology, plan)
    taken = [difference for difference in plan.differences if is_taken(difference, take_over=take_over)]
    survey = partial(_survey_replica, with_topology(deployment, topology), deployment.topology, taken)
    surveys = await together(*(survey(name, silences.get(name, ""), take_over=take_over) for name in names))
    return replace(
        plan,
        replicas={replica.name: replica.work for replica in surveys if not replica.warnings},
        replica_restarts=tuple(restart for replica in surveys for restart in replica.restarts),
        edited_replicas=tuple(replica.name for replica in surveys if replica.has_drift),
        silent_replicas={name: silences[name] for name in names if silences.get(name)},
        obstacles=(*plan.obstacles, *(obstacle for replica in surveys for obstacle in replica.obstacles)),
        warnings=(*plan.warnings, *(warning for replica in surveys for warning in replica.warnings)),
    )


def list_skipped_replicas(topology: Topology, plan: Plan) -> list[str]:
    """Return the replicas that the plan leaves as they are. Pure."""
    return [name for name in _list_replicas(topology, plan) if name not in plan.replicas]
