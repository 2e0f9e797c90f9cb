"""The recommended pair outlives all its machines and both its sites, with a writer, batch jobs and a CDC consumer."""

import asyncio
import json
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict
from itertools import cycle

import pytest

from tests.copies import Contents, compare_contents, read_contents
from tests.real.bed.driver import BED, Bed
from tests.real.bed.story import (
    APPLY,
    ARCHIVE,
    add_far_servers,
    edit,
    open_story,
    play_chapters,
    query,
    render_pair,
    wait_for_answer,
    wait_for_health,
)
from tests.real.lab import wait_for
from tests.real.replacing import TIMELINE
from tests.real.test_life_story import read_consumed
from tests.real.test_replicas import CUT, RECONNECT
from tests.real.test_single_server import writing
from tests.topologies import NO_SLOTS
from tuchanka.measure.load.habits import HABITS, TABLES

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

VIP, FAR_VIP, FAR, STAGING = "10.77.0.101", "10.77.1.101", "pg3", "pg6"
ADDRESSES = {"pg1": "10.77.0.11", "pg2": "10.77.0.12", "qw": "10.77.0.13", FAR: "10.77.1.14", "pg4": "10.77.0.15"}
ADDRESSES |= {"pg5": "10.77.0.16", "qw2": "10.77.0.17", "pg7": "10.77.1.19", "qw3": "10.77.1.20"}
LOGIN = "user=clerk password=clerk dbname=postgres connect_timeout=3 tcp_user_timeout=5000 keepalives_idle=2"
JOBS = [HABITS[name] for name in ("bulk-update", "copy", "create-index", "migration", "batch")]
OF_THE_CLUSTER = "(role|membership) .*|database postgres|.*heartbeat.*"
"""What a staging copy loses or changes: the roles of the cluster, and their privileges to connect."""
ROWS, FAILOVERS = 10_000, 2
RECORD_AWAITED = (
    "alter table written add if not exists awaited text",
    "alter table written alter awaited set default current_setting('synchronous_standby_names')",
)


@pytest.fixture(params=["pacemaker", "patroni"])
def bed(request: pytest.FixtureRequest) -> Iterator[Bed]:
    with open_story("life", request.param) as made:
        yield made


def run_script(bed: Bed, host: str, script: str, name: str = "", *, check: bool = True) -> str:
    file = bed.file.with_name("script.sql")
    file.write_text("select nextval('rounds') as round \\gset\n" * bool(name) + script)
    done = f"--set=done=insert into done values ('{name}', currval('rounds'))"  # noqa: S608
    variables = ("--set=ON_ERROR_STOP=1", f"--set=rows={ROWS}", "--set=hold=2", done)
    return bed.run("psql", "-XAtq", f"host={host} {LOGIN}", *variables, "-f", file, check=check).stdout


def read_acknowledged(bed: Bed) -> set[int]:
    return {*json.loads(bed.file.with_name("acknowledged").read_text())}


def read_written(bed: Bed, server: str) -> set[int]:
    return {*map(int, query(bed, server, "select seq from written").split())}


def compare_copies(bed: Bed, *replicas: str) -> None:
    primary, standby = wait_for_health(bed)
    for server in (standby, *replicas):
        bed.compare_standby(primary, server)


def compare_first_day(bed: Bed, server: str, port: int = 5432, ignore: str = "") -> None:
    contents = Contents(**json.loads(bed.file.with_name("first-day.json").read_text()))
    asyncio.run(compare_contents(contents, bed.get_copy(server, port), ignore=ignore))


@contextmanager
def working(bed: Bed, *hosts: str) -> Iterator[None]:
    """Run the writer and the jobs, and record the acknowledged rows."""
    is_over = threading.Event()

    def run_jobs() -> None:
        for job in cycle(JOBS):
            run_script(bed, hosts[0], job.work, job.name, check=False)
            if is_over.wait(5):
                return

    jobs = threading.Thread(target=run_jobs)
    with writing(bed, *hosts, dbname="postgres", every_s="0.05") as written:
        jobs.start()
        try:
            yield
        finally:
            is_over.set()
            jobs.join()
    bed.file.with_name("acknowledged").write_text(json.dumps([*read_acknowledged(bed), *written.acknowledged]))


@contextmanager
def serving(bed: Bed) -> Iterator[str]:
    """Also run the consumer. Afterwards, it and the primary have every acknowledged row, and all copies are equal."""
    wait_for(lambda: run_script(bed, VIP, "select 1", check=False), "the VIP", every=2)
    options = ("--slot=feed", "--start", "--fsync-interval=1", "--status-interval=1", "--file=-")
    consume = f"pg_recvlogical -d 'host={VIP} {LOGIN}' {' '.join(options)} > >(grep --line-buffered written: >> $0)"
    with bed.start("bash", "-c", f"exec {consume} 2> /dev/null", bed.file.with_name("changes")) as consumer:
        try:
            with working(bed, VIP):
                yield wait_for_health(bed)[0]
            assert read_acknowledged(bed) <= read_written(bed, wait_for_health(bed)[0])
            wait_for(lambda: read_acknowledged(bed) <= read_consumed(bed), "all rows at the consumer", every=1)
            compare_copies(bed, FAR)
        finally:
            consumer.kill()


