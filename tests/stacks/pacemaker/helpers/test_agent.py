"""The resource agent around an imitated PAF: the order of standbys, notifications, and a start alone."""

import os
import shutil
import socket
import subprocess
from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType

import pytest

from tests.patience import HANGS_S
from tests.stacks.pacemaker.helpers.paf import install_imitation
from tuchanka.stacks.pacemaker.render.helpers import text

FORGET = "ip neigh flush to 192.168.89.105\n"
WRONG = "ORDER BY location ASC, application_name ASC"
RIGHT = "ORDER BY location DESC NULLS LAST, application_name ASC"
PAF = """#!/usr/bin/perl
use strict;
use warnings;
{subs}
my $query = qq{
  {query}
};
sub show { print "$query$0|@ARGV|" . __FILE__ . "\\n" }
show();
exit 7;
__END__
=head1 NAME
"""

pytestmark = [pytest.mark.slow, pytest.mark.skipif(shutil.which("perl") is None, reason="no perl on this host")]


def agent(
    folder: Path,
    query: str,
    *arguments: str,
    subs: str = "",
    meta: Mapping[str, str] = MappingProxyType({}),
    settings: str = "",
    debug: str = "0",
    around: Mapping[str, str] = MappingProxyType({}),
) -> subprocess.CompletedProcess[str]:
    """Run the agent beside a PAF with this query and these subs."""
    own = folder / "tuchanka" / "pgsqlms"
    own.parent.mkdir()
    own.write_text(text("pgsqlms.pl"))
    for name in ("server.pl", "paf_shortcuts.pl"):
        (folder / "tuchanka" / name).write_text(text(name))
    conf = folder / "helpers.conf"
    conf.write_text(f"# a comment\nPRIMARY_ADDRESS_krogan4=192.168.89.105\n{settings}\n")
    install_imitation(own.parent, PAF.replace("{query}", query).replace("{subs}", subs))
    command = ["perl", str(own), *arguments]
    programs = folder / "bin"
    programs.mkdir()
    for name in ("ip", "logger"):
        (programs / name).write_text(f'#!/bin/sh\necho "{name} $*" >&2\n')
        (programs / name).chmod(0o755)
    environment = {
        **around,
        "PATH": f"{programs}:{around.get('PATH', os.environ['PATH'])}",
        "OCF_RESOURCE_INSTANCE": "krogan4",
        "TUCHANKA_HELPERS_CONF": str(conf),
        "TUCHANKA_RUN": str(folder / "run"),
        "TUCHANKA_LOG": str(folder / "log"),
        "HA_debug": debug,
    }
    environment |= {f"OCF_RESKEY_CRM_meta_{name}": it for name, it in meta.items()}
    return subprocess.run(command, capture_output=True, text=True, check=False, env=environment)


def test_the_order_is_put_right_and_everything_else_runs_as_it_is(tmp_path: Path):
    done = agent(tmp_path, WRONG, "monitor")
    query, where = done.stdout.splitlines()[1:]
    assert query.strip() == RIGHT
    assert where == f"{tmp_path}/tuchanka/pgsqlms|monitor|{tmp_path}/tuchanka/paf.pl"
    assert (done.returncode, done.stderr) == (7, "")


def test_an_agent_that_does_not_compile_says_so(tmp_path: Path):
    done = agent(tmp_path, "}; sub (", "monitor")
    assert done.returncode != 0
    assert "paf.pl line" in done.stderr


