"""Root never follows a link of postgres's, and no data gets onto the disk below a missing mount.

Each test has a mount namespace in which /var/lib, /srv, /etc/postgresql and /etc/fstab are empty.
"""

import asyncio
import os
import pwd
import subprocess
from collections.abc import Iterator, Sequence

import pytest

from tests.conftest import ROOT
from tuchanka.base import directories
from tuchanka.base.errors import CommandFailed, DeploymentError, InputError
from tuchanka.base.files import File
from tuchanka.base.instance_paths import PGPASS, SPARE_PGPASS, InstancePaths
from tuchanka.machines.providers.machine import Executor
from tuchanka.manage.apply.acting import copies, kept
from tuchanka.manage.apply.acting.files import write_files
from tuchanka.manage.apply.planning.trial import try_configuration
from tuchanka.manage.apply.planning.wanted import render_wanted
from tuchanka.manage.install.machines import finish
from tuchanka.node.archive import apart
from tuchanka.node.postgres import data_files, pg_ctl, replicator, storage
from tuchanka.node.postgres.psql import AS_POSTGRES
from tuchanka.stacks.common.instance import initdb, refuse_data
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

PROGRAMS = "/usr/lib/postgresql"
VERSION = max(map(int, os.listdir(PROGRAMS)), default=0) if os.path.isdir(PROGRAMS) else 0  # noqa: PTH112, PTH208
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(os.geteuid() != 0 or not VERSION, reason="needs root and PostgreSQL"),
]
PRIVATE = """
for directory in /var/lib /srv /mnt /run; do mount -t tmpfs -o mode=755 tmpfs $directory; done
for directory in /var/tmp /tmp; do mount -t tmpfs -o mode=1777 tmpfs $directory; done
mkdir /mnt/upper /mnt/work
mount -t overlay -o lowerdir=/etc,upperdir=/mnt/upper,workdir=/mnt/work overlay /etc
rm -rf /etc/postgresql /etc/tuchanka; : > /etc/fstab
install -d -o postgres -g postgres /etc/postgresql /var/lib/postgresql
mkdir /var/lib/of-root; echo secret > /var/lib/of-root/file; chmod 600 /var/lib/of-root/file
echo ready; cat
"""
OF_ROOT = "find /var/lib/of-root -printf '%u %m %s %P\\n'"
USUAL = InstancePaths(17, "shop")
NAMED = InstancePaths(17, "shop", found={"data": "/srv/data/17/shop", "wal": "/srv/wal/17/shop"})


class Namespace(Executor):
    name = "pg1"

    def __init__(self, first: int) -> None:
        self.first = first

    async def command(self, argv: Sequence[str]) -> list[str]:
        return ["nsenter", f"--target={self.first}", "--mount", "--", *argv]

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        whole = await self.command([*(AS_POSTGRES.split() if user else []), *argv])
        pipe, environment = asyncio.subprocess.PIPE, {"PATH": "/usr/bin:/usr/sbin"}
        process = await asyncio.create_subprocess_exec(*whole, stdin=pipe, stdout=pipe, stderr=pipe, env=environment)
        out, errors = await process.communicate(stdin)
        return process.returncode or 0, out, errors

    async def wait_ready(self) -> None:
        """It always is."""

    def sh(self, script: str, user: str | None = None) -> str:
        return asyncio.run(self.run(["sh", "-ec", script], user=user)).stdout

    def mount(self, point: str) -> None:
        self.sh(f"mount --mkdir -t tmpfs -o mode=755 tmpfs '{point}'; mkdir -m 700 '{point}/lost+found'")


@pytest.fixture
def node() -> Iterator[Namespace]:
    """Whatever a test does, root's own directory is as it was afterwards."""
    argv = ["unshare", "--mount", "sh", "-ec", PRIVATE]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd="/") as first:
        assert first.stdout is not None
        assert first.stdout.readline() == "ready\n"
        made = Namespace(first.pid)
        before = made.sh(OF_ROOT)
        yield made
        assert made.sh(OF_ROOT) == before


def topology(keys: str = "") -> Topology:
    return parse(f"{(ROOT / 'examples/servers.toml').read_text()}postgresql = {VERSION}\n{keys}\n", "servers.toml")


