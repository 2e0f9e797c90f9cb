"""Copies of an archived server, without a cluster: what they may not touch, and restores after restores.

The store is a folder. There is no systemd in the container: what would be a unit is a server like any other.
"""

import asyncio
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime

import pytest

from tests.real import servers
from tests.real.conftest import Watched
from tests.users_psql import psql
from tuchanka.base.files import File
from tuchanka.base.quoting import literal
from tuchanka.cluster.archive.backup import make_backup, push_all
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Note
from tuchanka.node.archive import restore
from tuchanka.node.archive.aside import Aside, discard_aside, make_aside
from tuchanka.node.archive.resolve import resolve_target
from tuchanka.node.archive.target import LATEST, Target
from tuchanka.node.postgres import pg_ctl

pytestmark = pytest.mark.lab

PORT, SHOP = 5417, "shop"
ASIDE = Aside("v17", 17, servers.NODE, 5499)
SUBNET = "192.168.99.0/24"
PGBACKREST = f"""\
[global]
repo1-path=/var/lib/pgbackrest
repo1-cipher-type=aes-256-cbc
repo1-cipher-pass=x
start-fast=y
log-level-file=off
[v17]
pg1-path=/var/lib/postgresql/17/v17
pg1-port={PORT}
pg1-socket-path=/run/postgresql
"""
UNIT = """\
#!/bin/sh
while [ "$1" != -- ]; do shift; done
shift
exec setpriv --reuid=postgres --regid=postgres --init-groups "$@"
"""
PREPARE = """\
install -d -o postgres -g postgres /var/lib/pgbackrest /var/lib/postgresql /var/lib/postgresql/quick /tmp/pgbackrest
rm -f /etc/pgbackrest/conf.d/*
"""
ARCHIVED = (
    "-c archive_mode=on -c archive_command='pgbackrest --stanza=v17 archive-push %p' "
    "-c restore_command='pgbackrest --stanza=v17 archive-get %f %p' "
    "-c shared_preload_libraries=pg_cron -c cron.use_background_workers=on"
)
ORDERS = """
create tablespace quick location '/var/lib/postgresql/quick';
create table orders (item int, state text) tablespace quick;
insert into orders select g, 'old' from generate_series(1, 1000) g;
"""
SUBSCRIPTION = """
create publication news;
select from pg_create_logical_replication_slot('live', 'pgoutput');
create subscription news connection 'host=/run/postgresql port=5417 dbname=shop user=postgres' publication news
    with (connect = false, slot_name = 'live');
"""
STEP = "insert into steps values ({})"
WORKERS = "select count(*) from pg_stat_activity where backend_type ~ 'logical replication|pg_cron'"


class Archived:
    """The server, and what is done with its archive."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.node = lab, lab.machine(servers.NODE)
        (self.instance,) = servers.instances(lab)

    def sql(self, statements: str, *, port: int = PORT, database: str = SHOP) -> str:
        return asyncio.run(psql(self.node, port, statements, database=database)).stdout.strip()

    def now(self) -> Target:
        """A moment between commits, a whole second after the last backup's end at least."""
        time.sleep(1.1)
        return Target("time", at=datetime.fromtimestamp(float(self.sql("select extract(epoch from now())")), UTC))

    def backup(self) -> None:
        asyncio.run(make_backup(self.node, servers.NODE, "v17", "full", 17, PORT))

    def aside(self, target: Target, look: Callable[[], str]) -> str:
        """Restore a copy, and return what is seen in it."""

        async def made() -> None:
            await push_all(self.node, servers.NODE, "v17", PORT)
            point = await resolve_target(self.node, self.instance.paths, target)
            await make_aside(self.node, ASIDE, point, SUBNET, _silent)

        asyncio.run(made())
        try:
            return look()
        finally:
            asyncio.run(discard_aside(self.node, ASIDE))

    def back(self, target: Target) -> None:
        """Set the server back, and promote it as a cluster would."""

        async def done() -> None:
            await push_all(self.node, servers.NODE, "v17", PORT)
            point = await resolve_target(self.node, self.instance.paths, target)
            await pg_ctl.stop(self.node, self.instance.paths)
            recovered = await restore.refill(self.node, self.instance.paths, PORT, point, _silent)
            await restore.publish_recovery(self.node, self.instance.paths, recovered, _silent)
            await servers.start(self.lab, self.instance, settings=ARCHIVED)

        asyncio.run(done())
        self.sql("select pg_promote()")
        self.sql("select pg_current_xact_id()")


