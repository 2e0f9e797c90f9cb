"""The proxy as a service: the packages, files and units of its machines, and PgBouncer's role in the instance.

With pooling, PgBouncer listens on the applications' port, and HAProxy behind it on the loopback interface. HAProxy
always has the unpooled port. Sources: HAProxy's Configuration Manual; pgbouncer(5).

HAProxy passes TLS on, so its clients see the server's certificate; PgBouncer presents its own.
"""

import hashlib
import hmac
import re
from collections.abc import Iterator, Mapping
from importlib import resources
from typing import Literal

from tuchanka.base.connections import HIDE_PASSWORDS
from tuchanka.base.files import File
from tuchanka.base.quoting import with_variables
from tuchanka.node.proxy.names import CHECK_ROLE, CONTROL, LOOKUP_ROLE, POOLER_ADDRESS, ProxyNames
from tuchanka.services.base import Service, Sql, list_admitted_networks, unless_there
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.services.node_package import render_program
from tuchanka.services.scram import verifier
from tuchanka.services.templating import fill
from tuchanka.topology.endpoint import (
    find_endpoint,
    find_read_endpoint,
    list_proxied,
    list_proxy_hosts,
    list_proxy_ports,
)
from tuchanka.topology.instance import Instance
from tuchanka.topology.network import PROXY
from tuchanka.topology.remarks import instance_key
from tuchanka.topology.types import Topology

PACKAGE = "tuchanka.services.proxy"
UNITS = "/etc/systemd/system"
SECRET = LOOKUP_ROLE
"""The name of the secret from which the passwords of both roles follow."""
RELOAD_PGBOUNCER = "systemctl try-reload-or-restart 'proxy-pgbouncer@*'"
FIXED = "^(listen_|pkt_buf|track_extra_parameters|disable_pqexec).*"
"""The lines of pgbouncer.ini that only a restart can change."""
RELOAD = with_variables(
    resources.files(PACKAGE).joinpath("reload.sh").read_text(encoding="utf-8"), fixed=FIXED, pooler=POOLER_ADDRESS
)
PROXY_PATHS = ("/etc/tuchanka/proxy/", f"{CONTROL}/", f"{UNITS}/proxy-")
"""How the paths of all its files begin."""


def is_pooled(instance: Instance) -> bool:
    """Say whether PgBouncer is in front of the instance."""
    return instance.proxy is not None and instance.proxy.is_pooled


def _derive_check_password(secrets: Mapping[str, str]) -> str:
    """Return the password of the role that tests logins through a proxy; it is derived from the proxies' secret."""
    return hmac.digest(secrets[SECRET].encode(), CHECK_ROLE.encode(), "sha256").hex()


def _render_role(role: str, password: str) -> str:
    """Return the repeatable SQL that creates a login role with this password, and lets it connect to postgres."""
    salt = hashlib.sha256(password.encode()).digest()[:16]  # not random, because apply compares the SQL
    return (
        f"{unless_there('role', role)}alter role {role} with login password '{verifier(password, salt)}';\n"
        f"grant connect on database postgres to {role};\n"
    )


def render_lookup(instance: Instance, secrets: Mapping[str, str]) -> str:
    """Return the repeatable SQL for the proxies' roles and PgBouncer's function in the database postgres."""
    sql = HIDE_PASSWORDS + _render_role(CHECK_ROLE, _derive_check_password(secrets)) if instance.proxy else ""
    if is_pooled(instance):
        sql += _render_role(LOOKUP_ROLE, secrets[SECRET]) + fill(PACKAGE, "lookup.sql.j2", role=LOOKUP_ROLE)
    return sql


def render_removal(was: Instance, now: Instance) -> str:
    """Return the repeatable SQL that drops the proxies' roles and function that ``was`` needs and ``now`` doesn't."""
    roles = [CHECK_ROLE] if was.proxy and not now.proxy else []
    sql = ""
    if is_pooled(was) and not is_pooled(now):
        roles.append(LOOKUP_ROLE)
        sql = f"drop function if exists {LOOKUP_ROLE}.find_password;\ndrop schema if exists {LOOKUP_ROLE};\n"
    drop = "select 'drop owned by {0}', 'drop role {0}' where to_regrole('{0}') is not null \\gexec\n"
    return sql + "".join(map(drop.format, roles))


def render_password_files(instance: Instance, secrets: Mapping[str, str]) -> dict[str, File]:
    """Return path → file with the passwords of the roles, for each of the instance's proxies."""
    names, line = ProxyNames(instance.name), f"*:*:postgres:{CHECK_ROLE}:{_derive_check_password(secrets)}\n"
    files = {names.find_config("pgpass"): File(line, mode=0o600)}
    if is_pooled(instance):
        users = f'"{LOOKUP_ROLE}" "{secrets[SECRET]}"\n'
        files[names.find_config("users.txt")] = File(users, mode=0o640, group="postgres")
    return files