def make_data(node: Namespace, data: str, wal: str, content: str) -> None:
    files = f"echo {content} | tee {data}/global/pg_control > {wal}/segment"
    node.sh(f"mkdir -p {data}/global {data}/pg_tblspc {wal}; ln -s {wal} {data}/pg_wal; {files}", "postgres")


def test_a_link_in_place_of_the_configuration_gives_postgres_nothing(node: Namespace) -> None:
    servers = topology()
    config = servers.clusters[0].instances[0].paths.config
    script = finish(servers, "pg1").rpartition("DIRECTORIES\n")[0] + "DIRECTORIES\n"
    node.sh(script)
    node.sh(f"rmdir {config}; ln -s /var/lib/of-root {config}", "postgres")
    for work in (
        node.run(["sh", "-ec", script]),
        node.put({f"{config}/file": File("", owner="postgres")}),
        write_files(node, servers, [f"{config}/pg_hba.conf"]),
        write_files(node, servers, [f"{config}/file"]),
    ):
        with pytest.raises(CommandFailed):
            asyncio.run(work)


def test_what_is_rendered_into_the_directories_of_postgres_is_its_own() -> None:
    files = render_wanted("pg1", topology(), (), {}).files
    assert {file.owner for path, file in files.items() if directories.belongs_to_postgres(path)} == {"postgres"}


def test_a_link_in_the_data_deletes_nothing_of_root(node: Namespace) -> None:
    node.sh(f"mkdir -p {USUAL.data}; ln -s /var/lib/of-root {USUAL.data}/pg_wal", "postgres")
    with pytest.raises(CommandFailed, match="Permission denied"):
        asyncio.run(data_files.handle(node, USUAL, "delete"))


def test_a_link_in_place_of_the_password_file_reads_nothing_of_root(node: Namespace) -> None:
    node.sh(f"echo password > {PGPASS}", "postgres")
    assert asyncio.run(replicator.has_password(node, USUAL))
    node.sh(f"ln -sf /var/lib/of-root/file {PGPASS}", "postgres")
    assert asyncio.run(replicator.has_password(node, USUAL))
    assert node.sh(f"cat {SPARE_PGPASS} {PGPASS}; stat -c '%U %a' {PGPASS}") == "password\npassword\npostgres 600\n"


@pytest.mark.parametrize(
    "location", ["/var/lib/of-root", "/etc/new.d", "/srv/../etc/new.d", "/var/lib/postgresql/link"]
)
def test_a_tablespace_gives_postgres_no_directory_of_the_system(node: Namespace, location: str) -> None:
    node.sh("mkdir /srv/empty; ln -s /srv/empty /var/lib/postgresql/link")
    with pytest.raises(DeploymentError, match="postgres can't write"):
        asyncio.run(data_files.handle(node, USUAL, "prepare", [location]))
    assert node.sh("find /etc/new.d /srv -user postgres 2> /dev/null || true") == ""


def test_new_disks_are_given_to_postgres_and_nothing_above_them(node: Namespace) -> None:
    for point in ("/var/lib/postgresql", "/srv/data", "/srv/fast disk"):
        node.mount(point)
    for paths in (USUAL, NAMED):
        asyncio.run(data_files.handle(node, paths, "prepare", ["/srv/fast disk"]))
    owned = node.sh("find /srv /var/lib -user postgres | sort").splitlines()
    assert owned == [
        *("/srv/data/17", "/srv/fast disk", "/srv/wal/17", "/srv/wal/17/shop.copying"),
        *("/var/lib/postgresql", "/var/lib/postgresql/17"),
    ]