_silent: Note = lambda _: None  # noqa: E731 - a function of one word


@pytest.fixture(scope="module")
def archived(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Archived]:
    assert watched
    with servers.servers(tmp_path_factory.mktemp("copies"), [17]) as lab:
        made = Archived(lab)

        async def begin() -> None:
            node = made.node
            await node.run(["sh", "-ec", PREPARE])
            await node.put({"/etc/pgbackrest/pgbackrest.conf": File(PGBACKREST)})
            await node.put({"/usr/bin/systemd-run": File(UNIT, mode=0o755)})
            await servers.stop(lab, made.instance)
            await servers.start(lab, made.instance, settings=ARCHIVED)
            await node.run(["pgbackrest", "--stanza=v17", "stanza-create"], user="postgres")

        asyncio.run(begin())
        made.sql("create database shop", database="postgres")
        made.sql("create table steps (what text)")
        made.backup()
        made.sql(ORDERS)
        yield made


def test_a_copy_keeps_to_itself(archived: Archived) -> None:
    archived.sql(SUBSCRIPTION)
    before = archived.now()
    archived.sql("update orders set state = 'new'; vacuum orders; checkpoint")

    def look() -> str:
        copy = {"port": ASIDE.port}
        assert archived.sql(WORKERS, **copy) == "0"
        assert archived.sql("select subenabled, subslotname is null from pg_subscription", **copy) == "f|t"
        archived.sql("update orders set state = 'copy'; vacuum orders; checkpoint", **copy)
        return archived.sql("select pg_tablespace_location(oid) from pg_tablespace where spcname = 'quick'", **copy)

    assert archived.aside(before, look).startswith("/var/lib/postgresql/17/v17.aside.tablespaces/")
    assert archived.sql(WORKERS) != "0"

    async def again() -> None:
        await servers.stop(archived.lab, archived.instance)
        await servers.start(archived.lab, archived.instance, settings=ARCHIVED)

    asyncio.run(again())
    assert archived.sql("select distinct state from orders") == "new"
    archived.sql("alter subscription news disable; alter subscription news set (slot_name = none)")
    archived.sql("drop subscription news; drop publication news")


@pytest.mark.long
def test_an_instance_goes_back_again_and_again(archived: Archived) -> None:
    steps = "select string_agg(what, ' ') from steps"

    def step(what: str) -> Target:
        archived.sql(STEP.format(literal(what)))
        return archived.now()

    # The first backup knows nothing of the tablespace.
    size = "select pg_relation_size('orders')"
    one, before = step("one"), archived.sql(size)
    step("a commit")
    archived.sql("insert into orders select g, 'late' from generate_series(1, 50000) g; checkpoint")
    two = step("two")
    archived.backup()
    step("three")
    archived.back(one)
    assert (archived.sql(steps), archived.sql(size)) == ("one", before)
    step("four")
    look: Callable[[], str] = lambda: archived.sql(steps, port=ASIDE.port)  # noqa: E731
    # From the backup before the one that was given up; what was given up can still be looked at.
    assert archived.aside(LATEST, look) == "one four"
    assert archived.aside(two, look) == "one a commit two"
    archived.backup()
    five = step("five")
    step("six")
    archived.back(five)
    assert (archived.sql(steps), archived.sql(size)) == ("one four five", before)


def test_an_interrupted_restore_goes_on_without_fetching_the_backup_again(archived: Archived) -> None:
    node, paths = archived.node, archived.instance.paths
    archived.sql("create table resumed as select 1 as n")
    target = archived.now()
    archived.sql("insert into resumed values (2)")
    notes: list[str] = []

    async def interrupt_and_repeat() -> None:
        await push_all(node, servers.NODE, "v17", PORT)
        point = await resolve_target(node, paths, target)
        await pg_ctl.stop(node, paths)

        def cancel_at_replay(text: str) -> None:
            if text == "replaying the WAL":
                first.cancel()

        first = asyncio.create_task(restore.refill(node, paths, PORT, point, cancel_at_replay))
        await asyncio.wait([first])
        assert first.cancelled()
        await restore.refill(node, paths, PORT, point, notes.append)
        await servers.start(archived.lab, archived.instance, settings=ARCHIVED)

    asyncio.run(interrupt_and_repeat())
    archived.sql("select pg_promote()")
    assert not [note for note in notes if note.startswith("copying the backup")]
    assert archived.sql("select n from resumed") == "1"
    assert "tuchanka" not in asyncio.run(node.run(["ls", paths.data])).stdout
