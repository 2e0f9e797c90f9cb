"""A staging copy is made from the archive on another server, and can't affect production."""

import asyncio
import json
import os
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

import pytest

from tests.real.bed.driver import BED, Bed, roles
from tests.real.deployed_pair import add_order, deploy_pair, run_as_postgres
from tests.real.lab import wait_for
from tests.real.test_deploy_pair import new_pair_bed
from tests.real.test_deployed import ARCHIVE as IN_S3
from tests.real.test_deployed import make_depot

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

HOST, ADDRESS, UNIT = "pg3", "10.77.0.14", "staging-prod-shop"
REFRESH = ("staging", "refresh", "shop", HOST, "--yes")
DIRECTORY, LENT = "/var/lib/postgresql/staging/prod-shop", f"/run/staging-secrets/{UNIT}/pgbackrest.conf"
PUBLISHER = "host=10.77.0.101 user=app password=app dbname=erp"
SCHEMA = (
    "create role app login replication password 'app'; create extension dblink",
    "create table orders as select 1 as id; alter table orders owner to app",
    "select from cron.schedule('1 seconds', 'select 1')",
    "alter system set work_mem = '12MB'",
    "create database erp",
    "\\connect erp",
    "create publication feed",
    "select from pg_create_logical_replication_slot('feed', 'pgoutput')",
    "\\connect postgres",
    f"create subscription feed connection '{PUBLISHER}' publication feed with (create_slot = false)",
)
ORDERS = "select string_agg(id::text, ',' order by id) from orders"
WORKERS = "select count(*) > 0 from pg_stat_activity where backend_type ~ 'cron|logical'"
KEYS = 'extensions = ["pg_cron"]\nsettings.max_prepared_transactions = 2\n'
DECLARED = '[clusters.prod.instances.shop.databases.crm]\nowner = "sales"\n'
MASK = "update people set name = 'person ' || id;\n"
HISTORIES = "find /var/lib/postgresql/archive -name '*.history' -type f | sort"


@pytest.fixture
def bed(tmp_path: Path) -> Iterator[Bed]:
    with deploy_pair("staging", tmp_path, "patroni", KEYS + DECLARED, HOST) as made:
        yield made


def in_production(bed: Bed, *statements: str) -> str:
    is_standby = run_as_postgres(bed, "pg1", "select pg_is_in_recovery()") == "t"
    return run_as_postgres(bed, "pg2" if is_standby else "pg1", *statements)


def fill_production(bed: Bed) -> None:
    in_production(bed, *SCHEMA)
    people = "create table people as select id, 'unmasked' as name from generate_series(1, 50) id"
    in_production(bed, "\\connect crm", "set role sales", people, "analyze people")
    bed.tuchanka("archive", "backup", "shop")
    for node in ("pg1", "pg2"):
        bed.on(node, "install -d -o postgres /srv/space")
    in_production(bed, "create tablespace space location '/srv/space'", "alter table orders set tablespace space")
    in_production(bed, "create table marks as select now() as at", "insert into orders values (2)")


def copy_an_earlier_state(bed: Bed) -> None:
    bed.refuse("staging", "refresh", "shop", "pg2", code="other-deployment")
    bed.refuse(*REFRESH, "--directory", "/var/log", code="directory-not-empty")
    then = in_production(bed, "select at from marks")
    assert json.loads(bed.tuchanka(*REFRESH, "--at", then, "--json").stdout)["refreshed"]
    assert add_order(bed, ADDRESS) == ""
    bed.on(HOST, f"echo \"alter role app password 'app';\" >> {DIRECTORY}/staging.sql")
    run_as_postgres(bed, HOST, f"\\include {DIRECTORY}/staging.sql")
    assert add_order(bed, ADDRESS) == "2"
    assert run_as_postgres(bed, HOST, ORDERS, "show work_mem").split() == ["0,1", "12MB"]
    bed.refuse(*REFRESH[:-1], code="not-confirmed")


def check_isolation(bed: Bed) -> None:
    """The copy's administrator turns on what production has, and the host loses power."""
    run_as_postgres(bed, HOST, "alter system set archive_mode = on", "alter system set max_worker_processes = 8")
    bed.run(*BED, "cycle", HOST)
    assert wait_for(lambda: add_order(bed, ADDRESS), "the copy", every=1) == "3"
    assert (in_production(bed, WORKERS), run_as_postgres(bed, HOST, WORKERS)) == ("t", "f")
    passwords = "select rolname from pg_authid where rolpassword is not null order by 1"
    assert run_as_postgres(bed, HOST, "show archive_mode", passwords).split() == ["off", "app", "sales"]
    assert "not permitted" in run_as_postgres(bed, HOST, f"select dblink_connect('{PUBLISHER}')", check=False)
    run_as_postgres(bed, HOST, "drop subscription feed")
    assert in_production(bed, "select active from pg_replication_slots where slot_name = 'feed'") == "t"


