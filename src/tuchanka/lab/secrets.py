"""The lab's passwords, SSH keys and certificates: kept in files that only root can read."""

import json
import secrets
import sys
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from tuchanka.files import File, write_atomically
from tuchanka.lab.folder import LabFolder
from tuchanka.logbook import hide
from tuchanka.providers import programs
from tuchanka.services.base import LAB_CA, TLS_CERTIFICATE, TLS_KEY
from tuchanka.topology.types import AnyMachine, Topology

OF_ALL = ("replication", "corosync_key")
"""The names of the secrets that every lab has."""


@dataclass(frozen=True, slots=True)
class Secrets:
    """What machines of one lab share. Never shown: ``repr`` leaves the values out.

    ``services`` maps the name of a service's password to it.
    """

    replication: str = field(repr=False)
    corosync_key: str = field(repr=False)
    services: Mapping[str, str] = field(repr=False)


def hide_secrets(folder: LabFolder) -> None:
    """Keep the lab's secrets out of the log of this command."""
    with suppress(FileNotFoundError):
        hide(json.loads((folder.secrets / "secrets.json").read_text()).values())


def ensure_secrets(folder: LabFolder, services: Collection[str], anew: Collection[str] = ()) -> Secrets:
    """Return the lab's secrets; what is missing, of its own and of these passwords of services, is made.

    So are those that are wanted ``anew``.
    """
    file = folder.secrets / "secrets.json"
    kept: dict[str, str] = json.loads(file.read_text()) if file.exists() else {}
    missing = ({*OF_ALL, *services} - kept.keys()) | {*anew}
    if missing:
        folder.secrets.mkdir(exist_ok=True, mode=0o700)
        # corosync-keygen(8): at least 128 bytes; text serves as well as any other bytes.
        made = {
            name: secrets.token_hex(128) if name == "corosync_key" else secrets.token_urlsafe(24)
            for name in sorted(missing)
        }
        kept |= made
        write_atomically(file, json.dumps(kept), mode=0o600)
    hide(kept.values())
    return Secrets(kept["replication"], kept["corosync_key"], {name: kept[name] for name in services})


# --- SSH: the lab's key pair, every machine's host key, and the client configuration that uses them


def _key_pair(file: Path, comment: str) -> str:
    """Make an Ed25519 key pair if there is none; return the public key."""
    public = file.with_name(f"{file.name}.pub")
    if not public.exists():
        file.unlink(missing_ok=True)
        command = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", comment, "-f", str(file)]
        programs.run_now(command, seconds=30, where=str(file))
    return public.read_text().strip()


def ensure_keys(folder: LabFolder, topology: Topology) -> None:
    """Make the keys that are missing, known_hosts and the client configuration; safe to repeat."""
    folder.ssh.mkdir(exist_ok=True, mode=0o700)
    _key_pair(folder.ssh / "id_ed25519", f"lab {topology.name}")
    known = []
    for machine in topology.machines:
        public = _key_pair(folder.ssh / f"host_{machine.name}", machine.name)
        names = f"{machine.name},{machine.name}.{topology.domain},{machine.address}"
        known.append(f"{names} {' '.join(public.split()[:2])}\n")
    write_atomically(folder.ssh / "known_hosts", "".join(known), mode=0o600)


def ssh_files(folder: LabFolder, topology: Topology, machine: str) -> dict[str, File]:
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


def client_config(folder: LabFolder, topology: Topology, inside: Sequence[str]) -> str:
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

DAYS = 3650
"""A lab's certificates outlive it."""
NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
OPENSSL_S = 30


def authority(folder: LabFolder, topology: Topology) -> Path:
    """Return the file of the authority's certificate, made on the first call; the key beside it is ``ca.key``.

    Python 3.13 and later refuse an authority without ``keyUsage`` (RFC 5280, 4.2.1.3).
    """
    certificate, key = folder.secrets / "ca.pem", folder.secrets / "ca.key"
    if not certificate.exists():
        folder.secrets.mkdir(exist_ok=True, mode=0o700)
        extensions = ("basicConstraints=critical,CA:TRUE,pathlen:0", "keyUsage=critical,keyCertSign,cRLSign")
        _make_certificate(certificate, key, f"lab {topology.name}", extensions)
    return certificate


def role_certificate(folder: LabFolder, topology: Topology, role: str) -> tuple[str, str]:
    """Return the certificate with which a service logs in as a role, and its key; both are made on the first call."""
    certificate = folder.secrets / f"role-{role}.pem"
    if not certificate.exists():
        ca = authority(folder, topology)
        extensions = ("basicConstraints=critical,CA:FALSE", "extendedKeyUsage=clientAuth")
        _make_certificate(certificate, certificate.with_suffix(".key"), role, extensions, by=ca)
    return certificate.read_text(), certificate.with_suffix(".key").read_text()


def certificate_files(folder: LabFolder, topology: Topology, machine: AnyMachine) -> dict[str, File]:
    """Return path → file of a machine's certificate and key; they are made once, and kept with the lab's secrets.

    A node's is for the VIPs as well, whichever it has; PostgreSQL's group may read its key.
    """
    ca = authority(folder, topology)
    certificate, key = folder.secrets / f"{machine.name}.pem", folder.secrets / f"{machine.name}.key"
    if not certificate.exists():
        vips = [vip for one in topology.clusters for instance in one.instances for vip in instance.vips]
        named = (machine, *(vips if topology.is_node(machine.name) else ()))
        names = ",".join(f"DNS:{one.name}.{topology.domain},DNS:{one.name},IP:{one.address}" for one in named)
        extensions = (
            "basicConstraints=critical,CA:FALSE",
            "keyUsage=critical,digitalSignature",
            "extendedKeyUsage=serverAuth,clientAuth",
            f"subjectAltName={names}",
        )
        _make_certificate(certificate, key, machine.name, extensions, by=ca)
    ours = File(key.read_text(), mode=0o600)
    if topology.is_node(machine.name):
        ours = replace(ours, mode=0o640, group="postgres")
    return {TLS_CERTIFICATE: File(certificate.read_text() + ca.read_text()), TLS_KEY: ours}


def forget_certificates(folder: LabFolder, machines: Collection[str]) -> None:
    """Have the next call make new ones for these machines; the authority stays."""
    for name in machines:
        (folder.secrets / f"{name}.pem").unlink(missing_ok=True)


def authority_files(folder: LabFolder, topology: Topology) -> dict[str, File]:
    """Return path → file by which a machine believes in the lab's certificates."""
    return {LAB_CA: File(authority(folder, topology).read_text())}


def _make_certificate(
    certificate: Path, key: Path, name: str, extensions: tuple[str, ...], *, by: Path | None = None
) -> None:
    """Make a key and its certificate; the certificate's file comes last, so that both are there or none counts."""
    half = certificate.with_name(f"{certificate.name}.new")
    signer = ("-CA", str(by), "-CAkey", str(by.with_suffix(".key"))) if by else ()
    wanted = tuple(word for extension in extensions for word in ("-addext", extension))
    command = (
        "openssl",
        "req",
        "-x509",
        *signer,
        *NEW_KEY,
        "-keyout",
        str(key),
        "-out",
        str(half),
        "-days",
        str(DAYS),
    )
    # The name is data, not options: it comes from the topology, which allows letters, digits and hyphens.
    command += ("-subj", f"/CN={name}", *wanted)
    # Nothing of the host's configuration: its extensions would come on top.
    programs.run_now(command, seconds=OPENSSL_S, env={"OPENSSL_CONF": "/dev/null"}, where=str(certificate))
    half.replace(certificate)