@pytest.mark.parametrize(
    ("kind", "here", "asked"),
    [
        pytest.param("pre-promote", "a", True, id="one that PAF names"),
        pytest.param("post-start", "a", False, id="one that PAF doesn't name"),
        pytest.param("post-stop", "a", False, id="after a stop"),
        pytest.param("pre-stop", "a", True, id="a stop of this node, which is started again: a recovery"),
        pytest.param("pre-stop", "c", False, id="a stop of this node, and another is started"),
        pytest.param("pre-stop", "b", False, id="a stop of another node"),
        pytest.param("pre-stop", "", True, id="a stop, and no word where this is"),
        pytest.param("pre-demote", "a", True, id="a demotion of this node, which is promoted again: a recovery"),
        pytest.param("pre-demote", "b", False, id="a demotion, and another node is promoted"),
        pytest.param("post-demote", "a", False, id="after a demotion"),
    ],
)
def test_paf_is_asked_only_about_notifications_that_matter_to_it(tmp_path: Path, kind: str, here: str, asked: bool):
    kind_type, operation = kind.split("-")
    meta = {"notify_type": kind_type, "notify_operation": operation, "on_node": here, "notify_stop_uname": "a c"}
    meta |= {"notify_promote_uname": "a", "notify_start_uname": "a"}
    done = agent(tmp_path, WRONG, "notify", meta=meta)
    assert (done.returncode, bool(done.stdout)) == ((7, True) if asked else (0, False))
    # Around a promotion the node forgets where the primary's address was, whatever PAF thinks of it.
    assert done.stderr == (FORGET if operation == "promote" else "")


def test_each_part_can_be_switched_off(tmp_path: Path):
    meta = {"notify_type": "post", "notify_operation": "promote", "on_node": "b", "notify_promote_uname": "a"}
    parts = {"FORGET_ADDRESS": (0, ""), "PAF_SHORTCUTS": (7, FORGET), "PAF_ORDER": (0, FORGET)}
    for part, (status, said) in parts.items():
        folder = tmp_path / part
        folder.mkdir()
        done = agent(folder, WRONG, "notify", meta=meta, settings=f"{part}=no")
        assert (done.returncode, done.stderr) == (status, said), part
        if part == "PAF_SHORTCUTS":
            assert RIGHT in done.stdout


def test_the_order_can_be_left_as_paf_has_it(tmp_path: Path):
    done = agent(tmp_path, WRONG, "promote", settings="PAF_ORDER=no")
    assert (done.returncode, done.stderr) == (7, "")
    assert WRONG in done.stdout


def test_without_a_settings_file_everything_has_its_default(tmp_path: Path):
    done = agent(tmp_path, WRONG, "monitor")
    (tmp_path / "helpers.conf").unlink()
    own = tmp_path / "tuchanka" / "pgsqlms"
    environment = {
        **os.environ,
        "TUCHANKA_HELPERS_CONF": str(tmp_path / "helpers.conf"),
        "TUCHANKA_RUN": str(tmp_path / "run"),
    }
    bare = subprocess.run(["perl", own, "monitor"], capture_output=True, text=True, check=False, env=environment)
    assert (bare.returncode, bare.stdout, bare.stderr) == (done.returncode, done.stdout, "")


def test_what_a_standby_has_is_what_it_has_received_or_replayed(tmp_path: Path):
    asked = "my $has = 'pg_last_wal_receive_lsn()';"
    has = "greatest( pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn() )"
    for settings, found in (("", has), ("PAF_ORDER=no", "pg_last_wal_receive_lsn()")):
        folder = tmp_path / (settings or "on")
        folder.mkdir()
        done = agent(folder, RIGHT, "monitor", subs=f'{asked} END {{ print "$has\\n" }}', settings=settings)
        assert (done.returncode, done.stdout.splitlines()[-1]) == (7, found)


# How OCF_Functions.pm says something to the journal.
LOGS = """BEGIN {
    package OCF_Functions;
    sub says { system 'logger', '-t', 'pgsqlms(krogan4)[7]', '-p', "daemon.$_[0]", $_[1] }
}
OCF_Functions::says( 'warning', 'WARNING: one' );
OCF_Functions::says( 'strange', 'two' );"""


