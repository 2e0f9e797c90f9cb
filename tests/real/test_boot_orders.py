"""After a blackout, a stock client commits through the VIP in any boot order, while the peer's rebuild hangs."""

import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.real.conftest import Watched
from tests.real.lab import ADDRESSES, DATA, INSTANCE, MACHINES, NODES, UP_S, VIPS, RealLab, wait_for
from tests.real.pairs import RECOMMENDED, lose_standby, start_pair
from tests.real.test_healing import (
    lose_primary_with_unconfirmed_commit,
    read_journal,
    wait_for_redundancy,
    wait_for_report,
    wait_for_state,
)
from tests.real.test_pair_promise import MARKS
from tests.stacks.pacemaker.states.boot_orders import History, may_serve
from tuchanka.node.common import files

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

HISTORIES = (
    History("synchronous", ("a", "witness", "b", "network"), (20, 20, 1)),
    History("synchronous", ("network", "a", "b", "witness"), (20, 1, 20)),
    History("a alone", ("a", "network", "witness", "b"), (20, 1, 20)),
    History("b alone", ("witness", "network", "a", "b"), (20, 1, 20)),
    History("a rebuilding", ("b", "network", "a", "witness"), (20, 1, 1)),
    History("a rebuilding", ("b", "witness", "network", "a"), (1, 1, 20)),
)
"""Each start occurs, and each part returns first and last. The simulation plays all orders."""
HOLD = "/var/lib/hold"
"""While this file exists, no rewind and no base backup ends on its node."""
HOLD_COPIES = f"""
for program in /usr/lib/postgresql/*/bin/pg_rewind /usr/lib/postgresql/*/bin/pg_basebackup; do
    mv "$program" "$program.real"
    printf '#!/bin/sh\\nwhile [ -e {HOLD} -a "$1" != --version ]; do sleep 0.2; done\\nexec %s "$@"\\n' \\
        "$program.real" > "$program"
    chmod 755 "$program"
done
sync -f /usr/lib/postgresql
"""
CLIENT = f"host={VIPS[INSTANCE]} user=client password=client dbname=postgres connect_timeout=2"


