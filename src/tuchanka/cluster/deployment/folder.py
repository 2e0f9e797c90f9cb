"""A deployment's state folder: its marker, its lock, the machines' completed stages, and its topology."""

import fcntl
import hashlib
import os
import shutil
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Address
from pathlib import Path
from typing import IO

from tuchanka.base.errors import DeploymentBusy, DeploymentError, InputError
from tuchanka.cluster.deployment.declarations import DECLARATIONS
from tuchanka.cluster.state_store.marker import MARKER, Marker
from tuchanka.cluster.state_store.record import FORMAT, Record, TextRecord, list_records, make_damage_error
from tuchanka.machines.providers import registry
from tuchanka.machines.providers.paths import PROBE_PREFIX, RUN, LabPaths
from tuchanka.topology.found import SERVERS
from tuchanka.topology.instance import Instance, Vip
from tuchanka.topology.load import KEPT, parse
from tuchanka.topology.types import Topology

STAGES = ("create", "install", "setup")
Stages = dict[str, tuple[str, ...]]
"""Machine → the stages that it has completed, in order."""
COMPLETED_STAGES = Record("stages.json", Stages)
"""A stage is added after it is done, and removed before it is undone. So after a kill, it is at worst repeated."""
TOPOLOGY = TextRecord(KEPT)

DEFAULT_ROOT = Path("/var/lib/tuchanka")
USERS_ROOT = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "tuchanka"


