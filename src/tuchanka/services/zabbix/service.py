"""Zabbix: the server with its database and frontend, and the agents of all machines."""

import hashlib
import json
from collections.abc import Iterator, Mapping
from importlib import resources

from tuchanka.base.connections import format_environment
from tuchanka.base.files import File
from tuchanka.services.base import LAB_CA, TLS_CERTIFICATE, TLS_KEY, HostedService, Service, and_then_primary
from tuchanka.services.claims import Port
from tuchanka.services.node_package import render_bundle
from tuchanka.services.templating import fill
from tuchanka.services.zabbix.monitored import MONITORED, monitored, write_monitored
from tuchanka.services.zabbix.names import (
    AGENT_PORT,
    COLLECTOR_PORT,
    DATABASE_PORT,
    FOLDER,
    IDENTITY,
    LOOK,
    PORT,
    PSK,
    SERVER_PORT,
    ZABBIX,
)
from tuchanka.services.zabbix.template import TEMPLATE, template
from tuchanka.topology.types import Topology

# --- The agent of every machine: it tells the server how the machine is, and how the cluster looks from there
#
# Source: Zabbix, "Zabbix agent (UNIX)" and "Using pre-shared keys".

PACKAGE = "tuchanka.services.zabbix"
AGENT_SECRET = "zabbix agent"  # noqa: S105 - the name of a secret
SYSTEMD = "/etc/systemd/system"
SOCKET = "/run/tuchanka/look.socket"
LOOK_PROGRAM = "/usr/lib/tuchanka/look"
"""What shows how a machine is: root's, so the agent asks for it through a socket."""


class ZabbixAgents(Service):
    """The agents: they answer only the server, which has the lab's key."""

    name = "zabbix agents"

    def used(self, topology: Topology) -> bool:
        """Say whether the topology has a Zabbix server, in which case every machine gets an agent."""
        return any(ZABBIX in machine.runs for machine in topology.services)

    def packages(self) -> tuple[str, ...]:
        """Return the label of the Zabbix agent's package, for the nodes and the witness.

        The lab image of the service machines has the agent together with the server.
        """
        return ("Zabbix agent",)

    def secrets(self, topology: Topology) -> tuple[str, ...]:
        """Return the name of the secret from which the agents' TLS pre-shared key is derived."""
        return (AGENT_SECRET,)

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file of the Zabbix agent's settings, and of the socket that gives it the machine's state."""
        servers = [host.address for host in topology.services if ZABBIX in host.runs]
        values = {"machine": machine, "servers": servers, "identity": IDENTITY, "psk": PSK, "look": LOOK}
        values |= {"socket": SOCKET, "program": LOOK_PROGRAM}
        return {
            "/etc/zabbix/zabbix_agentd.conf": File(fill(PACKAGE, "zabbix_agentd.conf.j2", **values)),
            f"{SYSTEMD}/tuchanka-look.socket": File(fill(PACKAGE, "look.socket.j2", **values)),
            f"{SYSTEMD}/tuchanka-look@.service": File(fill(PACKAGE, "look.service.j2", **values)),
        }

    def list_ports(self, topology: Topology, machine: str) -> Iterator[Port]:
        """Yield the agent's port, which every machine has."""
        servers = tuple(server.name for server in topology.services if ZABBIX in server.runs)
        yield Port(AGENT_PORT, "Zabbix's agent", servers)

    def secret_files(self, topology: Topology, machine: str, secrets: Mapping[str, str]) -> Mapping[str, File]:
        """Return path → file with the agent's pre-shared key."""
        return {PSK: File(f"{agent_key(secrets)}\n", mode=0o600, owner="zabbix", group="zabbix")}

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return the units to start on boot: the agent, and the socket through which it reads the machine's state."""
        return ("tuchanka-look.socket", "zabbix-agent.service")


def agent_key(secrets: Mapping[str, str]) -> str:
    """Return the pre-shared key of server and agents: 32 bytes as Zabbix takes them."""
    return hashlib.sha256(secrets[AGENT_SECRET].encode()).hexdigest()


# --- The Zabbix server with its database and its frontend, and the program beside it that tells of the clusters
#
# Source: Zabbix, "Installation from packages" and "Zabbix server" (its configuration file); the nginx.conf of its own
# packages.

ADMIN = "zabbix administrator"
"""The name of the secret with which people log in as ``Admin``."""
OWN_PROGRAM = "/usr/lib/tuchanka/zabbix"
COLLECTOR = "/usr/lib/tuchanka/collector"
RUNNING = ("postgresql.service", "zabbix-server.service", "zabbix-php.service", "zabbix-web.service")
OWN = ("zabbix-php", "zabbix-web", "zabbix-hosts", "tuchanka-collector")
"""The units that Debian's packages don't have."""
IMPORTED = f"{FOLDER}/template.json"
TEMPLATE_OF_MACHINES = "Linux by Zabbix agent"


