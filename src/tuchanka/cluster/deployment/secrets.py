"""The lab's passwords, SSH keys and certificates: kept in files that only root can read."""

import secrets
import sys
import tempfile
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Address
from pathlib import Path

from tuchanka.base.certificates import list_certificates
from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import File, write_atomically
from tuchanka.cluster.deployment.archive_ids import ArchiveIds, make_archive_id, write_archive_ids
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.state_store.record import Record
from tuchanka.machines import programs
from tuchanka.machines.logbook import hide
from tuchanka.machines.pki import Host, make_certificate
from tuchanka.services.archive.service import PASSPHRASE
from tuchanka.services.base import (
    ETCD_KEY,
    LAB_CA,
    PATRONI_CA,
    PATRONI_CA_OF,
    PATRONI_CERTIFICATE,
    PATRONI_KEY,
    TLS_CERTIFICATE,
    TLS_KEY,
)
from tuchanka.services.tls import patroni_cluster_of
from tuchanka.topology.endpoint import has_read_replicas, list_proxied, list_proxy_hosts
from tuchanka.topology.instance import Vip
from tuchanka.topology.links import list_addresses
from tuchanka.topology.types import AnyMachine, Cluster, Topology

OF_ALL = ("replication", "corosync_key")
"""The names of the secrets that every lab has."""
PASSWORDS = Record("secrets/secrets.json", dict[str, str], mode=0o600)


@dataclass(frozen=True, slots=True)
class Secrets:
    """What machines of one lab share. Never shown: ``repr`` leaves the values out.

    ``services`` maps the name of a service's password to it.
    """

    replication: str = field(repr=False)
    corosync_key: str = field(repr=False)
    services: Mapping[str, str] = field(repr=False)


def hide_secrets(folder: StateFolder) -> None:
    """Mask the deployment's passwords in this command's log from now on."""
    hide(_read_passwords(folder).values())


def _read_passwords(folder: StateFolder) -> dict[str, str]:
    """Return name → password, from memory if this command has fetched them, and otherwise from the folder."""
    if folder.in_memory and PASSWORDS.name in folder.in_memory:
        return PASSWORDS.parse(folder.path, folder.in_memory[PASSWORDS.name])
    return PASSWORDS.read(folder.path) or {}


def ensure_secrets(folder: StateFolder, services: Collection[str], anew: Collection[str] = ()) -> Secrets:
    """Return the replication password, Corosync's key, and the passwords named in ``services``.

    Those that are missing, or named in ``anew``, are generated and stored. A read-only command's state folder has its
    secrets only in memory: it stores none, and raises ``DeploymentError`` unless they were fetched.
    """
    is_stored = folder.in_memory is None
    if folder.in_memory is not None and PASSWORDS.name not in folder.in_memory:
        raise DeploymentError("this command has not fetched the deployment's passwords", where=str(folder.path))
    passwords = _read_passwords(folder)
    missing = ({*OF_ALL, *services} - passwords.keys()) | {*anew}
    if missing:
        if is_stored and PASSPHRASE in missing:  # the deployment has never had an archive
            write_archive_ids(folder, ArchiveIds(make_archive_id()))
        # corosync-keygen(8): at least 128 bytes; text serves as well as any other bytes.
        made = {
            name: secrets.token_hex(128) if name == "corosync_key" else secrets.token_urlsafe(24)
            for name in sorted(missing)
        }
        passwords |= made
        if is_stored:
            PASSWORDS.write(folder.path, passwords)
    hide(passwords.values())
    return Secrets(passwords["replication"], passwords["corosync_key"], {name: passwords[name] for name in services})


# --- SSH: the lab's key pair, every machine's host key, and the client configuration that uses them


def _ensure_key_pair(file: Path, comment: str) -> str:
    """Make an Ed25519 key pair if there is none; return the public key."""
    public = file.with_name(f"{file.name}.pub")
    if not public.exists():
        file.unlink(missing_ok=True)
        command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", comment, "-f", str(file)]
        programs.run_now(command, seconds=30, where=str(file))
    return public.read_text().strip()


def ensure_keys(folder: StateFolder, topology: Topology) -> None:
    """Make the keys that are missing, known_hosts and the client configuration; safe to repeat."""
    folder.ssh.mkdir(exist_ok=True, mode=0o700)
    _ensure_key_pair(folder.ssh / "id_ed25519", f"lab {topology.name}")
    known = []
    for machine in topology.machines:
        public = _ensure_key_pair(folder.ssh / f"host_{machine.name}", machine.name)
        names = f"{machine.name},{machine.name}.{topology.domain},{machine.address}"
        known.append(f"{names} {' '.join(public.split()[:2])}\n")
    write_atomically(folder.ssh / "known_hosts", "".join(known), mode=0o600)


