"""``apply`` changes tuchanka2 while its heartbeat runs, also where it is killed and where the primary is lost."""

import asyncio
import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.real.conftest import Watched
from tests.real.lab import AS_POSTGRES, CLUSTER, INSTANCE, NODES, RealLab, machine, new_lab, wait_for
from tuchanka.topology.load import default_text

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

FILE = f"/etc/postgresql/17/{INSTANCE}/postgresql.conf"
IN_MAINTENANCE = "//node_state//nvpair[@name='maintenance']"
TOKEN = ("corosync-cmapctl", "-g", "runtime.config.totem.token")
WATCH = ("systemctl", "is-active", "postgres-watch")
FEWER_CONNECTIONS = "settings = { max_connections = 80 }"


@pytest.fixture(scope="module")
def own(watched: Watched) -> Iterator[RealLab]:
    assert watched
    with new_lab() as lab:
        lab.up()
        yield lab


def applying(
    folder: Path, keys: str = "", *, profile: str = "fast", helpers: str = "stock = false"
) -> tuple[str, ...]:
    """The command that gives the instance these keys."""
    file = folder / "my.toml"
    text = default_text().replace('profile = "fast"', f'profile = "{profile}"').replace("stock = false", helpers)
    file.write_text(text.replace('home = "tuchanka2a"', f'home = "tuchanka2a"\n{keys}'))
    return "--topology", str(file), "--json", "apply", "--yes", CLUSTER


def apply(lab: RealLab, *words: str) -> dict[str, Any]:
    """Return what the heartbeat saw; the status 0 says that nothing differs, and that no commit is lost."""
    gap: dict[str, Any] = json.loads(lab.run(*words).stdout)["instances"][INSTANCE]
    assert gap["acknowledged"] > 0 == gap["lost"]
    return gap


def on_both(lab: RealLab, statement: str) -> list[str]:
    return [lab.sql(node, statement) for node in NODES]


def restarts(lab: RealLab, node: str) -> bool:
    return 'value="true"' in lab.execute(node, "cibadmin", "--query", "--xpath", IN_MAINTENANCE, status=None)


def reset_after_s(lab: RealLab, node: str) -> float:
    """Stall a node, and return after which silence its watchdog has reset it."""
    before = len(lab.supervisor_said(node))
    asyncio.run(machine(lab, node).stall())
    wait_for(lambda: "booted" in lab.supervisor_said(node)[before:], "the reset")
    events = map(json.loads, lab.supervisor_log(node).splitlines()[before:])
    return next(float(event["silence_s"]) for event in events if event["what"] == "watchdog expired")


def test_helpers_go_and_come_while_the_servers_run_on(own: RealLab, tmp_path: Path) -> None:
    started = on_both(own, "select pg_postmaster_start_time()")
    for keys, watch in (("stock = true", "inactive"), ("", "active")):
        apply(own, *applying(tmp_path, helpers=keys))
        assert [own.execute(node, *WATCH, status=None) for node in NODES] == 2 * [watch]
        assert ("vips-elsewhere" in own.execute(NODES[0], "nft", "list", "tables")) == (not keys)
    assert on_both(own, "select pg_postmaster_start_time()") == started


def test_one_that_is_killed_again_and_again_is_ended_or_taken_back(own: RealLab, tmp_path: Path) -> None:
    words, steps = applying(tmp_path, profile="steady"), ("share", "write", "configure", "standby", "switchover")
    for after in steps:
        running = own.start(*words)
        running.wait_for(partial(running.says, "✓", after), f"the end of '{after}'")
        running.kill()
        wait_for(lambda: any(takes_writes(own, node) for node in NODES), "a primary", every=0.5)
    own.refuse(*applying(tmp_path, profile="cautious"), code="change-unfinished")
    apply(own, "--json", "apply", "--yes", CLUSTER)
    assert [own.execute(node, *TOKEN).split()[-1] for node in NODES] == 2 * ["400"]


def takes_writes(lab: RealLab, node: str) -> bool:
    return lab.execute(node, *AS_POSTGRES, "psql", "-XAtc", "select pg_is_in_recovery()", status=None) == "f"


def test_a_reload_replaces_what_was_set_by_hand_only_when_told(own: RealLab, tmp_path: Path) -> None:
    words = applying(tmp_path, 'settings = { work_mem = "16MB" }\nhba = ["host all clerk all reject"]')
    started = on_both(own, "select pg_postmaster_start_time()")
    own.sql(NODES[0], "alter system set work_mem = '9MB'")
    own.execute(NODES[1], "sh", "-c", f"echo 'jit = off' >> {FILE}")
    assert "--take-over" in own.refuse(*words, code="changed-by-hand")
    assert f"--yes {CLUSTER}" in own.refuse(*words[:-2], "--take-over", code="not-confirmed", status=2)
    assert on_both(own, "show work_mem") == 2 * ["4MB"]
    apply(own, *words, "--take-over")
    assert on_both(own, "show work_mem") == 2 * ["16MB"]
    assert on_both(own, "select auth_method from pg_hba_file_rules where user_name = '{clerk}'") == 2 * ["reject"]
    assert on_both(own, "select pg_postmaster_start_time()") == started


def test_one_that_is_killed_in_a_restart_is_ended_by_the_next(own: RealLab, tmp_path: Path) -> None:
    words, standby = applying(tmp_path, "settings = { max_connections = 150 }"), own.standby
    running = own.start(*words)
    running.wait_for(lambda: running.says("compare"), "its plan")
    assert "'tuchanka apply'" in own.refuse(*words, code="busy")
    running.wait_for(lambda: running.says("configure") and restarts(own, standby), "the standby's restart")
    running.kill()
    apply(own, *words)
    assert on_both(own, "show max_connections") == 2 * ["150"]
    log = json.loads(own.run("plan", "--log", "--json").stdout)
    assert [change["outcome"] for change in log[-2:]] == ["not finished", "done"]


def test_a_primary_that_is_lost_in_its_restart_is_replaced(own: RealLab, tmp_path: Path) -> None:
    words, primary = applying(tmp_path, FEWER_CONNECTIONS), own.primary
    (standby,) = {*NODES} - {primary}
    running = own.start(*words)
    running.wait_for(lambda: running.says("configure") and restarts(own, primary), "the primary's restart")
    asyncio.run(machine(own, primary).power_off())
    assert running.end() == 3
    wait_for(lambda: own.sql(standby, "select pg_is_in_recovery()") == "f", "the failover", every=0.5)
    own.run("restore", primary)
    apply(own, *words)
    assert on_both(own, "show max_connections") == 2 * ["80"]


def test_another_profile_is_in_force(own: RealLab, tmp_path: Path) -> None:
    """This test is the last, because it leaves a node stopped. test_apply_examples.py shortens the timeouts."""
    apply(own, *applying(tmp_path, FEWER_CONNECTIONS, profile="steady"))
    assert [own.execute(node, *TOKEN).split()[-1] for node in NODES] == 2 * ["3000"]
    assert all("wal_sender_timeout=10000 " in login for login in on_both(own, "show primary_conninfo"))
    lost = own.primary
    assert reset_after_s(own, lost) >= 5
    wait_for(lambda: own.sql(*{*NODES} - {lost}, "select pg_is_in_recovery()") == "f", "the failover", every=0.5)
