"""The ground that an administrator without a cluster stands on: PostgreSQL's servers, and an archive of one of them.

They are made once, and kept in memory; each episode has a container of its own above that, which begins within a
second. All of it ends with this process, however that ends.
"""

import asyncio
import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.real.servers import NODE, Container, image
from tests.real.servers import topology as of_versions
from tests.users_psql import psql
from tuchanka.base.files import File
from tuchanka.cluster.contract.blueprint import profile_timeouts
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.secrets import ensure_secrets
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.psql import AS_POSTGRES
from tuchanka.stacks.common.instance import initdb, replicator_sql
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

HERE = Path(__file__).parent
TOPOLOGY = (HERE / "servers.toml").read_text(encoding="utf-8")
UNITS = (HERE / "units.sh").read_text(encoding="utf-8")
OURS = ("/etc/postgresql/", "/etc/pgbackrest/", "/etc/tuchanka/", "/usr/lib/tuchanka/")
# No commit waits for the disk: all of it is in memory, and outlives a server that is killed.
ALSO = "\nssl = off\nfsync = off\nshared_preload_libraries = 'pg_cron'\ncron.use_background_workers = on\n"
# From here their sockets can be reached as files: by root as the superuser, and by passwords.
LOCAL = "local all postgres peer map=search\nlocal all all scram-sha-256\n"
IDENTITIES = "search root postgres\nsearch postgres postgres\n"
# What the servers write goes to a file.
SYSLOG = """\
import re
import os, socket
log = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM); log.bind("/dev/log"); os.chmod("/dev/log", 0o666)
with open("/run/log.txt", "ab", buffering=0) as file:
    while True: file.write(log.recv(65536).rstrip(b"\\n\\0") + b"\\n")
"""
RUN = Path("/run/tuchanka-random")
# Over a folder that every system has, and that only what runs here sees so.
PLACE = "/mnt"
HOLD = f"""\
set -e
mount --make-rprivate /
mount -t tmpfs tmpfs {PLACE}
mkdir {PLACE}/made {PLACE}/episode
echo ready
cat
"""
# Arguments: a folder for what is written, what is below it, and whether that is to be kept when the container ends.
CONTAINER = """\
set -e
mount --make-rprivate /
[ "$3" = kept ] || mount -t tmpfs tmpfs "$1"
mkdir "$1/upper" "$1/work" "$1/root"
mount -t overlay -o "lowerdir=$2,upperdir=$1/upper,workdir=$1/work" overlay "$1/root"
mount -t tmpfs tmpfs "$1/root/dev"
for device in null zero full random urandom tty; do
    touch "$1/root/dev/$device"
    mount --bind "/dev/$device" "$1/root/dev/$device"
done
mkdir "$1/root/dev/shm"
ln -s /proc/self/fd "$1/root/dev/fd"
chmod 1777 "$1/root/dev/shm"
mount -t proc proc "$1/root/proc"
mount -t tmpfs tmpfs "$1/root/run"
ip link set lo up
ip address add 192.168.99.11/24 dev lo
cd "$1/root"
# Not a chroot alone: what a command puts into mounts of its own has the same paths then.
pivot_root . mnt
exec chroot . sh -c 'umount -l /mnt; echo ready; cat; exit'
"""
SPACES = ("unshare", "--mount", "--net", "--pid", "--ipc", "--fork", "--kill-child=KILL")


@contextmanager
def running(argv: Sequence[str]) -> Iterator[int]:
    """Run what says that it is ready and ends with its input; give the number of its process."""
    process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    try:
        assert process.stdout is not None
        assert process.stdout.readline() == "ready\n"
        yield process.pid
    finally:
        process.kill()
        process.communicate()


def child(pid: int) -> int:
    (first,) = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return int(first)


class Ground:
    """Where containers begin with servers that were made before."""

    def __init__(self, holder: int, image: Path, folder: Path) -> None:
        self.image = image
        self.folder = folder
        """Where labs are, on this host."""
        self.enter = ["nsenter", f"--target={holder}", "--mount", "--", *SPACES, "sh", "-c", CONTAINER, "container"]

    @contextmanager
    def episode(self) -> Iterator[tuple[Container, Path]]:
        """Give a container in which the servers run, and a lab's folder; what is done there ends with it."""
        below = f"{PLACE}/made/upper:{self.image}"
        with (
            tempfile.TemporaryDirectory(dir=self.folder) as folder,
            running([*self.enter, f"{PLACE}/episode", below, "gone"]) as pid,
        ):
            node = Container(child(pid))
            asyncio.run(begin(node))
            yield node, Path(shutil.copytree(self.folder / "lab", Path(folder) / "lab"))

    @contextmanager
    def making(self) -> Iterator[Container]:
        """Give the container in which the servers are made."""
        with running([*self.enter, f"{PLACE}/made", str(self.image), "kept"]) as pid:
            yield Container(child(pid))


