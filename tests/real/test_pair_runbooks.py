"""The commands of the emergency runbooks, on a deployed synchronous pair with an archive."""

from collections.abc import Iterator
from functools import partial

import pytest

from tests.real.bed.driver import BED, Bed
from tests.real.lab import wait_for
from tests.real.runbooks import fill_in, read_commands, read_inline, read_row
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
    (status,) = read_commands("emergency.md", "Find the right command in an emergency")
    (advised,) = read_row("Rows or tables were deleted.")
    restore, psql, discard = read_commands("emergency.md", "If rows were deleted")
    assert advised == fill_in(restore)
    as_lab(bed).sql("pg1", "create database shop")
    as_lab(bed).sql("pg1", "create table kept as select 'deleted row' as place", "shop")
    then = delete_rows(bed, "shop")
    run(bed, status)
    run(bed, fill_in(restore, TIME=then))
    assert "deleted row" in run(bed, [*psql, "-Atc", "table kept"])
    run(bed, discard)
    assert not bed.on("pg2", "ss -Hlx | grep -F PGSQL.5499 || true")
    assert as_lab(bed).sql("pg1", "table kept", "shop") == ""


def test_the_whole_instance_goes_back(bed: Bed) -> None:
    (advised,) = read_row("The whole instance must go back in time.")
    preview, restore = read_commands("emergency.md", "If the whole instance must go back")
    assert advised == fill_in(restore)
    then = delete_rows(bed, "postgres")
    as_lab(bed).sql("pg1", "insert into kept values ('later')")
    run(bed, fill_in(preview, TIME=then))
    assert read_rows(bed, "pg1") == {"later"}
    run(bed, fill_in(restore, TIME=then))
    assert read_rows(bed, "pg1") == read_rows(bed, "pg2") == {"both"}


def test_a_node_without_its_data_is_restored(bed: Bed) -> None:
    (restore,) = read_commands("emergency.md", "If a node is down")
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
    standalone, up = read_commands("site-loss.md", "Run the last node without Pacemaker")
    (without_majority,) = read_row("A node and the witness are lost, and writes have stopped.")
    assert without_majority == ["--without-majority", *standalone]
    preview, force = read_commands("restore.md", "Choose between the copies of a pair")
    lose_the_sole_copy(bed)
    wait_for(
        lambda: "waiting for pg1" in bed.on("pg2", "journalctl -b -u tuchanka-rejoin"), "the node's wait", every=1
    )
    bed.run(*BED, "off", "qw")
    assert "pg2" in run(bed, without_majority)
    as_lab(bed).sql("pg2", "insert into kept values ('pg2')")
    power_on(bed, "qw")
    power_on(bed, "pg1")
    assert "pg1 was running alone, but pg2" in refuse(bed, up, "start-would-lose-commits")
    assert as_lab(bed).sql("pg2", "select pg_is_in_recovery()") == "f"
    assert "bring pg2 up first" in run(bed, preview)
    run(bed, force)
    assert read_rows(bed, "pg1") == read_rows(bed, "pg2") == {"both", "pg2"}
    assert bed.on("pg1", "find /var/lib/postgresql/discarded-wal -type f")


def test_the_loss_of_the_sole_copy_is_accepted_and_its_node_returns(bed: Bed) -> None:
    (advised,) = read_row("A node is permanently lost, and the other node waits for it.")
    (preview_archive,) = read_inline("If a pair waits for the lost node")
    _, rejoin = read_inline("If the lost node returns after all")
    as_lab(bed).sql("pg1", "select pg_switch_wal()")
    wait_until_whole(bed)
    lose_the_sole_copy(bed)
    for words in read_commands("site-loss.md", "If the cluster has lost quorum"):
        assert "--force" in refuse(bed, words, "start-would-lose-commits")
    preview, force = read_commands("emergency.md", "If a pair waits for the lost node")
    assert advised == force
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
    run(bed, fill_in(rejoin, NODE="pg1"))
    assert read_rows(bed, "pg1") == {"both", "pg2"}


def test_a_site_returns(bed: Bed) -> None:
    status, restore, switchover = read_commands("site-loss.md", "Rejoin the machines when the site returns")
    bed.run(*BED, "off", "pg1")
    wait_for(lambda: as_lab(bed).sql("pg2", "select pg_is_in_recovery()") == "f", "the failover", every=1)
    as_lab(bed).sql("pg2", "insert into kept values ('pg2')")
    assert "running alone on pg2" in run(bed, status, 1)
    power_on(bed, "pg1")
    run(bed, restore)
    run(bed, switchover)
    assert (primary(bed), read_rows(bed, "pg1")) == ("pg1", {"both", "pg2"})


def test_a_stopped_pair_starts_from_its_sole_copy(bed: Bed) -> None:
    """Here, ``up`` finds a running pair; test_pair.py starts the sole copy with it."""
    (up,) = read_commands("trouble.md", "The cluster has no quorum")
    lose_the_sole_copy(bed)
    power_on(bed, "pg1")
    for words in read_commands("restore.md", "Start a cluster that has no primary"):
        run(bed, words)
    assert (primary(bed), read_rows(bed, "pg1")) == ("pg1", {"both", "pg1"})
    run(bed, up)


def test_a_lost_machine_is_replaced(bed: Bed) -> None:
    (apply,) = read_commands("emergency.md", "Replace the lost machines")
    (advised,) = read_row("A node is permanently lost, and the other node serves.")
    assert advised == apply
    bed.run(*BED, "wipe", "pg1")
    run(bed, apply)
    assert (primary(bed), read_rows(bed, "pg1")) == ("pg2", {"both"})


def test_all_data_is_recovered_from_the_archive(bed: Bed) -> None:
    (advised,) = read_row("No node has the data.")
    preview, restore = read_commands("emergency.md", "If no node has the data")
    assert advised == restore == read_commands("archive.md", "Recover after the loss of all nodes")[0]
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
    restore = read_commands("archive.md", "Recover after the loss of all nodes")[0]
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
    (advised,) = read_row("A backup or archived WAL is damaged.")
    verify, list_backups = read_commands("emergency.md", "If the archive is damaged")
    (begin,) = read_inline("If the archive is damaged")
    assert advised == verify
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
    (apply,) = read_row("The witness is permanently lost, and both nodes run.")
    (status,) = read_commands("emergency.md", "If the witness is lost")
    bed.run(*BED, "wipe", "qw", "vault")
    as_lab(bed).sql("pg1", "insert into kept values ('later')")
    run(bed, apply)
    wait_until_whole(bed)
    assert bed.json(*status)[0]["backups"]
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
    assert read_rows(bed, "pg2") == {"both", "later"}
