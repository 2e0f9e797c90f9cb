"""The commands of the page Emergencies, on a deployed synchronous pair with an archive."""

import shlex
from collections.abc import Iterator
from functools import partial

import pytest

from tests.real.bed.driver import BED, Bed
from tests.real.lab import wait_for
from tests.real.runbooks import fill_in, read_commands
from tests.real.test_deploy_archive import ON_HOST, wait_until_whole
from tests.real.test_deploy_pair import is_synchronous, new_pair_bed
from tests.real.test_deploy_upgrade import APPLY, as_lab, primary
from tests.refusals import check_json_error
from tuchanka.topology.load import load

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

CONFIRMATIONS = {"restore": ["--yes"], "begin": ["--yes"], "apply": ["--yes", "prod"]}
REFUSED = 3


@pytest.fixture(scope="module")
def deployed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bed]:
    with new_pair_bed("runbooks", tmp_path_factory.mktemp("runbooks"), "vault") as bed:
        bed.file.with_name("passphrase").write_text("only the owner knows it\n")
        bed.file.write_text(bed.file.read_text() + ON_HOST)
        bed.tuchanka(*APPLY, inside=True)
        yield bed


@pytest.fixture
def bed(deployed: Bed) -> Bed:
    """The pair with its primary on pg1, and with the row ``both``."""
    wait_for(lambda: is_synchronous(deployed), "a synchronous pair", every=1)
    if primary(deployed) != "pg1":
        deployed.tuchanka("switchover", "shop", inside=True)
    as_lab(deployed).sql("pg1", "drop table if exists kept; create table kept as select 'both' as place")
    return deployed


def confirm(words: list[str]) -> list[str]:
    return [*words, *(option for word in words[:2] for option in CONFIRMATIONS.get(word, []))]


def run(bed: Bed, words: list[str], status: int = 0) -> str:
    done = bed.tuchanka(*confirm(words), inside=True, check=False)
    assert done.returncode == status, (words, done.stdout, done.stderr)
    return " ".join((done.stdout + done.stderr).split())


def refuse(bed: Bed, words: list[str], code: str) -> str:
    done = bed.tuchanka("--json", *confirm(words), inside=True, check=False)
    assert done.returncode == REFUSED, (words, done.stdout, done.stderr)
    return check_json_error(done.stderr, code)


def power_on(bed: Bed, *machines: str) -> None:
    bed.run(*BED, "on", *machines)
    for name in machines:
        wait_for(partial(is_booted, bed, name), f"the boot of {name}", every=1)


def is_booted(bed: Bed, name: str) -> bool:
    question = ("systemctl", "is-active", "multi-user.target")
    return not bed.run(*BED, "console", name, *question, check=False).returncode


def read_rows(bed: Bed, node: str) -> set[str]:
    return set(as_lab(bed).sql(node, "select place from kept").split())


def lose_the_sole_copy(bed: Bed) -> None:
    bed.run(*BED, "off", "pg2")
    as_lab(bed).sql("pg1", "insert into kept values ('pg1')")
    bed.run(*BED, "off", "pg1")
    power_on(bed, "pg2")


def delete_rows(bed: Bed, database: str) -> str:
    """Empty the table, and return an earlier time in the runbook's format."""
    wait_until_whole(bed)
    sql, zone = as_lab(bed).sql, load(bed.file).timezone
    sql("pg1", "select pg_sleep(3)")  # the time is rounded down, and must follow the backup
    then = sql("pg1", f"select date_trunc('second', now() at time zone '{zone}')")
    sql("pg1", "delete from kept", database)
    return str(then)


def test_deleted_rows_are_read_from_a_temporary_server(bed: Bed) -> None:
    (status,) = read_commands("emergencies.md", "Emergencies")
    restore, psql, discard = read_commands("emergencies.md", "Rows were deleted")
    as_lab(bed).sql("pg1", "create database shop")
    as_lab(bed).sql("pg1", "create table kept as select 'deleted row' as place", "shop")
    then = delete_rows(bed, "shop")
    assert "prod: healthy" in run(bed, status)
    run(bed, fill_in(restore, TIME=then))
    assert "deleted row" in run(bed, [*psql, "-Atc", "table kept"])
    run(bed, discard)
    assert not bed.on("pg2", "ss -Hlx | grep -F PGSQL.5499 || true")
    assert as_lab(bed).sql("pg1", "table kept", "shop") == ""


def test_the_whole_instance_goes_back(bed: Bed) -> None:
    preview, restore = read_commands("emergencies.md", "The whole instance must go back")
    then = delete_rows(bed, "postgres")
    as_lab(bed).sql("pg1", "insert into kept values ('later')")
    run(bed, fill_in(preview, TIME=then))
    assert read_rows(bed, "pg1") == {"later"}
    run(bed, fill_in(restore, TIME=then))
    assert read_rows(bed, "pg1") == read_rows(bed, "pg2") == {"both"}


