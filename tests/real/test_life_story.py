"""An old server with two hand-made replicas lives through the ``CHAPTERS``, while a client writes.

After each chapter, everything that worked before the takeover has to work. A chapter returns the primary's node.
"""

import os
import shutil
import sys
import time
from collections.abc import Callable, Iterator

import pytest

from tests.conftest import ROOT
from tests.manage.apply.single_topology import complete_topology
from tests.patience import until
from tests.real.test_adopt import BED, Bed, roles
from tests.real.test_deploy import APPLY
from tests.real.test_single_server import ask, find_lost, writing

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

ADDRESSES = {"pg1": "10.77.0.11", "pg2": "10.77.0.12"}
REPORTS = "5433"
"""The port of the replica on pg2 that stays outside the topology."""
FOLLOW_ALL = "host=10.77.0.11,10.77.0.12 user=replicator target_session_attrs=prefer-standby"
DATA_IDENTITY = "stat -c '%i %w' /var/lib/postgresql/17/main/PG_VERSION"
LEFTOVERS = """\
systemctl list-units --plain --no-legend 'tuchanka-rejoin*' 'pair-keeper*'
find /etc/systemd/system /var/lib/tuchanka -name '*rejoin*' -o -name 'shop.data' -o -name 'shop.sole'
find /var/lib/postgresql -maxdepth 1 -name '.tuchanka*'
"""


@pytest.fixture(params=["pacemaker", "patroni"])
def bed(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bed]:
    if os.geteuid() != 0 or not shutil.which("socat"):
        pytest.skip("the servers need root and socat")
    made = Bed(f"story-{request.param}", tmp_path_factory.mktemp("bed") / "my.toml", installed=request.param)
    script = (ROOT / "tests/real/bed/old-server.sh").read_text()
    try:
        made.run(*BED, "up", "pg1", "pg2", "qw")
        for node, part in (("pg1", "primary"), ("pg2", "replicas")):
            made.run(*BED, "console", node, "bash", "-c", script, "old-server", part)
        printed = made.tuchanka("adopt", "--ssh-config", str(made.config), "pg1").stdout
        made.file.write_text(complete_topology(printed, request.param))
        yield made
    finally:
        if not os.environ.get("KEEP_BEDS"):
            made.run(*BED, "down")


def wait_for(question: Callable[[], bool], what: str) -> None:
    """Ask at most once a second: each question starts several programs, which would starve the servers."""

    def ask_slowly() -> bool:
        time.sleep(1)
        return question()

    until(ask_slowly, what)


def check_application(bed: Bed, primary: str) -> None:
    """Log in as an ordinary user, by a map, and with an MD5 password; see a run of pg_cron on the outside replica."""
    query = "-XAtw -d shop -c 'select current_user'"
    assert bed.on(primary, f"runuser -u admin -- psql {query}; psql -U postgres {query}") == "admin\npostgres\n"
    assert bed.on("pg2", f"PGPASSWORD=old psql -h {ADDRESSES[primary]} -U old {query}") == "old\n"
    wait_for_tick(bed, primary, REPORTS)


def wait_for_tick(bed: Bed, primary: str, port: str) -> None:
    query = "select count(*) from ticks"
    ticks = int(ask(bed, primary, query))
    wait_for(lambda: int(ask(bed, "pg2", query, port=port)) > ticks, f"a new row of pg_cron on port {port} of pg2")


def take_over(bed: Bed) -> str:
    plan, data = bed.json("plan"), bed.on("pg2", DATA_IDENTITY)
    warnings = "\n".join(warning["what"] for warning in plan["warnings"])
    assert plan["obstacles"] == []
    assert "pg_dump@17-main.timer will fail" in warnings
    assert "17/reports at 10.77.0.12 is not in the topology" in warnings
    assert "17/main at" not in warnings
    assert "will hide" not in warnings
    sys.stdout.write(bed.tuchanka(*APPLY).stdout)
    assert roles(bed) == {"pg1": "primary", "pg2": "standby"}
    assert bed.on("pg2", DATA_IDENTITY) == data
    assert bed.json("plan")["differences"] == []
    assert ask(bed, "pg1", "select application_name from pg_stat_replication where sync_state <> 'async'") == "pg2"
    assert ask(bed, "pg1", "select count(*) from pg_replication_slots where slot_name = 'spare'") == "0"
    return "pg1"


def look_after_outside_replica(bed: Bed) -> str:
    for statement in (f"alter system set primary_conninfo = '{FOLLOW_ALL}'", "select pg_reload_conf()"):
        ask(bed, "pg2", statement, port=REPORTS)
    wait_for(lambda: ask(bed, "pg2", "select state from pg_stat_replication") == "streaming", "the cascade")
    text = bed.file.read_text()
    bed.file.write_text(f"{text}settings.max_connections = 200\n")
    assert "would stop the replay of the replica 17/reports" in bed.refuse(*APPLY, code="obstacle")
    bed.file.write_text(text)
    return "pg1"


def lose_power(bed: Bed) -> str:
    bed.run(*BED, "off", "pg1")
    wait_for(lambda: ask(bed, "pg2", "select pg_is_in_recovery()") == "f", "the failover")
    return "pg2"


def heal(bed: Bed) -> str:
    bed.run(*BED, "on", "pg1")
    awaited = "select application_name from pg_stat_replication where sync_state <> 'async'"
    wait_for(lambda: ask(bed, "pg2", awaited) == "pg1", "the rejoin")
    wait_for(lambda: not bed.tuchanka("status", check=False).returncode, "a healthy cluster")
    return "pg2"


def replace_original_node(bed: Bed) -> str:
    """Its owner restores the single server's own configuration, which ``hand-back`` needs."""
    backup = bed.on("pg1", "tar -cz etc/postgresql/17/main | base64 --wrap=0")
    bed.run(*BED, "wipe", "pg1")
    bed.tuchanka(*APPLY)
    bed.on("pg1", f"echo {backup} | base64 --decode | tar -xz")
    return "pg2"


def switch_back(bed: Bed) -> str:
    bed.tuchanka("switchover", "shop", "--to", "pg1")
    return "pg1"


def hand_back(bed: Bed) -> str:
    bed.tuchanka("hand-back", "--yes", "prod")
    for node in ADDRESSES:
        assert bed.on(node, f"{LEFTOVERS}systemctl is-active postgresql@17-main") == "active\n"
    wait_for_tick(bed, "pg1", "5432")
    assert ask(bed, "pg1", "select slot_name, active from pg_replication_slots") == "spare|t"
    left = ask(bed, "pg1", "select rolname from pg_roles where rolname ~ 'replicator|rewinder|heartbeat' order by 1")
    assert left.split() == ["replicator", "rewinder"]
    return "pg1"


CHAPTERS: tuple[Callable[[Bed], str], ...] = (
    take_over,
    look_after_outside_replica,
    lose_power,
    heal,
    replace_original_node,
    switch_back,
    hand_back,
)


def test_what_worked_on_the_old_server_works_after_each_chapter(bed: Bed) -> None:
    primary = "pg1"
    check_application(bed, primary)
    with writing(bed, *ADDRESSES.values()) as written:
        for chapter in CHAPTERS:
            sys.stdout.write(f"{chapter.__name__}\n")
            primary = chapter(bed)
            check_application(bed, primary)
    assert find_lost(bed, primary, written) == set()
