"""Another PostgreSQL server on the instance's port, or other data in its directory, never serves."""

import json

import pytest

from tests.real.lab import AS_POSTGRES, CLUSTER, DATA, INSTANCE, RealLab, wait_for
from tuchanka.node.postgres.identity import RECORDS

pytestmark = pytest.mark.lab

STACK = ("pacemaker", "corosync-qdevice", "corosync")
OTHER = "/var/lib/postgresql/17/main"


def alarms(lab: RealLab) -> str:
    return lab.run("alarms", CLUSTER, "--json", status=None).stdout


def refused_start(lab: RealLab, node: str) -> str:
    """Wait until the agent has refused to start the copy, and return its reason."""

    def reason() -> str:
        (seen,) = (one for one in lab.state()["nodes"] if one["name"] == node)
        return str(seen["fail_reasons"].get(INSTANCE, ""))

    return wait_for(reason, "a start that fails", every=0.5)


def test_debians_own_server_and_its_data_are_named_and_never_promoted(disturbed: RealLab) -> None:
    lab = disturbed
    primary, node = lab.primary, lab.standby
    timeline = "select left(pg_walfile_name(pg_current_wal_lsn()), 8)"
    before = lab.sql(primary, timeline)
    wait_for(lambda: lab.on_disk(node, f"{RECORDS[1:]}/{INSTANCE}").exists(), "the record of the identifier")
    try:
        lab.execute(node, "pg_createcluster", "17", "main", "--port=5432", "--start-conf=auto", "--", "--no-sync")
        lab.execute(node, "systemctl", "enable", "postgresql@17-main")
        said = lab.run("status", CLUSTER, status=1).stdout
        assert "PostgreSQL cluster 17/main would take the port 5432" in " ".join(said.split())
        assert "NotReady" in alarms(lab)

        for service in STACK:
            lab.execute(node, "systemctl", "stop", service)
        lab.execute(node, "systemctl", "start", "postgresql@17-main")
        assert f"with the data directory {OTHER}" in lab.run("restore", node, status=3).stderr
        lab.execute(node, "systemctl", "start", *reversed(STACK))  # as 'pcs cluster start' does
        assert f"another PostgreSQL server, with the data directory {OTHER}" in refused_start(lab, node)
        assert "OtherServer" in alarms(lab)

        # Its data in the instance's directory: a wrong disk is mounted there.
        lab.execute(node, "systemctl", "stop", "postgresql@17-main")
        lab.execute(node, "mount", "--bind", OTHER, f"/{DATA}")
        lab.execute(node, *AS_POSTGRES, "touch", f"/{DATA}/standby.signal")
        lab.execute(primary, "crm_resource", "--cleanup", "--resource", INSTANCE, "--node", node)
        wait_for(
            lambda: "holds the database system" in refused_start(lab, node), "the refusal of the data", every=0.5
        )
    finally:
        lab.execute(node, "umount", f"/{DATA}", status=None)
        lab.execute(node, "systemctl", "disable", "--now", "postgresql@17-main", status=None)
        lab.execute(node, "pg_dropcluster", "17", "main", status=None)
    assert (lab.primary, lab.sql(primary, timeline)) == (primary, before)
    lab.run("restore", node)


def test_a_standby_that_is_ahead_is_an_alarm_and_its_wal_is_saved(disturbed: RealLab) -> None:
    lab = disturbed
    primary, node = lab.primary, lab.standby
    lab.run("standby", node)
    for service in STACK:
        lab.execute(node, "systemctl", "stop", service)
    pg_ctl = (*AS_POSTGRES, "/usr/lib/postgresql/17/bin/pg_ctl", "-D", f"/etc/postgresql/17/{INSTANCE}", "-sw")
    lab.execute(node, *pg_ctl, "start", "-l", "/dev/null")
    lab.execute(node, *pg_ctl, "promote")
    lab.sql(node, "create table only_here as select 'the only copy' as text")
    lab.execute(node, *pg_ctl, "stop")
    lab.execute(node, *AS_POSTGRES, "touch", f"/{DATA}/standby.signal")
    lab.execute(node, *pg_ctl, "start", "-l", "/dev/null")
    wait_for(lambda: "StandbyAhead" in alarms(lab), "the alarm", every=0.5)
    lab.execute(node, *pg_ctl, "stop")

    assert "save its data directory first" in lab.run("unstandby", node, status=3).stderr
    steps = json.loads(lab.run("restore", node, "--force", "--json").stdout)
    (saved,) = (step["text"].rpartition(" ")[2] for step in steps if step["action"] == "save-wal")
    assert lab.execute(node, "grep", "-rl", "the only copy", saved)
    assert lab.sql(node, "select to_regclass('only_here')") == ""
    assert lab.primary == primary