def test_a_node_without_its_data_is_restored(bed: Bed) -> None:
    (restore,) = read_commands("emergencies.md", "A node does not rejoin")
    run(bed, ["switchover", "shop"])
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
    bed.on("pg1", "cd /var/lib/postgresql; mv 17/shop lost-standby; sync -f .")
    bed.run(*BED, "off", "pg1")
    as_lab(bed).sql("pg2", "insert into kept values ('pg2')")
    power_on(bed, "pg1")
    bed.on("pg1", "rm -r /var/lib/postgresql/lost-standby")
    run(bed, restore)
    assert read_rows(bed, "pg1") == {"both", "pg2"}


def test_the_last_node_runs_by_hand_and_keeps_its_commits(bed: Bed) -> None:
    """The witness is lost too; test_healing.py runs the last node beside its witness."""
    (standalone,) = read_commands("emergencies.md", "A node and the witness are lost")
    up, _, _ = read_commands("emergencies.md", "No node is the primary")
    preview, force, _ = read_commands("emergencies.md", "The pair waits for a lost node")
    (list_records,) = read_commands("emergencies.md", "Recover discarded WAL")
    lose_the_sole_copy(bed)
    wait_for(
        lambda: "waiting for pg1" in bed.on("pg2", "journalctl -b -u tuchanka-rejoin"), "the node's wait", every=1
    )
    bed.run(*BED, "off", "qw")
    assert "pg2" in run(bed, standalone)
    as_lab(bed).sql("pg2", "insert into kept values ('pg2')")
    power_on(bed, "qw")
    power_on(bed, "pg1")
    assert "pg1 was running alone, but pg2" in refuse(bed, up, "start-would-lose-commits")
    assert as_lab(bed).sql("pg2", "select pg_is_in_recovery()") == "f"
    assert "bring pg2 up first" in run(bed, preview)
    run(bed, force)
    assert read_rows(bed, "pg1") == read_rows(bed, "pg2") == {"both", "pg2"}
    saved = bed.on("pg1", "ls -dt /var/lib/postgresql/discarded-wal/shop/*").split()[0]
    timeline, high, low, _ = saved.rpartition("/")[2].split("-")
    dump = shlex.join(fill_in(list_records, DIRECTORY=saved, TIMELINE=timeline, LSN=f"{high}/{low}"))
    # pg_waldump ends with an error at the end of the WAL.
    assert "desc: COMMIT" in bed.on("pg1", f"{dump} || true")


def test_the_loss_of_the_sole_copy_is_accepted_and_its_node_returns(bed: Bed) -> None:
    up, _, restore = read_commands("emergencies.md", "No node is the primary")
    preview, force, preview_archive = read_commands("emergencies.md", "The pair waits for a lost node")
    _, rejoin = read_commands("emergencies.md", "The lost node returns after all")
    as_lab(bed).sql("pg1", "select pg_switch_wal()")
    wait_until_whole(bed)
    lose_the_sole_copy(bed)
    assert "tuchanka status" in refuse(bed, up, "timeout")
    assert "--force" in refuse(bed, restore, "start-would-lose-commits")
    assert "after WAL position" in run(bed, preview)
    assert "last commit" in run(bed, preview_archive)
    run(bed, force)
    as_lab(bed).sql("pg2", "insert into kept values ('pg2')")
    waiting = "select count(*) from pg_ls_archive_statusdir() where name like '%history.ready'"
    wait_for(lambda: as_lab(bed).sql("pg2", waiting) == "0", "the archived timeline", every=1)
    address = load(bed.file).clusters[0].node("pg1").address
    bed.on(
        "pg2",
        f"nft 'table inet cut {{ chain in {{ type filter hook input priority 0; ip saddr {address} drop; }}; }}'",
    )
    power_on(bed, "pg1")
    wait_for(lambda: "the archive shows" in bed.on("pg1", "journalctl -b -u tuchanka-rejoin"), "the refusal", every=1)
    assert not bed.on("pg1", "pgrep -x 'postgres|pacemakerd' || true")
    bed.on("pg2", "nft delete table inet cut")
    assert "it was running alone" in refuse(bed, ["restore", "pg1"], "only-copy")
    run(bed, rejoin)
    assert read_rows(bed, "pg1") == {"both", "pg2"}


