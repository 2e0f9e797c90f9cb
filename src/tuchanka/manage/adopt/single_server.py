"""A single server as a topology with ``data_from``, which its owner completes with a second node and a witness."""

import json
import re
from collections.abc import Sequence
from ipaddress import IPv4Interface

from tuchanka.base.errors import DeploymentError
from tuchanka.machines import servers
from tuchanka.machines.systems import SYSTEMS
from tuchanka.machines.systems.releases import read_release
from tuchanka.manage.apply.planning.model import refuse_first
from tuchanka.manage.apply.planning.systems import check_prerequisites
from tuchanka.postgres.single_server import SingleServer, find_ports, read_single_server
from tuchanka.services.templating import fill
from tuchanka.stacks.common.survey import SECTIONS, plain_name

USUAL_PORT = 5432
DEFAULT_ROUTE = "ip -4 route show default | grep -o 'dev [^ ]*' | head -n 1"


async def describe_single_server(host: str, config: str | None) -> str | None:
    """Return the topology file for the server that SSH calls ``host``, or ``None`` if no PostgreSQL runs there.

    Of several servers it describes that on port 5432, or else that on the lowest port.

    Raises:
        DeploymentError: the server can't be read, or the machine has no IPv4 address.
    """
    machine = servers.server(host, host, config)
    if not (ports := await find_ports(machine)):
        return None
    port = USUAL_PORT if USUAL_PORT in ports else ports[0]
    release = await read_release(machine)
    refuse_first(*check_prerequisites(machine.name, release))
    server = await read_single_server(SYSTEMS[release.family or "debian"], machine, port)
    script = f"{SECTIONS['addresses']} $({DEFAULT_ROUTE}); {SECTIONS['addresses']}"
    found = re.search(r"\binet ([\d./]+)", (await machine.run(["sh", "-c", script], check=False)).stdout)
    if found is None:
        raise DeploymentError("has no IPv4 address", where=machine.name, hint="the cluster's nodes need one")
    others = [other for other in ports if other != port]
    return render_topology(machine.name, config, IPv4Interface(found[1]), server, others)


def render_topology(
    host: str, config: str | None, interface: IPv4Interface, server: SingleServer, other_ports: Sequence[int]
) -> str:
    """Return the file's text; ``host`` is what SSH calls the server. Pure."""
    node = plain_name(re.sub(r"\.(?!\d).*", "", host.rpartition("@")[2]))
    own = [name for name in server.databases if name not in {"postgres", "template0", "template1"}]
    instance = plain_name(own[0] if len(own) == 1 else "db", [server.name, node], joint="_")

    def quote_path(path: str) -> str:
        return json.dumps(path.replace(f"/{server.version}/", "/{version}/"))

    return fill(
        "tuchanka.manage.adopt",
        "single_server.toml.j2",
        server=server,
        node=node,
        host=host,
        config=config and json.dumps(config),
        interface=interface,
        instance=instance,
        vip=instance.replace("_", "-"),
        data=quote_path(server.data),
        wal=server.wal and quote_path(server.wal),
        other_ports=other_ports,
    )
