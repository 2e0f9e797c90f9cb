"""``leave`` turns a deployed pair into a plain server, on whose machines a new deployment works."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.bed.driver import BED, Bed, roles
from tests.real.deployed_pair import add_order, deploy_pair, run_as_postgres
from tests.real.lab import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

APPLY, LEAVE = ("apply", "--yes", "prod"), ("leave", "--yes", "prod")
DATA = "/var/lib/postgresql/17/shop"
SERVICES = 'proxy = { machines = ["pg1", "qw"], pooling = "transaction" }\n[notify]\ncommand = "true"\n'
SCHEMA = (
    "create role app login password 'app'; create table orders as select 1 as id; alter table orders owner to app",
    "alter system set work_mem = '12MB'",
    "select from pg_create_logical_replication_slot('cdc', 'pgoutput')",
)
LEFTOVERS = """\
find /etc /usr/lib /usr/local /var/lib /root -name '*tuchanka*' ! -name tuchanka-archive ! -name tuchanka.timelines \
    ! -path '/etc/postgresql-common/*' ! -path '/var/lib/postgresql/17/*' -print -prune
find /etc/systemd/system -xtype l
ls -d /etc/postgresql/17/shop /etc/corosync/authkey /etc/pgbackrest/conf.d/* /var/lib/postgresql/.pgpass 2> /dev/null
ps -e -o args= | grep -E 'corosync|pacemaker|sbd|patroni|etcd|tuchanka/|pgbackrest' | grep -vE '^(sh -c|grep)'
ip -oneline address | grep '10.77.0.10[12]' || true
"""


@pytest.fixture(params=["pacemaker"])
def bed(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Bed]:
    with deploy_pair(f"leave-{request.param}", tmp_path, request.param, SERVICES) as made:
        yield made


def kill_after(bed: Bed, step: str, *words: str) -> None:
    with bed.start_tuchanka(*words) as command:
        assert command.stderr
        assert any(line.startswith(f"✓ {step}") for line in command.stderr)
        command.kill()


def list_leftovers(bed: Bed) -> list[str]:
    return [f"{name}: {line}" for name in ("pg1", "pg2", "qw") for line in bed.on(name, LEFTOVERS).splitlines()]


def leave_with_interruption(bed: Bed) -> None:
    bed.tuchanka("archive", "backup", "shop")
    bed.tuchanka("switchover", "shop", "--to", "pg2")
    run_as_postgres(bed, "pg2", *SCHEMA)
    bed.refuse("leave", code="not-confirmed")
    kill_after(bed, "restart", *LEAVE)
    bed.refuse("up", code="leave-unfinished")


def complete_leaving(bed: Bed) -> str:
    """Return the path of the archive that stays."""
    left = json.loads(bed.tuchanka(*LEAVE, "--json").stdout)
    (server,) = left["servers"]
    assert (server["node"], server["data"]) == ("pg2", DATA)
    return str(left["archives"]["shop"])


def check_plain_server(bed: Bed) -> None:
    assert list_leftovers(bed) == []
    assert add_order(bed, "10.77.0.12") == "2"
    bed.run(*BED, "cycle", "pg1", "pg2", "qw")
    assert wait_for(lambda: add_order(bed, "10.77.0.12"), "the plain server", every=1) == "3"
    facts = (
        "select string_agg(rolname, ',' order by rolname) from pg_roles where rolname !~ '^pg_'",
        "select string_agg(slot_name, ',') from pg_replication_slots",
        "select current_setting('work_mem'), current_setting('archive_mode')",
    )
    assert run_as_postgres(bed, "pg2", *facts).split() == ["app,postgres", "cdc", "12MB|off"]
    assert bed.on("pg1", f"cat {DATA}.kept-*/PG_VERSION; ! pgrep -x postgres") == "17\n"
    assert list_leftovers(bed) == []
    bed.refuse(*LEAVE, code="not-deployed")


def take_over_again(bed: Bed) -> None:
    bed.file.write_text(bed.file.read_text().replace('home = "pg1"', 'home = "pg2"\ndata_from = "pg2"'))
    bed.tuchanka(*APPLY)
    bed.tuchanka("switchover", "shop", "--to", "pg1")
    assert wait_for(lambda: add_order(bed, "10.77.0.101"), "the VIP", every=1) == "4"
    bed.tuchanka("archive", "backup", "shop")


def restore_old_backup(bed: Bed, path: str) -> None:
    # The roles in that archive lack the prefix of a takeover.
    bed.tuchanka("archive", "restore", "shop", "--latest", "--archive-path", path, "--yes")
    assert wait_for(lambda: add_order(bed, "10.77.0.101"), "the VIP", every=1) == "2"
    assert sorted(roles(bed).values()) == ["primary", "standby"]


def leave_stopped_cluster(bed: Bed) -> None:
    bed.tuchanka("cluster", "stop", "prod")
    bed.refuse(*LEAVE, code="no-primary")
    bed.tuchanka(*LEAVE, "--no-server")
    assert list_leftovers(bed) == []
    for node in ("pg1", "pg2"):
        assert bed.on(node, f"cat {DATA}/PG_VERSION; ! pgrep -x postgres") == "17\n"


def refuse_fresh_deployment(bed: Bed) -> None:
    bed.file.write_text(bed.file.read_text().replace('data_from = "pg2"', ""))
    refused = bed.tuchanka(*APPLY, check=False)
    assert refused.returncode
    assert DATA in refused.stdout + refused.stderr


def test_a_pair_becomes_a_plain_server_and_a_pair_again(bed: Bed) -> None:
    leave_with_interruption(bed)
    old_archive = complete_leaving(bed)
    check_plain_server(bed)
    take_over_again(bed)
    restore_old_backup(bed, old_archive)
    leave_stopped_cluster(bed)
    refuse_fresh_deployment(bed)