@dataclass(frozen=True, slots=True)
class StateFolder:
    """The state folder of a lab, or a local copy of the state of servers; ``path`` is absolute.

    Each administrator of servers has the topology's files in a directory of their own, ``relative_to``.
    ``in_memory`` is ``None`` if the folder has the secrets. Otherwise it maps the name of each secret file that
    this command has fetched to its text; see ``shared_state.fetch_state``.
    """

    path: Path
    relative_to: Path | None = field(default=None, compare=False)
    in_memory: Mapping[str, str] | None = field(default=None, compare=False, repr=False)

    @property
    def marker(self) -> Path:
        """The file that makes a directory a state folder."""
        return self.path / MARKER.name

    @property
    def topology_file(self) -> Path:
        """The file of the applied topology; only ``read_topology`` opens it."""
        return self.path / TOPOLOGY.name

    @property
    def stages_file(self) -> Path:
        """The file of the completed stages; only ``read_stages`` opens it."""
        return self.path / COMPLETED_STAGES.name

    @property
    def secrets(self) -> Path:
        """The directory of passwords and keys, which only its owner can read."""
        return self.path / "secrets"

    @property
    def logs(self) -> Path:
        """The directory with the logs of the last commands."""
        return self.path / "logs"

    @property
    def ssh(self) -> Path:
        """The directory of the lab's SSH key pair, host keys and client configuration."""
        return LabPaths(self.path).ssh

    @property
    def exists(self) -> bool:
        """Whether the folder has a deployment."""
        return self.marker.exists()

    @property
    def topology_folder(self) -> Path | None:
        """The directory at which relative paths in the applied topology begin."""
        if self.relative_to:
            return self.relative_to
        marker = MARKER.read(self.path)
        return Path(marker.beside) if marker and marker.beside else None

    def read_marker(self) -> Marker:
        """Return the deployment's main record; raise ``DeploymentError`` if it is absent, damaged or too new."""
        marker = MARKER.read(self.path)
        if marker is None:
            hint = "create it with 'tuchanka up'"
            raise DeploymentError("there is no lab", where=str(self.path), hint=hint, code="no-lab")
        return marker

    def read_topology(self) -> str:
        """Return the text of the applied topology, or raise ``DeploymentError`` if it is missing."""
        text = TOPOLOGY.read(self.path)
        if text is None:
            raise make_damage_error(self.path, TOPOLOGY.name, "is missing")
        return text

    def load_topology(self) -> Topology:
        """Parse the applied topology; ``recorded.as_applied`` adds what the other records say."""
        return parse(self.read_topology(), str(self.topology_file), self.topology_folder, existing=True)

    def read_stages(self) -> Stages:
        """Return machine → the stages that it has completed, of ``create``, ``install`` and ``setup``."""
        record = COMPLETED_STAGES.read(self.path) or {}
        return {machine: tuple(stage for stage in STAGES if stage in stages) for machine, stages in record.items()}

    def record_stages(self, machine: str, stages: Sequence[str]) -> None:
        """Replace the stages that a machine has completed."""
        COMPLETED_STAGES.write(self.path, self.read_stages() | {machine: tuple(stages)})

    def read_profiles(self) -> dict[str, dict[str, int]]:
        """Return each timing profile that the deployment has used → that profile's timeouts at its first use."""
        marker = MARKER.read(self.path)
        return marker.profiles if marker else {}

    def record_profiles(self, profiles: dict[str, dict[str, int]]) -> None:
        """Replace the record of timing profile → that profile's timeouts at its first use."""
        MARKER.write(self.path, replace(self.read_marker(), profiles=profiles))

    def create(
        self,
        topology_text: str,
        provider: str,
        relative_to: Path | None = None,
        profiles: dict[str, dict[str, int]] | None = None,
    ) -> None:
        """Create the state of a deployment with this topology, unless the folder has a topology already.

        Relative paths in the topology begin at ``relative_to``. ``profiles`` has the timeouts of its profile.

        Raises:
            InputError: the folder holds something else.
        """
        if not self.exists:
            if provider != SERVERS:  # the user doesn't choose that folder
                self.refuse_foreign_directory()
            self.path.mkdir(parents=True, exist_ok=True, mode=0o700 if provider == SERVERS else 0o755)
            MARKER.write(self.path, Marker(FORMAT, provider, founded=time.time()))
        if not self.topology_file.exists():
            beside = str(relative_to.absolute()) if relative_to else None
            MARKER.write(self.path, replace(self.read_marker(), beside=beside, profiles=profiles or {}))
            TOPOLOGY.write(self.path, topology_text)

    def refuse_foreign_directory(self) -> None:
        """Raise ``InputError`` if the path exists, and holds something other than a lab."""
        if not self.exists and self.path.exists() and (not self.path.is_dir() or self._holds_something_else()):
            hint = "pass --lab the directory of a lab, or a new or empty directory"
            raise InputError("is not a lab directory", where=str(self.path), hint=hint, code="not-a-lab")

    def _holds_something_else(self) -> bool:
        """Return whether a directory without a marker has any file that tuchanka has not made."""
        # A lab whose creation was killed may have a half-written marker, or a probe of the file system.
        return any(
            not entry.name.startswith((f".{self.marker.name}.", PROBE_PREFIX)) for entry in self.path.iterdir()
        )

    def remove(self) -> None:
        """Remove the folder; the marker goes last, so that a killed call can be repeated. The lock goes with it."""
        if self.path.exists():
            for entry in self.path.iterdir():
                if entry.is_dir() and not entry.is_symlink():
                    shutil.rmtree(entry)
                elif entry != self.marker:
                    entry.unlink()
            self.marker.unlink(missing_ok=True)
            self.path.rmdir()
        lock = lock_file(self.path)
        lock.unlink(missing_ok=True)
        for folder in (lock.parent, lock.parent.parent):
            with suppress(OSError):  # another lab's lock is there
                folder.rmdir()

    def locked(self, command: str) -> AbstractContextManager[None]:
        """Lock the lab for one command, or raise ``DeploymentBusy``; a killed command's lock ends at once."""
        return _hold_lock(lock_file(self.path), self.path, command)

    def part_locked(self, part: str, command: str) -> AbstractContextManager[None]:
        """Lock only one ``part`` of the deployment, for work that may take hours, or raise ``DeploymentBusy``."""
        return _hold_lock(self.path / f"{part}.lock", self.path, command)

    def free(self) -> bool:
        """Return whether no command has locked the lab."""
        try:
            _open_locked(lock_file(self.path), self.path).close()
        except DeploymentBusy:
            return False
        return True


class LabBusy(DeploymentBusy):
    """Another command holds a lab's lock; ``holder`` is the content of the lock file."""

    def __init__(self, holder: str, lab: Path) -> None:
        super().__init__(f"{holder} is working on this lab", where=str(lab), hint="wait for that command to finish")
        self.holder = holder


@contextmanager
def _hold_lock(lock: Path, lab: Path, command: str) -> Iterator[None]:
    with _open_locked(lock, lab) as file:
        file.truncate(0)
        file.write(f"'tuchanka {command}' (PID {os.getpid()})")
        file.flush()
        yield


