"""Removes tuchanka's units, files and secrets from a machine of any kind. Each function is safe to repeat.

Packages, data directories, saved WAL, PostgreSQL's logs, archives and the files of ``requires`` stay.
"""

import re
from dataclasses import dataclass, replace
from pathlib import Path

from tuchanka.base.directories import belongs_to_postgres, parent_of
from tuchanka.base.instance_paths import HELPERS_RUN
from tuchanka.base.quoting import with_variables
from tuchanka.base.system_paths import PATHS
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.single_server import handover_of
from tuchanka.cluster.deployment.model import needed_by
from tuchanka.cluster.deployment.record import REPLACED
from tuchanka.cluster.deployment.shared_state import HOME as STATE_HOME
from tuchanka.cluster.deployment.system import system_files
from tuchanka.machines.base import Node
from tuchanka.machines.keeper import ENDED
from tuchanka.machines.systems import system_of
from tuchanka.machines.systems.system import UNITS
from tuchanka.manage.install.firewall import open_ports
from tuchanka.manage.install.inventory import SETTINGS, list_drop_in_directories, list_installed_files, list_paths
from tuchanka.manage.leave.plain_server import runs_plain_server
from tuchanka.node.archive.aside import KINDS, Aside, discard_aside
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.long_work import run_long, wait_for_servers
from tuchanka.node.postgres.work_unit import stop_work
from tuchanka.services import registry
from tuchanka.services.links import ACTIVATE_ROUTES, is_routes_file
from tuchanka.services.node_package import HOME as PROGRAMS
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology

SCRIPT = Path(__file__).with_name("removal.sh").read_text(encoding="utf-8")
UNIT_FILE = re.compile(rf"{UNITS}/([^/]+\.(?:service|socket|timer|path))")
# Only the state that these expressions match is deleted, so a new kind of path in the inventory stays.
OF_ROOT = re.compile(rf"/etc/(pgbackrest|patroni|default)/|/root/pcs$|/run/(proxy|archive)-|{STATE_HOME}-")
OF_POSTGRES = re.compile(rf"{PATHS.config}/|{PATHS.sockets}/[^.]|{PATHS.home}/(\.tuchanka[^/]*|[^/]*\.pgpass)$")
# Arguments: patterns of units.
STOP_UNITS = f"""\
for unit; do rm -f {UNITS}/*.wants/$unit {UNITS}/*.requires/$unit; done
systemctl list-units --plain --no-legend "$@" | while read -r unit _; do
    [ "$(systemctl show --value --property=RefuseManualStop "$unit")" = yes ] || printf '%s\\n' "$unit"
done | xargs --no-run-if-empty -d '\\n' systemctl stop
"""
# The rename makes the machine one that tuchanka has never touched, so no outdated copy of the state is used with it.
REMOVE_STATE = f"""\
rm -rf {STATE_HOME}.removed
[ ! -d {STATE_HOME} ] || mv -T {STATE_HOME} {STATE_HOME}.removed
rm -rf {STATE_HOME}.removed
sync {parent_of(STATE_HOME)}
"""


@dataclass(frozen=True, slots=True)
class Installation:
    """What is removed from a machine; removal.sh describes the fields."""

    units: tuple[str, ...]
    files: tuple[str, ...]
    patterns: tuple[str, ...]
    of_postgres: tuple[str, ...]
    parents: tuple[str, ...]


def list_copies(topology: Topology, machine: str) -> list[Instance]:
    """Return the instances whose configuration a machine has. Pure."""
    files = list_installed_files(topology, machine)
    instances = (instance for cluster in topology.clusters for instance in cluster.instances)
    return [instance for instance in instances if f"{instance.paths.config}/pg_hba.conf" in files]


