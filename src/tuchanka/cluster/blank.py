"""Recognises servers that have none of tuchanka's files, as after a reinstallation, and corrects the findings."""

import asyncio
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import takewhile

from tuchanka.base.advice import advise, quote_command
from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.findings import Finding
from tuchanka.base.waiting import paced
from tuchanka.cluster.deployment.model import Deployment, needed_by
from tuchanka.cluster.deployment.record import RECORD
from tuchanka.cluster.health import ABSENCE_ALARMS, PAIR_CODES, RESTORE
from tuchanka.cluster.state import ClusterState
from tuchanka.services.node_package import HOME
from tuchanka.topology.types import Cluster, Topology

ANSWER_S = 3.0
SHOW_BLANK = f"[ -e {RECORD} ] || [ -e {HOME} ] || [ -e /etc/tuchanka ] || echo blank"
IS_BLANK = "has none of tuchanka's files, as after a reinstallation"
INSTALL = advise("run {} to install it", "tuchanka", "apply")
OF_WRITES = ("writes-down", "writes-unknown")
ABOUT_SERVICE = (*PAIR_CODES.values(), "commits")
"""The findings that name a node, and tell whether the instance serves."""


def list_machines(topology: Topology, cluster: Cluster) -> list[str]:
    """Return all machines that a cluster uses. Pure."""
    return [*needed_by(topology, [cluster]), *(replica.name for replica in cluster.replicas)]


def list_suspects(topology: Topology, cluster: Cluster, state: ClusterState) -> list[str]:
    """Return the machines that may have been reinstalled: all but nodes that run the stack or are silent. Pure."""
    excluded = {node.name for node in state.nodes if node.stack_running or node.silent}
    return [name for name in list_machines(topology, cluster) if name not in excluded]


async def find_blank(deployment: Deployment, names: Collection[str]) -> set[str]:
    """Return the named servers that have none of tuchanka's files; one that answers too late is left out."""
    if not names or deployment.topology.environment.owns_machines or deployment.topology.adopted:
        return set()

    async def is_blank(name: str) -> bool:
        try:
            done = await deployment.machine(name).run(["sh", "-c", SHOW_BLANK])
        except (MachineError, DeadlineExceeded):
            return False
        return done.stdout.strip() == "blank"

    tasks = {name: asyncio.create_task(is_blank(name)) for name in names}
    try:
        answered, _ = await asyncio.wait(tasks.values(), timeout=paced(ANSWER_S))
        return {name for name, task in tasks.items() if task in answered and task.result()}
    finally:
        for task in tasks.values():
            task.cancel()
        await asyncio.gather(*tasks.values(), return_exceptions=True)


async def refuse_blank(deployment: Deployment, name: str) -> None:
    """Raise ``DeploymentError`` if ``name`` is a server without tuchanka's files, as after a reinstallation."""
    if deployment.topology.has_machine(name) and await find_blank(deployment, [name]):
        raise DeploymentError(IS_BLANK, where=name, hint=INSTALL.hint, code="installation-lost")


def replace_service_problems(
    problems: Mapping[str, tuple[str, ...]], blank: Collection[str]
) -> dict[str, tuple[str, ...]]:
    """Return machine → its service problems; a ``blank`` (reinstalled) machine gets only that problem. Pure."""
    return {name: (f"{name}: {IS_BLANK}",) if name in blank else lines for name, lines in problems.items()}


def correct_state(state: ClusterState, blank: Collection[str]) -> ClusterState:
    """Return the state, without its synchronous-pair details if all nodes are ``blank`` (reinstalled). Pure.

    No primary then waits for the other node of its pair.
    """
    if not all(node.name in blank for node in state.nodes):
        return state
    return replace(state, instances=tuple(replace(instance, pair=None) for instance in state.instances))


def correct_findings(
    findings: Sequence[Finding], topology: Topology, cluster: Cluster, blank: Collection[str]
) -> list[Finding]:
    """Return the findings, with a single one in place of those about each ``blank`` (reinstalled) machine. Pure."""
    names = [name for name in list_machines(topology, cluster) if name in blank]
    if all(node.name in names for node in cluster.nodes):
        services = (finding for finding in findings if finding.code == "service" and finding.subject not in names)
        loss = _describe_total_loss(topology, cluster)
        down = (
            replace(
                finding,
                says=f"writes to {finding.subject} are DOWN, because {loss.says}",
                hint="",
                remedy=loss.remedy,
                cause=None,
            )
            for finding in findings
            if finding.code in OF_WRITES
        )
        return [*down, loss, *services]
    report = partial(Finding, alarms=ABSENCE_ALARMS, is_general=True)
    missing = [report("machine-blank", f"{name} {IS_BLANK}", *INSTALL, subject=name) for name in names]
    others = [*_correct_other_findings(findings, names)]
    about_writes = [*takewhile(lambda finding: finding.code in OF_WRITES, others)]
    return [*about_writes, *missing, *others[len(about_writes) :]]


def _correct_other_findings(findings: Sequence[Finding], blank: Collection[str]) -> Iterator[Finding]:
    """Yield the findings that are not about a reinstalled machine; advise ``apply`` for it, not ``restore``."""
    for finding in findings:
        if (finding.node or finding.subject) in blank and finding.code not in ABOUT_SERVICE:
            continue
        if any(finding.remedy == (*RESTORE, name) for name in blank):
            hint = finding.hint.replace(quote_command(finding.remedy), quote_command(INSTALL.remedy))
            yield replace(finding, hint=hint, remedy=INSTALL.remedy)
        else:
            yield finding


def _describe_total_loss(topology: Topology, cluster: Cluster) -> Finding:
    """Return the finding for a cluster in which no node has tuchanka's files, as after a reinstallation."""
    template = "run {} to deploy an empty cluster"
    if topology.archive:
        recovery = quote_command((*RESTORE, cluster.name, "--from-archive"))
        template += f"; if the nodes were lost, {recovery} with --force then recovers the data"
    says = "no node has tuchanka's files"
    advice = advise(template, *INSTALL.remedy)
    return Finding("cluster-blank", says, *advice, subject=cluster.name, alarms=ABSENCE_ALARMS, is_general=True)
