"""The one restart by which a server passes from its own configuration to the cluster's, or back."""

import re
from collections.abc import Collection
from pathlib import Path
from typing import Literal

from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.quoting import with_variables
from tuchanka.base.waiting import UNLIMITED_S
from tuchanka.cluster.contract.single_server import handover_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.machines.systems import system_of
from tuchanka.machines.unattended import run_to_its_end
from tuchanka.node.postgres.long_work import SERVER_STILL_S, Meter
from tuchanka.node.postgres.pg_ctl import AS_SERVER
from tuchanka.topology.instance import Instance
from tuchanka.topology.single_server import Inheritance

SCRIPT = Path(__file__).with_name("exchange.sh").read_text(encoding="utf-8")
SUFFIX = ".before-cluster"
OF_CLUSTER = ("primary_conninfo", "primary_slot_name", "synchronous_standby_names")
"""What a cluster may have written into postgresql.auto.conf, and a single server must not keep."""
ANY_PARAMETER = "[^#=]+"
WAIT_S = 120


def locate_own_config(record: Inheritance, node: str) -> str:
    """Return the configuration directory that the single server, or its replica on a node, had originally. Pure."""
    return InstancePaths(record.version, _name_server(record, node)).config


def _name_server(record: Inheritance, node: str) -> str:
    """Return the OS's cluster name, such as ``main``, of the node's original replica, or else of the primary."""
    return record.replicas[node].name if node in record.replicas else record.name


def join_names(names: Collection[str]) -> str:
    """Return the regular expression for these parameters; without names it matches no parameter. Pure."""
    return "|".join(map(re.escape, names)) or "#"


async def is_handed_over(machine: Node, record: Inheritance) -> bool:
    """Say whether a formerly standalone server has the cluster's configuration; wait for a restart under way.

    The sign is that postgresql.conf in its original directory, which ``record`` names, has been renamed.
    """
    directory = locate_own_config(record, machine.name)
    script = f'[ ! -d "$0" ] || flock --shared "$0" find "$0/" -maxdepth 1 -name postgresql.conf{SUFFIX}'
    return bool((await machine.run(["sh", "-ec", script, directory], timeout=WAIT_S)).stdout)


async def restart_as(
    deployment: Deployment,
    instance: Instance,
    record: Inheritance,
    role: Literal["cluster", "single"],
    overruled: Collection[str] = (),
    *,
    replica: str = "",
    dropped_slots: Collection[str] = (),
) -> None:
    """Restart a taken-over server with the ``cluster``'s or its original (``single``) configuration, if needed.

    ``record`` describes the original. The ``overruled`` parameters leave postgresql.auto.conf while the cluster has
    the server. If ``replica`` names a node, the replica there is restarted instead, and all its parameters leave that
    file. A server that returns to its own files loses the ``dropped_slots``.

    Raises:
        CommandFailed: the server did not start, and runs as before.
    """
    paths, machine = instance.paths, deployment.machine(replica or str(instance.data_from))
    system = system_of(deployment.topology)
    script = with_variables(
        system.commands.register_server + SCRIPT,
        own=locate_own_config(record, machine.name),
        config=paths.config,
        unit=system.server_unit.format(version=record.version, name=_name_server(record, machine.name)),
        data=paths.data,
        programs=paths.programs,
        log=paths.log,
        as_server=AS_SERVER,
        suffix=SUFFIX,
        options=handover_of(deployment.topology.cluster_with_instance(instance.name)).start_options(instance),
        overruled=ANY_PARAMETER if replica else join_names(overruled),
        of_cluster=join_names(OF_CLUSTER),
        slots=" ".join(dropped_slots),
        vips=" ".join(str(vip.address) for vip in instance.vips),
    )
    work = run_to_its_end(machine, "restart", script, [role], UNLIMITED_S)
    what = f"the restart of {instance.name}"
    await Meter(machine, servers=[paths.data]).watch(work, what=what, still_s=SERVER_STILL_S)
