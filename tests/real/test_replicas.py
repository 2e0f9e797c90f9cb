"""A pair gets a replica in another subnet and a delayed replica, and both meet the known traps."""

import re
from collections.abc import Iterator

import pytest

from tests.real.bed.driver import BED, Bed
from tests.real.bed.story import (
    APPLY,
    add_far_servers,
    edit,
    open_story,
    play_chapters,
    query,
    wait_for_answer,
    wait_for_health,
)
from tests.real.lab import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

FAR, LATE = "pg4", "pg5"
REPLICAS = f"""\
replicas.{FAR} = {{ address = "10.77.1.14", site = "dc3", promotable = true, settings.work_mem = "9MB" }}
replicas.{LATE} = {{ address = "10.77.1.15", site = "dc3", delay = "1h" }}
"""
NOTES = "select string_agg(distinct note, ' ' order by note) from notes"
SLOT = f"from pg_replication_slots where slot_name = 'replica_on_{FAR}'"
CUT = "nft 'table inet cut { chain out { type filter hook output priority 0; oif != lo ip daddr %s drop; }; }'"
RECONNECT = "nft delete table inet cut"
LOCAL_INSERT = "psql -p5432 -c 'set synchronous_commit = local' -c \"insert into notes values ('vanished')\""


@pytest.fixture(params=["pacemaker", "patroni"])
def bed(request: pytest.FixtureRequest) -> Iterator[Bed]:
    with open_story("replicas", request.param) as made:
        yield made


def write_note(bed: Bed, primary: str, note: str) -> None:
    wait_for_answer(bed, primary, "select not pg_is_in_recovery()")
    query(bed, primary, f"insert into notes values ('{note}')")  # noqa: S608
    wait_for_answer(bed, FAR, NOTES, query(bed, primary, NOTES))


def wait_for_report(bed: Bed, replica: str, words: str) -> None:
    wait_for(lambda: words in bed.on(replica, "cat /run/tuchanka/replica-shop; true"), words, every=2)


def wait_for_alarm(bed: Bed, words: str) -> None:
    wait_for(lambda: words in " ".join(bed.json("status")[0]["problems"]), words, every=3)
    assert "has a replica that does not follow" in bed.tuchanka("alarms", check=False).stdout


def deploy(bed: Bed) -> None:
    add_far_servers(bed, FAR, LATE)
    edit(bed, "port = 5432\n", 'port = 5432\nsettings.max_slot_wal_keep_size = "300MB"\n')
    bed.tuchanka(*APPLY)
    query(bed, "pg1", "create role app login password 'app'", "create table notes (note text)")


def add_replicas(bed: Bed) -> None:
    primary, standby = wait_for_health(bed)
    edit(bed, "nodes.pg1 =", f"{REPLICAS}nodes.pg1 =")
    bed.tuchanka(*APPLY)
    assert "nothing differs" in bed.tuchanka("plan").stdout
    assert [report["state"] for report in bed.json("replicas")] == ["following", "following"]
    write_note(bed, primary, "first")
    uri = bed.json("uri", "shop", "--replica", FAR, "--user", "app")["libpq"] + "&password=app"
    uri += "&sslrootcert=/etc/tuchanka/ca.pem"  # the client runs on a node
    assert bed.on(standby, f"psql -XAtd '{uri}' -c 'show work_mem'") == "9MB\n"
    assert query(bed, primary, "select bool_and(ssl) from pg_stat_replication join pg_stat_ssl using (pid)") == "t"
    wait_for_answer(bed, standby, f"select count(*) = 1 {SLOT}")


def edit_by_hand(bed: Bed) -> None:
    rules = "/etc/postgresql/17/shop/pg_hba.conf"
    bed.on(FAR, f"echo '# edited by hand' >> {rules}")
    assert bed.tuchanka("plan", check=False).returncode == 1
    assert rules in bed.tuchanka(*APPLY, check=False).stdout
    assert "# edited by hand" in bed.on(FAR, f"cat {rules}")
    bed.tuchanka(*APPLY, "--take-over")
    assert "# edited by hand" not in bed.on(FAR, f"cat {rules}")


def be_ahead_of_new_primary(bed: Bed) -> None:
    """The primary reaches only the replica, and then it is silent."""
    primary, standby = wait_for_health(bed)
    bed.on(primary, f"{CUT % '10.77.0.0/24'}; runuser -u postgres -- {LOCAL_INSERT}")
    bed.run(*BED, "off", primary)
    write_note(bed, standby, "second")
    assert "vanished" not in query(bed, FAR, NOTES)
    log = bed.on(FAR, "journalctl -t restore -o cat")
    assert "rewind the data" in log
    assert "save" in log
    bed.run(*BED, "on", primary)


def raise_limit_while_away(bed: Bed) -> None:
    """The change makes a switchover. Afterwards, the replica has the old limit and the old timeline."""
    wait_for_health(bed)
    bed.run(*BED, "off", FAR)
    wait_for_alarm(bed, f"the replica {FAR}, which does not answer")
    edit(bed, "port = 5432\n", "port = 5432\nsettings.max_connections = 150\n")
    applied = bed.tuchanka(*APPLY, check=False)
    assert ("left as it is" in applied.stdout, applied.returncode) == (True, 3)
    bed.run(*BED, "on", FAR)
    write_note(bed, wait_for_health(bed)[0], "third")
    assert query(bed, FAR, "show max_connections") == "150"
    assert bed.json(*APPLY)["applied"]
    bed.tuchanka(*APPLY, "--renew", "passwords")
    assert "nothing differs" in bed.tuchanka("plan").stdout