class ZabbixService(HostedService):
    """A server that knows the clusters and all machines of the lab."""

    name = ZABBIX
    faults = and_then_primary("monitor-off")

    def machine_packages(self) -> tuple[str, ...]:
        """Return what the machine needs; PHP's version is named, or Debian would install Apache for it."""
        return (
            "zabbix-server-pgsql",
            "zabbix-frontend-php",
            "zabbix-agent",
            "php8.4-fpm",
            "php-pgsql",
            "postgresql",
            "nginx-light",
            "python3-prometheus-client",
            "python3-pydantic",
            "python3-cronsim",
        )

    def secrets(self, topology: Topology) -> tuple[str, ...]:
        """Return the name of the administrator's password."""
        return (ADMIN,)

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file of the Zabbix machine: server, frontend, template and collector, without the secrets."""
        values = {
            "folder": FOLDER,
            "port": PORT,
            "name": f"{machine}.{topology.domain}",
            "certificate": TLS_CERTIFICATE,
            "key": TLS_KEY,
            "program": OWN_PROGRAM,
            "collector": COLLECTOR,
            "lab": topology.name,
            "timezone": topology.timezone,
        }
        setup_program = resources.files(PACKAGE).joinpath("own_zabbix.py").read_text(encoding="utf-8")
        return {
            "/etc/zabbix/zabbix_server.conf": File(fill(PACKAGE, "zabbix_server.conf.j2", **values)),
            "/etc/zabbix/zabbix.conf.php": File(fill(PACKAGE, "zabbix.conf.php.j2", **values)),
            f"{FOLDER}/nginx.conf": File(fill(PACKAGE, "nginx.conf.j2", **values)),
            f"{FOLDER}/php.conf": File(fill(PACKAGE, "php.conf.j2", **values)),
            OWN_PROGRAM: File(f"#!/usr/bin/python3\n{setup_program}", mode=0o755),
            IMPORTED: File(json.dumps(template(), indent=1) + "\n"),
            MONITORED: File(write_monitored(monitored(topology))),
            **_collector_files(topology),
            **{f"{SYSTEMD}/{unit}.service": File(fill(PACKAGE, f"{unit}.service.j2", **values)) for unit in OWN},
        }

    def list_ports(self, topology: Topology, machine: str) -> Iterator[Port]:
        """Yield the frontend's port, and the local ports of the server, its database and the collector."""
        yield Port(PORT, "Zabbix's frontend")
        yield Port(SERVER_PORT, "Zabbix's server", bind="loopback")
        yield Port(DATABASE_PORT, "Zabbix's database", bind="loopback")
        yield Port(COLLECTOR_PORT, "Zabbix's collector", bind="loopback")

    def secret_files(self, topology: Topology, machine: str, secrets: Mapping[str, str]) -> Mapping[str, File]:
        """Return path → file of the settings and secrets with which the machines are registered in Zabbix."""
        from tuchanka.services.zabbix.own_zabbix import SETTINGS  # noqa: PLC0415 - its HTTP client is slow

        settings = {
            "url": f"https://{machine}.{topology.domain}:{PORT}/api_jsonrpc.php",
            "ca": LAB_CA,
            "password": secrets[ADMIN],
            "imported": IMPORTED,
            "clusters": {"host": topology.name, "template": TEMPLATE},
            "machine_template": TEMPLATE_OF_MACHINES,
            "machines": {host.name: str(host.address) for host in topology.machines},
            "agent": {
                "port": str(AGENT_PORT),
                "identity": IDENTITY,
                "psk": agent_key(secrets),
            },
            "units": [*RUNNING, "tuchanka-collector.service"],
        }
        return {str(SETTINGS): File(json.dumps(settings, indent=1) + "\n", mode=0o600)}

    def prepare(self, topology: Topology, machine: str) -> str:
        """Return the script that makes the server's database."""
        return fill(PACKAGE, "prepare.sh.j2", options=format_environment())

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return the units of the Zabbix server's machine that start on boot."""
        return (*RUNNING, "zabbix-hosts.service", "tuchanka-collector.service")

    def certified(self, topology: Topology, machine: str) -> bool:
        """Say that the machine needs a certificate, because Zabbix's frontend uses TLS."""
        return True

    def recertify(self, topology: Topology, machine: str) -> str:
        """Return the command that restarts the frontend's web server with a renewed certificate."""
        return "systemctl try-restart zabbix-web"

    def check(self, topology: Topology, machine: str) -> str:
        """Return the command that prints Zabbix's problems: stopped units, a silent API, or unreadable metrics."""
        return f"env '{format_environment()}' {OWN_PROGRAM} check"


def _collector_files(topology: Topology) -> dict[str, File]:
    """Return path → file of the collector, which serves cluster metrics to Zabbix; empty if no stack has one."""
    module = next(filter(None, (cluster.traits.collector for cluster in topology.clusters)), None)
    return {f"{COLLECTOR}/{path}": File(text) for path, text in render_bundle(module).items()} if module else {}
