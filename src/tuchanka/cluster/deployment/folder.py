"""The state folder of a lab: its marker and its lock, the stages that machines have behind them, its topology."""

import contextlib
import fcntl
import hashlib
import json
import os
import shutil
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import Path
from typing import IO, Any

from tuchanka.base.errors import DeploymentBusy, DeploymentError, InputError
from tuchanka.base.files import write_atomically
from tuchanka.machines.providers import registry
from tuchanka.machines.providers.paths import PROBE_PREFIX, RUN, LabPaths
from tuchanka.topology.found import SERVERS
from tuchanka.topology.load import KEPT, parse
from tuchanka.topology.types import Instance, Topology, Vip

# --- How far every machine of a lab has come: the stages that it has behind it, in a file of the lab's folder
#
# It is written after what it says has been done, and before anything is taken back. So a command that is killed in
# between leaves a record that says too little, and the stage is done again.

STAGES = ("create", "install", "setup")

Stages = dict[str, tuple[str, ...]]
"""Machine → the stages that it has behind it, in order."""


def read_stages(file: Path) -> Stages | None:
    """Return the record; ``None`` where there is none.

    Raises:
        DeploymentError: it can't be read.
    """
    try:
        kept = json.loads(file.read_text())
        return {machine: tuple(stage for stage in STAGES if stage in stages) for machine, stages in kept.items()}
    except FileNotFoundError:
        return None
    except (ValueError, TypeError, AttributeError) as error:
        what = "the record of stages can't be read"
        hint = "remove the file; tuchanka rebuilds it from the snapshots"
        raise DeploymentError(what, where=str(file), hint=hint, code="state-unreadable") from error


def write_stages(file: Path, record: Mapping[str, Sequence[str]]) -> None:
    """Replace the record, in one step."""
    write_atomically(file, json.dumps(record))


# --- The state folder of a lab: its marker and its lock