def describe_installation(topology: Topology, machine: str) -> Installation:
    """Return the units, files and directories to remove when tuchanka is uninstalled from a machine. Pure."""
    of_system = system_files(topology, topology.machine(machine))
    installed = [path for path in list_installed_files(topology, machine) if path not in of_system]
    state = [owned.path for owned in list_paths(topology, machine) if owned.kind == "state" and not owned.key]
    own_units = (match[1].replace("@.", "@*.") for match in map(UNIT_FILE.fullmatch, installed) if match)
    configs = [instance.paths.config for instance in list_copies(topology, machine)]
    parents = {parent for parent in map(parent_of, installed) if "/tuchanka" in parent}
    parents.update(list_drop_in_directories(installed))
    return Installation(
        units=(*dict.fromkeys((*own_units, *registry.units(topology, machine), "tuchanka-*")),),
        files=tuple(path for path in installed if not belongs_to_postgres(path)),
        patterns=(*filter(OF_ROOT.match, state), SETTINGS, PROGRAMS, HELPERS_RUN),
        of_postgres=(
            *(f"{config}/{name}" for config in configs for name in ("pg_hba.conf", "postgresql.conf")),
            *filter(belongs_to_postgres, installed),
            *filter(OF_POSTGRES.match, state),
        ),
        parents=(*sorted(parents, reverse=True), *configs),
    )


async def stop_units(topology: Topology, machine: Node) -> None:
    """Stop tuchanka's own units on a machine, also for later boots. A node's stack must have stopped."""
    units = describe_installation(topology, machine.name).units
    servers = [instance.paths.data for instance in list_copies(topology, machine.name)]
    await wait_for_servers(
        machine, ["sh", "-ec", STOP_UNITS, "systemctl", *units], servers, what="the stop of the units"
    )


async def remove_installation(topology: Topology, machine: Node) -> None:
    """Stop all units and copies except plain servers, and remove the files; ``remove_state`` must follow."""
    await _dismiss_from_stack(topology, machine)
    await stop_units(topology, machine)
    copies = list_copies(topology, machine.name)
    for instance in copies:
        await stop_work(machine, instance.paths)
        if not await runs_plain_server(topology, machine, instance):
            await pg_ctl.stop(machine, instance.paths, check=False)
        for kind in KINDS:
            await discard_aside(
                machine, Aside(instance.name, instance.postgresql, machine.name, 0, instance.paths.found, kind)
            )
    await open_ports(topology, machine, "only", ())
    installation = describe_installation(topology, machine.name)
    script = with_variables(
        SCRIPT,
        units=" ".join(installation.units),
        files=" ".join(installation.files),
        packaged=" ".join(await _find_packaged(topology, machine, installation.files)),
        patterns=" ".join(installation.patterns),
        of_postgres=" ".join(installation.of_postgres),
        parents=" ".join(installation.parents),
        replaced=REPLACED,
        logins=ENDED,
        vips=" ".join(str(vip.address) for instance in copies for vip in instance.vips),
    )
    await run_long(machine, ["sh", "-e"], stdin=script.encode(), what="the removal of tuchanka's files")
    await stop_units(topology, machine)  # without its file, no unit refuses the stop
    if any(map(is_routes_file, installation.files)):
        await machine.run(["sh", "-ec", ACTIVATE_ROUTES, "routes"])


async def remove_state(machine: Node) -> None:
    """Delete the deployment's state and the machine's records. The command must not change the state afterwards."""
    await machine.run(["sh", "-ec", REMOVE_STATE, "remove-state"])


async def _dismiss_from_stack(topology: Topology, machine: Node) -> None:
    """Stop the cluster software on a node or the witness, and remove what could start it again; leave PostgreSQL."""
    if topology.is_node(machine.name):
        cluster = topology.cluster_of(machine.name)
        # Without its instances, because the stack would stop their servers.
        bare = replace(cluster, instances=(), start_on_boot=False, rejoin="manual")
        await configuration_of(bare).members.dismiss(bare, machine)
        await handover_of(cluster).retire_voter(machine, is_witness=False)
    elif topology.machine(machine.name) == topology.witness:
        for cluster in topology.clusters:
            if machine.name in needed_by(topology, [cluster]):
                await handover_of(cluster).retire_voter(machine, is_witness=True)


async def _find_packaged(topology: Topology, machine: Node, files: tuple[str, ...]) -> list[str]:
    """Return the files that have replaced a package's file."""
    originals = await machine.run(["find", REPLACED, "-type", "f", "-printf", "/%P\\n"], check=False)
    replaced = sorted({*files}.intersection(originals.stdout.splitlines()))
    unpackaged = await machine.run(["sh", "-c", system_of(topology).commands.find_unpackaged, "find", *replaced])
    return [path for path in replaced if path not in unpackaged.stdout.splitlines()]
