"""Lets the new standbys copy and follow a single server, without a restart and without changing what clients see."""

import os
from pathlib import Path

from tuchanka.base.sections import knock
from tuchanka.base.waiting import wait_until
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.node.postgres.psql import command, psql
from tuchanka.postgres.single_server import MARK
from tuchanka.services.base import unless_there
from tuchanka.services.node_package import read_node_file
from tuchanka.services.scram import verifier
from tuchanka.stacks.common.own_objects import OWN_SESSION
from tuchanka.topology.instance import Instance

HOLD_WAL = Path(__file__).with_name("hold_wal.sh").read_text(encoding="utf-8")
RELAY = read_node_file("relay.py")
SLOT = "tuchanka_first_copy"
START_S = 30.0
# Argument: pg_hba.conf. The rules on standard input replace those of an earlier run, ahead of all others.
SET_RULES = f"""\
file=$(readlink -f "$1")
cp -p "$file" "$file.new"
{{ cat; sed '/# {MARK}$/d' "$file"; }} > "$file.new"
sync -d "$file.new"
mv "$file.new" "$file"
"""
# Arguments: a unit, then its command, which reads the file PROGRAM that this script fills from standard input.
START_UNIT = """\
unit=$1; shift
! systemctl is-active --quiet "$unit" || exit 0
install -D -m 644 /dev/stdin "$PROGRAM"
exec systemd-run --quiet --collect --unit="$unit" --uid=postgres "$@"
"""


def list_standbys(instance: Instance) -> list[str]:
    """Return the instance's nodes except ``data_from``, whose standalone server they copy. Pure."""
    return [node for node in instance.nodes if node != instance.data_from]


async def admit_standbys(deployment: Deployment, instance: Instance, hba_file: str) -> None:
    """Create the replication role on the single server, and admit the standbys, by a relay if necessary."""
    topology, machine = deployment.topology, deployment.machine(str(instance.data_from))
    source, *others = (str(topology.machine(node).address) for node in (machine.name, *list_standbys(instance)))
    password = verifier(deployment.secrets().replication, os.urandom(16))
    name = instance.paths.replicator
    role = (
        f"{OWN_SESSION}begin;\n{unless_there('role', name)}comment on role {name} is '{MARK}';\n"
        f"alter role {name} with login replication password '{password}';\n"
        f"grant connect on database postgres to {name};\ncommit;\n"
    )
    await psql(machine, instance.port, role)
    closed = await machine.run(["sh", "-c", knock(source, instance.port)], check=False)
    if closed.stdout:
        await _start_unit(machine, instance, "relay", RELAY, "python3", source, str(instance.port), *others)
    rules = (
        f"host replication,postgres {name} {address}/32 scram-sha-256 # {MARK}\n" for address in (source, *others)
    )
    await machine.run(["sh", "-ec", SET_RULES, "pg_hba", hba_file], stdin="".join(rules).encode(), user="postgres")
    await psql(machine, instance.port, "select pg_reload_conf();\n")


async def hold_wal(deployment: Deployment, instance: Instance) -> None:
    """Start the unit that holds a replication slot for the standbys' first copy, and wait for that slot."""
    machine, standbys = deployment.machine(str(instance.data_from)), f"{{{','.join(list_standbys(instance))}}}"
    arguments = (f"{instance.paths.data}/pg_wal", SLOT, standbys, *command(instance.port))

    async def has_slot() -> str:
        query = f"select 1 from pg_replication_slots where slot_name = '{SLOT}';\n"  # noqa: S608 - a constant
        return (await psql(machine, instance.port, query)).stdout

    if not await has_slot():  # the unit outlives a restart of the server by some seconds
        await end_units(machine, instance, "hold-wal")
    await _start_unit(machine, instance, "hold-wal", HOLD_WAL, "sh", *arguments)
    hint = f"see 'journalctl -u {_name_unit(instance, 'hold-wal')}' on {machine.name}"
    await wait_until(has_slot, deadline_s=START_S, what=f"the replication slot {SLOT}", hint=hint)


async def end_units(machine: Node, instance: Instance, *purposes: str) -> None:
    """Stop and remove the transient units that help new standbys copy a standalone server.

    Of the ``purposes``, ``relay`` forwards their connections, and ``hold-wal`` holds a slot for their first copy.
    """
    script = 'for unit; do ! systemctl is-active --quiet "$unit" || systemctl stop "$unit"; rm -f "/run/$unit"; done'
    await machine.run(["sh", "-ec", script, "systemctl", *(_name_unit(instance, purpose) for purpose in purposes)])


async def remove_rules(machine: Node, hba_file: str) -> None:
    """Take the standbys' rules out of the server's own pg_hba.conf."""
    script = f"grep -qs '# {MARK}$' \"$1\" || exit 0\n{SET_RULES}"
    await machine.run(["sh", "-ec", script, "pg_hba", hba_file], user="postgres")


def _name_unit(instance: Instance, purpose: str) -> str:
    return f"tuchanka-{purpose}-{instance.name}"


async def _start_unit(
    machine: Node, instance: Instance, purpose: str, text: str, shell: str, *arguments: str
) -> None:
    """Run the script ``text`` with the interpreter ``shell`` as postgres in a transient systemd unit.

    The unit is named after the ``purpose`` and the instance. Nothing is done if it is already active.
    """
    unit = _name_unit(instance, purpose)
    argv = ["env", f"PROGRAM=/run/{unit}", "sh", "-ec", START_UNIT, purpose, unit, shell, f"/run/{unit}", *arguments]
    await machine.run(argv, stdin=text.encode())