def locate_tls_file(instance: Instance, key: str) -> str:
    """Return where the proxies have the user's file that this key of the topology names."""
    return ProxyNames(instance.name).find_config(f"{key.removesuffix('_file')}.pem")


def render_control(topology: Topology, instance: Instance, verb: str) -> str:
    """Return the command that runs a verb of the proxy's program; ``check`` prints the proxy's problems."""
    return f"python3 -IB {CONTROL} {instance.name} {find_endpoint(topology, instance).port} {verb}"


def ends_sessions(instance: Instance, before: Mapping[str, File], after: Mapping[str, File]) -> bool:
    """Say whether this change of a machine's files stops or restarts the instance's HAProxy or PgBouncer."""
    names = ProxyNames(instance.name)
    old, new = (files.get(names.find_config("pgbouncer.ini"), File("")).content for files in (before, after))
    old_lines, new_lines = ([line for line in text.splitlines() if re.match(FIXED, line)] for text in (old, new))
    return names.find_config("haproxy.cfg") not in after or (bool(old) and old_lines != new_lines)


class ProxyService(Service):
    """HAProxy, and PgBouncer where an instance asks for pooling."""

    name = PROXY
    on_machines = True
    faults = ("proxy-killed", "proxy-hung")
    removable = True

    def used(self, topology: Topology) -> bool:
        """Say whether any machine is a proxy."""
        return bool(list_proxy_hosts(topology))

    def machine_packages(self) -> tuple[str, ...]:
        """Return the packages of a proxy's machine: HAProxy, PgBouncer, and what ``control.py`` needs."""
        return ("haproxy", "pgbouncer", "psql", "Python")

    def secrets(self, topology: Topology) -> tuple[str, ...]:
        """Return the name of the password of PgBouncer's role."""
        return (SECRET,)

    def sql(self, instance: Instance, secrets: Mapping[str, str]) -> tuple[Sql, ...]:
        """Return the SQL for the proxies' roles and PgBouncer's password lookup; none without a proxy."""
        return (Sql("postgres", render_lookup(instance, secrets)),) if instance.proxy else ()

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file of a proxy's control program. The stack renders the configuration, with its timeouts."""
        return render_program("proxy") if list_proxied(topology, machine) else {}

    def secret_files(self, topology: Topology, machine: str, secrets: Mapping[str, str]) -> Mapping[str, File]:
        """Return path → file with the passwords by which the machine's proxies log in at PostgreSQL."""
        proxied = list_proxied(topology, machine)
        return {path: file for instance in proxied for path, file in render_password_files(instance, secrets).items()}

    def list_ports(self, topology: Topology, machine: str) -> Iterator[Port]:
        """Yield the ports of each instance. With pooling, HAProxy has the first port on the loopback interface."""
        for instance in list_proxied(topology, machine):
            port, unpooled = list_proxy_ports(topology, instance)
            networks, name = list_admitted_networks(topology, instance), instance.name
            key = f"{instance_key(topology.cluster_with_instance(name), instance)}.proxy"
            bind: Literal["any", "address"] = "any" if is_pooled(instance) else "address"
            yield Port(port, "the proxy", (), networks, f"{key}.port", name, bind=bind)
            yield Port(unpooled, "the unpooled proxy", (), networks, f"{key}.unpooled_port", name, bind="address")
            if reading := find_read_endpoint(topology, instance):
                yield Port(reading.port, "the read port", (), networks, f"{key}.read_port", name, bind="address")

    def list_paths(self, topology: Topology, machine: str) -> Iterator[OwnedPath]:
        """Yield the user's certificates and keys, and the proxies' runtime files."""
        for instance in list_proxied(topology, machine):
            for key in instance.proxy.tls_files if instance.proxy else ():
                yield OwnedPath(locate_tls_file(instance, key), f"the copy of proxy.{key}", "installed")
            yield OwnedPath(f"/run/proxy-*-{instance.name}*", f"the runtime files of the proxy of {instance.name}")

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return the HAProxy unit of each instance on the machine, and the PgBouncer unit of each pooled one."""
        names = {ProxyNames(instance.name): instance for instance in list_proxied(topology, machine)}
        return (*(name.haproxy for name in names), *(name.pgbouncer for name in names if is_pooled(names[name])))

    def certified(self, topology: Topology, machine: str) -> bool:
        """Say whether the machine is a proxy, which needs a certificate for PgBouncer, and the CA for HAProxy."""
        return any(host.name == machine for host in list_proxy_hosts(topology))

    def recertify(self, topology: Topology, machine: str) -> str:
        """Return the command that reloads PgBouncer's certificate; sessions continue. HAProxy has none."""
        return RELOAD_PGBOUNCER

    def check(self, topology: Topology, machine: str) -> str:
        """Return a script that logs in through each proxy."""
        return "\n".join(render_control(topology, instance, "check") for instance in list_proxied(topology, machine))
