"""Replaces the keys of the deployment's CAs in the state folder, in three steps that are each safe to repeat.

A CA's file has all certificates that are trusted. The first of them belongs to the key that signs.
"""

import secrets
from pathlib import Path

from tuchanka.base.certificates import join_certificates, list_certificates
from tuchanka.base.files import write_atomically
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.secrets import authority, ensure_authority, ensure_patroni_authority, locate_next
from tuchanka.topology.types import Topology

RETIRED = "retired_authorities.pem"


def _list_files(folder: StateFolder, topology: Topology) -> list[Path]:
    with_etcd = (cluster for cluster in topology.clusters if cluster.traits.has_etcd)
    return [authority(folder, topology), *(ensure_patroni_authority(folder, cluster) for cluster in with_etcd)]


def has_two_authorities(folder: StateFolder, topology: Topology) -> bool:
    """Say whether a rotation is under way."""
    return any(list_certificates(file.read_text())[1:] for file in _list_files(folder, topology))


def add_next_authorities(folder: StateFolder, topology: Topology) -> None:
    """Trust a second CA beside each CA."""
    for file in _list_files(folder, topology):
        if not list_certificates(file.read_text())[1:]:
            # Some clients look a CA up by its name alone.
            added = ensure_authority(locate_next(file), f"{topology.name[:40]} {secrets.token_hex(4)}")
            write_atomically(file, join_certificates([file.read_text(), added.read_text()]))


def sign_with_next_authorities(folder: StateFolder, topology: Topology) -> None:
    """Give up the old CAs' keys; their certificates stay trusted."""
    for file in _list_files(folder, topology):
        added = locate_next(file)
        if added.exists():
            write_atomically(file.with_suffix(".key"), added.with_suffix(".key").read_text(), mode=0o600)
            write_atomically(file, join_certificates([added.read_text(), file.read_text()]))
            added.unlink()
        added.with_suffix(".key").unlink(missing_ok=True)


def retire_former_authorities(folder: StateFolder, topology: Topology) -> None:
    """Trust only the CAs that sign."""
    for file in _list_files(folder, topology):
        signing, *former = list_certificates(file.read_text())
        write_atomically(folder.secrets / RETIRED, join_certificates([read_retired(folder), *former]))
        write_atomically(file, signing)


def read_retired(folder: StateFolder) -> str:
    """Return the certificates of the CAs that no machine may trust any more."""
    file = folder.secrets / RETIRED
    return file.read_text() if file.exists() else ""


def read_all_authorities(folder: StateFolder, topology: Topology) -> str:
    """Return the present and the former CAs, any of which identifies a machine of this deployment."""
    return authority(folder, topology).read_text() + read_retired(folder)
