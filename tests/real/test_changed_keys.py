"""Keys change on a deployed pair, and PostgreSQL, the stack and stock clients show the new values."""

from collections.abc import Iterator

import pytest

from tests.real.bed.driver import Bed, roles
from tests.real.bed.story import wait_for_health
from tests.real.lab import wait_for
from tests.real.test_host_moves import (
    VIP,
    apply,
    check_recovery,
    deploy_with_archive,
    edit,
    keeping_commits,
    mark_time,
    sql,
)

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]


@pytest.fixture(scope="module")
def bed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bed]:
    with deploy_with_archive("changed-keys", tmp_path_factory.mktemp("keys"), "pacemaker") as made:
        yield made


def test_the_domain_and_the_time_zone_change(bed: Bed) -> None:
    top = 'domain = "example.test"\ntimezone = "Asia/Tokyo"\nprovider'
    edit(bed, {"^provider": top})
    with keeping_commits(bed) as written:
        apply(bed)
    assert written.errors == 0
    uri = bed.json("uri", "shop", "--user=clerk")["uri"]
    assert "@shop.example.test:5432/postgres?sslmode=verify-full" in uri
    assert bed.run("psql", f"{uri}&password=clerk&hostaddr={VIP}", "-XAtc", "show timezone").stdout == "Asia/Tokyo\n"


def test_the_archive_moves_to_another_directory_and_port(bed: Bed) -> None:
    then = mark_time(bed)
    edit(bed, {'^host = "qw"': 'host = "qw:8500"\ndirectory = "/var/lib/postgresql/larger"'})
    apply(bed)
    bed.on("qw", "rm -r /var/lib/postgresql/archive")
    check_recovery(bed, then)


def test_an_instance_stops_and_resumes_archiving(bed: Bed) -> None:
    with keeping_commits(bed):
        edit(bed, {"^port = 5432": "port = 5432\narchive = false"})
        apply(bed)
        assert sql(bed, "show archive_mode") == "off"
        edit(bed, {"^archive = false": ""})
        apply(bed)
    then = mark_time(bed)
    bed.tuchanka("archive", "restore", "shop", "--at", then, "--aside", "pg2:5499")
    bed.tuchanka("archive", "discard", "shop", "pg2")


def test_automatic_failback_is_turned_on_and_off(bed: Bed) -> None:
    if roles(bed)["pg1"] == "primary":
        bed.tuchanka("switchover", "shop")
    with keeping_commits(bed):
        edit(bed, {"^port = 5432": 'port = 5432\nfailback = "automatic"'})
        apply(bed)
        wait_for(lambda: wait_for_health(bed)[0] == "pg1", "the failback", every=2)
        edit(bed, {"^failback = .*": ""})
        apply(bed)
        bed.tuchanka("switchover", "shop")
    assert "shop-home" not in bed.on("pg1", "cibadmin --query --scope configuration")
    assert wait_for_health(bed)[0] == "pg2"
