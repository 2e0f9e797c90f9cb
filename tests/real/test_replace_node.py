"""One ``apply`` replaces a node, dead or alive, by a server with another name and address."""

import re
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.real.bed.driver import BED, Bed
from tests.real.lab import wait_for
from tests.real.replacing import (
    APPLY,
    TIMELINE,
    VIP,
    ask,
    boot,
    check_replaced,
    find_primary,
    keep_writing,
    kill_apply,
    rename_node,
)
from tests.topologies import NO_SLOTS, add_weak_keys, spell_out_example
from tuchanka.node.common.files import MAY_START

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

EXAMPLE = spell_out_example("servers")
ARCHIVE = '[archive]\nhost = "qw"\npassphrase_file = "passphrase"\n'
PLAIN = re.sub(r"(?m)^(fencing|rejoin|synchronous|standby_vips) = .*\n", "", EXAMPLE)
SYNCHRONOUS = PLAIN + "synchronous = { count = 1 }\n"
THREE = re.sub(r"\[witness\][^[]*", "", SYNCHRONOUS).replace(
    "witness = true", 'nodes.pg9 = { address = "10.77.0.13", site = "dc3" }'
)
UNDER_PATRONI = ("[clusters.prod]\n", '[clusters.prod]\nstack = "patroni"\n')
SHAPES = {
    "pair": EXAMPLE.replace(NO_SLOTS, "") + ARCHIVE,
    "asynchronous": add_weak_keys(PLAIN),
    "three": add_weak_keys(THREE),
    "patroni": add_weak_keys(SYNCHRONOUS.replace(*UNDER_PATRONI)).replace(NO_SLOTS, "") + ARCHIVE,
}
SCHEMA = """
create role app login replication password 'app';
create table written (seq bigint primary key);
grant all on written to app; grant create on schema public to app"""


@contextmanager
def deploy(shape: str, folder: Path, *spares: str) -> Iterator[Bed]:
    bed = Bed(f"replace-{shape}", folder / "my.toml", "patroni" if "patroni" in shape else "pacemaker")
    bed.file.write_text(f'ssh.config = "{bed.config}"\n{SHAPES[shape]}')
    (folder / "passphrase").touch(mode=0o600)
    (folder / "passphrase").write_text(secrets.token_hex(24))
    try:
        bed.run(*BED, "up", "pg1", "pg2", "pg9" if "three" in shape else "qw", *spares)
        bed.tuchanka(*APPLY)
        bed.tuchanka("psql", "shop", "--", "-c", SCHEMA)
        yield bed
    finally:
        bed.run(*BED, "down")


@contextmanager
def keep_consuming(bed: Bed) -> Iterator[None]:
    """Run pg_recvlogical on a failover slot, and check at the end that it and the archive have everything."""
    ask(
        bed,
        find_primary(bed),
        "select pg_create_logical_replication_slot('cdc', 'test_decoding', false, false, true)",
    )
    changes = bed.file.with_name("changes")
    login = f"host={VIP} user=app password=app dbname=postgres connect_timeout=3 tcp_user_timeout=5000"
    with bed.start("pg_recvlogical", "-d", login, "-S", "cdc", "--start", "-s1", "-F1", "-f", changes) as consumer:
        try:
            yield
            rows = {*ask(bed, find_primary(bed), "select seq from written").split()}
            inserted = re.compile(r"written: INSERT: seq\[bigint\]:(\d+)")
            wait_for(lambda: rows <= {*inserted.findall(changes.read_text())}, "all changes", every=1)
        finally:
            consumer.kill()
    wait_for(lambda: not bed.tuchanka("archive", "status", check=False).returncode, "a complete archive", every=3)


def check_locked_out(bed: Bed, node: str) -> None:
    """Boot a former node, and start its stack by hand."""
    boot(bed, node)
    if bed.installed == "patroni":
        refusals = "journalctl -b -u 'patroni@*' | grep -c 'waiting on etcd' || true"
        wait_for(lambda: int(bed.on(node, refusals)) > 1, "the refusal by etcd", every=1)
    else:
        bed.on(node, f"install -D /dev/null {MAY_START}; systemctl start pacemaker")
        if "[witness]" in bed.file.read_text():
            bed.on(node, "systemctl start corosync-qdevice")
            refusals = "journalctl -u corosync-qnetd --since -3s | grep 'not trusted' || true"
            wait_for(lambda: bed.on("qw", refusals), "the refusal by the witness", every=1)
        assert re.search(r"Quorate: +No", bed.on(node, "corosync-quorumtool -s || true"))
    assert not ask(bed, node, "select 1")
    assert VIP not in bed.on(node, "ip address")


# test_second_life.py replaces a live and a dead node of both pairs.
@pytest.mark.parametrize("shape", ["asynchronous", "three", "patroni"])
def test_a_dead_primary_is_replaced_and_locked_out(shape: str, tmp_path: Path) -> None:
    with deploy(shape, tmp_path, "pg3") as bed:
        dead = find_primary(bed)
        bed.run(*BED, "off", dead)
        wait_for(lambda: find_primary(bed) != dead, "the failover")
        with keep_writing(bed):
            rename_node(bed, dead, "pg3")
            print(bed.tuchanka(*APPLY).stderr)  # noqa: T201
            check_locked_out(bed, dead)
            check_replaced(bed, dead)


@pytest.mark.parametrize("shape", ["pair"])
def test_a_killed_apply_is_taken_back_or_completed(shape: str, tmp_path: Path) -> None:
    with deploy(shape, tmp_path, "pg3", "pg4") as bed, keep_consuming(bed), keep_writing(bed):
        old, before = find_primary(bed), bed.file.read_text()
        rename_node(bed, old, "pg4")
        kill_apply(bed, "stream")
        bed.file.write_text(before)
        bed.tuchanka(*APPLY)
        check_replaced(bed, "pg4")
        rename_node(bed, old, "pg3")
        for step in ("copy", "withdraw", "configure", "regroup", "join"):
            kill_apply(bed, step)
        bed.tuchanka(*APPLY)
        check_replaced(bed, old)


@pytest.mark.parametrize("shape", ["patroni"])
def test_a_power_cut_of_the_primary_loses_nothing(shape: str, tmp_path: Path) -> None:
    with deploy(shape, tmp_path, "pg3") as bed, keep_writing(bed):
        old = find_primary(bed)
        rename_node(bed, old, "pg3")
        for step in ("stream", "withdraw", "regroup"):
            kill_apply(bed, step)
            (primary,) = (node for node in ("pg1", "pg2", "pg3") if ask(bed, node, TIMELINE))
            boot(bed, primary, "cycle")
        bed.tuchanka(*APPLY)
        check_replaced(bed, old)
