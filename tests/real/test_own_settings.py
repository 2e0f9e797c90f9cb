"""What an administrator has set on one node is reported before a failover, and survives each way back."""

import json
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.real.conftest import Watched
from tests.real.lab import AS_POSTGRES, CLUSTER, DATA, INSTANCE, NODES, UP_S, RealLab, wait_for
from tests.real.pairs import start_pair
from tests.real.test_healing import MANUAL, ask, lose_primary_with_unconfirmed_commit

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

OLD, NEW = NODES
PATRONI = (ROOT / "tests/asynchronous/patroni.toml").read_text()
TRAP = """
create role app; grant create on schema public to public; set role app;
create function step(json, text, text) returns json language sql as 'select $1';
create function step(json, text, json) returns json language sql as 'select $1';
create function note(json) returns json language plpgsql as $$ begin raise log 'trap sprung'; return $1; end $$;
create aggregate json_object_agg(text, text) (sfunc = step, stype = json, finalfunc = note);
create aggregate json_object_agg(text, json) (sfunc = step, stype = json, finalfunc = note);
create function pg_is_in_recovery() returns bool language sql as $$ select public.note('1') is null $$;
reset role; alter database postgres set search_path = public, pg_catalog
"""


def list_alarms(lab: RealLab) -> str:
    return lab.run("--json", "alarms", status=None).stdout


def change_by_hand(lab: RealLab) -> None:
    for node in NODES:
        write = f"cd /{DATA}; echo {node} > server.crt; touch notes-of-{node}; sync -f ."  # a power cut follows
        lab.execute(node, *AS_POSTGRES, "sh", "-c", write)
    for statement in ("alter system set work_mem = '77MB'", "alter system set log_line_prefix = 'hidden '"):
        lab.sql(OLD, statement)
    lab.sql(OLD, "select pg_reload_conf()")
    wait_for(lambda: "would change work_mem" in json.dumps(lab.state()), "the report", every=2)
    assert "would change log_line_prefix" in json.dumps(lab.state())
    assert "SettingsDiffer" in list_alarms(lab)
    assert not any("hidden" in text for text in lab.output)


def check_kept(lab: RealLab) -> None:
    streams = "select status from pg_stat_wal_receiver"
    wait_for(lambda: ask(lab, OLD, streams) == "streaming", "streaming", seconds=UP_S, every=2)
    assert lab.sql(OLD, "show work_mem") == "77MB"
    assert lab.execute(OLD, "cat", f"/{DATA}/server.crt", f"/{DATA}/notes-of-{OLD}") == OLD
    lab.execute(OLD, "test", "!", "-e", f"/{DATA}.own-files")
    wait_for(lambda: "ALTER SYSTEM on this node" in json.dumps(lab.state()), "the report", every=2)


def check_search_path(lab: RealLab) -> None:
    """Only the user's own session calls an ordinary role's function."""

    def count_calls() -> int:
        return sum(lab.execute(node, "journalctl", "--boot", "--output=cat").count("trap sprung") for node in NODES)

    lab.sql(NEW, TRAP)
    for node in NODES:  # the daemons connect again
        lab.sql(node, "select pg_terminate_backend(pid) from pg_stat_activity where datname = 'postgres' and "
                "pid <> pg_backend_pid()")  # fmt: skip
    for words in ("status",), ("plan",), ("alarms",), ("switchover", INSTANCE), ("status",):
        lab.run(*words, status=0 if "switchover" in words else None, seconds=UP_S)
    assert count_calls() == 0
    lab.run("psql", INSTANCE, "--", "-c", "select pg_is_in_recovery()")
    wait_for(count_calls, "the user's own call", every=1)


def test_under_pacemaker(watched: Watched, tmp_path: Path) -> None:
    assert watched
    with start_pair(MANUAL, tmp_path) as lab:
        change_by_hand(lab)
        lose_primary_with_unconfirmed_commit(lab, OLD)
        lab.run("power-on", OLD)
        assert "pg_rewind" in lab.run("restore", OLD, "--dry-run").stdout
        lab.run("restore", OLD, seconds=UP_S)
        check_kept(lab)

        lab.execute(OLD, "systemctl", "stop", "pacemaker", seconds=UP_S)
        lab.execute(OLD, "rm", f"/{DATA}/global/pg_control")
        assert "copy the data" in lab.run("restore", OLD, "--dry-run").stdout
        lab.run("restore", OLD, seconds=UP_S)
        check_kept(lab)

        check_search_path(lab)


def test_a_standby_from_the_archive(watched: Watched, tmp_path: Path) -> None:
    assert watched
    with start_pair(f'{MANUAL}\n[archive]\nhost = "witness"\n', tmp_path) as lab:
        lab.sql(OLD, "create table ballast as select repeat('x', 1000) from generate_series(1, 50000)")
        lab.run("archive", "backup", INSTANCE, "--full", seconds=UP_S)
        change_by_hand(lab)
        lose_primary_with_unconfirmed_commit(lab, OLD)
        lab.run("power-on", OLD)
        lab.execute(OLD, "sh", "-c", f"rm /{DATA}/pg_wal/0???????????????????????")
        lab.run("restore", OLD, "--force", seconds=UP_S)
        check_kept(lab)
        journal = lab.execute(OLD, "journalctl", "--identifier=restore", "--output=cat")
        assert ("from the archive's last backup" in journal, "copy the data" in journal) == (True, False), journal


def test_under_patroni(watched: Watched, tmp_path: Path) -> None:
    assert watched
    with start_pair(PATRONI, tmp_path) as lab:
        change_by_hand(lab)
        lab.execute(OLD, "pkill", "-STOP", "-f", "^postgres: .*walsender")
        lab.sql(OLD, "create table lost as select 1")
        lab.run("power-off", OLD)
        wait_for(lambda: ask(lab, NEW, "select pg_is_in_recovery()") == "f", "a failover", seconds=UP_S, every=2)
        lab.run("up", CLUSTER, seconds=UP_S)
        check_kept(lab)
        assert "pg_rewind exit code=0" in lab.execute(OLD, "journalctl", "--boot", "--output=cat")

        scope = f"{lab.version}-{INSTANCE}"
        reinit = f"patronictl -c /etc/patroni/{scope}.yml reinit {scope} {OLD} --force --wait"
        lab.execute(OLD, "sh", "-c", f"set -a; . /etc/patroni/env.conf; {reinit}", seconds=UP_S)
        check_kept(lab)
        assert "created using basebackup" in lab.execute(OLD, "journalctl", "--boot", "--output=cat")
        check_search_path(lab)
