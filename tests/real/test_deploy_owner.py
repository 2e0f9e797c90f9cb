"""An archive has one owner: rehearsals on spare servers, the loss of all nodes, and a new archive in an S3 store."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.real.bed.driver import BED, Bed
from tests.real.lab import CLUSTER, INSTANCE, UP_S, new_lab, wait_for
from tests.real.test_deploy_archive import IN_DIRECTORY, MOUNT_POINT, ON_HOST, WAL, mount, sql, wait_until_whole
from tests.real.test_deploy_upgrade import APPLY, new_bed
from tests.real.test_old_labs import install
from tests.topologies import omit_weak_keys

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

WITHOUT_IDS = "8425ae85"
RECOVER = ("restore", "prod", "--from-archive", "--force", "--yes")
ROWS = "select string_agg(word, ' ') from kept"
ADDRESSES = {"11": "14", "12": "15", "13": "16", "101": "201", "102": "202"}
SPARE_HOSTS = 'ssh.hosts = { pg1 = "pg3", pg2 = "pg4", qw = "qw2" }\n'


def add_archive(bed: Bed, table: str) -> None:
    bed.file.with_name("passphrase").write_text("only the owner knows it\n")
    bed.file.write_text(f"{bed.file.read_text()}\n{table}")


def archive_row(bed: Bed, word: str) -> None:
    insert = f"create table if not exists kept (word text); insert into kept values ('{word}')"  # noqa: S608
    wait_until_whole(bed)
    sql(bed, insert)
    sql(bed, WAL.format(1))
    wait_until_whole(bed)


def read_path(bed: Bed) -> str:
    return str(bed.json("archive", "status")[0]["path"])


def expect_no_archive(bed: Bed) -> None:
    says = "nothing is archived, because another deployment has an archive of shop"
    wait_for(lambda: says in " ".join(bed.json("status")[0]["problems"]), "the report", every=2)
    assert says in bed.json("archive", "status")[0]["findings"][0]
    bed.refuse("archive", "backup", "shop", code="no-own-archive")


def test_a_rehearsal_only_reads_the_archive_of_an_earlier_release(tmp_path: Path) -> None:
    released = install(WITHOUT_IDS, tmp_path)
    with new_bed("pacemaker", "owner", tmp_path) as production:
        production.run(*BED, "up", "pg3", "pg4", "qw2")
        production.config.write_text(f"ConnectTimeout 40\n{production.config.read_text()}")
        add_archive(production, IN_DIRECTORY)
        spare, text = replace(production, file=tmp_path / "spare.toml"), production.file.read_text()
        for old, new in ADDRESSES.items():
            text = text.replace(f'"10.77.0.{old}"', f'"10.77.0.{new}"')
        spare.file.write_text(text.replace("[network]", f"{SPARE_HOSTS}[network]"))
        for node in ("pg1", "pg2", "pg3", "pg4"):
            mount(production, node)
        (old_file := tmp_path / "released.toml").write_text(omit_weak_keys(production.file.read_text()))
        production.run(released, "--topology", old_file, *APPLY)
        production.tuchanka(*APPLY)
        archive_row(production, "one")
        base = f"{MOUNT_POINT}/prod"
        assert read_path(production) == base

        spare.tuchanka(*APPLY)
        expect_no_archive(spare)
        assert f"only read the archive {base}," in spare.tuchanka(*RECOVER, "--dry-run").stdout
        spare.tuchanka(*RECOVER)
        archive_row(spare, "rehearsal")
        archive_row(production, "two")
        assert (sql(spare, ROWS), spare.json("status")[0]["problems"]) == ("one rehearsal", [])
        spare.tuchanka("plan")
        first = read_path(spare)

        assert first in spare.refuse(*RECOVER, code="archive-ambiguous")
        spare.tuchanka(*RECOVER, "--archive-path", base)
        archive_row(spare, "again")
        assert (sql(spare, ROWS), read_path(spare) in {base, first}) == ("one two again", False)

        newer = production.json("archive", "status")[0]["timeline"] + 1
        assert production.on("pg1", f"find {base}/archive -name '{newer:08X}*'") == ""
        production.tuchanka(*RECOVER)
        assert (sql(production, ROWS), read_path(production)) == ("one two", base)


def test_new_servers_recover_from_the_repository_host_and_have_an_archive_again(tmp_path: Path) -> None:
    with new_bed("patroni", "heir", tmp_path) as bed:
        bed.run(*BED, "up", "vault")
        bed.config.write_text(f"ConnectTimeout 40\n{bed.config.read_text()}")
        add_archive(bed, ON_HOST)
        bed.tuchanka(*APPLY)
        archive_row(bed, "one")
        lost = read_path(bed)
        bed.run(*BED, "wipe", "pg1", "pg2", "qw")
        checksums = f"find {lost} -type f | sort | xargs sha256sum"
        before = bed.on("vault", checksums)

        bed.tuchanka(*APPLY)
        expect_no_archive(bed)
        bed.tuchanka(*RECOVER)
        archive_row(bed, "two")
        assert (bed.on("vault", checksums), bed.json("status")[0]["problems"]) == (before, [])
        bed.tuchanka("plan")
        own = read_path(bed)
        bed.tuchanka(*RECOVER)
        assert (sql(bed, ROWS), read_path(bed)) == ("one two", own)


def test_an_instance_begins_a_new_archive_in_a_bucket_and_returns_to_the_old_data() -> None:
    with new_lab() as lab:

        def wait_for_archive() -> str:
            def is_whole() -> bool:
                seen = lab.run("archive", "status", INSTANCE, "--json", status=None)
                return seen.returncode == 0 and '"waiting": 0' in seen.stdout

            wait_for(is_whole, "a whole archive", seconds=UP_S, every=1)
            return str(json.loads(lab.run("archive", "status", INSTANCE, "--json").stdout)[0]["path"])

        def ask(statement: str) -> str:
            return lab.run("psql", INSTANCE, "--", "-qAtc", statement).stdout.strip()

        lab.run("--topology", str(ROOT / "tests/asynchronous/archive.toml"), "up", CLUSTER, seconds=UP_S)
        ask("create table kept as select 'one' as word")
        lab.run("archive", "backup", INSTANCE, seconds=UP_S)
        first = wait_for_archive()
        lab.run("archive", "begin", INSTANCE, "--yes")
        ask("insert into kept values ('two')")
        second = wait_for_archive()
        lab.run("archive", "restore", INSTANCE, "--latest", "--yes", "--archive-path", first, seconds=UP_S)
        assert (ask(ROWS), len({first, second, wait_for_archive()})) == ("one", 3)
        lab.run("plan")
