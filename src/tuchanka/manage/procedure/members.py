"""Verifies the running state of every member after a change: nodes, witness, proxies, archive and replicas."""

from collections.abc import Iterable
from contextlib import suppress

from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.waiting import apart, wait_until
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment import service_health
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.health import problems
from tuchanka.manage.procedure.owed import OWED, note_owed
from tuchanka.manage.replicas.keepers import find_silence, read_mark, read_reports
from tuchanka.node.replica import files
from tuchanka.node.replica.server import observe_server
from tuchanka.services.replicas import describe_copy
from tuchanka.topology.types import Cluster

FOLLOW_S = 30.0


async def verify_members(deployment: Deployment, clusters: Iterable[str], progress: Progress) -> None:
    """Note what the members of these clusters still owe. A trial collects no such lines, and has its own checks."""
    for cluster in () if OWED.get() is None else map(deployment.topology.cluster, clusters):
        with progress.step("verify", cluster.name) as note:
            found, failures = await apart(
                _verify_nodes(deployment, cluster),
                _verify_services(deployment, cluster),
                *(_verify_replica(deployment, cluster, replica.name) for replica in cluster.replicas),
            )
            lines = [f"still owed: {line}" for own in found for line in own]
            lines += (f"not verified: {failure}" for failure in failures)
            note("work is still owed" if lines else "")
            note_owed(*lines)


async def _verify_nodes(deployment: Deployment, cluster: Cluster) -> list[str]:
    return [*problems(await stack_of(cluster).observe(deployment, cluster), cluster)]


async def _verify_services(deployment: Deployment, cluster: Cluster) -> list[str]:
    found = await service_health.problems(deployment, service_health.around(deployment, cluster))
    return [line for lines in found.values() for line in lines]


async def _verify_replica(deployment: Deployment, cluster: Cluster, name: str) -> list[str]:
    topology, machine = deployment.topology, deployment.machine(name)
    lines = [f"the state of the replica {name} is unknown: run 'tuchanka replicas'"]
    if silence := await find_silence(machine):
        return [f"the replica {name} does not answer ({silence}): run 'tuchanka apply' when it is back"]
    text = await read_mark(machine, files.SETTINGS)
    copies = (
        {(kept.name, kept.postgresql) for kept in files.parse_replica_settings(text).instances} if text else set()
    )
    if not copies >= {(instance.name, instance.postgresql) for instance in cluster.instances}:
        return [f"the replica {name} lacks a copy of the present version: run 'tuchanka apply'"]

    async def has_settled() -> bool:
        reports, wrong = await read_reports(deployment, name), []
        for report in reports:
            seen = await observe_server(machine, describe_copy(topology, cluster.instance(report.instance), name))
            is_following = report.state == "following"
            if not (is_following and (seen.streams or topology.find_replica(name)[1].delay_s)):
                why = "it does not stream" if is_following else report.reason
                wrong.append(f"{report.instance} on {name} does not follow ({why}): run 'tuchanka restore {name}'")
        lines[:] = wrong
        return not lines or any(report.state in {"waiting", "rescued"} for report in reports)

    with suppress(DeadlineExceeded):  # the lines say why
        await wait_until(has_settled, deadline_s=FOLLOW_S, interval_s=2, what=f"the replica {name}")
    return lines