@pytest.fixture(scope="module")
def started(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    with start_pair(RECOMMENDED, tmp_path_factory.mktemp("pair")) as lab:
        for node in NODES:
            lab.execute(node, "sh", "-ec", HOLD_COPIES)
        table = "create table commits (n serial); grant all on commits, commits_n_seq to client"
        lab.sql(lab.primary, f"create role client login password 'client'; {table}")
        yield lab


@pytest.fixture
def pair(started: RealLab) -> Iterator[RealLab]:
    wait_for_redundancy(started)
    for node in NODES:  # as if the last repair were long ago
        started.execute(node, "sh", "-c", f"{files.CLEAR}; sync -f {files.KEPT}")
    yield started
    connect(started)
    started.run("power-on")
    hold_copies(started, NODES, is_held=False)


def hold_copies(lab: RealLab, nodes: tuple[str, ...], *, is_held: bool) -> None:
    for node in nodes:
        lab.execute(node, "sh", "-c", f"{'touch' if is_held else 'rm -f'} {HOLD}; sync -f /var/lib")


def cut(lab: RealLab, *machines: str, spared: str = "") -> None:
    """Drop the packets between these machines and all others, on the lab's switch."""
    others = ", ".join(address for name, address in ADDRESSES.items() if name != spared)
    ours = ", ".join(ADDRESSES[name] for name in machines)
    rules = f"ip saddr {{ {ours} }} ip daddr {{ {others} }} drop; ip daddr {{ {ours} }} ip saddr {{ {others} }} drop;"
    done = lab.inside("nft", f"table bridge cut {{ chain cut {{ type filter hook forward priority 0; {rules} }}; }}")
    assert done.returncode == 0, done.stderr


def connect(lab: RealLab) -> None:
    assert lab.inside("nft", "table bridge cut; delete table bridge cut").returncode == 0


def commit(lab: RealLab) -> str:
    """Return the number of a new row, or nothing."""
    return lab.inside("psql", "-XAtqw", CLIENT, "-c", "insert into commits default values returning n").stdout.strip()


@contextmanager
def show_journals(lab: RealLab) -> Iterator[None]:
    try:
        yield
    except AssertionError as error:
        for node in filter(lab.leaders, NODES):
            error.add_note(read_journal(lab, node) + lab.execute(node, "crm_mon", "-1", status=None))
        raise


def prepare(lab: RealLab, start: str, names: dict[str, str]) -> str:
    """Bring the pair to a start of the simulation, and return the part that is running alone, if any."""
    if start == "synchronous":
        return ""
    sole, lost = ("a", "b") if start == "a alone" else ("b", "a")
    hold_copies(lab, (names[lost],), is_held=True)
    if lost == "b":
        lab.run("power-off", names[lost])
    else:
        lose_primary_with_unconfirmed_commit(lab, names[lost])
    if start == "a rebuilding":
        lab.run("power-on", names[lost])
        wait_for(
            lambda: lab.execute(names[lost], "pgrep", "-f", "^/bin/sh .*/pg_rewind --target", status=None),
            "the rewind",
            every=0.5,
        )
    return sole


@pytest.mark.parametrize("history", HISTORIES, ids=lambda history: str(history).replace(":", "").replace(" ", "-"))
def test_the_pair_serves_after_a_blackout(pair: RealLab, history: History) -> None:
    names = {"a": pair.primary, "b": pair.standby, "witness": "witness"}
    sole = prepare(pair, history.start, names)
    rows = [wait_for(lambda: commit(pair), "a commit", every=0.2)]
    pair.run("power-off")
    cut(pair, *MACHINES)
    returned: set[str] = set()
    with show_journals(pair):
        for part, seconds in zip(history.order, (*history.pauses_s, 0), strict=True):
            connect(pair) if part == "network" else pair.run("power-on", names[part])
            returned.add(part)
            began = time.monotonic()
            if may_serve(sole, returned) and not rows[1:]:
                rows.append(wait_for(lambda: commit(pair), f"a commit after the return of {part}", every=0.2))
                sys.stdout.write(f"a commit {time.monotonic() - began:.1f} s after the return of {part}\n")
            time.sleep(max(began + seconds - time.monotonic(), 0))
            assert bool(commit(pair)) == bool(rows[1:])
    hold_copies(pair, NODES, is_held=False)
    assert wait_for_redundancy(pair) == names[sole or "a"]
    for node in NODES:
        assert set(pair.sql(node, "table commits").split()) >= {*rows}


def test_a_start_by_hand_on_a_cut_off_node_fences_nobody(pair: RealLab) -> None:
    primary, node = pair.primary, pair.standby
    booted = pair.leader(primary)
    pair.execute(node, "pcs", "cluster", "stop", "--force")
    cut(pair, node, spared="witness")
    assert "rror" in pair.execute(node, "pcs", "cluster", "start", status=1)
    pair.execute(node, "systemctl", "start", "pacemaker", status=1)
    assert pair.execute(node, "journalctl", "-b", "-t", "await-members").count("this node could fence") >= 2
    stack = ("systemctl", "is-active", "corosync", "corosync-qdevice", "pacemaker")
    wait_for(lambda: "activ" not in pair.execute(node, *stack, status=None).replace("inactive", ""), "the stop")
    assert not pair.execute(node, "journalctl", "-qb", "--since=-1min", "-t", "pacemakerd")

    pair.execute(primary, "systemctl", "restart", "pacemaker")  # it has the quorum alone
    wait_for(lambda: commit(pair), "a commit", every=0.2)
    connect(pair)
    pair.execute(node, "pcs", "cluster", "start")
    assert (wait_for_redundancy(pair), pair.leader(primary)) == (primary, booted)


def test_a_node_that_was_given_up_does_not_start_while_it_is_cut_off(pair: RealLab) -> None:
    """A lab's restore would switch the lost node on, so that node gets its old data and marks back instead."""
    given_up, successor = lose_standby(pair)
    pair.execute(given_up, "pcs", "cluster", "stop", "--force")
    pair.execute(given_up, "tar", "-C/", "-cf", "/root/old.tar", DATA, MARKS)
    pair.up()
    pair.run("switchover", INSTANCE, "--yes")
    waiting = "select count(*) from pg_ls_archive_statusdir() where name like '%history.ready'"
    wait_for(lambda: pair.sql(successor, waiting) == "0", "the archived history", every=1)
    pair.execute(given_up, "pcs", "cluster", "stop", "--force")
    put_back = f"cd /; rm -r {DATA} {MARKS}; tar -xf /root/old.tar; {files.ALLOW}; sync -f {DATA}; sync -f {MARKS}"
    pair.execute(given_up, "sh", "-ec", f"systemctl stop {files.TIMER}; {put_back}")
    pair.run("power-off", given_up)
    cut(pair, given_up)
    pair.run("power-on", given_up)
    with show_journals(pair):
        wait_for_state(pair, given_up, "awaiting-archive")
        connect(pair)
        cut(pair, given_up, spared="witness")
        wait_for_report(pair, given_up, "another copy was promoted")
    assert not pair.execute(given_up, "journalctl", "-qb", "--unit=pacemaker")
    connect(pair)
    pair.run("restore", given_up, "--force", "--yes", seconds=UP_S)
    assert wait_for_redundancy(pair) == successor
