"""A former primary rejoins as a true copy under both stacks, and an incident tells of a copy that was rejected."""

import asyncio
import time
from collections.abc import Iterator

import pytest

from tests.copies import Copy, compare_standby
from tests.real.conftest import Watched
from tests.real.lab import DATA, INSTANCE, UP_S, RealLab, machine, wait_for
from tests.real.messages import ON_CALL, wait_until_settled
from tests.real.pairs import PATRONI, RECOMMENDED, start_pair
from tuchanka.node.postgres.discarded_wal import SAVED

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

SETTINGS = "settings = { max_prepared_transactions = 5 }\n"
WRITE_UNSENT = """
pkill -STOP -f '^postgres: .*(walsender|archiver)'
psql -XAtq -c 'set synchronous_commit = local' -c 'create table unsent as select 1' \
    -c "select * from pg_walfile_name_offset(pg_current_wal_insert_lsn())" -c "$0"
pkill -STOP -x postgres
"""
LARGE = "create table large as select repeat('x', 1000) from generate_series(1, 50000)"
"""It exceeds the ring of buffers for a bulk load, and the WAL segment that Patroni's crash recovery skips."""
CUT_WAL = f"""
cd /{DATA}/pg_wal
truncate --size="$1" "$0" && truncate --size=16M "$0"
for file in ????????????????????????; do [ ! "$file" \\> "$0" ] || rm -f "$file" "archive_status/$file".*; done
rm -f "archive_status/$0".*
"""


@pytest.fixture(scope="module", params=[RECOMMENDED, PATRONI], ids=["pacemaker", "patroni"])
def pair(
    request: pytest.FixtureRequest, watched: Watched, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[RealLab]:
    assert watched
    with start_pair(ON_CALL + request.param + SETTINGS, tmp_path_factory.mktemp("pair")) as lab:
        wait_until_settled(lab)
        yield lab


def lose_primary(lab: RealLab, statement: str, *, cuts_wal: bool) -> tuple[str, str]:
    """Return the old and the new primary; only the old primary has run the statement."""
    old, new = lab.primary, lab.standby
    lab.sql(old, "checkpoint")
    position = lab.execute(old, "runuser", "-u", "postgres", "--", "sh", "-ec", f"cd /; {WRITE_UNSENT}", statement)
    if cuts_wal:
        lab.execute(old, "sh", "-ec", CUT_WAL, *position.split("|"))
    lab.execute(old, "sync", "-f", f"/{DATA}")
    lab.run("power-off", old)
    wait_for(lambda: lab.sql(new, "select pg_is_in_recovery()") == "f", "the promotion", every=1)
    return old, new


def rejoin(lab: RealLab, old: str, new: str) -> str:
    """Return the node's journal since its boot."""
    lab.run("power-on", old)
    wait_for(lab.is_healthy, "the rejoin", seconds=UP_S, every=3)
    port = int(lab.sql(new, "show port"))
    asyncio.run(compare_standby(*(Copy(machine(lab, node), port) for node in (new, old))))
    return lab.execute(old, "journalctl", "--boot")


def test_a_rewound_standby_knows_the_transactions_that_were_prepared_without_it(pair: RealLab) -> None:
    old, new = lose_primary(pair, "insert into unsent values (2)", cuts_wal=False)
    for statement in ("create table paid ()", "comment on table paid is ''"):
        pair.sql(new, statement)
    pair.sql(new, "begin; insert into paid default values; prepare transaction 'pay'")
    pair.sql(new, "checkpoint")
    journal = rejoin(pair, old, new)
    assert ("pg_rewind" in journal, "copy-damaged" in journal, "basebackup" in journal) == (True, False, False)
    assert pair.execute(old, "sh", "-c", f"grep -rl unsent {SAVED}/{INSTANCE}")
    pair.run("switchover", INSTANCE)
    pair.sql(old, "commit prepared 'pay'")
    assert pair.sql(old, "select count(*) from paid") == "1"


def test_a_copy_whose_last_wal_is_lost_is_replaced_and_the_incident_says_so(pair: RealLab) -> None:
    wait_for(pair.is_healthy, "a healthy pair", every=2)
    wait_until_settled(pair)
    began = time.time()
    old, new = lose_primary(pair, LARGE, cuts_wal=True)
    journal = rejoin(pair, old, new)
    assert "WAL is lost" in journal, journal
    closing = wait_until_settled(pair, began)[-1]
    assert ("copy-damaged" in closing["causes"], "has to be replaced" in closing["text"]) == (True, True)
    wait_for(lambda: f"{INSTANCE}.old" not in pair.execute(old, "ls", f"/{DATA}/.."), "the deletion of the old data")


def test_patroni_does_not_follow_with_a_standby_that_was_run_as_a_primary(pair: RealLab) -> None:
    node = pair.standby
    if not (unit := pair.execute(node, "sh", "-c", "systemctl list-units --plain | grep -o '^patroni@[^ ]*' || :")):
        pytest.skip("the resource agent has its own test")
    pair.execute(node, "systemctl", "stop", unit)
    pair.execute(node, "sh", "-ec", f"rm /{DATA}/standby.signal; pg_ctlcluster 17 {INSTANCE} start")
    pair.execute(node, "sh", "-ec", f"pg_ctlcluster 17 {INSTANCE} stop; ! systemctl start {unit}")
    assert "has run as a primary beside" in pair.execute(node, "journalctl", "--boot", f"--unit={unit}")
    pair.execute(node, "mv", f"/{DATA}", f"/{DATA}.by-hand")
    pair.run("restore", node)
    wait_for(pair.is_healthy, "the new copy", every=2)
