"""An administrator's local copy of the state that the nodes of a deployment keep.

Each deployment has the directory ``NAME.ID``, so deployments of the same name share nothing. The copy's ``version``
file names the state on the nodes from which the copy descends. A copy that was fetched without the secrets has no
version, so a command that locks the servers replaces it, and never publishes it.
"""

import fcntl
import hashlib
import io
import json
import re
import tarfile
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path, PurePosixPath
from typing import IO

from tuchanka.base.errors import DeploymentBusy, DeploymentError
from tuchanka.base.files import printable, write_atomically
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.inherited import RECORD as INHERITED
from tuchanka.cluster.deployment.inherited import redact_inheritance
from tuchanka.cluster.deployment.majority import Version, version_in
from tuchanka.cluster.state_store.record import TextRecord, make_damage_error

VERSION, ROUTES = TextRecord("version", is_raw=True), TextRecord("routes", is_raw=True)
LOCAL = frozenset({VERSION.name, ROUTES.name, "cibs", "logs"})
"""The entries of a copy that are no part of the shared state."""
IN_USE = "command.lock"
SECRET_FILES = re.compile(r"secrets/(secrets\.json|.*\.key)")
AUTHORITY_KEYS = re.compile(r"secrets/(ca|next_.*|patroni_[^_]*)\.key")
LISTED_FILE = re.compile(r"-.{6}(.).. \S+ +(\d+) \S+ \S+ (.+)")
"""A regular file in tar's verbose list: whether others may read it, its size, and its name."""


def read_version(folder: StateFolder) -> Version:
    """Return the version of the nodes' state on which this local copy is based; raise if the record is damaged."""
    text = VERSION.read(folder.path) or ""
    version = version_in(text)
    if text and not version.serial:
        raise make_damage_error(folder.path, VERSION.name)
    return version


def write_version(folder: StateFolder, version: Version) -> None:
    """Record the version under which the nodes store this local copy of the state."""
    VERSION.write(folder.path, str(version))


def strip_id(folder: StateFolder) -> Path:
    """Return the path of a local state folder ``NAME.ID`` without its deployment's ID: ``NAME``."""
    return folder.path.with_name(folder.path.name.partition(".")[0])


def copy_of(namesake: StateFolder, deployment: str) -> StateFolder:
    """Return the local state folder ``NAME.ID`` for the ID ``deployment``, with the name of ``namesake``."""
    return StateFolder(Path(f"{strip_id(namesake)}.{deployment}"))


def find_copies(namesake: StateFolder) -> list[StateFolder]:
    """Return the local state folders named like ``namesake`` that record their servers, the last used first."""
    base = strip_id(namesake)
    files = base.parent.glob(f"{base.name}.*/{ROUTES.name}")
    return [StateFolder(file.parent) for file in sorted(files, key=lambda file: file.stat().st_mtime, reverse=True)]


def has_route(folder: StateFolder, routes: Collection[str]) -> bool:
    """Say whether this local copy of the state was last used with a server at any of these SSH destinations."""
    return not {*routes}.isdisjoint((ROUTES.read(folder.path) or "").splitlines())


def write_routes(folder: StateFolder, routes: Collection[str]) -> None:
    """Record the SSH routes to the servers of a local state copy, by which it is found without asking them."""
    ROUTES.write(folder.path, "".join(f"{route}\n" for route in routes))


def _list_files(folder: StateFolder) -> dict[str, Path]:
    """Return name → path of the shared state's files, without locks and files that are being written."""
    tops = (entry for entry in folder.path.iterdir() if entry.name not in LOCAL)
    every = (file for top in tops for file in (top, *top.rglob("*")) if file.is_file())
    complete = (file for file in every if file.suffix != ".lock" and not file.name.startswith("."))
    return {str(file.relative_to(folder.path)): file for file in sorted(complete)}


def read_state(folder: StateFolder) -> tuple[str, dict[str, tuple[bytes, int]]]:
    """Return the hash of the copy's content, and name → content and mode of its files."""
    files = {name: (file.read_bytes(), file.stat().st_mode & 0o777) for name, file in _list_files(folder).items()}
    shared: dict[str, object] = {name: data for name, (data, _) in files.items()}
    if folder.marker.name in files:  # an administrator's own directory is no part of the state
        shared[folder.marker.name] = json.loads(files[folder.marker.name][0]) | {"beside": None}
    return hashlib.sha256(repr(shared).encode()).hexdigest(), files


