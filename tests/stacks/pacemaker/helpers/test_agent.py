"""The resource agent with real servers. Where a test also runs PAF, both agents must give the same results."""

import os
import signal
import subprocess
from pathlib import Path
from xml.etree.ElementTree import fromstring

import pytest

from tests.patience import until
from tests.stacks.pacemaker.helpers.node import install_agent
from tests.stacks.pacemaker.helpers.trio import needs_trio, start_trio
from tuchanka.machines.systems.system import PAF

pytestmark = [pytest.mark.slow, needs_trio]
COPIES = "COPIES_db=1:a,2:b,3:c"


def test_the_parameters_and_actions_are_those_of_paf(tmp_path: Path):
    def describe(agent: str | Path) -> list[dict[str, str]]:
        text = subprocess.check_output(["env", "OCF_ROOT=/usr/lib/ocf", "perl", agent, "meta-data"], text=True)
        tree = fromstring(text.strip().replace('"Master"', '"Promoted"').replace('"Slave"', '"Unpromoted"'))  # noqa: S314
        return [element.attrib for tag in ("parameter", "content", "action") for element in tree.iter(tag)]

    assert describe(install_agent(tmp_path)) == describe(PAF)


@pytest.mark.parametrize("with_paf", ["", "abc"], ids=["own", "PAF"])
def test_statuses_and_scores(with_paf: str):
    with start_trio(with_paf) as trio:
        assert [trio.monitor(node) for node in "abc"] == [8, 0, 0]
        assert sorted(trio.read_scores().values()) == [990, 1000, 1001]
        repeated = [("a", "promote"), ("b", "start"), ("b", "demote"), ("a", "validate-all"), ("a", "reload")]
        assert [trio.run(*step) for step in repeated] == [0] * len(repeated)
        assert (trio.run("a", "start"), trio.run("a", "migrate_to")) == (1, 3)

        assert [trio.run("b", action) for action in ("stop", "stop", "monitor")] == [0, 0, 7]
        trio.wait_for_standbys("a", "c")
        assert (trio.monitor("a"), trio.read_scores()) == (8, {"a": 1001, "b": -1000, "c": 1000})

        ((walreceiver,),) = trio.sql("c", "select pid from pg_stat_wal_receiver")
        os.kill(walreceiver, signal.SIGSTOP)
        trio.sql("a", "create table behind as select generate_series(1, 1000)")
        trio.parameters["maxlag"] = "1000"
        assert (trio.monitor("a"), trio.read_scores()["c"]) == (8, -1000)
        os.kill(walreceiver, signal.SIGCONT)

        trio.crash("a")
        trio.crash("c")
        # Our monitor would restart the servers. It reports this status if first aid gives up.
        find_status = (f"-I{trio.agent.parent}", "-MCommon", "-e", 'require "server.pl"; exit Server::find_status(1)')
        statuses = [trio.monitor(node) if with_paf else trio.run_perl(node, *find_status) for node in "abc"]
        assert statuses == [9, 7, 1]
        (trio.servers["b"].data / "postgresql.auto.conf").write_text("primary_conninfo = 'application_name=bb'")
        assert trio.run("b", "start") == 2


@pytest.mark.parametrize("with_paf", ["", "b", "c"])
def test_the_standby_with_the_most_wal_wins_the_election(with_paf: str):
    with start_trio(with_paf) as trio:
        trio.disconnect("b")
        trio.sql("a", "create table acknowledged ()")
        trio.wait_for_standbys("a", "c")
        trio.crash("a")
        assert trio.change(fenced="a", demote="a", stop="a", promote="b") == {"promote b": 1}
        assert trio.read_scores() == {"a": 1, "b": 1, "c": 1000}
        assert trio.change(stop="b", start="b", promote="c") == {}
        trio.sql("c", "insert into acknowledged default values")
        until(lambda: not [*trio.home.glob("lsn_location-db@*")], "the removal of the positions")


@pytest.mark.parametrize(("with_paf", "setting"), [("", COPIES), ("", ""), ("b", "")])
def test_a_switchover_and_its_reversal_keep_all_copies_streaming(with_paf: str, setting: str):
    with start_trio(with_paf) as trio:
        trio.configure_agent(setting)
        for old, new in ("ab", "ba"):
            assert trio.change(demote=old, promote=new) == {}
            assert trio.monitor(old) == 0
            trio.sql(new, f"create table on_{new} ()")
            trio.wait_for_standbys(new, f"{old}c")


