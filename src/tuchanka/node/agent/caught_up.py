#!/usr/bin/python3 -IS
# SPDX-License-Identifier: MIT
# Copyright (c) 2026 The tuchanka authors
# ruff: noqa: SIM112 - OCF names the variables
"""ocf:tuchanka:caught-up notes in a transient node attribute whether this node's copy can be promoted without a wait.

The state of the copy never fails this resource. Like the other helpers, this file can be installed by itself.
"""

import os
import subprocess
import sys
import time
from pathlib import Path

OK, ERR_GENERIC, ERR_UNIMPLEMENTED, NOT_RUNNING = 0, 1, 3, 7
DATABASE = "dbname=postgres options='-c search_path=pg_catalog,pg_temp -c role=none'"
"""With any other search path, a role's own functions could run as the superuser."""
MOST_UNKNOWN = 10
"""A yes outlives so many monitors without an answer: nothing streams while the primary moves here, and a 0 would send
the primary back. Its score forbids the promotion of a disconnected standby in any case."""
PRIMARY_LSN = """select case when not pg_is_in_recovery() then 'yes' else (
select case when pg_last_wal_replay_lsn() >= latest_end_lsn then 'yes' else latest_end_lsn::text end
from pg_stat_wal_receiver where status = 'streaming') end"""
METADATA = """<?xml version="1.0"?>
<resource-agent name="caught-up" version="1.0"><version>1.0</version>
<longdesc lang="en">Notes in a transient node attribute whether this node's copy of a PostgreSQL instance is its
primary, or streams and has replayed everything that the primary has.</longdesc>
<shortdesc lang="en">Whether a PostgreSQL standby has caught up</shortdesc>
<parameters>
<parameter name="attribute" required="1" unique="1"><longdesc lang="en">Is 1 if the copy has caught up.</longdesc>
<shortdesc lang="en">node attribute</shortdesc><content type="string"/></parameter>
<parameter name="socket" required="1"><longdesc lang="en">The directory of the instance's socket.</longdesc>
<shortdesc lang="en">socket directory</shortdesc><content type="string"/></parameter>
<parameter name="port" required="1"><longdesc lang="en">The instance's port.</longdesc>
<shortdesc lang="en">port</shortdesc><content type="integer"/></parameter>
</parameters>
<actions>
<action name="start" timeout="10s"/><action name="stop" timeout="10s"/>
<action name="monitor" timeout="20s" interval="10s" depth="0"/>
<action name="meta-data" timeout="5s"/><action name="validate-all" timeout="5s"/>
</actions>
</resource-agent>
"""


def _query_server(query: str) -> str:
    """Return the local server's answer to a query; empty after an error or a timeout."""
    argv = ["timeout", "3", "setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "psql", "-XAtq"]
    argv += ["-h", os.environ["OCF_RESKEY_socket"], "-p", os.environ["OCF_RESKEY_port"], "-d", DATABASE]
    argv += ["-c", "set default_transaction_isolation = 'read committed'"]  # a standby refuses serializable queries
    return subprocess.run([*argv, "-c", query], capture_output=True, encoding="utf-8", check=False).stdout.strip()


def _examine_copy() -> str:
    """Say whether the local server has caught up: yes, no or unknown. A busy standby gets 2 s to reach the LSN."""
    lsn = _query_server(PRIMARY_LSN)
    if "/" not in lsn:
        return lsn or "unknown"
    for _ in range(10):
        time.sleep(0.2)
        if (replayed := _query_server(f"select pg_last_wal_replay_lsn() >= '{lsn}'")) != "f":
            return "yes" if replayed else "unknown"
    return "no"


def _update_attribute(*arguments: str) -> bool:
    """Run attrd_updater on the resource's node attribute, and say whether it succeeded."""
    return subprocess.call(["attrd_updater", "--name", os.environ["OCF_RESKEY_attribute"], *arguments]) == 0


def _monitor(state: Path) -> None:
    """Set the node attribute: 1 after two "yes" in a row, 0 after a "no" or too many "unknown"; ``state`` counts."""
    previous, count, value = (state.read_text(encoding="utf-8") or "no 0 0").split()
    answer = _examine_copy()
    unknowns = int(count) + 1 if answer == "unknown" else 0
    if answer == previous == "yes":
        value = "1"
    elif answer == "no" or unknowns > MOST_UNKNOWN:
        value = "0"
    _update_attribute("--update", value)
    state.write_text(f"{answer} {unknowns} {value}\n", encoding="utf-8")


def run_action(action: str) -> int:
    """Run an OCF action, and return its exit status."""
    state = Path(os.getenv("HA_RSCTMP", "/run/resource-agents"), f"tuchanka-{os.getenv('OCF_RESOURCE_INSTANCE')}")
    if action == "meta-data":
        sys.stdout.write(METADATA)
    elif action == "start" and not state.exists():
        if not _update_attribute("--update", "0"):
            return ERR_GENERIC
        state.write_text("no 0 0\n", encoding="utf-8")
    elif action == "stop":
        _update_attribute("--delete")
        state.unlink(missing_ok=True)
    elif action == "monitor":
        if not state.exists():
            return NOT_RUNNING
        _monitor(state)
    elif action not in {"start", "validate-all"}:
        return ERR_UNIMPLEMENTED
    return OK


if __name__ == "__main__":
    sys.exit(run_action("".join(sys.argv[1:2])))