def add_replica(bed: Bed, name: str) -> None:
    table = f'replicas.{name} = {{ address = "{ADDRESSES[name]}", site = "dc3", promotable = true }}\n'
    edit(bed, "witness = true\n", f"witness = true\n{table}")


def rename(text: str, **names: str) -> str:
    for old, new in names.items():
        text = re.sub(rf"\b{old}\b", new, text).replace(f'"{ADDRESSES[old]}"', f'"{ADDRESSES[new]}"')
    return text


def deploy(bed: Bed) -> None:
    add_far_servers(bed, FAR)
    add_replica(bed, FAR)
    edit(bed, NO_SLOTS, 'client_networks = ["10.77.0.0/23"]\n')
    bed.tuchanka(*APPLY)
    query(bed, "pg1", "create role clerk superuser login password 'clerk'", "create sequence rounds")
    run_script(bed, VIP, TABLES + "".join(job.setup for job in JOBS))
    query(bed, "pg1", "select pg_create_logical_replication_slot('feed', 'test_decoding', failover => true)")
    wait_for(lambda: not bed.tuchanka("archive", "status", check=False).returncode, "the first backup", every=2)
    bed.file.with_name("acknowledged").write_text("[]")
    query(bed, "pg1", "create table diary as select 'first day' as note", "select pg_sleep(1)")
    for server in ("pg2", FAR):  # the pair is not healthy before the slot's consumer has run
        bed.compare_standby("pg1", server)
    contents = asyncio.run(read_contents(bed.get_copy("pg1")))
    bed.file.with_name("first-day.json").write_text(json.dumps(asdict(contents)))
    bed.file.with_name("first-day").write_text(query(bed, "pg1", "select now()", "truncate diary"))


def replace_live_node(bed: Bed) -> None:
    bed.run(*BED, "add", "pg4")
    with serving(bed) as before:
        timeline = int(query(bed, before, *RECORD_AWAITED, TIMELINE))
        bed.file.write_text(rename(bed.file.read_text(), pg1="pg4"))
        bed.tuchanka(*APPLY)
        primary, _ = wait_for_health(bed)
        assert int(query(bed, primary, TIMELINE)) == timeline + (before == "pg1")
        if bed.installed == "pacemaker":  # Patroni itself commits alone for a moment after each promotion
            assert query(bed, primary, "select bool_and(awaited <> '') from written") == "t"
        bed.run(*BED, "off", "pg1")


def replace_dead_node(bed: Bed) -> None:
    bed.run(*BED, "add", "pg5")
    with serving(bed):
        bed.run(*BED, "off", "pg2")
        wait_for_answer(bed, "pg4", "select not pg_is_in_recovery()")
        query(bed, "pg4", "truncate diary")
        bed.file.write_text(rename(bed.file.read_text(), pg2="pg5"))
        bed.tuchanka(*APPLY)


def replace_witness_and_archive(bed: Bed) -> None:
    bed.run(*BED, "add", "qw2")
    with serving(bed):
        bed.file.write_text(rename(bed.file.read_text(), qw="qw2"))
        bed.tuchanka(*APPLY)
        bed.run(*BED, "off", "qw")


def fail_over_repeatedly(bed: Bed) -> None:
    with serving(bed):
        for _ in range(FAILOVERS):
            primary, standby = wait_for_health(bed)
            bed.run(*BED, "off", primary)
            wait_for_answer(bed, standby, "select not pg_is_in_recovery()")
            bed.run(*BED, "on", primary)
            mark = query(bed, standby, "truncate diary", "insert into diary select now() returning *")
            wait_for_answer(bed, FAR, "table diary", mark)
            compare_copies(bed)


def add_staging_server(bed: Bed) -> None:
    """The servers get their addresses in the order of their addition."""
    bed.run(*BED, "add", STAGING)


def make_staging_copy(bed: Bed) -> None:
    with serving(bed):
        bed.tuchanka(
            "staging", "refresh", "shop", STAGING, "--at", bed.file.with_name("first-day").read_text(), "--yes"
        )
        compare_first_day(bed, STAGING, ignore=OF_THE_CLUSTER)
        query(bed, STAGING, "update diary set note = 'staging'")
        query(bed, STAGING, "select pg_switch_wal()")
        bed.run(*BED, "off", STAGING)


