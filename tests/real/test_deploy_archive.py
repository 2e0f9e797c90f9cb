"""Deployed servers with their archive on a repository host, or in a shared directory; the pushes are asynchronous.

With KEEP_BEDS=1 a bed that is there is used as it is, and stays.
"""

# ruff: noqa: S608
import ctypes
import os
import shutil
import subprocess
from collections.abc import Iterator
from functools import partial

import pytest

from tests.conftest import ROOT
from tests.long.lane import locate_bed
from tests.real.bed.driver import BED, Bed
from tests.real.lab import wait_for
from tests.real.test_deploy import APPLY, node_with
from tests.real.test_single_server import ask

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

SERVERS = (ROOT / "tests/servers.toml").read_text().replace('max_lag = "16MiB"', "")
NODES, MOUNT_POINT = ("pg1", "pg2"), "/mnt/archive"
KEYS = '[archive]\npassphrase_file = "passphrase"\nasynchronous = true\nprocesses = 3\n'
ON_HOST = f'[services.vault]\naddress = "10.77.0.14"\nsite = "dc3"\nruns = ["repository"]\n{KEYS}host = "vault"\n'
IN_DIRECTORY = f'{KEYS}directory = "{MOUNT_POINT}"\n'
WAL = "select count(pg_switch_wal()) from generate_series(1, {}) where pg_logical_emit_message(true, '', '') > '0/0'"
OPEN_TREE, CLONE, MOVE_MOUNT, FROM_DESCRIPTOR, AT_FDCWD = 428, 1, 429, 4, -100
on_host = pytest.mark.parametrize("bed", ["host"], indirect=True)


@pytest.fixture(scope="module", params=["host", "directory"])
def bed(request: pytest.FixtureRequest) -> Iterator[Bed]:
    if os.geteuid() != 0 or not shutil.which("socat"):
        pytest.skip("the servers need root and socat")
    name, has_host = f"archive-{request.param}", request.param == "host"
    made = Bed(name, locate_bed(name) / "owner/my.toml", "pacemaker")
    try:
        made.run(*BED, "up", *NODES, "qw", *(["vault"] if has_host else []))
        if not made.file.exists():
            made.file.parent.mkdir(exist_ok=True)
            (made.file.parent / "passphrase").write_text("only the owner knows it\n")
            text = SERVERS.replace("[network]", f'ssh.config = "{made.config}"\n[network]')
            made.file.write_text(text + (ON_HOST if has_host else ""))
            made.tuchanka(*APPLY)
        yield made
    finally:
        if not os.environ.get("KEEP_BEDS"):
            made.run(*BED, "down")


def has_host(bed: Bed) -> bool:
    return bed.name.endswith("host")


def sql(bed: Bed, statement: str) -> str:
    return bed.tuchanka("psql", "shop", "--", "-Atc", statement).stdout.strip()


def mount(bed: Bed, node: str, export: str = "export") -> None:
    """Mount a directory of this machine on a server, as a file server's would be."""
    source = bed.file.with_name(export)
    source.mkdir(exist_ok=True)
    bed.on(node, f"mkdir -p {MOUNT_POINT}; ! mountpoint -q {MOUNT_POINT} || umount {MOUNT_POINT}")
    tree = ctypes.CDLL(None).syscall(OPEN_TREE, AT_FDCWD, bytes(source), CLONE)
    move = f"syscall({MOVE_MOUNT}, {tree}, my $e = '', {AT_FDCWD}, my $p = shift, {FROM_DESCRIPTOR}) and die $!"
    argv = [*BED, "console", node, "perl", "-e", move, MOUNT_POINT]
    try:
        subprocess.run(bed.argv(*argv), env=bed.environment, cwd=ROOT, pass_fds=[tree], check=True)
    finally:
        os.close(tree)


def power_on(bed: Bed, node: str) -> None:
    bed.run(*BED, "on", node)
    wait_for(lambda: not bed.run("ssh", "-F", bed.config, node, "true", check=False).returncode, "the boot", every=1)


def problems(bed: Bed) -> str:
    return "\n".join(bed.json("status")[0]["problems"])


def wait_until_whole(bed: Bed) -> None:
    def is_whole() -> bool:
        seen = bed.tuchanka("archive", "status", "--json", check=False)
        return seen.returncode == 0 and '"waiting": 0' in seen.stdout

    wait_for(is_whole, "a whole archive", every=1)


def add_directory(bed: Bed) -> None:
    """Add the archive to the running cluster, which is refused until the directory is mounted and shared."""
    bed.file.write_text(bed.file.read_text().replace(IN_DIRECTORY, "") + IN_DIRECTORY)
    mount(bed, "pg1")
    bed.on("pg2", f"mkdir -p {MOUNT_POINT}")
    assert "on the root file system" in " ".join(bed.tuchanka("plan", check=False).stdout.split())
    mount(bed, "pg2", "another")
    assert f"{MOUNT_POINT} is not shared" in bed.refuse(*APPLY, code="obstacle")
    mount(bed, "pg2")
    bed.tuchanka(*APPLY)


