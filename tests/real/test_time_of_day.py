"""A backup and both checks of the archive begin at the time of day that ``apply`` has set."""

import json
from datetime import datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from tests.real.conftest import Watched
from tests.real.lab import AS_POSTGRES, CLUSTER, INSTANCE, NODES, wait_for
from tests.real.pairs import RECOMMENDED, run_with, start_pair
from tuchanka.node.archive.paths import CHECKER

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

ZONE = "Asia/Kolkata"
TEXT = f'timezone = "{ZONE}"\narchive.full = "1d"\narchive.differential = "6h"\n{RECOMMENDED}'


def test_the_work_begins_at_its_time(watched: Watched, tmp_path: Path) -> None:
    def list_starts() -> list[int]:
        info = pair.execute(NODES[0], *AS_POSTGRES, "pgbackrest", f"--stanza={INSTANCE}", "--output=json", "info")
        return [backup["timestamp"]["start"] for backup in json.loads(info)[0]["backup"]]

    assert watched
    with start_pair(TEXT, tmp_path) as pair:
        wait_for(list_starts, "the first backup", every=1)
        moment = (datetime.now(ZoneInfo(ZONE)) + timedelta(seconds=80)).replace(second=0, microsecond=0)
        keys = "".join(f'archive.{work}_at = "{moment:%H:%M}"\n' for work in ("backup", "verify", "test_restore"))
        wanted = f'{keys}archive.verify = "1d"\narchive.test_restore = "7d"\n{TEXT}'
        run_with(pair, wanted, "apply", "--yes", CLUSTER)
        early = [pair.execute(node, CHECKER, INSTANCE) for node in NODES]
        assert not any(early) or datetime.now(ZoneInfo(ZONE)) >= moment
        (second,) = wait_for(lambda: list_starts()[1:], "the second backup", every=3)
        assert second >= moment.timestamp()
        for node, check in zip(NODES, ("verify", "restore"), strict=True):
            script = f"{CHECKER} {INSTANCE} > /dev/null 2>&1; cat /run/postgresql/{INSTANCE}.archive-{check}"
            passed = wait_for(
                lambda node=node, script=script: json.loads(pair.execute(node, "sh", "-c", script))["passed"],
                check,
                every=3,
            )
            assert passed >= moment.timestamp()
