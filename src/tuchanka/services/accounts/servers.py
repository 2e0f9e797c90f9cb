"""The KDC and the directory, on machines of the lab."""

import base64
import re
from collections.abc import Iterator, Mapping

from tuchanka.base.files import File
from tuchanka.services.accounts.names import (
    ENCRYPTION,
    KDCS,
    MASTER,
    READER,
    REPLICATOR,
    SERVERS,
    STANDBYS,
    person_secret,
    running,
    server_principals,
)
from tuchanka.services.base import TLS_CERTIFICATE, TLS_KEY, HostedService, and_then_primary
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.services.templating import fill, render_timer
from tuchanka.topology.services import LDAPS, Directory
from tuchanka.topology.types import DIRECTORY, KDC, Topology

PACKAGE = "tuchanka.services.accounts"
KDC_FOLDER = "/etc/krb5kdc"
PRINCIPALS = f"{KDC_FOLDER}/principals"
KDC_PASSWORD = f"{KDC_FOLDER}/password"
KEYTAB = f"{KDC_FOLDER}/keytab"
COPY = "kdc-copy"
KDC_PORT, KPROP_PORT = 88, 754


class KdcService(HostedService):
    """It gives tickets to standbys and to people."""

    name = KDC
    consumes = (KDC_PASSWORD, PRINCIPALS, KEYTAB)
    faults = and_then_primary("kdc-off", "kdc-hung", "kdc-skewed")

    def machine_packages(self) -> tuple[str, ...]:
        """Return the packages that the KDC's machine needs."""
        return ("krb5-kdc", "krb5-admin-server", "krb5-kpropd", "krb5-user", "libfaketime")

    def secrets(self, topology: Topology) -> tuple[str, ...]:
        """Return the names of the secrets to generate: the KDC's master password, and those of its principals."""
        return (MASTER, KDCS, SERVERS, STANDBYS, *map(person_secret, topology.accounts.people))

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file of a KDC's machine, without the secrets."""
        first, *others = (f"{kdc.name}.{topology.domain}" for kdc in running(topology, KDC))
        values = {"realm": topology.domain.upper(), "encryption": ENCRYPTION, "folder": KDC_FOLDER, "others": others}
        files = {f"{KDC_FOLDER}/kdc.conf": File(fill(PACKAGE, "kdc.conf.j2", **values))}
        if self._copies(topology, machine):
            files |= render_timer(PACKAGE, "kdc-copy", COPY, **values)
        elif others:
            files[f"{KDC_FOLDER}/kpropd.acl"] = File(f"host/{first}@{topology.domain.upper()}\n")
        return files

    def secret_files(self, topology: Topology, machine: str, secrets: Mapping[str, str]) -> Mapping[str, File]:
        """Return path → file with the passwords from which the KDC's database and host keytab are created."""
        hosts = [f"host/{kdc.name}.{topology.domain}" for kdc in running(topology, KDC)]
        passwords = {
            REPLICATOR: secrets[STANDBYS],
            **dict.fromkeys(server_principals(topology), secrets[SERVERS]),
            **dict.fromkeys(hosts, secrets[KDCS]),
            **{name: secrets[person_secret(name)] for name in topology.accounts.people},
        }
        host_principal = f"host/{machine}.{topology.domain}"
        return {
            KDC_PASSWORD: File(f"{secrets[MASTER]}\n" * 2, mode=0o600),
            PRINCIPALS: File("".join(f"addprinc -pw {pw} {name}\n" for name, pw in passwords.items()), mode=0o600),
            KEYTAB: File(keytab_text({host_principal: secrets[KDCS]}, topology, "/etc/krb5.keytab"), mode=0o600),
        }

    def list_ports(self, topology: Topology, machine: str) -> Iterator[Port]:
        """Yield the KDC's ports, and the port on which a further KDC receives the database."""
        callers, first = tuple(other.name for other in topology.machines), running(topology, KDC)[0].name
        yield Port(KDC_PORT, "the KDC", callers)
        yield Port(KDC_PORT, "the KDC", callers, protocol="udp")
        if machine != first:
            yield Port(KPROP_PORT, "kpropd", (first,))

    def list_paths(self, topology: Topology, machine: str) -> Iterator[OwnedPath]:
        """Yield the database and the machine's keytab."""
        yield OwnedPath("/var/lib/krb5kdc", "the KDC's database")
        yield OwnedPath("/etc/krb5.keytab", "a keytab")

    def prepare(self, topology: Topology, machine: str) -> str:
        """Return the script that makes the database of principals anew."""
        return fill(PACKAGE, "kdc_prepare.sh.j2", password=KDC_PASSWORD, principals=PRINCIPALS, keytab=KEYTAB)

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return the units to start on boot: the KDC, and with several KDCs what replicates their database."""
        if self._copies(topology, machine):
            return ("krb5-kdc.service", f"{COPY}.timer")
        return ("krb5-kdc.service", *(("krb5-kpropd.service",) if len(running(topology, KDC)) > 1 else ()))

    def check(self, topology: Topology, machine: str) -> str:
        """Return a script that asks the KDC for a ticket, as a node does."""
        return fill(PACKAGE, "kdc_check.sh.j2", host=f"host/{machine}.{topology.domain}")

    def _copies(self, topology: Topology, machine: str) -> bool:
        """Say whether the machine is the first of several KDCs, which sends its database to the others."""
        first, *others = running(topology, KDC)
        return machine == first.name and bool(others)


def keytab_text(principals: Mapping[str, str], topology: Topology, keytab: str) -> str:
    """Return the input for ktutil(1) that writes the file ``keytab`` from principal → password."""
    entries = (
        f"addent -password -p {name}@{topology.domain.upper()} -k 1 -e {ENCRYPTION}\n{password}\n"
        for name, password in principals.items()
    )
    return f"{''.join(entries)}wkt {keytab}\n"


# --- The directory: OpenLDAP on a machine of the lab, with the people and groups of the topology
#
# Source: slapd-config(5), slapo-ppolicy(5).

DIRECTORY_FOLDER = "/etc/tuchanka/directory"
DIRECTORY_KEY = "/etc/ldap/tls.key"
DIRECTORY_UNIT = "slapd.service"


class DirectoryService(HostedService):
    """Who there is, in which groups, and with which password."""

    name = DIRECTORY
    consumes = (f"{DIRECTORY_FOLDER}/passwords",)
    faults = and_then_primary("directory-off", "directory-hung")

    def machine_packages(self) -> tuple[str, ...]:
        """Return the packages that the LDAP server's machine needs."""
        return ("slapd", "ldap-utils")

    def secrets(self, topology: Topology) -> tuple[str, ...]:
        """Return the names of the LDAP passwords to generate: for the nodes' reader account, and for each person."""
        return (READER, *map(person_secret, topology.accounts.people))

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file of the OpenLDAP server: its configuration, people and groups, without the passwords."""
        accounts = topology.accounts
        suffix = _own(topology).base
        groups = [
            {
                "dn": ldif("dn", f"cn={_escaped(group)},ou=groups,{suffix}"),
                "cn": ldif("cn", group),
                "members": [name for name, theirs in accounts.people.items() if group in theirs],
            }
            for group in accounts.groups
        ]
        values = {"suffix": suffix, "certificate": TLS_CERTIFICATE, "key": DIRECTORY_KEY, "groups": groups}
        return {
            f"{DIRECTORY_FOLDER}/config.ldif": File(fill(PACKAGE, "directory_config.ldif.j2", **values)),
            f"{DIRECTORY_FOLDER}/content.ldif": File(
                fill(PACKAGE, "directory_content.ldif.j2", **values, people=accounts.people)
            ),
            "/etc/default/slapd": File(fill(PACKAGE, "slapd.j2")),
            f"/etc/systemd/system/{DIRECTORY_UNIT}.d/restart.conf": File(
                "[Service]\nRestart=on-failure\nRestartSec=1\n"
            ),
        }

    def secret_files(self, topology: Topology, machine: str, secrets: Mapping[str, str]) -> Mapping[str, File]:
        """Return path → file with the LDAP accounts' plain passwords, which the setup script hashes and deletes."""
        suffix = _own(topology).base
        passwords = {f"cn=reader,{suffix}": secrets[READER]} | {
            f"uid={name},ou=people,{suffix}": secrets[person_secret(name)] for name in topology.accounts.people
        }
        lines = "".join(f"{password} {name}\n" for name, password in passwords.items())
        return {f"{DIRECTORY_FOLDER}/passwords": File(lines, mode=0o600)}

    def list_ports(self, topology: Topology, machine: str) -> Iterator[Port]:
        """Yield the port of LDAP over TLS."""
        yield Port(LDAPS, "the directory", tuple(other.name for other in topology.machines))

    def list_paths(self, topology: Topology, machine: str) -> Iterator[OwnedPath]:
        """Yield the database, its configuration, and the server's copy of the key."""
        for path in ("/var/lib/ldap", "/etc/ldap/slapd.d", DIRECTORY_KEY):
            yield OwnedPath(path, "the directory's state")

    def certified(self, topology: Topology, machine: str) -> bool:
        """Say that the machine needs a certificate, because the LDAP server uses TLS."""
        return True

    def recertify(self, topology: Topology, machine: str) -> str:
        """Return the script that gives slapd a copy of the renewed TLS key, and restarts it."""
        return f"cat {TLS_KEY} > {DIRECTORY_KEY}; systemctl try-restart {DIRECTORY_UNIT}"

    def prepare(self, topology: Topology, machine: str) -> str:
        """Return the shell script that recreates the OpenLDAP server's configuration and database."""
        return fill(PACKAGE, "directory_prepare.sh.j2", folder=DIRECTORY_FOLDER, key=DIRECTORY_KEY, made=TLS_KEY)

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return the LDAP server's unit, which starts on boot."""
        return (DIRECTORY_UNIT,)

    def check(self, topology: Topology, machine: str) -> str:
        """Return a shell script that queries the LDAP server by its host name over TLS, and prints any problem."""
        return fill(PACKAGE, "directory_check.sh.j2", uri=_own(topology).uri)


def ldif(attribute: str, value: str) -> str:
    """Return a line of LDIF (RFC 2849): what isn't plain ASCII stands in Base64."""
    if re.fullmatch(r"[!-9;=-~]([ -~]*[!-~])?", value):
        return f"{attribute}: {value}"
    return f"{attribute}:: {base64.b64encode(value.encode()).decode()}"


def _escaped(value: str) -> str:
    """Return a value as it stands in a distinguished name (RFC 4514)."""
    return re.sub(r'(^#|[\\,+"<>;=])', r"\\\1", value)


def _own(topology: Topology) -> Directory:
    """Return the settings of the LDAP directory that the lab itself runs."""
    assert topology.accounts.directory is not None  # noqa: S101 - a machine runs it
    return topology.accounts.directory