@pytest.mark.parametrize(
    ("layout", "what"),
    [
        ("mkdir -p $D; mount -t tmpfs tmpfs $D", 'is a mount point.*data_directory = "/srv/data/17/shop/{version}/'),
        ("mkdir -p /srv/data/17; ln -s /mnt $D", 'is a link.*data_directory = "/mnt/{version}/data"'),
        ("mkdir -p $W; mount -t tmpfs tmpfs $W", "is a mount point.*wal_directory"),
        ("mkdir -p $W; touch $W/file", "/srv/wal/17/shop is not empty"),
        ("mkdir -p /srv/data/17/other/files", "can't write to /srv/data/17"),
        ("mkdir -m 700 /srv/data", "can't enter /srv/data"),
        ("ln -s /mnt/absent /srv/data", "leads nowhere"),
        ("echo '/dev/vdx /srv/wal ext4 nofail 0 0' > /etc/fstab", "/srv/wal is not mounted"),
        ("ln -s /mnt/a /srv/data; echo '/dev/vdx /mnt/a ext4 nofail 0 0' > /etc/fstab", "/mnt/a is not mounted"),
    ],
)
def test_a_layout_that_cannot_work_is_refused_and_left_alone(node: Namespace, layout: str, what: str) -> None:
    node.sh(f"D={NAMED.data} W={NAMED.wal}; {layout}")
    before = node.sh("find /srv /var/lib -printf '%p %u\\n'")
    with pytest.raises(DeploymentError, match=what):
        asyncio.run(refuse_data(node, NAMED))
    assert node.sh("find /srv /var/lib -printf '%p %u\\n'") == before


def test_empty_directories_that_root_has_prepared_are_used(node: Namespace) -> None:
    paths = InstancePaths(VERSION, "shop", found=NAMED.found)
    node.sh(f"mkdir -p {paths.data} {paths.wal}")
    asyncio.run(initdb(node, paths, "C.UTF-8"))
    assert node.sh(f"readlink {paths.data}/pg_wal; stat -c %U /srv/data /srv/data/17").split() == [
        paths.wal,
        "root",
        "postgres",
    ]


def test_a_mount_that_fstab_lacks_is_missed_once_it_had_data(node: Namespace) -> None:
    node.mount("/srv/data")
    asyncio.run(storage.make_parents(node, NAMED))
    node.sh("umount /srv/data; chown postgres /srv/data")
    with pytest.raises(DeploymentError, match="/srv/data is not mounted"):
        asyncio.run(data_files.handle(node, NAMED, "prepare"))
    assert node.sh("ls -A /srv/data") == ""


def test_data_that_was_moved_behind_a_link_is_not_replaced_on_another_disk(node: Namespace) -> None:
    node.sh(f"mkdir /var/lib/postgresql/17 /var/lib/postgresql/disk; ln -s ../disk {USUAL.data}", "postgres")
    with pytest.raises(DeploymentError, match="is a link or a mount point"):
        asyncio.run(data_files.handle(node, USUAL, "prepare"))


def test_wal_that_was_moved_below_a_directory_of_root_stays_there(node: Namespace) -> None:
    node.sh("install -d -o postgres /srv/wal")
    make_data(node, USUAL.data, "/srv/wal", "old")
    make_data(node, USUAL.copying, asyncio.run(data_files.handle(node, USUAL, "prepare")), "new")
    for verb in ("take-place", "drop-old"):
        asyncio.run(data_files.handle(node, USUAL, verb))
    assert node.sh(f"find /srv -type f; cat {USUAL.data}/pg_wal/segment") == "/srv/wal/shop/segment\nnew\n"


def test_wal_that_outlives_its_data_is_kept_until_old_data_is_dropped(node: Namespace) -> None:
    asyncio.run(storage.make_parents(node, NAMED))
    make_data(node, NAMED.data, NAMED.wal, "old")
    node.sh("rm -r /srv/data")
    make_data(node, NAMED.copying, asyncio.run(data_files.handle(node, NAMED, "prepare")), "new")
    asyncio.run(data_files.handle(node, NAMED, "take-place"))
    assert (
        node.sh(f"cat {NAMED.data}/pg_wal/segment {NAMED.wal}/segment {NAMED.wal}.old/segment") == "new\nnew\nold\n"
    )
    asyncio.run(data_files.handle(node, NAMED, "drop-old"))
    assert node.sh("ls /srv/wal/17") == "shop\n"


def test_wal_of_a_restore_from_the_archive_moves_to_its_directory(node: Namespace) -> None:
    asyncio.run(data_files.handle(node, NAMED, "prepare"))
    node.sh(f"mkdir -p {NAMED.data}/pg_wal/archive_status", "postgres")
    for _ in range(2):
        asyncio.run(data_files.handle(node, NAMED, "link-wal"))
    assert node.sh(f"readlink {NAMED.data}/pg_wal; ls /srv/wal/17 {NAMED.wal}").split() == [
        *(NAMED.wal, "/srv/wal/17:", "shop", f"{NAMED.wal}:", "archive_status")
    ]