def outlast_slot(bed: Bed) -> None:
    primary, standby = wait_for_health(bed)
    bed.run(*BED, "freeze", FAR)
    query(bed, primary, *["insert into notes values ('third')", "select pg_switch_wal()"] * 24, "checkpoint")
    assert query(bed, primary, f"select wal_status {SLOT}") == "lost"
    bed.tuchanka("switchover", "shop")
    bed.run(*BED, "thaw", FAR)
    write_note(bed, standby, "fourth")
    wait_for_answer(bed, primary, f"select wal_status = 'reserved' {SLOT}")


def promote_by_hand(bed: Bed) -> None:
    primary, _ = wait_for_health(bed)
    query(bed, FAR, "select pg_promote()", "insert into notes values ('stray')")
    wait_for_alarm(bed, "was promoted")
    assert "only copy" in bed.tuchanka("restore", FAR, check=False).stderr
    bed.tuchanka("restore", FAR, "--force")
    write_note(bed, primary, "fifth")


def recover_to_earlier_time(bed: Bed) -> None:
    primary, _ = wait_for_health(bed)
    before = query(bed, primary, "select now()")
    write_note(bed, primary, "abandoned")
    bed.tuchanka("archive", "restore", "shop", "--at", before, "--yes")
    wait_for_report(bed, FAR, "recovered to an earlier time")
    assert "abandoned" in query(bed, FAR, NOTES)
    bed.tuchanka("restore", FAR, "--force")
    last_step = bed.on(FAR, "journalctl -t restore | grep -v 'the pages have passed' | tail -n 1")
    assert "rewind" in last_step  # and no new copy, although the primary is idle
    write_note(bed, wait_for_health(bed)[0], "sixth")


def rescue_dropped_table(bed: Bed) -> None:
    """The delayed replica has kept its delay through all of that, and passes over the abandoned timelines."""
    primary, _ = wait_for_health(bed)
    assert "sixth" not in query(bed, LATE, NOTES, check=False)
    query(bed, primary, "create extension if not exists dblink", "create table precious as select 42")
    before = query(bed, primary, "select now()")
    query(bed, primary, "drop table precious")
    bed.refuse("detach", LATE, "--at", "2001-01-01", "--yes", "prod", code="target-passed")
    bed.tuchanka("detach", LATE, "--at", before, "--yes", "prod")
    assert query(bed, LATE, "table precious", "insert into precious values (1)") == "42"
    assert query(bed, LATE, NOTES) == query(bed, primary, NOTES)
    assert not query(
        bed, LATE, "select dblink_connect('host=10.77.0.101 user=app password=app dbname=postgres')", check=False
    )
    bed.refuse("restore", LATE, code="only-copy")
    bed.tuchanka("restore", LATE, "--force")
    assert query(bed, LATE, "select pg_is_in_recovery()", "show recovery_min_apply_delay") == "t\n1h"
    edit(bed, 'delay = "1h"', 'delay = "5s"')
    bed.tuchanka(*APPLY)
    wait_for_answer(bed, LATE, NOTES, query(bed, primary, NOTES))


def start_by_force(bed: Bed) -> None:
    """Only Pacemaker's pair runs alone, and then waits for its last primary."""
    primary, standby = wait_for_health(bed)
    bed.run(*BED, "off", standby)
    write_note(bed, primary, "acknowledged")
    bed.run(*BED, "off", primary)
    bed.run(*BED, "on", standby)
    assert f"the replica {FAR} may have later commits" in bed.tuchanka("restore", "prod", "--force", "--yes").stderr
    wait_for_report(bed, FAR, "started by force")
    assert "acknowledged" in query(bed, FAR, NOTES)
    bed.run(*BED, "on", primary)
    for machine in (FAR, LATE, primary):
        bed.tuchanka("restore", machine, "--force")


def wait_for_replica_after_blackout(bed: Bed) -> None:
    nodes = wait_for_health(bed)
    bed.run(*BED, "off", *nodes, FAR)
    bed.run(*BED, "on", *nodes)

    def read_journals() -> str:
        return "".join(bed.run(*BED, "console", node, "journalctl", "-b", check=False).stdout for node in nodes)

    wait_for(lambda: "may have been promoted" in read_journals(), "the wait for the replica", every=2)
    assert "f" not in [query(bed, node, "select pg_is_in_recovery()", check=False) for node in nodes]
    bed.run(*BED, "on", FAR)
    write_note(bed, wait_for_health(bed)[0], "seventh")


def remove_replicas(bed: Bed) -> None:
    nodes = wait_for_health(bed)
    bed.file.write_text(re.sub(r"(?m)^replicas\..*\n", "", bed.file.read_text()))
    bed.refuse("apply", "--yes", "prod", code="needs-prune")
    bed.tuchanka(*APPLY)
    for node in nodes:
        wait_for_answer(bed, node, f"select count(*) = 0 {SLOT}")
    assert bed.on(FAR, "pgrep -x postgres; ls /var/lib/postgresql/17/shop/PG_VERSION").count("\n") == 1
    assert "nothing differs" in bed.tuchanka("plan").stdout


def test_replicas_follow_heal_and_keep_what_only_they_have(bed: Bed) -> None:
    chapters = [deploy, add_replicas, be_ahead_of_new_primary, raise_limit_while_away, outlast_slot, promote_by_hand]
    chapters += [recover_to_earlier_time, rescue_dropped_table, start_by_force, wait_for_replica_after_blackout]
    chapters += [edit_by_hand, remove_replicas]
    # A replica runs no stack. Patroni matters only for the nodes' slots, their recovery, and their start at boot.
    under_patroni = [deploy, add_replicas, outlast_slot, recover_to_earlier_time]
    under_patroni += [wait_for_replica_after_blackout, remove_replicas]
    play_chapters(bed, under_patroni if bed.installed == "patroni" else chapters)
