"""What the nodes have for accounts: TLS, tickets for their standbys, ways to log in, and roles for people.

A login with an LDAP password fails after 3 s if the directory hangs. A standby without a ticket uses its password.
"""

from collections.abc import Iterator, Mapping

from tuchanka.base.files import File
from tuchanka.base.system_paths import FAMILY_PATHS
from tuchanka.node.roles.settings import (
    DIRECTORY_PASSWORD,
    PEOPLE,
    ROLES_PROGRAM,
    SYNCED,
    Synced,
    roles_unit,
    synced_json,
)
from tuchanka.services.accounts.names import (
    CERTIFIED,
    KRB5_CONF,
    READER,
    REPLICATOR,
    SERVERS,
    STANDBYS,
    running,
    server_principals,
)
from tuchanka.services.accounts.servers import keytab_text
from tuchanka.services.base import (
    DIRECTORY_CA,
    LAB_CA,
    TLS_CERTIFICATE,
    TLS_KEY,
    Service,
    Sql,
    client_networks,
    unless_there,
)
from tuchanka.services.claims import OwnedPath
from tuchanka.services.node_package import render_program
from tuchanka.services.templating import fill, render_timer
from tuchanka.topology.endpoint import replicates_through_vip
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import list_client_subnets
from tuchanka.topology.services import Directory
from tuchanka.topology.types import DIRECTORY, KDC, Cluster, Topology

PACKAGE = "tuchanka.services.accounts"
KEYTABS = "/etc/tuchanka/keytabs"
"""What a node's keytabs are made from: orders for ktutil(1), or the user's own keytab in Base64."""
SERVER_KEYTAB = "/etc/tuchanka/postgres.keytab"
STANDBY_KEYTAB = "/etc/tuchanka/replicator.keytab"
TICKETS = "standby-tickets"
TICKETS_PROGRAM = "/usr/lib/tuchanka/standby-tickets"


