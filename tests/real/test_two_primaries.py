"""A cluster that is broken on purpose: nobody fences the primary that is cut off, and its clients stay with it."""

import json
import re
import signal
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import ADDRESSES, CLUSTER, NODES, UP_S, new_lab, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

UNFENCED = ("stonith-enabled=false", "no-quorum-policy=ignore", "stonith-watchdog-timeout=")
CUT = "table inet cut { chain in { type filter hook input priority 0; ip saddr { %s, %s } drop; }; }"


def test_transactions_show_both_primaries(watched: Watched, tmp_path: Path) -> None:
    assert watched
    out, passwords = tmp_path / "run", tmp_path / "pgpass"
    passwords.write_text("*:*:*:app:app\n")
    passwords.chmod(0o600)

    def commits(timeline: int) -> int:
        history = out / "transactions.jsonl"
        return len(re.findall(rf'"ok".*"append".* \({timeline}\)"', history.read_text() if history.exists() else ""))

    with new_lab() as lab:
        lab.up()
        lab.execute(NODES[0], "pcs", "property", "set", "--force", *UNFENCED)
        # A controller that has once read no-quorum-policy=fence keeps to it.
        lab.run("cluster", "stop", CLUSTER, seconds=UP_S)
        for node in NODES:
            lab.execute(node, "systemctl", "disable", "sbd")
        lab.start("cluster", "start", CLUSTER, "--yes")  # it waits for a health that can't come
        wait_for(
            lambda: all(re.search("fencing|watchdog", line) for line in lab.state()["problems"]), "the start", every=1
        )
        lab.stop_commands()
        old, new = lab.primary, lab.standby
        lab.sql(old, "create role app login password 'app' in role pg_monitor; grant all on database postgres to app")
        timeline = int(lab.sql(old, "select substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)"), 16)
        conninfo = f"host={ADDRESSES[new]},{ADDRESSES[old]} user=app dbname=postgres passfile={passwords}"
        words = (
            "measure",
            f"{conninfo} target_session_attrs=read-write",
            "--workload=append",
            "--yes",
            f"--out={out}",
        )
        running = lab.start(*words)
        running.wait_for(lambda: commits(timeline) > 20, "commits")
        wait_for(
            lambda: lab.sql(new, "select 1 from pg_tables where tablename ~ '_work'"), "the table on the standby"
        )
        lab.execute(old, "nft", CUT % (ADDRESSES[new], ADDRESSES["witness"]))
        wait_for(lambda: commits(timeline + 1), "a commit of the new primary", every=0.2)
        assert lab.sql(old, "select pg_is_in_recovery()") == "f", lab.last_words()
        before = commits(timeline)
        wait_for(lambda: commits(timeline) > before + 8, "further commits of the old one", every=0.2)
        running.process.send_signal(signal.SIGINT)
        assert running.end() == 1, running.output
    events = map(json.loads, (out / "history.jsonl").read_text().splitlines())
    (judged,) = (event for event in events if event["kind"] == "transactions-judged")
    assert "two-primaries" in [anomaly["name"] for anomaly in judged["anomalies"]], running.output
