"""Promotes a replica, and leaves it as a plain PostgreSQL service. A repeated call continues an interrupted call."""

from dataclasses import replace
from pathlib import Path

from tuchanka.base.connections import format_conninfo
from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import File
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.replicas.keepers import has_data_file, read_mark, write_mark
from tuchanka.cluster.replicas.marks import DETACHED, HERALD_UNIT, OLD_AUTHORITY
from tuchanka.machines.base import Node
from tuchanka.machines.systems.releases import read_release
from tuchanka.machines.systems.system import UNITS
from tuchanka.manage.leave import removal
from tuchanka.manage.leave.plain_server import make_plain_server
from tuchanka.node.postgres.long_work import wait_for_servers
from tuchanka.node.postgres.pg_ctl import WAIT
from tuchanka.node.postgres.replicator import WIDEN, trust_file
from tuchanka.node.replica import files
from tuchanka.node.replica.server import start_server, stop_server
from tuchanka.postgres.tls import offers_tls
from tuchanka.services.base import LAB_CA
from tuchanka.services.replicas import describe_copy
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology

UNFINISHED = f"{DETACHED}/replica.json"
"""The replica's settings, from before the promotion until the end of the detach."""
HERALD = Path(__file__).with_name("herald.sh").read_text(encoding="utf-8")
UNIT = f"""\
[Unit]
Description=Stops the cluster that this server has superseded, should that cluster return
After=network.target
ConditionPathExists={OLD_AUTHORITY}

[Service]
User=postgres
ExecStart=/bin/sh {DETACHED}/herald {{}}

[Install]
WantedBy=multi-user.target
"""
# Arguments: the password file, and the CAs of the old servers.
KEEP_LOGIN = f"""\
runuser -u postgres -- {WIDEN} "$0" | install -m 600 -o postgres /dev/stdin {DETACHED}/pgpass
cat {LAB_CA} "$@" | install -m 644 /dev/stdin {DETACHED}/trusted.pem
systemctl enable --quiet {HERALD_UNIT}
sync {DETACHED}/* {UNITS}/multi-user.target.wants
"""
PROMOTE = 'until "$0" status -s -D "$1" > /dev/null; do sleep 0.2; done; data=$1; shift; "$0" promote -D "$data" "$@"'


async def open_replica(topology: Topology, name: str, *, force: bool = False) -> Servers | None:
    """Return the deployment as the replica ``name`` has it installed, for its promotion; None if that is complete.

    No node is asked, since none may be left. Raises ``DeploymentError`` unless it is a streaming replica of these
    nodes, and promotable; ``force`` waives the latter.
    """
    cluster, machine = topology.find_replica(name)[0], Servers(topology).machine(name)
    text = await read_mark(machine, UNFINISHED)
    if not text and await read_mark(machine, OLD_AUTHORITY):
        return None
    text = text or await read_mark(machine, files.SETTINGS)
    settings = files.parse_replica_settings(text) if text else None
    copies = (
        {installed.name: installed for installed in settings.instances} if settings and not settings.delay_s else {}
    )
    followed = {(installed.name, address) for installed in copies.values() for address in installed.others.values()}
    if not all(
        any((member.name, str(node.address)) in followed for node in cluster.nodes) for member in cluster.instances
    ):
        what, hint = "is not installed as a streaming replica of these nodes", "use the topology that it has last got"
        raise DeploymentError(what, where=name, hint=hint, code="topology-differs")
    is_promotable = bool(settings and settings.is_promotable)
    if not (is_promotable or force):
        what, hint = (
            "was installed without promotable = true",
            "run 'tuchanka apply', or remove that key if the nodes are lost",
        )
        raise DeploymentError(what, where=name, hint=hint, code="topology-differs")

    def locate(instance: Instance) -> Instance:
        installed = copies[instance.name]
        return replace(
            instance,
            postgresql=installed.postgresql,
            port=installed.port,
            role_prefix=installed.paths.role_prefix,
            data_directory=installed.directories.get("data"),
            wal_directory=installed.directories.get("wal"),
        )

    replicas = (
        replace(member, promotable=is_promotable) if member.name == name else member for member in cluster.replicas
    )
    cluster = replace(cluster, instances=tuple(map(locate, cluster.instances)), replicas=tuple(replicas))
    family = (await read_release(machine)).family or topology.family
    return Servers(replace(topology, clusters=(cluster,), family=family))