def ssh_files(folder: StateFolder, topology: Topology, machine: str) -> dict[str, File]:
    """Return path → file of a machine's host key and of the keys that may log in as root."""
    host_key = folder.ssh / f"host_{machine}"
    allowed = (folder.ssh / "id_ed25519.pub").read_text()
    if topology.ssh.public_key:
        allowed += topology.ssh.public_key + "\n"
    return {
        "/etc/ssh/ssh_host_ed25519_key": File(host_key.read_text(), mode=0o600),
        "/etc/ssh/ssh_host_ed25519_key.pub": File(host_key.with_name(f"{host_key.name}.pub").read_text()),
        "/root/.ssh/authorized_keys": File(allowed, mode=0o600),
    }


def client_config(folder: StateFolder, topology: Topology, inside: Sequence[str]) -> str:
    """Return an ssh_config(5) for the lab's machines; ``inside`` is put before a command that must reach them."""
    pipe = " ".join((*inside, sys.executable, "-m", "tuchanka.lab.pipe", "%h", "%p"))
    blocks = [
        f"Host {machine.name} {machine.name}.{topology.domain}\n"
        f"    HostName {machine.address}\n"
        f"    HostKeyAlias {machine.name}\n"
        for machine in topology.machines
    ]
    names = " ".join(f"{machine.name} {machine.name}.{topology.domain}" for machine in topology.machines)
    common = (
        f"Host {names}\n"
        "    User root\n"
        f"    IdentityFile {folder.ssh}/id_ed25519\n"
        "    IdentitiesOnly yes\n"
        f"    UserKnownHostsFile {folder.ssh}/known_hosts\n"
        "    StrictHostKeyChecking yes\n"
        f"    ProxyCommand {pipe}\n"
    )
    return "\n".join((*blocks, common))


# --- TLS: the lab's own certificate authority, and a certificate for each machine that needs one


def authority(folder: StateFolder, topology: Topology) -> Path:
    """Return the certificate file of the deployment's CA, created on the first call beside its ``ca.key``."""
    return ensure_authority(folder.secrets / "ca.pem", f"lab {topology.name}")


def locate_next(certificate: Path) -> Path:
    """Return the file of the CA that is about to replace this CA; see ``authorities``."""
    return certificate.with_name(f"next_{certificate.name}")


def ensure_authority(certificate: Path, name: str) -> Path:
    """Return the file of a CA, which is made with this name if it is missing."""
    if not certificate.exists():
        certificate.parent.mkdir(exist_ok=True, mode=0o700)
        _write_certificate(certificate, *make_certificate(name, "authority"))
    return certificate


def role_certificate(folder: StateFolder, topology: Topology, role: str) -> tuple[str, str]:
    """Return the certificate with which a service logs in as a role, and its key; both are made on the first call."""
    certificate = folder.secrets / f"role-{role}.pem"
    if not certificate.exists():
        ca = authority(folder, topology)
        ca = locate_next(ca) if locate_next(ca).exists() else ca
        _write_certificate(certificate, *make_certificate(role, "client", authority=ca))
    return certificate.read_text(), certificate.with_suffix(".key").read_text()


def make_session_certificates(address: str, client: str) -> tuple[dict[str, str], dict[str, str]]:
    """Return ca.pem, cert.pem and key.pem of a server at the address and of its client; the CA is not kept."""
    with tempfile.TemporaryDirectory(prefix="tuchanka-") as folder:
        ca = ensure_authority(Path(folder, "ca.pem"), "one session")

        def certify(name: str, *hosts: Host) -> dict[str, str]:
            certificate, key = make_certificate(name, "machine", hosts, authority=ca)
            return {"ca.pem": ca.read_text(), "cert.pem": certificate, "key.pem": key}

        return certify(address, IPv4Address(address)), certify(client)


def list_certificate_paths(topology: Topology, machine: str) -> list[str]:
    """Return the paths that ``certificate_files`` returns, without making a certificate. Pure."""
    proxied = (topology.cluster_with_instance(instance.name) for instance in list_proxied(topology, machine))
    paths = [TLS_CERTIFICATE, TLS_KEY]
    paths += (PATRONI_CA_OF.format(cluster.name) for cluster in proxied if cluster.traits.has_etcd)
    if patroni_cluster_of(topology, machine):
        paths += (PATRONI_CA, PATRONI_CERTIFICATE, ETCD_KEY, *([PATRONI_KEY] if topology.is_node(machine) else []))
    return paths


