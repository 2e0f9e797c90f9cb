"""The witness's vote under the profile ``steady``, with all machines on one processor."""

import asyncio
import os
import time
from collections.abc import Iterator

import pytest

from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, NODES, UP_S, RealLab, machine, new_lab, wait_for
from tuchanka.stacks.pacemaker.timing import qdevice
from tuchanka.stacks.pacemaker.timing.derive import derive
from tuchanka.topology.load import default_text, parse

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

SLACK_S = 0.5
"""For the commands that begin and end a silence."""
TOPOLOGY = default_text().replace('profile = "fast"', 'profile = "steady"')
STEADY = derive(parse(TOPOLOGY, "steady.toml"), needs_witness=True)
HEARTBEAT_S = qdevice.heartbeat_ms(STEADY) / 1000
DROP = """\
nft 'table inet silence {{ chain in {{ type filter hook input priority 0; tcp dport 5403 drop; }}; }}'
sleep {}; nft delete table inet silence
"""
HOLD = "pkill -STOP -x corosync-qnetd; sleep {}; pkill -CONT -x corosync-qnetd"


@pytest.fixture(scope="module")
def steady(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    topology = tmp_path_factory.mktemp("steady") / "steady.toml"
    topology.write_text(TOPOLOGY)
    with new_lab() as lab:
        lab.run("--topology", str(topology), "up", CLUSTER, seconds=UP_S)
        pin = f"for pid in $(ps -e -o pid=); do taskset -a -c -p {max(os.sched_getaffinity(0))} $pid; done"
        for name in (*NODES, "witness"):
            lab.execute(name, "sh", "-c", pin, status=None)  # some of the processes have ended
        yield lab


def read_start_time(lab: RealLab, node: str) -> str:
    return lab.sql(node, "select pg_postmaster_start_time() where not pg_is_in_recovery()")


def test_the_survivor_of_a_cut_link_gets_the_vote(steady: RealLab) -> None:
    primary, standby = steady.primary, steady.standby
    started = read_start_time(steady, primary)
    policies = steady.execute(primary, "ps", "-o", "cls=", "-C", "corosync,corosync-qdevice").split()
    assert policies == policies[:1] * 3, "the quorum device and its worker are scheduled like Corosync"
    steady.execute(standby, "ip", "link", "set", "host0", "down")
    fenced = ("stonith_admin", "--history", standby)
    wait_for(lambda: "successful" in steady.execute(primary, *fenced, status=None), "the fencing", every=1)
    assert read_start_time(steady, primary) == started


@pytest.mark.parametrize("silence", ["witness paused", "primary paused", "packets lost"])
def test_a_lone_primary_survives_the_promised_silence(steady: RealLab, silence: str) -> None:
    primary = steady.primary
    steady.run("power-off", *({*NODES} - {primary}))
    wait_for(lambda: "Nodes: 1 " in " ".join(steady.execute(primary, "corosync-quorumtool").split()), "one member")
    started = read_start_time(steady, primary)

    pause_s, cut_s = (
        limit(STEADY) / 1000 - SLACK_S for limit in (qdevice.tolerated_pause_ms, qdevice.tolerated_cut_ms)
    )

    async def pause_primary() -> None:
        paused = machine(steady, primary)
        await paused.pause()
        await asyncio.sleep(min(pause_s, cut_s))  # a lab's paused machine also loses its packets
        await paused.resume()

    for third in range(3):  # of a heartbeat: the silences begin at different times after an echo request
        if silence == "primary paused":
            asyncio.run(pause_primary())
        else:
            script = DROP.format(cut_s) if silence == "packets lost" else HOLD.format(pause_s)
            steady.execute("witness", "sh", "-ec", script)
        time.sleep(HEARTBEAT_S * (1 + third / 3))
        assert read_start_time(steady, primary) == started
