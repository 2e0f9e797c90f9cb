"""A pair whose standby cannot replay confirmed WAL waits for its old primary, and loses no commit."""

from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, DATA, UP_S, wait_for
from tests.real.pairs import RECOMMENDED, start_pair
from tests.real.test_healing import wait_for_redundancy

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]


def test_the_advice_brings_back_every_commit(watched: Watched, tmp_path: Path) -> None:
    assert watched
    with start_pair(RECOMMENDED, tmp_path) as lab:
        primary, standby = lab.primary, lab.standby
        lab.sql(primary, "alter system set archive_timeout = 0")  # the archive would have an intact segment
        lab.sql(primary, "select pg_reload_conf(), pg_switch_wal()")
        lab.sql(standby, "select pg_wal_replay_pause()")
        lab.sql(primary, "create table kept as select generate_series(1, 30000)")
        name, offset = lab.sql(primary, "select * from pg_walfile_name_offset(pg_current_wal_lsn())").split("|")
        lab.sql(primary, "insert into kept select generate_series(1, 1000)")
        damage = (f"of={DATA}/pg_wal/{name}", f"seek={offset}", "bs=1", "count=200", "conv=notrunc")
        lab.execute(standby, "dd", "if=/dev/zero", *damage)
        lab.run("power-off", primary)
        wait_for(lambda: "--standalone" in lab.run("status", status=None).stdout, "the refusal", every=3)
        lab.run("power-on", primary)
        lab.run("restore", primary, "--standalone", "--yes", seconds=UP_S)
        assert lab.sql(primary, "select count(*) from kept") == "31000"
        lab.sql(primary, "alter system reset archive_timeout")
        lab.run("restore", CLUSTER, "--force", "--yes", seconds=UP_S)  # both copies have been sole
        assert wait_for_redundancy(lab) == primary
        assert [lab.sql(node, "select count(*) from kept") for node in (primary, standby)] == ["31000"] * 2