@contextmanager
def own_folder() -> Iterator[Path]:
    """Give a folder in memory; those of runs that were killed go."""
    for left in RUN.glob("*"):
        if not Path("/proc", left.name).exists():
            shutil.rmtree(left, ignore_errors=True)
    mine = RUN / str(os.getpid())
    mine.mkdir(parents=True)
    try:
        yield mine
    finally:
        shutil.rmtree(mine)


@contextmanager
def ground() -> Iterator[Ground]:
    """Make the servers."""
    found = image(Path(PLACE), of_versions((15, 17)))
    hold = ["unshare", "--mount", "--pid", "--fork", "--kill-child=KILL", "sh", "-c", HOLD]
    with own_folder() as folder, running(hold) as pid:
        made = Ground(child(pid), found, folder)
        lab = StateFolder(made.folder / "lab")
        lab.create(TOPOLOGY, "nspawn", profiles={topology().profile: profile_timeouts(topology())})
        with made.making() as node:
            asyncio.run(make_all(node, ensure_secrets(lab, ()).replication))
        yield made


def topology() -> Topology:
    return parse(TOPOLOGY, "servers")


async def make_all(node: Container, password: str) -> None:
    """Make the servers and begin the archive, with a backup."""
    wanted = topology()
    files = {path: one for path, one in machine_files(wanted, NODE).items() if path.startswith(OURS)}
    for path, one in files.items():
        if path.endswith("/postgresql.conf"):
            files[path] = File(
                re.sub(r" sslmode=\S+ sslrootcert=[^']+", "", one.content) + ALSO,
                mode=one.mode,
                owner=one.owner,
                group=one.group,
            )
        if path.endswith("/pg_hba.conf"):
            files[path] = File(LOCAL + one.content, mode=one.mode, owner=one.owner, group=one.group)
        if path.endswith("/pg_ident.conf"):
            files[path] = File(IDENTITIES, mode=one.mode, owner=one.owner, group=one.group)
        if path.endswith("/pgbackrest.conf"):
            files[path] = File(on_disk(one.content))
    files |= {
        f"/usr/local/bin/{name}": File(UNITS, mode=0o755) for name in ("systemctl", "systemd-run", "journalctl")
    }
    await node.put(files)
    # Debian's own is a Perl script that looks for it, and takes several times as long.
    await node.run(["ln", "-s", "/usr/lib/postgresql/17/bin/psql", "/usr/local/bin/psql"])
    names = ("lib/pgbackrest", "log/pgbackrest", "lib/postgresql/15", "lib/postgresql/17")
    await node.run(["install", "-d", "-o", "postgres", "-g", "postgres", *(f"/var/{name}" for name in names)])
    for one in wanted.clusters[0].instances:
        await initdb(node, one.paths, "C.UTF-8")
    await begin(node)
    also = "create role root superuser login;\ncreate extension pg_cron;\n"
    for one in wanted.clusters[0].instances:
        await psql(node, one.port, replicator_sql(password) + also)
        if one.archive:
            await node.run(["systemctl", "start", f"archive-keeper-{one.name}.service"], timeout=120)
    for one in wanted.clusters[0].instances:
        await pg_ctl.stop(node, one.paths)


def on_disk(conf: str) -> str:
    """Return pgBackRest's configuration with the repository on a disk in place of an S3 store."""
    lines = [
        line
        for line in conf.splitlines()
        if not line.startswith(("repo1-type", "repo1-path", "repo1-s3", "repo1-storage"))
    ]
    where = lines.index("[global]") + 1
    return (
        "\n".join([*lines[:where], "repo1-path=/var/lib/pgbackrest", "repo1-cipher-pass=random", *lines[where:]])
        + "\n"
    )


async def begin(node: Container) -> None:
    """Start what writes the log, and the servers."""
    starts = "".join(
        f"{AS_POSTGRES} {one.paths.programs}/pg_ctl start -D {one.paths.config} -w -s -l /dev/null &\n"
        for one in topology().clusters[0].instances
    )
    script = "install -d -o postgres -g postgres /run/postgresql /run/tuchanka\n"
    script += 'setsid python3 -c "$1" </dev/null >/dev/null 2>&1 &\n' + starts.replace("&", '& pids="$pids $!"')
    await node.run(["sh", "-c", script + "for one in $pids; do wait $one || exit; done", "begin", SYSLOG], timeout=60)