def lose_both_sites(bed: Bed) -> None:
    """The replica's link fails first, so that there is a loss to announce."""
    with serving(bed) as primary:
        bed.refuse("detach", FAR, "--disaster", "--yes", "prod", code="primary-running")
    bed.on(FAR, CUT % "{ 10.77.0.15, 10.77.0.16 }")
    bed.on(primary, CUT % "{ 10.77.1.14, 10.77.0.17 } tcp dport != { 2379, 2380, 5403 }")
    lost_from = query(bed, primary, "insert into diary values ('lost')", "select pg_current_wal_lsn()")
    bed.run(*BED, "off", "pg4", "pg5")
    bed.on(FAR, RECONNECT)
    (loss,) = json.loads(bed.tuchanka("--json", "detach", FAR, "--disaster", "--yes", "prod").stdout)["losses"]
    announced = re.findall(r"UTC, LSN (\S+) are lost", loss)[0]
    assert query(bed, FAR, f"select '{announced}'::pg_lsn < '{lost_from}', pg_is_in_recovery()") == "t|f"
    assert "lost" not in query(bed, FAR, "table diary")
    assert read_acknowledged(bed) <= read_written(bed, FAR)
    bed.file.with_name("old.toml").write_text(bed.file.read_text())


def render_takeover(bed: Bed, first: str, second: str, witness: str) -> str:
    text = rename(render_pair(bed) + ARCHIVE, pg1=first, pg2=second, qw=witness)
    text = text.replace("10.77.0.", ADDRESSES[first][:-2])
    return text.replace("port = 5432\n", f'port = 5432\ndata_from = "{first}"\n')


def make_far_pair(bed: Bed) -> None:
    bed.run(*BED, "add", "--routed", "pg7", "qw3")
    bed.file.write_text(render_takeover(bed, FAR, "pg7", "qw3"))
    wait_for_answer(bed, FAR, "select true")
    with working(bed, ADDRESSES[FAR]):
        bed.tuchanka(*APPLY)
    compare_copies(bed)


def regain_old_sites(bed: Bed) -> None:
    """The old pair waits, although its former replica may by now be a standby again."""
    old = Bed(bed.name, bed.file.with_name("old.toml"), bed.installed)
    bed.run(*BED, "on", "pg4", "pg5")

    def read_journals() -> str:
        return "".join(
            bed.run(*BED, "console", node, "journalctl", "-b", check=False).stdout for node in ("pg4", "pg5")
        )

    wait_for(
        lambda: re.search("may have been promoted|taken this|superseded", read_journals()),
        "the old pair's wait",
        every=2,
    )
    old.refuse("up", code="superseded")
    for node in ("pg4", "pg5"):
        start = "systemctl start pacemaker patroni@17-shop; systemctl is-active pacemaker patroni@17-shop; true"
        assert "active" not in bed.on(node, start).split()
    left = json.loads(old.tuchanka("--json", "leave", "--no-server", "--yes", "prod").stdout)
    bed.file.with_name("old-archive").write_text(left["archives"]["shop"])


def follow_far_pair(bed: Bed) -> None:
    wait_for_health(bed)
    add_replica(bed, "pg4")
    assert "that the primary lacks" in bed.tuchanka(*APPLY, check=False).stderr
    assert "save" in bed.tuchanka("restore", "pg4", "--force", "--dry-run").stdout
    bed.tuchanka("restore", "pg4", "--force")
    bed.tuchanka(*APPLY)
    compare_copies(bed, "pg4")


def return_without_loss(bed: Bed) -> None:
    wait_for_health(bed)
    with working(bed, FAR_VIP, ADDRESSES["pg4"]):
        bed.tuchanka("detach", "pg4", "--yes", "prod")
    assert read_acknowledged(bed) <= read_written(bed, "pg4")
    bed.refuse("up", code="superseded")
    bed.run(*BED, "off", FAR, "pg7", "qw3")


def make_home_pair(bed: Bed) -> None:
    bed.on("pg5", "cd /var/lib/postgresql/17; [ -e before-disaster ] || mv shop before-disaster")
    bed.file.write_text(render_takeover(bed, "pg4", "pg5", "qw2"))
    wait_for_answer(bed, "pg4", "select true")
    with working(bed, ADDRESSES["pg4"]):
        bed.tuchanka(*APPLY)
    compare_copies(bed)
    assert read_acknowledged(bed) <= read_written(bed, "pg5")
    assert {*query(bed, "pg5", "select distinct habit from done").split()} == {job.name for job in JOBS}
    assert "violated" not in run_script(bed, VIP, "\n".join(job.check for job in JOBS))


def recover_first_day(bed: Bed) -> None:
    wait_for_health(bed)
    at, path = (bed.file.with_name(name).read_text() for name in ("first-day", "old-archive"))
    bed.tuchanka("archive", "restore", "shop", "--at", at, "--archive-path", path, "--aside", "pg5:5440", "--yes")
    compare_first_day(bed, "pg5", 5440)


def test_a_pair_outlives_its_machines_and_its_sites(bed: Bed) -> None:
    chapters = [deploy, replace_live_node, replace_dead_node, replace_witness_and_archive, fail_over_repeatedly]
    chapters += [add_staging_server, make_staging_copy, lose_both_sites, make_far_pair, regain_old_sites]
    chapters += [follow_far_pair, return_without_loss, make_home_pair, recover_first_day]
    if bed.installed == "patroni":  # these copies come from the archive, and run outside the stack
        chapters = [chapter for chapter in chapters if chapter not in {make_staging_copy, recover_first_day}]
    play_chapters(bed, chapters)