def test_messages_reach_the_journal_without_a_process_where_they_can(tmp_path: Path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as journal:
        journal.bind(str(tmp_path / "log"))
        journal.settimeout(HANGS_S)
        said = agent(tmp_path, RIGHT, "monitor", subs=LOGS).stderr
        assert journal.recv(1000) == b"<28>pgsqlms(krogan4)[7]: WARNING: one"
    assert said == "logger -t pgsqlms(krogan4)[7] -p daemon.strange two\n"


def test_without_a_journal_logger_is_asked(tmp_path: Path):
    assert "-p daemon.warning WARNING: one\n" in agent(tmp_path, RIGHT, "monitor", subs=LOGS).stderr


def test_modules_for_temporary_files_and_debug_messages_are_loaded_where_they_are_wanted(tmp_path: Path):
    # As in PAF: the file of a question, and what a debug message would show.
    subs = """use File::Temp;
use Data::Dumper;
sub asks { my $tmpfile; unless ( $tmpfile = File::Temp->new( TEMPLATE => 'XXXXXX', TMPDIR => 1 ) ) { die } }
sub shown { return Data::Dumper->new( [ [1] ] )->Indent(1)->Terse(1)->Dump }
print 'before: ', join( ',', grep { m{Temp|Dumper} } sort keys %INC ), ' shown ', shown();
asks();
print ' after: ', join( ',', grep { m{Temp|Dumper} } sort keys %INC ), ' '"""
    for settings, debug, begin in (
        ("", "0", "before:  shown  after: File/Temp.pm "),
        ("", "1", "before: Data/Dumper.pm shown [\n  1\n]\n after: Data/Dumper.pm,File/Temp.pm "),
        ("PAF_SHORTCUTS=no", "0", "before: Data/Dumper.pm,File/Temp.pm shown [\n  1\n]\n"),
    ):
        folder = tmp_path / (settings + debug)
        folder.mkdir()
        done = agent(folder, RIGHT, "monitor", subs=subs + ";", settings=settings, debug=debug)
        assert done.stdout.startswith(begin), done.stderr


def corosync(folder: Path, *seen: int, score: str = "") -> dict[str, str]:
    """Make programs that know these nodes, and a score; return the environment that finds them."""
    programs = folder / "cluster"
    programs.mkdir(exist_ok=True)
    members = "".join(f"echo 'runtime.members.{number}.status (str) = left'\n" for number in seen)
    (programs / "corosync-cmapctl").write_text(f"#!/bin/sh\n{members}")
    asked = f"case $* in *--query*) echo '{score}';; *) echo \"score $*\" >&2;; esac\n"
    (programs / "crm_attribute").write_text(f"#!/bin/sh\n{asked}")
    for program in programs.iterdir():
        program.chmod(0o755)
    (folder / "corosync.pid").touch()
    return {"PATH": f"{programs}:{os.environ['PATH']}", "COROSYNC_PID": str(folder / "corosync.pid")}


STARTS = 'exit 0 if $ARGV[0] eq "start";'
COPIES = "COPIES_krogan4=1:a,2:b"


def scored(folder: Path, action: str, around: Mapping[str, str]) -> str:
    """Run the agent, and return what it did to its node's score."""
    shutil.rmtree(folder / "tuchanka", ignore_errors=True)
    shutil.rmtree(folder / "bin", ignore_errors=True)
    meta = {"on_node": "a", "interval": "16000" if action == "monitor" else "0"}
    done = agent(folder, RIGHT, action, subs=STARTS, meta=meta, settings=COPIES, around=around)
    return " ".join(line.rpartition(" ")[2] for line in done.stderr.splitlines() if line.startswith("score "))


def test_a_copy_that_starts_alone_waits_for_the_others(tmp_path: Path):
    alone = corosync(tmp_path, 1)
    assert scored(tmp_path, "start", alone) == "--delete"
    assert (tmp_path / "run" / "krogan4.alone").read_text() == "b\n"
    assert scored(tmp_path, "monitor", alone) == ""
    assert scored(tmp_path, "monitor", corosync(tmp_path, 1, 2)) == "--update=1"
    assert not (tmp_path / "run" / "krogan4.alone").exists()


def test_a_primary_s_monitor_ends_the_wait(tmp_path: Path):
    assert scored(tmp_path, "start", corosync(tmp_path, 1)) == "--delete"
    assert scored(tmp_path, "monitor", corosync(tmp_path, 1, score="1000")) == ""
    assert not (tmp_path / "run" / "krogan4.alone").exists()


def test_a_start_with_the_others_or_agreed_to_is_as_paf_has_it(tmp_path: Path):
    assert scored(tmp_path, "start", corosync(tmp_path, 1, 2)) == ""
    alone = corosync(tmp_path, 1)
    (tmp_path / "run" / "start-agreed").touch()
    assert scored(tmp_path, "start", alone) == ""
    os.utime(tmp_path / "run" / "start-agreed", (1, 1))
    assert scored(tmp_path, "start", alone) == "--delete"