def certificate_files(folder: StateFolder, topology: Topology, machine: AnyMachine) -> dict[str, File]:
    """Return path → file of a machine's certificate and key; they are made once, and kept with the lab's secrets.

    A node's is for the VIPs as well, whichever it has; PostgreSQL's group may read its key.
    """
    ca = authority(folder, topology)
    file = folder.secrets / f"{machine.name}.pem"
    has_postgres = topology.is_node(machine.name) or topology.is_replica(machine.name)
    if folder.in_memory is None and not file.exists():
        vips = [vip for cluster in topology.clusters for instance in cluster.instances for vip in instance.vips]
        # HAProxy passes TLS on, so its clients verify the proxy's name in the server's certificate.
        proxies = [host for host in list_proxy_hosts(topology) if host != machine]
        is_read = topology.is_replica(machine.name) and has_read_replicas(topology.find_replica(machine.name)[0])
        is_behind_proxies = topology.is_node(machine.name) or is_read
        named: list[AnyMachine | Vip] = [machine, *vips, *proxies] if is_behind_proxies else [machine]
        hosts = _list_hosts(topology, named)
        if has_postgres or machine in list_proxy_hosts(topology):
            hosts.append("localhost")  # node-postgres 8.8 verifies this name in place of an IP address
        _write_certificate(file, *make_certificate(machine.name, "machine", hosts, authority=ca))
    certificate, key = _read_certificate(folder, file)
    key_file = File(key, mode=0o600)
    proxied = list_proxied(topology, machine.name)
    if has_postgres or proxied or (topology.archive and topology.archive.host == machine.name):
        key_file = replace(key_file, mode=0o640, group="postgres")
    files = {TLS_CERTIFICATE: File(certificate + list_certificates(ca.read_text())[0]), TLS_KEY: key_file}
    for cluster in (topology.cluster_with_instance(instance.name) for instance in proxied):
        if cluster.traits.has_etcd:
            files[PATRONI_CA_OF.format(cluster.name)] = File(ensure_patroni_authority(folder, cluster).read_text())
    return files | _patroni_files(folder, topology, machine)


def ensure_patroni_authority(folder: StateFolder, cluster: Cluster) -> Path:
    """Return the file of the CA for a cluster's etcd and Patroni."""
    return ensure_authority(folder.secrets / f"patroni_{cluster.name}.pem", f"Patroni {cluster.name}")


def _list_hosts(topology: Topology, named: Sequence[AnyMachine | Vip]) -> list[Host]:
    """Return the DNS names and IP addresses of these machines and VIPs, for a certificate."""
    hosts: list[Host] = []
    for host in named:
        hosts += [f"{host.name}.{topology.domain}", host.name, *map(IPv4Address, list_addresses(host))]
    return hosts


def _patroni_files(folder: StateFolder, topology: Topology, machine: AnyMachine) -> dict[str, File]:
    """Return path → file of the certificate for etcd and Patroni, if the machine is in a Patroni cluster."""
    cluster = patroni_cluster_of(topology, machine.name)
    if cluster is None:
        return {}
    ca = ensure_patroni_authority(folder, cluster)
    file = folder.secrets / f"patroni_{cluster.name}_for_{machine.name}.pem"
    if folder.in_memory is None and not file.exists():
        hosts: list[Host] = [*_list_hosts(topology, [machine]), "localhost", IPv4Address("127.0.0.1")]
        _write_certificate(file, *make_certificate(machine.name, "machine", hosts, authority=ca))
    certificate, key = _read_certificate(folder, file)
    files = {
        PATRONI_CA: File(ca.read_text()),
        PATRONI_CERTIFICATE: File(certificate),
        ETCD_KEY: File(key, mode=0o640, group="etcd"),
    }
    if topology.is_node(machine.name):
        files[PATRONI_KEY] = File(key, mode=0o640, group="postgres")
    return files


def forget_certificates(folder: StateFolder, machines: Collection[str]) -> None:
    """Delete these machines' certificates, so that ``certificate_files`` makes new ones; the CA stays."""
    for name in machines:
        for file in (folder.secrets / f"{name}.pem", *folder.secrets.glob(f"patroni_*_for_{name}.pem")):
            file.unlink(missing_ok=True)


def forget_role_certificates(folder: StateFolder) -> None:
    """Delete the client certificates of the services' roles, so that ``role_certificate`` makes new ones."""
    for file in folder.secrets.glob("role-*.pem"):
        file.unlink()


def authority_files(folder: StateFolder, topology: Topology) -> dict[str, File]:
    """Return path → file of the CA's certificate, by which a machine verifies the deployment's certificates."""
    return {LAB_CA: File(authority(folder, topology).read_text())}


def _read_certificate(folder: StateFolder, file: Path) -> tuple[str, str]:
    """Return a certificate and its key. A copy without the CA's key can't make a missing one: both are then empty."""
    key = file.with_suffix(".key")
    if folder.in_memory is None:
        return file.read_text(), key.read_text()
    key_text = folder.in_memory.get(str(key.relative_to(folder.path)), "")
    return (file.read_text(), key_text) if file.exists() else ("", "")


def _write_certificate(file: Path, certificate: str, key: str) -> None:
    """Write the certificate last, so that it never exists without its key."""
    write_atomically(file.with_suffix(".key"), key, mode=0o600)
    write_atomically(file, certificate)