def test_a_site_returns(bed: Bed) -> None:
    (status,) = read_commands("emergencies.md", "Emergencies")
    (follow_rejoin,) = read_commands("emergencies.md", "A node is down")
    explain, logs = read_commands("emergencies.md", "Collect logs")
    bed.run(*BED, "off", "pg1")
    wait_for(lambda: as_lab(bed).sql("pg2", "select pg_is_in_recovery()") == "f", "the failover", every=1)
    as_lab(bed).sql("pg2", "insert into kept values ('pg2')")
    assert "running alone on pg2" in run(bed, status, 1)
    power_on(bed, "pg1")
    wait_for(lambda: is_synchronous(bed), "the rejoin", every=1)
    assert "shop" in bed.on("pg1", f"{shlex.join(follow_rejoin)} --boot")
    assert "is the new primary of shop" in run(bed, explain)
    assert "pacemaker" in run(bed, logs)
    run(bed, ["switchover", "shop"])
    assert (primary(bed), read_rows(bed, "pg1")) == ("pg1", {"both", "pg2"})


def test_a_stopped_pair_starts_from_its_sole_copy(bed: Bed) -> None:
    up, preview, restore = read_commands("emergencies.md", "No node is the primary")
    run(bed, ["cluster", "stop", "prod"])
    assert "not running on any node" in run(bed, ["status"], 1)
    run(bed, up)
    assert primary(bed) == "pg1"

    bed.on("pg2", "pcs cluster stop --force")
    as_lab(bed).sql("pg1", "insert into kept values ('pg1')")
    bed.on("pg1", "pcs cluster stop --force")
    assert "bring pg1 up first" in run(bed, preview)
    assert "not running on any node" in run(bed, ["status"], 1)
    run(bed, restore)
    assert (primary(bed), read_rows(bed, "pg2")) == ("pg1", {"both", "pg1"})


def test_a_lost_machine_is_replaced(bed: Bed) -> None:
    _, apply = read_commands("emergencies.md", "A server is lost")
    bed.run(*BED, "wipe", "pg1")
    run(bed, apply)
    assert (primary(bed), read_rows(bed, "pg1")) == ("pg2", {"both"})


def test_all_data_is_recovered_from_the_archive(bed: Bed) -> None:
    preview, restore = read_commands("emergencies.md", "No node has the data")
    as_lab(bed).sql("pg1", "select pg_switch_wal()")
    wait_until_whole(bed)
    for node in ("pg2", "pg1"):
        bed.on(node, "cd /var/lib/postgresql; mv 17/shop lost; sync -f .")
    bed.run(*BED, "off", "pg1", "pg2")
    power_on(bed, "pg1", "pg2")
    run(bed, preview)
    run(bed, restore)
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
    assert read_rows(bed, "pg1") == read_rows(bed, "pg2") == {"both"}


def test_one_node_is_recovered_from_the_archive_while_the_home_node_is_lost(bed: Bed) -> None:
    _, restore = read_commands("emergencies.md", "No node has the data")
    as_lab(bed).sql("pg1", "select pg_switch_wal()")
    wait_until_whole(bed)
    lose_the_sole_copy(bed)
    bed.on("pg2", "systemctl stop tuchanka-rejoin; rm -r /var/lib/postgresql/17/shop")
    assert "--from-archive" in refuse(bed, ["restore", "prod"], "no-usable-data")
    assert "cannot be reached" in refuse(bed, restore, "newer-than-archive")
    assert "runs without pg1" in run(bed, [*restore, "--force"])
    as_lab(bed).sql("pg2", "delete from kept where place = 'pg1'; insert into kept values ('pg2')")
    power_on(bed, "pg1")
    run(bed, ["restore", "pg1", "--force"])
    assert read_rows(bed, "pg1") == read_rows(bed, "pg2") == {"both", "pg2"}


def test_an_archive_without_its_keys_is_begun_anew(bed: Bed) -> None:
    verify, list_backups, begin = read_commands("emergencies.md", "The archive is damaged")
    wait_until_whole(bed)
    (damaged,) = bed.json(*list_backups)
    bed.on("vault", f"cd {damaged['path']}/archive/shop && rm archive.info archive.info.copy")
    assert bed.tuchanka(*verify, check=False).returncode
    run(bed, begin)
    wait_until_whole(bed)
    run(bed, verify)
    assert damaged["path"] not in run(bed, list_backups)


def test_a_lost_witness_is_replaced_and_backups_resume(bed: Bed) -> None:
    """The repository host is lost too, because the recommended witness has both roles."""
    _, apply = read_commands("emergencies.md", "A server is lost")
    (status,) = read_commands("emergencies.md", "The witness is lost")
    bed.run(*BED, "wipe", "qw", "vault")
    as_lab(bed).sql("pg1", "insert into kept values ('later')")
    run(bed, apply)
    wait_until_whole(bed)
    assert bed.json(*status)[0]["backups"]
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
    assert read_rows(bed, "pg2") == {"both", "later"}
