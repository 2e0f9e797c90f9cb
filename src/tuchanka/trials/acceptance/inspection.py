"""Checks that a topology and its servers may be tested, and reads the servers' facts. Nothing is changed."""

import re
from dataclasses import replace
from pathlib import Path

from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.base.files import printable
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.shared_state import HOME
from tuchanka.machines.base import Node
from tuchanka.machines.systems import system_of
from tuchanka.machines.systems.releases import read_release
from tuchanka.machines.systems.selinux import read_selinux
from tuchanka.manage.install.needs import needs_of
from tuchanka.manage.operations.watchdog import identify_watchdog
from tuchanka.topology.types import Topology
from tuchanka.trials.acceptance.record import ServerFacts

FIND_USE = Path(__file__).with_name("find_use.sh").read_text(encoding="utf-8")
SEARCH_S = 600
SHOW_SYSTEM = '. /etc/os-release; uname -r; echo "$PRETTY_NAME"'


def refuse_untestable(topology: Topology) -> None:
    """Raise ``InputError`` if the topology could not pass on any servers. Pure."""

    def refuse(key: str, what: str, hint: str) -> None:
        raise InputError(what, where=f"{topology.source}: clusters.{key}", hint=hint, code="unsupported")

    for cluster in topology.clusters:
        always_rejoins = cluster.traits.always_starts_on_boot
        if not (always_rejoins or cluster.heals_itself):
            refuse(cluster.name, "a node would not rejoin after its reset", 'set rejoin = "automatic"')
        for instance in cluster.instances:
            key = f"{cluster.name}.instances.{instance.name}"
            if instance.data_from:
                refuse(key, "the acceptance test takes over no data", "remove data_from, and list empty servers")
            if instance.failback == "automatic":
                refuse(key, "an automatic failback would undo the test's switchover", "remove failback")
            if not (always_rejoins or instance.synchronous or instance.accept_loss):
                refuse(key, "an asynchronous primary may not rejoin after its reset", "use synchronous replication")


async def refuse_used(server: Node) -> None:
    """Raise ``DeploymentError`` if the server has PostgreSQL data or a deployment, or serves a cluster."""
    found = await server.run(["sh", "-c", FIND_USE, "find-data", HOME], timeout=SEARCH_S)
    if use := found.stdout.strip():
        hint = "the acceptance test resets its servers, so list only empty servers (docs/deploy.md#test-the-servers)"
        raise DeploymentError(printable(use), where=server.name, hint=hint, code="not-disposable")


async def read_facts(deployment: Deployment, name: str) -> ServerFacts:
    """Return a server's facts, with the versions of the packages that its role needs."""
    server = deployment.machine(name)
    kernel, _, system = (await server.run(["sh", "-c", SHOW_SYSTEM, "system"])).stdout.strip().partition("\n")
    watchdog = await identify_watchdog(server)
    mode, denials = await read_selinux(server)
    # After a failed deployment, the state may have no record of the family.
    family = (await read_release(server)).family or deployment.topology.family
    topology = replace(deployment.topology, family=family)
    wanted = needs_of(topology, name).packages
    packages = {re.sub(r">=.*", "", choice) for choices in wanted for choice in choices.split("|")}
    versions = await system_of(topology).installer.read_versions(server, sorted(packages))
    return ServerFacts(printable(system), kernel, watchdog.identity if watchdog else None, mode, denials, versions)