class AccountsService(Service):
    """It lets people log in by ticket or by the directory's password, and standbys by ticket."""

    name = "accounts"
    consumes = (KEYTABS,)

    def used(self, topology: Topology) -> bool:
        """Say whether there is a KDC or a directory."""
        return bool(topology.accounts.realm or topology.accounts.directory)

    def packages(self) -> tuple[str, ...]:
        """Return the label of the nodes' Kerberos and LDAP client packages, whose names vary by distribution."""
        return ("Kerberos and LDAP clients",)

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file: the Kerberos and LDAP client settings, and a node's ticket and role-sync units."""
        files: dict[str, File] = {}
        if not topology.environment.owns_machines and not topology.is_node(machine):
            return files
        realm, directory = topology.accounts.realm, topology.accounts.directory
        if realm:
            # A KDC's machine asks only its own KDC, so that its check tests that KDC.
            kdcs = [str(kdc.address) for kdc in running(topology, KDC) if kdc.name == machine] or realm.kdcs
            values = {"realm": realm.name, "domain": topology.domain, "kdcs": kdcs}
            files[KRB5_CONF] = File(fill(PACKAGE, "krb5.conf.j2", **values))
        if directory:
            paths = FAMILY_PATHS[topology.family]
            ca_file = (
                DIRECTORY_CA if directory.ca_file else paths.public_authorities if directory.password_file else LAB_CA
            )
            values = {"uri": directory.uri, "suffix": directory.base, "ca": ca_file}
            files[paths.ldap_config] = File(fill(PACKAGE, "ldap.conf.j2", **values))
        if topology.is_node(machine):
            files |= self._tickets(topology, machine) if realm else {}
            files |= self._roles(topology, machine, directory) if directory else {}
        return files

    def _tickets(self, topology: Topology, node: str) -> dict[str, File]:
        """Return path → file of the script and timer that fetch Kerberos tickets for a node's standbys."""
        cluster, instances = topology.cluster_of(node), _here(topology, node)
        primaries = [
            instance.primary_vip.address for instance in instances if replicates_through_vip(topology, instance)
        ]
        if len(primaries) < len(instances):
            names = dict.fromkeys(name for local in instances for name in local.nodes if name != node)
            primaries[:0] = (cluster.node(name).address for name in names)
        values = {"principal": REPLICATOR, "keytab": STANDBY_KEYTAB, "primaries": primaries}
        values["program"] = TICKETS_PROGRAM
        script = File(fill(PACKAGE, "tickets.sh.j2", **values), mode=0o755)
        return {TICKETS_PROGRAM: script} | render_timer(PACKAGE, "tickets", TICKETS, **values)

    def _roles(self, topology: Topology, node: str, its: Directory) -> dict[str, File]:
        """Return path → file of the program and timers that sync roles from the LDAP directory ``its``."""
        instances = _here(topology, node)
        groups = topology.accounts.groups
        synced = [
            Synced(instance.name, instance.postgresql, instance.port, its.uri, its.base, its.reader, groups)
            for instance in instances
        ]
        files = {SYNCED: File(synced_json(synced)), **render_program("roles-sync")}
        for instance in instances:
            unit = roles_unit(instance.name)
            files |= render_timer(PACKAGE, "roles", unit, instance=instance, program=ROLES_PROGRAM)
        return files

    def secret_files(self, topology: Topology, machine: str, secrets: Mapping[str, str]) -> Mapping[str, File]:
        """Return path → file of a node with the keys of its server and its standbys, and the directory's password."""
        if not topology.is_node(machine):
            return {}
        files: dict[str, File] = {}
        if running(topology, KDC):
            servers = dict.fromkeys(server_principals(topology), secrets[SERVERS])
            text = keytab_text(servers, topology, SERVER_KEYTAB) + "clear_list\n"
            text += keytab_text({REPLICATOR: secrets[STANDBYS]}, topology, STANDBY_KEYTAB)
            files[KEYTABS] = File(text, mode=0o600)
        if running(topology, DIRECTORY):
            files[DIRECTORY_PASSWORD] = File(secrets[READER], mode=0o600, owner="postgres", group="postgres")
        return files

    def list_paths(self, topology: Topology, machine: str) -> Iterator[OwnedPath]:
        """Yield a node's keytabs, and its copies of the user's files."""
        if not topology.is_node(machine):
            return
        realm, directory = topology.accounts.realm, topology.accounts.directory
        if realm:
            yield from (OwnedPath(path, "a keytab") for path in (KEYTABS, SERVER_KEYTAB, STANDBY_KEYTAB))
        if directory and directory.password_file:
            yield OwnedPath(DIRECTORY_PASSWORD, "the file with the directory's password", "installed")
        if directory and directory.ca_file:
            yield OwnedPath(DIRECTORY_CA, "the copy of accounts.directory.ca_file", "installed")

    def prepare(self, topology: Topology, machine: str) -> str:
        """Return the script that makes the keytabs of a node."""
        realm = topology.accounts.realm
        if not topology.is_node(machine) or not realm:
            return ""
        made = f"{SERVER_KEYTAB} {STANDBY_KEYTAB}"
        return fill(PACKAGE, "keytabs.sh.j2", keytabs=KEYTABS, made=made, given=realm.keytab_file is not None)

    def settings(self, topology: Topology, cluster: Cluster, instance: Instance, node: str) -> Mapping[str, str]:
        """Return PostgreSQL's parameters for TLS, and for the Kerberos keytab if there is a realm."""
        realm = topology.accounts.realm
        tls = {"ssl": "on", "ssl_cert_file": TLS_CERTIFICATE, "ssl_key_file": TLS_KEY, "ssl_ca_file": LAB_CA}
        return {**tls, **({"krb_server_keyfile": SERVER_KEYTAB} if realm else {})}

    def hba(self, topology: Topology, cluster: Cluster, instance: Instance, node: str) -> tuple[str, ...]:
        """Return the pg_hba.conf lines for certificate, GSS and LDAP logins. Source: "The pg_hba.conf File"."""
        networks, people, certified = client_networks(topology, instance), f"+{PEOPLE}", f"+{CERTIFIED}"
        # The other nodes are let in by password even where they are in none of the networks.
        refused = dict.fromkeys((*networks, *map(str, (*topology.subnets, *list_client_subnets(topology)))))
        lines = [f"hostssl all {certified} {network} cert" for network in networks]
        lines += [f"host all {certified} {network} reject" for network in refused]
        if realm := topology.accounts.realm:
            gss = f"gss include_realm=0 krb_realm={realm.name}"
            others = [cluster.node(name).address for name in instance.nodes if name != node]
            lines += [f"hostgssenc replication {REPLICATOR} {address}/32 {gss}" for address in others]
            lines += [f"hostgssenc all {people} {network} {gss}" for network in networks]
        if directory := topology.accounts.directory:
            host, port = directory.place
            before, _, after = directory.login.partition("{}")
            ldap = f"ldap ldapserver={host} ldapscheme=ldaps ldapport={port}"
            end = f'ldapprefix="{before}" ldapsuffix="{after}"'
            lines += [f"hostssl all {people} {network} {ldap} {end}" for network in networks]
        # No password of theirs goes over the network without TLS, and none that is PostgreSQL's own is taken.
        return (*lines, *(f"host all {people} {network} reject" for network in refused))

    def sql(self, instance: Instance, secrets: Mapping[str, str]) -> tuple[Sql, ...]:
        """Return the SQL that creates the group roles by which pg_hba.conf chooses a member's login method."""
        return (Sql("postgres", unless_there("role", PEOPLE) + unless_there("role", CERTIFIED)),)

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return a node's timers that renew Kerberos tickets and sync roles from LDAP."""
        if not topology.is_node(machine):
            return ()
        accounts = topology.accounts
        tickets = (f"{TICKETS}.timer",) if accounts.realm else ()
        roles = [f"{roles_unit(instance.name)}.timer" for instance in _here(topology, machine)]
        return (*tickets, *(roles if accounts.directory else ()))

    def check(self, topology: Topology, machine: str) -> str:
        """Return a script that reports a failing role sync or Kerberos ticket renewal; empty except on nodes."""
        if not topology.is_node(machine):
            return ""
        accounts = topology.accounts
        units = [roles_unit(instance.name) for instance in _here(topology, machine)] if accounts.directory else []
        return fill(PACKAGE, "nodes_check.sh.j2", units=units, tickets=bool(accounts.realm))


def _here(topology: Topology, node: str) -> tuple[Instance, ...]:
    return tuple(instance for instance in topology.cluster_of(node).instances if node in instance.nodes)
