"""One ``apply`` replaces the witness and the repository host while a client writes. The tests build on each other."""

import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.real.bed.driver import BED, Bed, roles
from tests.real.lab import wait_for
from tests.real.test_deploy_archive import wait_until_whole
from tests.real.test_deploy_pair import new_pair_bed
from tests.real.test_single_server import Written, ask, kill_when, writing

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

APPLY = ("apply", "--prune", "--yes", "prod")
ARCHIVE = '\n[archive]\nhost = "qw"\npassphrase_file = "passphrase"\n'
VIP = "10.77.0.101"
WAITING = "select count(*) from pg_ls_archive_statusdir() where name like '%.ready'"
AS_PATRONI = {
    r"^fencing = .*": 'stack = "patroni"\npatroni.watchdog = "automatic"',
    r"^(rejoin|standby_vips) = .*": "",
    r"^synchronous = .*": "synchronous = { fallback = false }",
}


def sql(bed: Bed, statement: str) -> str:
    conninfo = f"host={VIP} user=clerk password=clerk dbname=postgres connect_timeout=20"
    return bed.run("psql", "-XAtq", conninfo, "-c", statement).stdout.strip()


def kill_apply_when(bed: Bed, machine: str, condition: str) -> None:
    script = f"for try in $(seq 100); do if {condition}; then echo yes; break; fi; sleep 0.2; done"
    kill_when(bed, lambda: bed.on(machine, script), *APPLY)


def edit(bed: Bed, replacements: dict[str, str]) -> None:
    for pattern, new in replacements.items():
        text, count = re.subn(pattern, new, bed.file.read_text(), flags=re.MULTILINE)
        assert count, pattern
        bed.file.write_text(text)


@contextmanager
def deploy_with_archive(name: str, folder: Path, stack: str, *more: str) -> Iterator[Bed]:
    """Give the recommended pair, or its counterpart under Patroni, with the archive on the witness."""
    with new_pair_bed(name, folder, *more, stack=stack) as bed:
        bed.file.with_name("passphrase").write_text("only the owner knows it\n")
        bed.file.write_text(bed.file.read_text() + ARCHIVE)
        edit(bed, AS_PATRONI if stack == "patroni" else {})
        bed.tuchanka(*APPLY)
        bed.tuchanka("psql", "shop", "--", "-c", "create role clerk superuser login password 'clerk'")
        yield bed


@pytest.fixture(scope="module", params=["pacemaker", "patroni"])
def bed(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bed]:
    folder = tmp_path_factory.mktemp("moves")
    spares = ("qw2", "qw3") if request.param == "pacemaker" else ("qw2",)
    with deploy_with_archive(f"moves-{request.param}", folder, request.param, *spares) as made:
        yield made


def find_address(bed: Bed, name: str) -> str:
    return bed.config.read_text().split(f"Host {name}\n  HostName ")[1].split()[0]


def exchange(bed: Bed, old: str, new: str) -> None:
    """Give all roles of a machine to another machine, in the topology's file."""
    edit(bed, {f'"{old}"': f'"{new}"', f'"{find_address(bed, old)}"': f'"{find_address(bed, new)}"'})


def apply(bed: Bed) -> str:
    began = time.monotonic()
    done = bed.tuchanka(*APPLY)
    sys.stdout.write(f"{done.stdout}{done.stderr}apply took {time.monotonic() - began:.0f} s\n")
    assert "now matches the topology" in done.stdout + done.stderr
    return " ".join(done.stdout.split())


@contextmanager
def keeping_commits(bed: Bed) -> Iterator[Written]:
    with writing(bed, VIP, dbname="postgres") as written:
        yield written
    assert written.acknowledged <= {*map(int, sql(bed, "select seq from written").split())}


