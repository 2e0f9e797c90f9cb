"""Only a standby that has this switchover's shutdown checkpoint is promoted without an election: real servers."""

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import Server, binaries, created
from tests.patience import HANGS_S, until
from tests.stacks.pacemaker.helpers.node import install_agent

PROGRAMS = binaries()
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("perl") is None, reason="no perl on this host"),
    pytest.mark.skipif(PROGRAMS is None, reason="no PostgreSQL server programs on this host"),
]
ELECTION = """package Election;
use Common;
sub publish_position { return system "echo $NODE @ARGV >> $ENV{HOME}/elections" }
sub clear_position   { return publish_position() }
sub check_promotion  { publish_position(); exit 0 }
1;
"""
ATTRD_UPDATER = """#!/bin/sh
file=$HOME/told-${3#--node=}
test "$4" = --query || exec echo "${4#*=}" > "$file"
test -e "$file" || { echo 'Could not query value: attribute does not exist' >&2; exit 78; }
echo "value=\\"$(cat "$file")\\""
"""


@dataclass
class Nodes:
    """The agent on the nodes a (the primary), b (the target) and c, without Pacemaker; an election only logs."""

    home: Path
    primary: Server
    standby: Server

    def run(self, node: str, action: str, **variables: str) -> int:
        server = self.primary if node == "a" else self.standby
        when, _, operation = action.rpartition("-")
        meta = {"on_node": node, "notify_type": when, "notify_operation": operation, "timeout": "600000"}
        meta |= {"notify_demote_uname": "a", "notify_promote_uname": "b"}
        given = {"pghost": server.folder, "pgport": server.port, "datadir": server.data, "bindir": PROGRAMS}
        environment = {
            **{f"OCF_RESKEY_CRM_meta_{name}": value for name, value in meta.items()},
            **{f"OCF_RESKEY_{name}": str(value) for name, value in given.items()},
            "PATH": f"{self.home}:{os.environ['PATH']}",
            "HOME": str(self.home),
            "OCF_RESOURCE_INSTANCE": "db",
            "TUCHANKA_IDENTITIES": str(self.home / "identities"),
            "TUCHANKA_HELPERS_CONF": str(self.home / "helpers.conf"),
            "TUCHANKA_RUN": str(self.home / f"run-{node}"),
            "TUCHANKA_LAST_RECORDS": str(self.home / "records" / node),
            **variables,
        }
        (self.home / f"run-{node}").mkdir(exist_ok=True)
        command = ["perl", str(self.home / "tuchanka/pgsqlms.pl"), "notify" if when else action]
        return subprocess.run(command, env=environment, check=False, timeout=HANGS_S).returncode

    def list_elections(self, node: str) -> list[str]:
        lines = (self.home / "elections").read_text().splitlines()
        return [line.removeprefix(f"{node} ") for line in lines if line.startswith(f"{node} ")]

    def is_promoted(self) -> bool:
        return not self.standby.sql("select pg_is_in_recovery()")[0][0]


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    assert PROGRAMS is not None
    install_agent(tmp_path / "tuchanka")
    files = {"tuchanka/election.pl": ELECTION, "tuchanka/run-server": ""}  # the demoted server stays down
    files |= {"helpers.conf": "COPIES_db=1:a,2:b,3:c\n", "elections": ""}
    for name, content in (files | {"attrd_updater": ATTRD_UPDATER, "crm_attribute": "#!/bin/sh\n"}).items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(content)
        (tmp_path / name).chmod(0o755)
    with created(PROGRAMS) as primary, tempfile.TemporaryDirectory(prefix="tuchanka-pg-") as folder:
        standby = Server(Path(folder), PROGRAMS)
        where = ["-h", primary.folder, "-p", str(primary.port), "-U", "postgres", "-D", standby.data]
        command = [PROGRAMS / "pg_basebackup", *where, "-c", "fast", "--no-sync", "--write-recovery-conf"]
        subprocess.run(list(map(str, command)), check=True, timeout=HANGS_S, cwd=folder, **standby.account)
        try:
            standby.start()
            until(lambda: primary.sql("select from pg_stat_replication where state = 'streaming'"), "streaming")
            yield Nodes(tmp_path, primary, standby)
        finally:
            standby.stop()
            for lock in tmp_path.glob("run-*/db.lock"):  # a demotion goes on in the background, and writes files
                subprocess.run(["flock", lock, "true"], check=True, timeout=HANGS_S)


