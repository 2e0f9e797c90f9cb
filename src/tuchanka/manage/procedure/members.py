"""Verifies the running state of every member after a change: nodes, witness, proxies, archive and replicas."""

from collections.abc import Iterable
from contextlib import suppress

from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.waiting import apart, wait_until
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment import service_health
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.health import list_problems
from tuchanka.cluster.replicas.keepers import find_silence, read_mark, read_reports
from tuchanka.manage.procedure.owed import OWED, note_owed
from tuchanka.node.replica import files
from tuchanka.node.replica.server import is_outdated, observe_server, read_control_file
from tuchanka.services.replicas import describe_copy
from tuchanka.topology.types import Cluster

FOLLOW_S = 30.0


async def verify_members(deployment: Deployment, clusters: Iterable[str], progress: Progress) -> None:
    """Check the clusters' nodes, services and replicas after a change; each problem becomes a final warning.

    Does nothing unless the command collects such warnings (``collect_owed``); a fault trial has its own checks.
    """
    for cluster in () if OWED.get() is None else map(deployment.topology.cluster, clusters):
        with progress.step("verify", cluster.name) as note:
            results, failures = await apart(
                _verify_nodes(deployment, cluster),
                _verify_services(deployment, cluster),
                *(_verify_replica(deployment, cluster, replica.name) for replica in cluster.replicas),
            )
            lines = [f"still owed: {line}" for problems in results for line in problems]
            lines += (f"not verified: {failure}" for failure in failures)
            note("work is still owed" if lines else "")
            note_owed(*lines)


async def _verify_nodes(deployment: Deployment, cluster: Cluster) -> list[str]:
    """Observe a cluster, and return the text of each health problem; empty if it is healthy."""
    state = await stack_of(cluster).observe(deployment, cluster)
    return [problem.text for problem in list_problems(state, cluster)]


async def _verify_services(deployment: Deployment, cluster: Cluster) -> list[str]:
    """Return a line for each problem of the optional services that a cluster uses, such as proxies and backups."""
    by_machine = await service_health.problems(deployment, service_health.around(deployment, cluster))
    return [line for lines in by_machine.values() for line in lines]


async def _verify_replica(deployment: Deployment, cluster: Cluster, name: str) -> list[str]:
    """Wait briefly for a replica's copies to follow their primaries, and return a line for each problem left."""
    topology, machine = deployment.topology, deployment.machine(name)
    lines = [f"the state of the replica {name} is unknown: run 'tuchanka replicas'"]
    if silence := await find_silence(machine):
        return [f"the replica {name} does not answer ({silence}): run 'tuchanka apply' when it is back"]
    text = await read_mark(machine, files.SETTINGS)
    settings = files.parse_replica_settings(text) if text else None
    wanted = {(instance.name, instance.postgresql) for instance in cluster.instances}
    if settings is None or wanted - {(copy.name, copy.postgresql) for copy in settings.instances}:
        return [f"the replica {name} lacks a copy of the present version: run 'tuchanka apply'"]

    async def has_settled() -> bool:
        reports, wrong = await read_reports(deployment, name), list[str]()
        for report in reports:
            copy = describe_copy(topology, cluster.instance(report.instance), name)
            server, is_following = await observe_server(machine, copy), report.state == "following"
            if not (is_following and (server.streams or settings.delay_s)):
                why = "it does not stream" if is_following else report.reason
                verb = "the command is" if report.state == "waiting" else "run"  # the reason may name an option
                wrong.append(f"{copy.name} on {name} does not follow ({why}): {verb} 'tuchanka restore {name}'")
            elif is_outdated(server, await read_control_file(machine, copy), settings.limits):
                wrong.append(f"{copy.name} on {name} has not restarted with its settings: run 'tuchanka replicas'")
        lines[:] = wrong
        return not wrong or any(report.state in {"waiting", "rescued"} for report in reports)

    with suppress(DeadlineExceeded):  # the lines say why
        await wait_until(has_settled, deadline_s=FOLLOW_S, interval_s=2, what=f"the replica {name}")
    return lines