@pytest.mark.parametrize("paths", [USUAL, NAMED])
def test_a_copy_that_was_set_aside_is_found_and_deleted_without_a_topology(
    node: Namespace, paths: InstancePaths
) -> None:
    asyncio.run(storage.make_parents(node, NAMED))
    make_data(node, paths.data, NAMED.wal, "0123456789")
    asyncio.run(copies.set_data_aside(node, paths, 7))
    (found,) = asyncio.run(kept.find_kept_copies(node))
    assert (found.paths, found.folder) == (paths, f"{paths.data}.kept-7")
    asyncio.run(data_files.set_aside(node, found.paths, found.change, "drop-old"))
    assert node.sh("find /srv /var/lib/postgresql -name 'shop*'") == ""


def test_a_server_is_found_through_a_link_above_its_data(node: Namespace) -> None:
    start = "cp /bin/sleep /srv/postgres; cd /srv/link/shop; /srv/postgres 600 & trap 'kill $!' EXIT"
    started = 'until [ "$(cat /proc/$!/comm)" = postgres ]; do sleep 0.01; done'
    node.sh(f"mkdir -p /srv/disk/shop; ln -s disk /srv/link; {start}; {started}; {pg_ctl.runs('/srv/link/shop')}")


def try_settings(node: Namespace, keys: str) -> None:
    servers = topology(keys)
    instance = servers.clusters[0].instances[0]
    files = render_wanted("pg1", servers, (), {}).files
    node.sh(f"mkdir -p {instance.paths.data}", "postgres")
    asyncio.run(try_configuration(node, instance, files))


def test_a_trial_needs_no_huge_page_and_trusts_no_directory_of_another_user(node: Namespace) -> None:
    node.sh("mount -o remount,size=8M,noexec /var/tmp")
    planted = ["/var/tmp/apply-shop", "/tmp/apply-shop.abc123"]  # noqa: S108
    with subprocess.Popen(["sleep", "600"], user=pwd.getpwnam("postgres").pw_uid, cwd="/") as server:
        try:
            for directory in planted:
                node.sh(f"install -d -o nobody {directory}; echo {server.pid} > {directory}/postmaster.pid")
            try_settings(node, 'settings = { huge_pages = "on", work_mem = "16MB" }')
            assert server.poll() is None
        finally:
            server.kill()
    assert node.sh("ls -d /var/tmp/* /tmp/*").split() == sorted(planted)


def test_a_trial_refuses_huge_pages_that_the_pool_cannot_give_a_running_server(node: Namespace) -> None:
    data = InstancePaths(VERSION, "shop").data
    node.sh(f"mkdir -p {data}; touch {data}/postmaster.pid", "postgres")
    node.sh("mount -t tmpfs tmpfs /sys/kernel/mm")
    with pytest.raises(InputError, match=r"needs \d+ huge pages, and vm.nr_hugepages allows 0"):
        try_settings(node, 'settings = { huge_pages = "on" }')


def test_a_replay_covers_only_a_tablespace_that_postgres_owns(node: Namespace) -> None:
    aside = InstancePaths(17, "shop.aside", found={"programs": "/srv/bin"})
    node.sh("install -d -o postgres /srv/bin /srv/later; ln -s /var/lib/of-root /var/lib/postgresql/link")
    server = 'touch /srv/later/made "$7"; ! touch /var/lib/postgresql/live'
    node.sh(f"mkdir -p {aside.data}; echo '#!/bin/sh\n{server}' > /srv/bin/pg_ctl; chmod +x /srv/bin/*", "postgres")
    with pytest.raises(CommandFailed, match="postgres doesn't own"):
        asyncio.run(node.run(apart.replay(aside, ["/var/lib/postgresql/link"])))
    asyncio.run(node.run(apart.replay(aside, ["/srv/later"])))
    made = node.sh("find /srv/later /var/lib/postgresql -type f | sort").split()
    assert made == [f"{aside.data}.tablespaces/later-1/made", f"{aside.data}/server.log"]