def test_the_target_is_promoted_and_no_election_is_held(nodes: Nodes):
    nodes.primary.sql("create table last_commit ()")
    steps = [("b", "pre-demote"), ("a", "demote"), ("c", "pre-promote"), ("b", "pre-promote"), ("b", "promote")]
    for node, action in (*steps, ("b", "post-promote"), ("c", "post-promote")):
        assert nodes.run(node, action, TUCHANKA_ELECTION_S="30") == 0
    assert nodes.is_promoted()
    assert [mark.parent.name for mark in nodes.home.glob("run-*/db.promoting")] == ["run-b"]
    nodes.standby.sql("insert into last_commit default values")
    assert nodes.list_elections("b") == nodes.list_elections("c") == []
    assert (nodes.home / "told-c").read_text() == (nodes.home / "told-b").read_text()
    assert [note.parent.name for note in nodes.home.glob("run-*/db.switchover.quiet")] == ["run-c"]
    os.utime(nodes.home / "run-c/db.switchover.quiet", (0, 0))
    nodes.run("c", "monitor", OCF_RESKEY_CRM_meta_interval="3000", OCF_RESKEY_CRM_meta_role="Promoted")
    assert not [*nodes.home.glob("run-*/db.switchover.quiet")]


def test_a_target_that_lacks_the_last_record_is_refused_and_the_others_report_their_positions(nodes: Nodes):
    nodes.standby.sql("alter system set primary_conninfo = ''", "select pg_reload_conf()")
    until(lambda: not nodes.primary.sql("select from pg_stat_replication"), "the standby's disconnection")
    for node, action in (("b", "pre-demote"), ("a", "demote"), ("b", "pre-promote"), ("c", "pre-promote")):
        assert nodes.run(node, action, TUCHANKA_ELECTION_S="0") == 0
    assert nodes.run("b", "promote") == 1
    assert not nodes.is_promoted()
    assert not [*nodes.home.glob("run-*/db.promoting")]
    until(lambda: nodes.list_elections("c") == ["notify"], "the election on the third node")


def test_a_primary_has_sent_all_only_when_its_standby_has_confirmed_the_shutdown_checkpoint(nodes: Nodes):
    def ask(expression: str) -> str:
        command = ["perl", f"-I{nodes.home}/tuchanka", "-e", f"require 'postmaster.pl'; print 0 + {expression}"]
        return subprocess.check_output(["env", f"OCF_RESKEY_datadir={data}", *command], text=True)

    data, postmaster = nodes.primary.data, nodes.primary.process
    assert postmaster is not None
    ((walsender,),) = nodes.primary.sql("select pid from pg_stat_replication")
    nodes.standby.freeze()
    postmaster.send_signal(signal.SIGINT)
    until(lambda: ask("Common::read_control()->{state}") == "1", "the checkpoint")
    assert ask("Postmaster::has_sent_all_wal()") == "0"
    postmaster.send_signal(signal.SIGSTOP)  # as if it were freeing its memory
    nodes.standby.thaw()
    os.kill(walsender, signal.SIGUSR2)
    until(lambda: ask("Postmaster::has_sent_all_wal()") == "1", "the walsender's end")


def test_any_doubt_leads_to_an_election(nodes: Nodes):
    def holds_election(*actions: str, **variables: str) -> bool:
        for action in actions:
            assert nodes.run("b", action, **variables) == 0
        return nodes.list_elections("b")[-1] == "promote" and not nodes.is_promoted()

    def begin_switchover() -> None:
        told.unlink()
        nodes.run("b", "pre-demote")
        told.write_text(record)

    nodes.run("a", "demote")
    told = nodes.home / "told-b"
    record = told.read_text()
    assert holds_election("pre-demote", "pre-promote", "promote"), "the record of an earlier demotion"
    begin_switchover()
    assert holds_election("pre-promote", "promote", OCF_RESKEY_CRM_meta_notify_stop_uname="a"), "a failover"
    begin_switchover()
    assert holds_election("pre-promote", "start", "promote"), "a restart in between"
    begin_switchover()
    nodes.standby.sql("select pg_wal_replay_pause()")
    assert holds_election("pre-promote", "promote"), "a paused replay"
