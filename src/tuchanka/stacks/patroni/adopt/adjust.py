"""Brings the dynamic configuration of a managed Patroni cluster to its topology: see ``contract.adopted``."""

import json
import re
from collections.abc import Iterator, Mapping
from functools import partial

from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.adopted import Adjustment, Comparison, describe_change
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.stacks.common.replacing import keep_file_of_postgres
from tuchanka.stacks.patroni.api import ask_api, read_api
from tuchanka.stacks.patroni.lease import CACHE
from tuchanka.stacks.patroni.names import InstanceNames
from tuchanka.stacks.patroni.operate import patronictl
from tuchanka.stacks.patroni.reader import read_settings
from tuchanka.stacks.patroni.settings import KEYS, WATCHDOG_S, Settings, settings_of
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology

HALF_OF_THE_LEASE = -1
"""With this ``safety_margin`` the watchdog's timeout follows ``ttl``."""


def find_changes(found: Mapping[str, object], wanted: Settings) -> dict[str, str]:
    """Return key → new value for ``patronictl edit-config``, where the live settings ``found`` differ. Pure.

    ``watchdog`` is left out, because it is in each node's file.
    """
    keys = (key for key in KEYS if key != "watchdog" and found[key] != getattr(wanted, key))
    return {key: json.dumps(getattr(wanted, key)) for key in keys}


def find_short_watchdogs(wanted: Settings, margins: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield (problem, hint) for each node whose ``safety_margin`` leaves the watchdog too little time. Pure.

    ``margins`` maps a node to the lines of its Patroni configuration that mention that key.
    """
    for node, text in margins.items():
        margin = int((WATCHDOG_S, *re.findall(r"^\s*safety_margin:\W*?(-?\d+)", text, re.MULTILINE))[-1])
        timeout = wanted.ttl // 2 if margin == HALF_OF_THE_LEASE else wanted.ttl - margin
        if wanted.watchdog != "off" and timeout <= wanted.loop_wait + wanted.retry_timeout:
            what = f"with the safety_margin on {node}, the watchdog would reset a primary that waits for the DCS"
            yield what, "set a longer ttl, or a shorter loop_wait and retry_timeout"


async def compare(deployment: Deployment, cluster: Cluster, found: Topology) -> Comparison:
    """Compare an adopted cluster's dynamic configuration in Patroni with ``cluster``; ``found`` is unused.

    Returns a step for each instance that changes all its differing keys, and the reasons against unsafe changes.
    """
    wanted, adjustments, refusals = settings_of(cluster), list[Adjustment](), list[tuple[str, str]]()
    for instance in cluster.instances:
        names, node = InstanceNames(instance), cluster.node(instance.nodes[0])
        url = ((instance.found and instance.found.api) or "").replace("{}", str(node.address))
        view = read_api((await deployment.machine(node.name).run(["sh", "-c", ask_api(url)])).stdout.strip())
        if not view:
            raise DeploymentError(f"{url} shows no configuration", where=node.name, hint="run 'tuchanka status'")
        live = read_settings({"watchdog": wanted.watchdog}, view)
        if changes := find_changes(live, wanted):
            lines = (
                describe_change(f"{names.scope} {key}", json.dumps(live[key]), new) for key, new in changes.items()
            )
            run = partial(_edit, deployment, instance, changes)
            adjustments.append(
                Adjustment(
                    "share", cluster.name, names.scope, "nothing", tuple(lines), run, "change the DCS", "shared"
                )
            )
        if changes.keys() & {"ttl", "loop_wait", "retry_timeout"}:
            grep = ["grep", "-rhs", "safety_margin", names.config]
            outputs = await together(*(deployment.machine(name).run(grep, check=False) for name in instance.nodes))
            margins = {name: done.stdout for name, done in zip(instance.nodes, outputs, strict=True)}
            refusals += find_short_watchdogs(wanted, margins)
    return Comparison(tuple(adjustments), tuple(refusals))


async def _edit(deployment: Deployment, instance: Instance, changes: Mapping[str, str], kept: str) -> None:
    machine = deployment.machine(instance.nodes[0])
    await keep_file_of_postgres(machine, kept, f"{instance.paths.data}/{CACHE}")
    words = [f"--set={key}={value}" for key, value in changes.items()]
    await patronictl(machine, instance, "edit-config", *words, "--force", "--quiet")