async def commit_detach(servers: Servers, name: str, *, calls_nodes: bool) -> None:
    """Write the marker files that make the replica ``name`` the cluster's successor, irreversibly.

    With ``calls_nodes``, also install a unit that keeps logging in to the old nodes, which stops their cluster if
    they return.
    """
    machine, instances = servers.machine(name), servers.topology.find_replica(name)[0].instances
    await write_mark(machine, files.DETACHING, "promoted")
    await write_mark(machine, UNFINISHED, await read_mark(machine, files.SETTINGS))
    if calls_nodes:
        unit = UNIT.format(render_calls(servers.topology, instances))
        await machine.put({f"{DETACHED}/herald": File(HERALD), f"{UNITS}/{HERALD_UNIT}": File(unit)})
        trusted = (trust_file(instance.name) for instance in instances if offers_tls(instance))
        await machine.run(["sh", "-ec", KEEP_LOGIN, instances[0].paths.pgpass, *trusted])
    await write_mark(machine, OLD_AUTHORITY, await read_mark(machine, LAB_CA))


def render_calls(topology: Topology, instances: tuple[Instance, ...]) -> str:
    """Return the arguments of herald.sh: the path of psql, and a conninfo for each server of the old cluster. Pure.

    That script logs in to the old nodes from a promoted replica, which makes them stop their cluster.
    """
    servers = (
        f'"host={topology.machine(node).address} port={instance.port} user={instance.paths.replicator} '
        f"dbname=postgres passfile={DETACHED}/pgpass application_name={files.HERALD} connect_timeout=5 "
        f"keepalives_idle=5 tcp_user_timeout=10000 {format_conninfo()}"
        + f" sslmode=verify-ca sslrootcert={DETACHED}/trusted.pem" * offers_tls(instance)
        + '"'
        for instance in instances
        for node in instance.nodes
    )
    return " ".join((f"{instances[0].paths.programs}/psql", *servers))


async def finish_detach(servers: Servers, name: str, progress: Progress) -> None:
    """Promote each copy, hand it to the distribution's unit, and remove tuchanka from the machine."""
    topology, machine = servers.topology, servers.machine(name)
    await machine.run(["sh", "-c", f"[ ! -e {UNITS}/{HERALD_UNIT} ] || systemctl start {HERALD_UNIT}"])
    for instance in topology.find_replica(name)[0].instances:
        with progress.step("promote", instance.name):
            await _promote(topology, machine, instance)
            await make_plain_server(topology, machine, instance)
    with progress.step("remove", name):
        await removal.remove_installation(topology, machine)
        await removal.remove_state(machine)
        await machine.run(["sh", "-ec", f"rm {UNFINISHED}; sync {DETACHED}"])


async def _promote(topology: Topology, machine: Node, instance: Instance) -> None:
    """Stop a replica machine's supervisor units; if the instance is still a standby there, promote and stop it."""
    paths, server = instance.paths, describe_copy(topology, instance, machine.name)
    await machine.run(["systemctl", "stop", files.KEEPER.format("*")])
    if await has_data_file(machine, paths, "standby.signal"):
        await start_server(machine, server)
        promote = ["sh", "-c", PROMOTE, f"{paths.programs}/pg_ctl", paths.data, *WAIT]
        await wait_for_servers(
            machine, promote, [paths.data], what=f"the promotion of {server.name}", user="postgres"
        )
        await stop_server(machine, server)
