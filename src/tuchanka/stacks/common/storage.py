"""Orders a stack's units after the file systems of an instance. Pure."""

from collections.abc import Iterable

from tuchanka.base import directories
from tuchanka.base.directories import OWNER, parent_of
from tuchanka.base.files import File
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology

PROGRAM = "/usr/lib/tuchanka/directories"
DROP_IN = "10-storage-"
TEXT = """\
# {name} must never start, or be copied, on the disk below a missing mount.
[Unit]
RequiresMountsFor={paths}

# RequiresMountsFor follows no link, and knows only the mounts that systemd makes.
[Service]
ExecStartPre=+{program} data {owner} {parents}
"""


def storage_files(topology: Topology, instance: Instance, units: Iterable[str]) -> dict[str, File]:
    """Return path → drop-ins that make the ``units`` wait for the instance's mounts, and their check script.

    A lab's own data disk needs none.
    """
    if topology.environment.owns_machines and not (instance.data_directory or instance.wal_directory):
        return {}
    paths = instance.paths.storage
    parents = " ".join(dict.fromkeys(map(parent_of, paths)))
    text = TEXT.format(name=instance.name, paths=" ".join(paths), program=PROGRAM, owner=OWNER, parents=parents)
    drop_ins = {f"/etc/systemd/system/{unit}.d/{DROP_IN}{instance.name}.conf": File(text) for unit in units}
    return {PROGRAM: File(directories.SCRIPT, mode=0o755), **drop_ins}


def is_storage_file(path: str) -> bool:
    """Say whether the path is a drop-in or script that makes units wait for mounts; it needs only a daemon-reload."""
    return path == PROGRAM or f".service.d/{DROP_IN}" in path