def list_witnesses(bed: Bed, node: str) -> list[str]:
    """Return the witnesses whose votes count on a node."""
    etcd = ". /etc/tuchanka/etcdctl.env; etcdctl member list"
    shown = bed.on(node, etcd if bed.installed == "patroni" else "corosync-qdevice-tool -s")
    hosts = re.findall(r"^Host (qw\d?)$", bed.config.read_text(), flags=re.MULTILINE)
    return [name for name in hosts if f"{find_address(bed, name)}:" in shown]


def read_starts(bed: Bed) -> list[str]:
    return [ask(bed, node, "select pg_postmaster_start_time()", "postgres") for node in ("pg1", "pg2")]


def mark_time(bed: Bed) -> str:
    """Return a time at which the table ``marks`` had one row."""
    wait_until_whole(bed)
    sql(bed, "create table if not exists marks (); insert into marks default values")
    then = sql(bed, "select now()")
    sql(bed, "delete from marks")
    sql(bed, "select pg_switch_wal()")
    return then


def check_recovery(bed: Bed, then: str) -> None:
    wait_until_whole(bed)
    assert bed.json("archive", "status")[0]["gaps"] == []
    bed.tuchanka("archive", "restore", "shop", "--at", then, "--aside", "pg2:5499")
    assert ask(bed, "pg2", "select count(*) from marks", "postgres", "5499") == "1"
    bed.tuchanka("archive", "discard", "shop", "pg2")
    bed.tuchanka("archive", "verify")


def wait_until_healthy(bed: Bed) -> None:
    wait_for(lambda: not bed.tuchanka("status", check=False).returncode, "a healthy cluster", every=2)


def test_a_live_host_is_replaced_with_its_backups_although_apply_is_killed(bed: Bed) -> None:
    then = mark_time(bed)
    exchange(bed, "qw", "qw2")
    new, starts = find_address(bed, "qw2"), read_starts(bed)
    with keeping_commits(bed) as written:
        if bed.installed == "patroni":  # only the vote's move depends on the stack
            kill_apply_when(bed, "qw2", "grep -qs '^ETCD.*existing' /etc/default/etcd")
        else:
            for machine, condition in (
                ("pg1", "! test -S /run/corosync-qdevice/corosync-qdevice.sock"),
                ("qw", "! test -L /etc/systemd/system/multi-user.target.wants/archive-repository.service"),
                ("pg1", f"grep -q {new} /etc/pgbackrest/pgbackrest.conf"),
            ):
                kill_apply_when(bed, machine, condition)
                sql(bed, "select pg_switch_wal()")
            wait_for(lambda: sql(bed, "select pg_reload_conf()") and sql(bed, WAITING) == "0", "WAL on qw2", every=1)
        apply(bed)
    assert (written.errors, read_starts(bed)) == (0, starts)
    assert list_witnesses(bed, "pg1") == list_witnesses(bed, "pg2") == ["qw2"]
    assert bed.on("qw", "pgrep -x 'etcd|pgbackrest'; find /etc/tuchanka -name '*.key'") == ""
    bed.run(*BED, "off", "qw")
    if bed.installed == "pacemaker":
        check_recovery(bed, then)
    else:
        wait_until_whole(bed)


# test_replace_node.py replaces a dead member of etcd.
@pytest.mark.parametrize("bed", ["pacemaker"], indirect=True)
def test_a_dead_host_is_replaced_and_gets_no_vote_when_it_boots(bed: Bed) -> None:
    bed.run(*BED, "off", "qw2")
    exchange(bed, "qw2", "qw3")
    with keeping_commits(bed) as written:
        assert "copies no backups" in apply(bed)
    assert written.errors == 0
    then = mark_time(bed)
    bed.run(*BED, "on", "qw2")
    check_recovery(bed, then)
    assert list_witnesses(bed, "pg1") == list_witnesses(bed, "pg2") == ["qw3"]
    wait_until_healthy(bed)
    with keeping_commits(bed):
        bed.run(*BED, "off", "pg1")
        wait_for(lambda: roles(bed)["pg2"] == "primary", "the failover with the new witness", every=1)