def pack(files: dict[str, tuple[bytes, int]], version: Version) -> bytes:
    """Return the state's files (name → content and mode) and its version as a tar archive for the nodes. Pure."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name, (data, mode) in {**files, VERSION.name: (str(version).encode(), 0o644)}.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(data), mode
            archive.addfile(entry, io.BytesIO(data))
    return packed.getvalue()


def unpack(packed: bytes, node: str) -> dict[str, tuple[bytes, int]]:
    """Return name → content and mode of the files in a node's state archive. Pure.

    Raise ``DeploymentError`` if the archive is damaged, or has anything but regular files below its top.
    """
    files = {}
    try:
        with tarfile.open(fileobj=io.BytesIO(packed), mode="r:") as archive:
            for member in archive:
                if (content := archive.extractfile(member) if member.isreg() else None) is None:
                    raise make_state_error(node, f"contains the unexpected entry {printable(member.name)}")
                files[member.name] = content.read(), member.mode & 0o755 | 0o600
    except tarfile.TarError as error:
        raise make_state_error(node, f"is damaged ({error})") from error
    return _check_names(files, node)


def unpack_listed(output: bytes, node: str) -> dict[str, tuple[bytes, int]]:
    """Return name → content and mode of a node's state files, from the output of shared_state.sh's ``read-state``.

    That is tar's verbose list, an empty line, and the contents. Raise ``DeploymentError`` if it is invalid. Pure.
    """
    listing, _, contents = output.partition(b"\n\n")
    files, stream = {}, io.BytesIO(contents)
    for line in listing.decode(errors="replace").splitlines():
        if (entry := LISTED_FILE.fullmatch(line)) is None:
            raise make_state_error(node, f"contains the unexpected entry {printable(line)}")
        files[entry[3]] = stream.read(int(entry[2])), 0o644 if entry[1] == "r" else 0o600
    return _check_names(files, node)


def _check_names(files: dict[str, tuple[bytes, int]], node: str) -> dict[str, tuple[bytes, int]]:
    """Return a state's files by their normalized names; raise if one is outside the copy, or there is no version."""
    for path in map(PurePosixPath, files):
        if not path.parts or path.is_absolute() or ".." in path.parts:
            raise make_state_error(node, f"contains the unexpected entry {printable(str(path))}")
    if VERSION.name not in files:
        raise make_state_error(node, "is incomplete")
    return {str(PurePosixPath(name)): file for name, file in files.items()}


def make_state_error(node: str, what: str) -> DeploymentError:
    """Return the error for a damaged state on a node; ``what`` follows the words "the deployment's state"."""
    hint = "remove /var/lib/tuchanka/state.tar on that node; the other nodes have a copy"
    return DeploymentError(f"the deployment's state {what}", where=node, hint=hint, code="state-damaged")


@contextmanager
def lock_copy(folder: StateFolder) -> Iterator[None]:
    """Lock the local copy of the state for a brief block, so that no other command of this user replaces it."""
    folder.path.mkdir(parents=True, exist_ok=True, mode=0o700)
    with (folder.path / "copy.lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _try_reserving(folder: StateFolder) -> IO[str] | None:
    """Return the copy's locked reservation file, or ``None`` if another command has locked it."""
    file = (folder.path / IN_USE).open("a")
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        file.close()
        return None
    return file


def reserve(folder: StateFolder, who: str) -> IO[str]:
    """Lock the local copy of the state for the command ``who``, until the returned file is closed.

    Raises:
        DeploymentBusy: another command of this user has it; a suspended command would write into it when it wakes.
    """
    with lock_copy(folder):
        if (file := _try_reserving(folder)) is None:
            holder = printable((folder.path / IN_USE).read_text(encoding="utf-8"))
            hint = "wait for that command to finish; if it is suspended, resume or kill it"
            raise DeploymentBusy(f"{holder} is working on this cluster", where=str(folder.path), hint=hint)
        file.truncate(0)
        file.write(who)
        file.flush()
        return file


def replace_copy(folder: StateFolder, files: dict[str, tuple[bytes, int]]) -> None:
    """Replace the local copy of the deployment's state by a node's ``files``: name → content and mode.

    The caller has reserved the copy. A killed call leaves a copy without a version, which the next command replaces.
    """
    with lock_copy(folder):
        _write_files(folder, files, _list_files(folder))
        write_version(folder, version_in(files[VERSION.name][0].decode(errors="replace")))


def replace_public_files(folder: StateFolder, files: dict[str, tuple[bytes, int]]) -> dict[str, str]:
    """Replace a copy by the ``files`` that have no secrets, unless it is newer or busy.

    Return name → text of the other files. Secrets that a locking command has stored in the copy stay there.
    """
    secrets = {name: data.decode() for name, (data, _) in files.items() if SECRET_FILES.fullmatch(name)}
    public = {name: file for name, file in files.items() if name not in secrets}
    if INHERITED.name in files:
        secrets[INHERITED.name] = text = files[INHERITED.name][0].decode()
        public[INHERITED.name] = redact_inheritance(folder.path, text).encode(), INHERITED.mode
    version = version_in(files[VERSION.name][0].decode(errors="replace"))
    with lock_copy(folder):
        if probe := _try_reserving(folder):
            probe.close()
        if (probe or not folder.exists) and read_version(folder).serial <= version.serial:
            present = {name: path for name, path in _list_files(folder).items() if not SECRET_FILES.fullmatch(name)}
            _write_files(folder, public, present)
    return secrets


def _write_files(folder: StateFolder, files: dict[str, tuple[bytes, int]], present: dict[str, Path]) -> None:
    """Delete the copy's version, and replace its ``present`` files (name → path) by ``files``."""
    VERSION.delete(folder.path)
    for name in present.keys() - files.keys():
        present[name].unlink()
    for name, (data, mode) in files.items():
        if PurePosixPath(name).parts[0] not in LOCAL and (name not in present or present[name].read_bytes() != data):
            (folder.path / name).parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            write_atomically(folder.path / name, data, mode=mode)