def push_during_a_killed_refresh(bed: Bed) -> None:
    """A clone's timeline history in the archive would make production's recovery follow the clone."""
    histories = bed.on("qw", HISTORIES)
    with bed.start_tuchanka(*REFRESH, "--max-rate", "32kB") as command:
        try:
            wait_for(lambda: bed.on(HOST, f"ls {DIRECTORY}/b/data || true"), "the restore", every=1)
            bed.refuse(*REFRESH, code="busy")
        finally:
            command.kill()
    client = f"runuser -u postgres -- pgbackrest --config={LENT} --stanza=shop"
    history = f"$(ls {DIRECTORY}/a/data/pg_wal/*.history | tail -n 1)"
    assert "Read-only file system" in bed.on(HOST, f"! {client} archive-push {history} 2>&1")
    assert bed.on("qw", HISTORIES) == histories
    assert run_as_postgres(bed, HOST, ORDERS) == "0,0,1"


def fail_and_refresh(bed: Bed) -> None:
    conf = f"{DIRECTORY}/staging.conf"
    with bed.meanwhile(HOST, f"echo 'work_mem = much' > {conf}", f"echo 'work_mem = 5MB' > {conf}"):
        assert "work_mem" in bed.refuse(*REFRESH, code="target-not-reached")
    assert run_as_postgres(bed, HOST, ORDERS) == "0,0,1"
    # The refresh must not depend on the keeper, which would archive the former primary's last segment.
    timer = "archive-keeper-shop.timer"
    standby = next(node for node, role in roles(bed).items() if role != "primary")
    with bed.meanwhile(standby, f"systemctl disable --now {timer}", f"systemctl enable --now {timer}"):
        bed.tuchanka("switchover", "shop", "--to", standby)
        bed.tuchanka(*REFRESH, "--at", in_production(bed, "insert into orders values (3)", "select now()"))
    assert run_as_postgres(bed, HOST, ORDERS, "show work_mem").split() == ["1,2,3", "5MB"]
    assert bed.on(HOST, f"ls -d {DIRECTORY}/? {LENT} || true") == f"{DIRECTORY}/b\n"
    assert bed.on("qw", "ss -Hltn sport = :8434") == ""


def refresh_without_space(bed: Bed) -> None:
    run_as_postgres(bed, HOST, "create table large as select generate_series(1, 1000000)", "checkpoint")
    filler = "/var/lib/postgresql/filler"
    fill = f"fallocate -l $(($(df -BM --output=avail {DIRECTORY} | tr -cd 0-9) - 270))M {filler}"
    with bed.meanwhile(HOST, fill, f"rm {filler}"):
        assert "deleted first" in bed.tuchanka(*REFRESH).stderr
    assert add_order(bed, ADDRESS) == "4"


def read_people(bed: Bed, password: str) -> str:
    """Return the names that the database's owner sees in the copy; nothing if the login fails."""
    server = f"host={ADDRESS} user=sales password={password} dbname=crm connect_timeout=3 sslmode=require"
    query = "select string_agg(distinct left(name, 6), ',') from people"
    return bed.run("timeout", "60", "psql", "-XAtq", server, "-c", query, check=False).stdout.strip()


def reboot_during_the_script(bed: Bed, *options: str) -> None:
    """Neither the local owner nor a client gets into a first copy before its script has ended."""
    bed.file.with_name("mask.sql").write_text(f"\\! touch {DIRECTORY}/begun\nselect pg_sleep(3600);\n")
    with bed.start_tuchanka(*REFRESH, *options) as command:
        try:
            wait_for(lambda: bed.on(HOST, f"ls {DIRECTORY}/begun || :"), "the script", every=1)
        finally:
            command.kill()
    local = f"useradd sales; runuser -u sales -- psql -d crm -p {5432 // 2 + 32768} -c select 2>&1 || :"
    assert "no pg_hba.conf entry" in bed.on(HOST, local)
    assert bed.on(HOST, "ss -Hltnp | grep postgres || :") == ""
    bed.run(*BED, "cycle", HOST)
    wait_for(
        lambda: (
            bed.run(*BED, "console", HOST, "systemctl", "is-active", "multi-user.target", check=False).returncode == 0
        ),
        "the boot",
    )
    assert bed.on(HOST, f"pgrep -x postgres; ls /etc/systemd/system/{UNIT}* || :") == ""