def test_the_archive_begins_by_itself(bed: Bed) -> None:
    if not has_host(bed):
        add_directory(bed)
    bed.tuchanka("check")
    wait_until_whole(bed)
    bed.tuchanka("plan")
    sql(bed, "drop table if exists kept; create table kept as select 42 as n")
    bed.tuchanka("archive", "backup", "shop")
    if has_host(bed):
        assert bed.on("vault", "grep -rl 'only the owner' /etc /var/lib/postgresql; true") == ""


@on_host
def test_a_primary_loses_its_power_while_it_pushes(bed: Bed) -> None:
    old = node_with(bed, "primary")
    (new,) = {*NODES} - {old}
    sql(bed, f"insert into kept values (43); {WAL.format(8)}")
    wait_for(lambda: sql(bed, "select flush_lsn >= sent_lsn from pg_stat_replication") == "t", "the row", every=1)
    writer = f'while psql -c "{WAL.format(1)}"; do sleep 0.2; done'
    bed.on(old, f"cat > /run/writer <<'END'\n{writer}\nEND\nsystemd-run --uid=postgres sh /run/writer; sleep 2")
    bed.run(*BED, "off", old)
    wait_for(lambda: ask(bed, new, "select pg_is_in_recovery()", "postgres") == "f", "a failover", every=1)
    ask(bed, new, f"insert into kept values (44); {WAL.format(2)}", "postgres")
    power_on(bed, old)
    bed.tuchanka("restore", old, "--yes", "--force")
    wait_until_whole(bed)
    (seen,) = bed.json("archive", "status")
    assert (seen["gaps"], seen["timeline"] > 1) == ([], True)


@on_host
def test_point_in_time_recovery_aside_and_in_place(bed: Bed) -> None:
    then = sql(bed, "select now()")
    sql(bed, "delete from kept")
    bed.tuchanka("archive", "restore", "shop", "--at", then, "--aside", "pg2:5499")
    assert bed.on("pg2", "runuser -u postgres -- psql -p 5499 -Atc 'select sum(n) from kept'") == "129\n"
    bed.tuchanka("archive", "discard", "shop", "pg2")
    bed.tuchanka("archive", "restore", "shop", "--at", then, "--yes")
    assert sql(bed, "select sum(n) from kept") == "129"
    wait_until_whole(bed)
    bed.tuchanka("archive", "verify")


def test_the_cluster_does_without_its_archive(bed: Bed) -> None:
    if has_host(bed):
        bed.run(*BED, "off", "vault")
    else:
        for node in NODES:
            bed.on(node, f"umount -l {MOUNT_POINT}; chown postgres {MOUNT_POINT}")
    says = "the request to the repository host vault" if has_host(bed) else f"{MOUNT_POINT}/prod/tuchanka-archive is"
    sql(bed, f"insert into kept values (45); {WAL.format(2)}")
    found = problems(bed)
    assert all(f"{node}: the archive: {says}" in found for node in NODES), found
    assert says in " ".join(bed.tuchanka("plan", check=False).stdout.split())
    assert 'tuchanka_machine_problems{cluster="prod",machine="pg2"} 0' not in bed.tuchanka("metrics").stdout
    assert bed.json("switchover", "shop")["lost"] == 0
    bed.tuchanka("up")
    if has_host(bed):
        bed.run(*BED, "on", "vault")
    else:
        for node in NODES:
            assert bed.on(node, f"ls -A {MOUNT_POINT}") == ""
            mount(bed, node)
    wait_until_whole(bed)
    assert bed.json("archive", "status")[0]["gaps"] == []


@on_host
def test_a_standby_catches_up_from_the_archive(bed: Bed) -> None:
    away = node_with(bed, "standby")
    (primary,) = {*NODES} - {away}
    on_primary = partial(ask, bed, primary, database="postgres")
    bed.run(*BED, "off", away)
    on_primary("alter system set wal_keep_size = 0")
    on_primary("alter system set max_slot_wal_keep_size = 0")
    on_primary(f"select pg_reload_conf(); {WAL.format(4)}")
    wait_until_whole(bed)
    on_primary("checkpoint; checkpoint")
    on_primary("alter system reset all")
    on_primary("select pg_reload_conf()")
    power_on(bed, away)
    steps = bed.tuchanka("restore", away, "--yes", "--json").stdout
    assert "the archive has the WAL that the primary has removed" in steps


@on_host
def test_a_second_repository_in_a_shared_directory_outlives_the_host(bed: Bed) -> None:
    for node in NODES:
        mount(bed, node)
    bed.file.write_text(f'{bed.file.read_text()}second.directory = "{MOUNT_POINT}"\n')
    bed.tuchanka(*APPLY)
    wait_until_whole(bed)
    bed.on("vault", "sync")
    bed.run(*BED, "off", "vault")
    sql(bed, f"create table later as select 7 as n; {WAL.format(3)}")
    then = sql(bed, "select now()")
    sql(bed, "drop table later")
    bed.tuchanka("archive", "restore", "shop", "--at", then, "--yes")
    assert sql(bed, "table later") == "7"
    bed.run(*BED, "on", "vault")
    wait_until_whole(bed)
    assert [seen["gaps"] for seen in bed.json("archive", "status")] == [[], []]