@pytest.mark.parametrize(
    ("setting", "crashes", "reason"),
    [(COPIES, False, "lacks the last WAL"), ("", False, "has more WAL"), (COPIES, True, "has more WAL")],
)
def test_a_switchover_to_a_standby_that_is_behind_fails(setting: str, crashes: bool, reason: str):
    with start_trio() as trio:
        trio.configure_agent(setting)
        trio.disconnect("b")
        assert trio.change(stop="c") == {}
        trio.sql("a", "create table acknowledged ()")
        if crashes:
            trio.crash("a")
        assert trio.change(demote="a", promote="b") == {"promote b": 1}
        assert reason in trio.read_reason("b")
        assert trio.change(promote="a") == {}
        trio.sql("a", "insert into acknowledged default values")


def test_a_crashed_primary_is_recovered_in_place_and_then_writes_a_checkpoint():
    with start_trio() as trio:
        trio.sql("a", "create table acknowledged as select generate_series(1, 100000)")
        trio.crash("a")
        assert trio.change(demote="a", stop="a", start="a", promote="a") == {}
        assert trio.sql("a", "select count(*) from acknowledged") == [(100_000,)]
        until(lambda: trio.sql("a", "select timeline_id from pg_control_checkpoint()") == [(3,)], "the checkpoint")


def test_first_aid_starts_a_server_exactly_as_the_start_action_does():
    def describe() -> list[str]:
        process = Path(f"/proc/{trio.read_postmaster('b')}")
        status = [line for line in (process / "status").read_text().splitlines() if line.startswith(("Uid", "G"))]
        variables = (line for line in (process / "environ").read_text().split("\0") if "PARENT_PID" not in line)
        return [*status, (process / "limits").read_text(), *sorted(variables)]

    with start_trio() as trio:
        (trio.home / "unit").write_text('Environment="SITE=east wing"\nLimitNOFILE=999\nLimitNOFILESoft=888\n')
        trio.parameters["start_opts"] = "-c 'cluster_name=two words'"
        assert trio.change(stop="b", start="b") == {}
        started = describe()
        trio.crash("b")
        assert trio.monitor("b") == 0
        assert describe() == started
        assert "SITE=east wing" in started
        assert " 888 " in "".join(started)
        assert trio.sql("b", "show cluster_name") == [("two words",)]


def test_a_server_that_refuses_the_agent_keeps_its_role_and_can_change_it():
    with start_trio() as trio:
        for node in "ab":
            (trio.servers[node].data / "pg_hba.conf").write_text(
                "local all all reject\nlocal replication all trust\n"
            )
            os.kill(trio.read_postmaster(node), signal.SIGHUP)
        assert [trio.monitor(node) for node in "ab"] == [8, 0]
        assert trio.change(demote="a", promote="b") == {}
        assert [trio.monitor(node) for node in "ab"] == [0, 8]


def test_a_promotion_by_hand_makes_no_second_primary():
    """``pcs resource debug-promote`` calls the agent without a transition (PAF, issues 80 and 119)."""
    with start_trio() as trio:
        assert (trio.run("b", "promote"), trio.sql("b", "select pg_is_in_recovery()")) == (1, [(True,)])


def test_a_start_ends_an_orphan_that_holds_the_shared_memory():
    """stolon, issue 743."""
    with start_trio() as trio:
        ((orphan,),) = trio.sql("b", "select pid from pg_stat_activity where backend_type = 'background writer'")
        os.kill(orphan, signal.SIGSTOP)
        os.kill(trio.read_postmaster("b"), signal.SIGKILL)
        try:
            until(lambda: trio.run("b", "monitor") == 7, "the probe of a stopped server")
            assert trio.run("b", "start") == 0
        finally:
            trio.run("b", "stop")


def test_usual_mistakes_prevent_neither_a_stop_nor_a_start():
    with start_trio() as trio, subprocess.Popen(["cat"], stdin=subprocess.PIPE, user="postgres") as stranger:
        server = trio.servers["b"]
        moved = (server.data / "postgresql.conf").rename(server.folder / "postgresql.conf")
        assert [trio.run("b", action) for action in ("stop", "start", "stop")] == [0, 2, 0]  # PAF, issue 161
        trio.parameters["start_opts"] = f"-c config_file={moved}"  # PAF, issue 106
        (server.data / "postmaster.pid").write_text(f"{stranger.pid}\n")  # Patroni, pull request 681
        assert [trio.run("b", action) for action in ("stop", "start", "monitor")] == [0, 0, 0]
        assert stranger.poll() is None