def copy_for_a_developer(bed: Bed) -> None:
    script = bed.file.with_name("mask.sql")
    options = ("--database", "crm", "--script", str(script))
    in_production(bed, "\\connect erp", "create table wages as select 'unmasked' as name")
    for database, table in (("erp", "wages"), ("crm", "people")):
        insert = f"insert into {table} (name) values ('unmasked')"  # noqa: S608 - fixed names
        in_production(bed, f"\\connect {database}", "begin", insert, f"prepare transaction '{database}'")
    bed.refuse(*REFRESH, "--database", "cmr", code="unknown-name")
    reboot_during_the_script(bed, *options)
    script.write_text("update peoples set name = '';\n")
    assert "peoples" in bed.refuse(*REFRESH, *options, code="script-failed")
    assert bed.on(HOST, f"pgrep -x postgres; ls -d {DIRECTORY}/? || :") == ""
    script.write_text(MASK)
    bed.tuchanka(*REFRESH, *options)
    password = json.loads(bed.on(HOST, f"cat {DIRECTORY}/passwords.json"))["sales"]
    assert read_people(bed, password) == "person"
    assert read_people(bed, bed.file.with_name("sales.password").read_text().strip()) == ""
    # A refresh without the options keeps the choice, the script and the password.
    assert json.loads(bed.tuchanka(*REFRESH, "--json").stdout)["databases"] == ["crm"]
    assert read_people(bed, password) == "person"
    databases = "select string_agg(datname, ' ' order by datname) from pg_database"
    assert run_as_postgres(bed, HOST, databases, "select to_regclass('orders')") == "crm postgres template0 template1"
    assert bed.on(HOST, f"grep -rl unmasked {DIRECTORY} || :") == ""


def recover_production(bed: Bed) -> None:
    bed.tuchanka("archive", "restore", "shop", "--latest", "--yes")
    assert [run_as_postgres(bed, node, ORDERS) for node in ("pg1", "pg2")] == ["1,2,3", "1,2,3"]
    bed.tuchanka("staging", "remove", "shop", HOST, "--yes")
    assert bed.on(HOST, f"pgrep -x postgres; ls -d {DIRECTORY}/? /etc/systemd/system/{UNIT}* || true") == ""


def test_the_passphrase_comes_from_a_variable(bed: Bed) -> None:
    """Only commands that need the secret ask for the variable, and a renamed variable is not needed any more."""
    passphrase = bed.file.with_name("passphrase").read_text().strip()
    bed.file.with_name("passphrase").unlink()
    for old, new in (("passphrase", "$FIRST_NAME"), ("$FIRST_NAME", "$SECOND_NAME")):
        bed.file.write_text(bed.file.read_text().replace(f'"{old}"', f'"{new}"'))
        assert new in bed.refuse("apply", "--yes", "prod", code="variable-unset")
        with patch.dict(os.environ, {new[1:]: passphrase}):
            done = bed.tuchanka("apply", "--yes", "prod")
        assert passphrase not in done.stdout + done.stderr
    bed.tuchanka("archive", "backup", "shop")
    assert "$SECOND_NAME" in bed.refuse(*REFRESH, code="variable-unset")
    assert bed.on("pg1", f"grep -rlF '{passphrase}' /var/lib/tuchanka/state.tar /var/log || :") == ""


def test_a_staging_copy_is_refreshed_and_never_reaches_production(bed: Bed) -> None:
    fill_production(bed)
    copy_an_earlier_state(bed)
    check_isolation(bed)
    push_during_a_killed_refresh(bed)
    fail_and_refresh(bed)
    refresh_without_space(bed)
    recover_production(bed)
    copy_for_a_developer(bed)


def test_a_copy_from_s3_takes_only_a_key_that_cannot_write(tmp_path: Path) -> None:
    with new_pair_bed("staging-s3", tmp_path, "depot", HOST) as bed:
        asyncio.run(make_depot(bed))
        reader = "user_archive_reader = only-reads .reseller_reader"
        bed.on("depot", f"sed -i '/^user_/a {reader}' /etc/swift/proxy-server.conf; systemctl restart swift-proxy")
        (tmp_path / "reader.key").write_text("archive:reader\nonly-reads\n")
        (tmp_path / "wrong.key").write_text("archive:reader\nmistyped\n")
        bed.file.write_text(bed.file.read_text() + IN_S3)
        bed.tuchanka("apply", "--yes", "prod")
        bed.tuchanka("archive", "backup", "shop")
        then = in_production(bed, "create table orders as select 1 as id", "select now()")
        in_production(bed, "insert into orders values (2)")
        bed.refuse(*REFRESH, code="key-not-read-only")
        bed.refuse(*REFRESH, f"--key-file={tmp_path}/s3.key", code="key-not-read-only")
        bed.tuchanka(*REFRESH, f"--key-file={tmp_path}/reader.key", "--at", then)
        bed.refuse(*REFRESH, f"--key-file={tmp_path}/wrong.key", code="archive-unreadable")
        assert run_as_postgres(bed, HOST, "insert into orders values (3)", ORDERS) == "1,3"
        assert bed.on(HOST, f"grep -rls only-reads /etc /run/staging-secrets {DIRECTORY} || true") == ""
