"""Opens the directories that an earlier version created under a strict umask, where only root could enter them."""

from collections.abc import Mapping
from pathlib import PurePosixPath

from tuchanka.base.files import File
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.machines.systems import system_of
from tuchanka.migrations.servers.migration import Migration, WriteFiles
from tuchanka.topology.types import Cluster

TITLE = "open directories that a strict umask has closed"
LOCAL = PurePosixPath("/usr/local")
"""No package owns the directories in it, although they belong to the system."""
# Arguments: ``find_unpackaged``, and directories. It prints the unpackaged directories that only root can enter.
CLOSED = """\
find "$@" -maxdepth 0 -type d -user root -group root ! -perm -o=x -print0 2> /dev/null |
    xargs --null sh -c "$0" unpackaged
"""


def list_shared_directories(files: Mapping[str, File]) -> list[str]:
    """Return the parent directories of the files that users other than root must read. Pure."""
    shared = (
        path for path, file in files.items() if file.mode & 0o004 or (file.owner, file.group) != ("root", "root")
    )
    above = {directory for path in shared for directory in PurePosixPath(path).parents}
    return sorted(str(directory) for directory in above if len(directory.parts) > 2 and directory.parent != LOCAL)


async def _find_closed(deployment: Deployment, name: str) -> list[str]:
    """Return the directories above tuchanka's shared files on machine ``name`` that only root can enter."""
    directories = list_shared_directories(machine_files(deployment.topology, name))
    argv = ["sh", "-c", CLOSED, system_of(deployment.topology).commands.find_unpackaged, *directories]
    return (await deployment.machine(name).run(argv)).stdout.splitlines()


async def find_migration(deployment: Deployment, cluster: Cluster) -> Migration | None:
    """Return the migration that opens the closed directories of the cluster's nodes, if there are any."""
    names = [node.name for node in cluster.nodes if not deployment.topology.environment.owns_machines]
    closed = dict(zip(names, await together(*(_find_closed(deployment, name) for name in names)), strict=True))
    if not any(closed.values()):
        return None

    async def open_all(deployment: Deployment, _: WriteFiles, progress: Progress) -> None:
        for name, directories in closed.items():
            if directories:
                with progress.step("directories", name):
                    await deployment.machine(name).run(["chmod", "go+rx", "--", *directories])

    listed = ", ".join(sorted({directory for directories in closed.values() for directory in directories}))
    return Migration(TITLE, f"mode 755 for {listed}; the files keep their modes", frozenset(), open_all)
