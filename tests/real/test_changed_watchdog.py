"""Patroni's watchdog is turned on and off while the cluster serves."""

from pathlib import Path

import pytest

from tests.real.bed.story import wait_for_health
from tests.real.test_deploy_pair import new_pair_bed
from tests.real.test_host_moves import AS_PATRONI, apply, edit, keeping_commits, sql

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

HOLDERS = "for pid in $(pgrep -x patroni); do find /proc/$pid/fd -lname '/dev/watchdog*'; done"
TIMELINE = "select left(pg_walfile_name(pg_current_wal_lsn()), 8)"


def test_each_change_of_the_mode_costs_one_switchover(tmp_path: Path) -> None:
    with new_pair_bed("changed-watchdog", tmp_path, stack="patroni") as bed:
        edit(bed, AS_PATRONI)
        edit(bed, {"^patroni.watchdog = .*": 'patroni.watchdog = "off"'})
        apply(bed)
        bed.tuchanka("psql", "shop", "--", "-c", "create role clerk superuser login password 'clerk'")
        with keeping_commits(bed):
            for mode in ("required", "off"):
                timeline = int(sql(bed, TIMELINE), 16)
                edit(bed, {"^patroni.watchdog = .*": f'patroni.watchdog = "{mode}"'})
                apply(bed)
                assert bool(bed.on(wait_for_health(bed)[0], HOLDERS)) == (mode == "required")
                assert int(sql(bed, TIMELINE), 16) == timeline + 1