DEFAULT_ROOT = Path("/var/lib/tuchanka")
USERS_ROOT = Path(os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state") / "tuchanka"
VERSION = 2
DEFAULTS = 2
"""The generation of the defaults that a new deployment gets."""
# Of labs that were made before the name was kept.
FIRST_PROVIDER = "nspawn"


@dataclass(frozen=True, slots=True)
class StateFolder:
    """One lab's folder; ``path`` is absolute."""

    path: Path

    @property
    def marker(self) -> Path:
        """The file that makes a folder a lab's: what is kept about the lab as a whole."""
        return self.path / "lab.json"

    @property
    def topology_file(self) -> Path:
        """The topology that the lab was built from."""
        return self.path / KEPT

    @property
    def record_file(self) -> Path:
        """Which stages every machine has behind it; labs that were made before it was kept have none."""
        return self.path / "stages.json"

    @property
    def secrets(self) -> Path:
        """Passwords and keys, readable for root alone."""
        return self.path / "secrets"

    @property
    def logs(self) -> Path:
        """What the last commands ran, and what that wrote."""
        return self.path / "logs"

    @property
    def ssh(self) -> Path:
        """The lab's SSH key pair, host keys and client configuration."""
        return LabPaths(self.path).ssh

    @property
    def exists(self) -> bool:
        """Whether there is a lab."""
        return self.marker.exists()

    @property
    def provider(self) -> str:
        """The name of the provider that has the lab's machines; known without a topology, and of a damaged lab."""
        try:
            return str(json.loads(self.marker.read_text())["provider"])
        except (OSError, ValueError, KeyError, TypeError):
            return FIRST_PROVIDER

    @property
    def topology_folder(self) -> Path | None:
        """The folder where relative paths in the topology begin: that of the file which the lab's copy is of."""
        try:
            kept = json.loads(self.marker.read_text())["beside"]
        except (OSError, ValueError, KeyError, TypeError):
            return None
        return Path(kept) if kept else None

    @property
    def profile_was(self) -> dict[str, int] | None:
        """The timeouts that the lab's timing profile had when it was made; ``None`` if they weren't recorded."""
        try:
            return {str(name): int(value) for name, value in json.loads(self.marker.read_text())["profile"].items()}
        except (OSError, ValueError, KeyError, TypeError, AttributeError):
            return None

    @property
    def has_old_defaults(self) -> bool:
        """Whether version 0.2.0 or an earlier version has made the deployment.

        Its pairs replicate through the VIP, and its databases admit the witness's subnet. No update changes that.
        """
        return self.exists and "defaults" not in self.read_marker()

    def keep_profile(self, timeouts: Mapping[str, int]) -> None:
        """Keep the timeouts that the lab was made with; the caller holds its lock."""
        write_atomically(self.marker, json.dumps({**self.read_marker(), "profile": timeouts}))

    def profiles(self, current: str) -> dict[str, dict[str, int]]:
        """Return each profile that the lab has had → its timeouts then. Until there is a second it is ``current``."""
        try:
            return dict(json.loads(self.marker.read_text())["profiles"])
        except (OSError, ValueError, KeyError, TypeError):
            return {current: self.profile_was or {}}

    def keep_profiles(self, profiles: Mapping[str, Mapping[str, int]]) -> None:
        """Keep them; the caller holds the lab's lock."""
        write_atomically(self.marker, json.dumps({**self.read_marker(), "profiles": profiles}))

    def found(
        self,
        topology_text: str,
        provider: str,
        relative_to: Path | None = None,
        profile: Mapping[str, int] | None = None,
    ) -> None:
        """Make the folder a lab's, built from this topology by the provider of this name; safe to repeat.

        Relative paths in the topology begin at the folder ``relative_to``; ``profile`` has its profile's timeouts.

        Raises:
            InputError: the folder holds something else.
        """
        if not self.exists:
            if provider != SERVERS:  # the user doesn't choose that folder
                self.must_be_a_lab()
            self.path.mkdir(parents=True, exist_ok=True, mode=0o700 if provider == SERVERS else 0o755)
            kept = {"version": VERSION, "founded": time.time(), "provider": provider, "profile": profile}
            write_atomically(self.marker, json.dumps(kept | {"defaults": DEFAULTS}))
            write_stages(self.record_file, {})
        if not self.topology_file.exists():
            self.keep_beside(relative_to)
            write_atomically(self.topology_file, topology_text)

    def keep_beside(self, relative_to: Path | None) -> None:
        """Have relative paths in the topology begin at this folder."""
        kept = {**self.read_marker(), "beside": str(relative_to.absolute()) if relative_to else None}
        write_atomically(self.marker, json.dumps(kept))

    def must_be_a_lab(self) -> None:
        """Refuse a folder that holds something else; one that isn't there is fine.

        Raises:
            InputError: it holds something else.
        """
        if not self.exists and self.path.exists() and (not self.path.is_dir() or self._holds_something_else()):
            hint = "pass --lab the directory of a lab, or a new or empty directory"
            raise InputError("is not a lab directory", where=str(self.path), hint=hint, code="not-a-lab")

    def _holds_something_else(self) -> bool:
        # A lab whose founding was killed has no marker yet, but may have the first half of one, or a probe.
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
            with contextlib.suppress(OSError):  # another lab's lock is there
                folder.rmdir()

    def read_marker(self) -> dict[str, Any]:
        """Return what is kept about the lab.

        Raises:
            DeploymentError: there is no lab, or one of another version.
        """
        try:
            kept: dict[str, Any] = json.loads(self.marker.read_text())
            version = kept["version"]
        except FileNotFoundError as error:
            hint = "create it with 'tuchanka up'"
            raise DeploymentError("there is no lab", where=str(self.path), hint=hint, code="no-lab") from error
        except (ValueError, KeyError, TypeError) as error:
            what = "the lab's state can't be read"
            hint = "remove the lab with 'tuchanka destroy'"
            raise DeploymentError(what, where=str(self.marker), hint=hint, code="state-unreadable") from error
        if version != VERSION:
            raise DeploymentError(
                f"the lab's state has format version {version}, not {VERSION}",
                where=str(self.path),
                hint="remove the lab with 'tuchanka destroy'",
            )
        return kept

    @contextmanager
    def locked(self, command: str) -> Iterator[None]:
        """Hold the lab for one command; a killed holder's lock is free at once.

        Raises:
            DeploymentBusy: another command holds it.
        """
        with _open_locked(lock_file(self.path), self.path) as file:
            file.truncate(0)
            file.write(f"'tuchanka {command}' (PID {os.getpid()})")
            file.flush()
            yield

    @contextmanager
    def part_locked(self, part: str, command: str) -> Iterator[None]:
        """Hold one thing of the lab for a command that may take hours, while others work on the rest.

        Raises:
            DeploymentBusy: another command holds it.
        """
        with _open_locked(self.path / f"{part}.lock", self.path) as file:
            file.truncate(0)
            file.write(f"'tuchanka {command}' (PID {os.getpid()})")
            file.flush()
            yield

    def free(self) -> bool:
        """Say whether no command holds the lab now."""
        try:
            _open_locked(lock_file(self.path), self.path).close()
        except DeploymentBusy:
            return False
        return True


def _open_locked(lock: Path, lab: Path) -> IO[str]:
    """Open and lock the file; again, if its last holder removed it in between."""
    while True:
        lock.parent.mkdir(parents=True, exist_ok=True)
        file = lock.open("a+")
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            file.seek(0)
            holder = file.read().strip() or "another command"
            file.close()
            raise DeploymentBusy(
                f"{holder} is working on this lab", where=str(lab), hint="wait for that command to finish"
            ) from error
        if lock.exists() and lock.stat().st_ino == os.fstat(file.fileno()).st_ino:
            return file
        file.close()


def labs_root(provider: str) -> Path:
    """Return where labs of the provider are, each in a folder of its name: an ordinary user's own, where he may."""
    return DEFAULT_ROOT if os.geteuid() == 0 or registry.needs_root(provider) else USERS_ROOT


def lock_file(folder: Path) -> Path:
    """Return the lock of a lab: outside its folder, so that ``destroy`` can hold it to the end."""
    return RUN / "locks" / hashlib.sha256(str(folder.resolve()).encode()).hexdigest()[:32]


# --- The lab's own copy of its topology, which says what its machines are: changed by an upgrade, or by VIPs that
# move
#
# Snapshots that were taken before keep the copy that was right for them. The machines go on with the image that they
# were made from, although not all of its packages are still needed.


def version_key(cluster: str, instance: str) -> str:
    """Return the key of an instance's version, as errors and users write it."""
    return f"clusters.{cluster}.instances.{instance}.postgresql"


def with_version(text: str, cluster: str, instance: Instance) -> str:
    """Return the topology's text with the version of the instance in it, and everything else as it was. Pure."""
    from tuchanka.topology.edit import set_key  # noqa: PLC0415 - most commands start sooner without tomlkit

    return set_key(text, ("clusters", cluster, "instances", instance.name, "postgresql"), instance.postgresql)


def with_vips(text: str, vips: Mapping[IPv4Address, Vip]) -> str:
    """Return the topology's text with other VIPs in place of those with these addresses. Pure.

    Raises:
        DeploymentError: the topology has no VIP with one of the addresses.
    """
    from tuchanka.topology.edit import find_vips, set_key  # noqa: PLC0415 - see above

    places = find_vips(text)
    for address, vip in vips.items():
        if (place := places.get(str(address))) is None:
            hint = "apply a topology that has this VIP"
            raise DeploymentError("no VIP of the applied topology has this address", where=str(address), hint=hint)
        text = set_key(set_key(text, (*place, "name"), vip.name), (*place, "address"), str(vip.address))
    return text


def keep_topology(folder: StateFolder, text: str, snapshots: Iterable[str]) -> None:
    """Make the text the lab's topology; ``snapshots`` are those whose machines are as the one before says."""
    before = folder.topology_file.read_text(encoding="utf-8")
    keep_image(folder)
    for name in snapshots:
        if not _topology_of(folder, name).exists():
            _topology_of(folder, name).parent.mkdir(exist_ok=True)
            write_atomically(_topology_of(folder, name), before)
    write_atomically(folder.topology_file, text)


def keep_image(folder: StateFolder) -> None:
    """Have the machines go on with their image, whichever versions of PostgreSQL the next topology has."""
    versions = LabPaths(folder.path).image_versions
    if not versions.exists():
        text = folder.topology_file.read_text(encoding="utf-8")
        was = parse(text, str(folder.topology_file), folder.topology_folder, existing=True)
        write_atomically(versions, " ".join(map(str, was.versions)))


def recall_topology(folder: StateFolder, snapshot: str, left: Iterable[str]) -> bool:
    """Make the lab's topology the one of the snapshot that it went back to; say whether that changed it.

    ``left`` are the names of all snapshots that are left: what was kept for the others goes with them.
    """
    names = {*left}
    for file in (folder.path / "topologies").glob("*.toml"):
        if file.stem not in names:
            file.unlink()
    kept = _topology_of(folder, snapshot)
    if not kept.exists() or kept.read_text() == folder.topology_file.read_text():
        return False
    write_atomically(folder.topology_file, kept.read_text())
    return True


def topology_at(folder: StateFolder, snapshot: str) -> Topology | None:
    """Return the topology that goes with a snapshot, where that isn't the lab's of today."""
    kept = _topology_of(folder, snapshot)
    if not kept.exists():
        return None
    return parse(kept.read_text(encoding="utf-8"), str(kept), folder.topology_folder, existing=True)


def _topology_of(folder: StateFolder, snapshot: str) -> Path:
    return folder.path / "topologies" / f"{snapshot}.toml"