def _open_locked(lock: Path, lab: Path) -> IO[str]:
    """Open and lock a lab's lock file, or raise ``DeploymentBusy``. Retry if its holder has just removed it."""
    while True:
        lock.parent.mkdir(parents=True, exist_ok=True)
        file = lock.open("a+")
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            file.seek(0)
            holder = file.read().strip() or "another command"
            file.close()
            raise LabBusy(holder, lab) from error
        if lock.exists() and lock.stat().st_ino == os.fstat(file.fileno()).st_ino:
            return file
        file.close()


def labs_root(provider: str) -> Path:
    """Return the parent directory of the provider's labs: the user's own, unless they need root."""
    return DEFAULT_ROOT if os.geteuid() == 0 or registry.needs_root(provider) else USERS_ROOT


def lock_file(folder: Path) -> Path:
    """Return the lock of a lab: outside its folder, so that ``destroy`` can hold it to the end."""
    return RUN / "locks" / hashlib.sha256(str(folder.resolve()).encode()).hexdigest()[:32]


# --- Changes of the applied topology
#
# A snapshot keeps the topology that its machines were built with, and the machines keep their image.


def version_key(cluster: str, instance: str) -> str:
    """Return the key of an instance's version, as errors and users write it."""
    return f"clusters.{cluster}.instances.{instance}.postgresql"


def with_version(text: str, cluster: str, instance: Instance) -> str:
    """Return the topology's text with the instance's PostgreSQL major version set. Pure.

    If that version would enable ``failover_slots`` by default, the key is set to false.
    """
    from tuchanka.topology.edit import set_key  # noqa: PLC0415 - most commands start sooner without tomlkit

    table = ("clusters", cluster, "instances", instance.name)
    text = set_key(text, (*table, "postgresql"), instance.postgresql)
    upgraded = parse(text, KEPT, existing=True).cluster(cluster).instance(instance.name)
    if upgraded.failover_slots > instance.failover_slots:
        return set_key(text, (*table, "failover_slots"), value=False)  # the new version's default takes an ``apply``
    return text


def with_vips(text: str, vips: Mapping[IPv4Address, Vip]) -> str:
    """Return the text with new VIPs for those at these addresses; ``DeploymentError`` if one is absent. Pure."""
    from tuchanka.topology.edit import find_vips, set_key  # noqa: PLC0415 - see above

    places = find_vips(text)
    for address, vip in vips.items():
        if (place := places.get(str(address))) is None:
            hint = "apply a topology that has this VIP"
            raise DeploymentError("no VIP of the applied topology has this address", where=str(address), hint=hint)
        text = set_key(set_key(text, (*place, "name"), vip.name), (*place, "address"), str(vip.address))
    return text


def keep_topology(folder: StateFolder, text: str, snapshots: Iterable[str]) -> None:
    """Make the text the applied topology. Those ``snapshots`` that have no topology yet keep the previous one."""
    previous = folder.read_topology()
    keep_image(folder)
    for record in map(_locate_snapshot_topology, snapshots):
        if record.read(folder.path) is None:
            record.write(folder.path, previous)
    TOPOLOGY.write(folder.path, text)


def keep_image(folder: StateFolder) -> None:
    """Record the PostgreSQL versions of the machines' image, so that a later topology selects the same image."""
    record = TextRecord(LabPaths(folder.path).image_versions.name)
    if record.read(folder.path) is None:
        record.write(folder.path, " ".join(map(str, folder.load_topology().versions)))


def recall_topology(folder: StateFolder, snapshot: str, remaining: Iterable[str]) -> bool:
    """After a rollback, make the snapshot's topology the applied one, and return whether it differs.

    The topologies of all snapshots but the ``remaining`` ones are deleted, and so is the record of the databases.
    """
    DECLARATIONS.delete(folder.path)
    needed = {_locate_snapshot_topology(name).name for name in remaining}
    for name in {*list_records(folder.path, "topologies/*.toml")} - needed:
        TextRecord(name).delete(folder.path)
    text = _locate_snapshot_topology(snapshot).read(folder.path)
    if text is None or text == folder.read_topology():
        return False
    TOPOLOGY.write(folder.path, text)
    return True


def topology_at(folder: StateFolder, snapshot: str) -> Topology | None:
    """Return a snapshot's topology; ``None`` if the applied topology has not changed since that snapshot."""
    record = _locate_snapshot_topology(snapshot)
    text = record.read(folder.path)
    if text is None:
        return None
    return parse(text, str(folder.path / record.name), folder.topology_folder, existing=True)


def _locate_snapshot_topology(snapshot: str) -> TextRecord:
    return TextRecord(f"topologies/{snapshot}.toml")
