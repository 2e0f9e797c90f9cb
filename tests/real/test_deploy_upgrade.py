"""Servers that the oldest version has deployed are brought up to date while a client writes."""

import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from tests.conftest import ROOT
from tests.real.bed.driver import BED, Bed, roles
from tests.real.client import client, make_database
from tests.real.lab import wait_for
from tests.real.test_old_labs import install
from tests.topologies import add_weak_keys, omit_weak_keys
from tuchanka.cluster.deployment.revision import REVISION

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

OLDEST_SERVERS = "5424ffcf"
STACKS = {"pacemaker": "", "patroni": 'stack = "patroni"\npatroni.profile = "tight"\n'}
APPLY = ("apply", "--yes", "prod")
COUNT = "select count(*) from written"
VIP = "10.77.0.101"
FENCING = "crm_attribute --quiet --query --name stonith-watchdog-timeout"


def deploy_release(bed: Bed, released: Path) -> None:
    """Deploy with an earlier version, and flush what that version has left to the kernel's writeback."""
    text = bed.file.read_text()
    bed.file.write_text(omit_weak_keys(text))
    bed.run(released, "--topology", bed.file, *APPLY)
    bed.file.write_text(text)
    make_database(as_lab(bed), "pg1", "select")
    for node in ("pg1", "pg2"):
        bed.on(node, "sync --file-system / /var/lib/postgresql")


@contextmanager
def new_bed(kind: str, name: str, folder: Path, *, stock: bool = False) -> Iterator[Bed]:
    """Give three bare servers, and the oldest example's topology for one of the ``STACKS``."""
    if os.geteuid() != 0 or not shutil.which("socat"):
        pytest.skip("the servers need root and socat")
    made, stack = Bed(f"{name}-{kind}", folder / "my.toml", "" if stock else kind), STACKS[kind]
    text = subprocess.check_output(["git", "show", f"{OLDEST_SERVERS}:examples/servers.toml"], cwd=ROOT, text=True)
    text = text.replace("witness = true\n", f"witness = true\n{stack}")
    text = add_weak_keys(text.partition("standby_vips")[0] if stack else text)
    made.file.write_text(text.replace("[network]", f'ssh.config = "{made.config}"\n[network]'))
    try:
        made.run(*BED, "up", "pg1", "pg2", "qw")
        yield made
    finally:
        if not os.environ.get("KEEP_BEDS"):
            made.run(*BED, "down")


def as_lab(bed: Bed) -> Any:
    """Return what a ``Client`` needs of a lab."""

    def sql(node: str, statement: str, database: str = "postgres") -> str:
        psql = ("runuser", "-u", "postgres", "--", "psql", "-XAtc", statement, database)
        return bed.run(*BED, "console", node, *psql).stdout.strip()

    return cast("Any", SimpleNamespace(sql=sql, argv_inside=bed.argv))


def primary(bed: Bed) -> str:
    return wait_for(lambda: [node for node, role in roles(bed).items() if role == "primary"], "a primary", every=1)[0]


@contextmanager
def writing(bed: Bed) -> Iterator[None]:
    """Let a client write meanwhile, and find every acknowledged row afterwards."""
    lab = as_lab(bed)
    with client(lab, [VIP]) as writer:
        before = int(lab.sql(primary(bed), COUNT, "shop"))
        yield
        node = primary(bed)
        wait_for(lambda: int(lab.sql(node, COUNT, "shop")) > before + 200, "more rows", every=1)
        assert writer.lost(node) == set()


def kill_apply(bed: Bed, line: str, later_s: float = 0) -> None:
    with bed.start_tuchanka(*APPLY) as running:
        said = []
        for said_now in running.stderr or ():
            said.append(said_now)
            if re.match(line, said_now):
                time.sleep(later_s)
                running.kill()
                sys.stdout.write(f"killed {later_s} s after {said_now}")
                return
    pytest.fail(f"apply has ended before {line}:\n{''.join(said)}")


def revisions(bed: Bed) -> dict[str, int]:
    return {machine: stamp["revision"] for machine, stamp in bed.json("plan")["versions"].items()}


def fail_over(bed: Bed) -> str:
    """Cut the primary's power, find its rows on the successor, and return the lost node."""
    lab, lost = as_lab(bed), primary(bed)
    (successor,) = {"pg1", "pg2"} - {lost}
    rows = lab.sql(lost, COUNT, "shop")
    wait_for(lambda: lab.sql(successor, COUNT, "shop") == rows, "the rows on the standby", every=1)
    wait_for(lambda: all("is unfinished" in text for text in bed.json("status")[0]["problems"]), "health", every=1)
    bed.run(*BED, "off", lost)
    wait_for(lambda: lab.sql(successor, "select pg_is_in_recovery()") == "f", "the failover", every=1)
    assert lab.sql(successor, COUNT, "shop") == rows
    return lost


def lose_the_primary(bed: Bed) -> None:
    lost = fail_over(bed)
    bed.run(*BED, "on", lost)
    bed.tuchanka("restore", lost)


def assert_up_to_date(bed: Bed) -> None:
    assert "nothing differs" in bed.tuchanka("plan").stdout
    assert revisions(bed) == dict.fromkeys(("pg1", "pg2", "qw"), REVISION)


def list_warnings(bed: Bed) -> str:
    return "\n".join(f"{warning['what']}; {warning['hint']}" for warning in bed.json("plan")["warnings"])


def standby(bed: Bed) -> str:
    (node,) = {"pg1", "pg2"} - {primary(bed)}
    return node


def measure_standby(bed: Bed) -> float:
    """Measure the watchdog of the standby's node, and return its factor."""
    node = standby(bed)
    shown = bed.json("watchdog", "--measure", node, "--yes")
    (factor,) = (watchdog["factor"] for watchdog in shown["nodes"] if watchdog["node"] == node)
    return factor


def test_pacemakers_servers_are_migrated_and_their_watchdogs_count_double_until_measured(tmp_path: Path) -> None:
    # Only stock servers show that the update installs the packages that the old version did not need.
    with new_bed("pacemaker", "old", tmp_path, stock=True) as bed:
        deploy_release(bed, install(OLDEST_SERVERS, tmp_path))
        assert (set(revisions(bed).values()), bed.on("pg1", FENCING)) == ({1}, "10000ms\n")
        warned = list_warnings(bed)
        assert "a failover then takes 23 s instead of 18 s" in warned
        assert "older than the previous release" in warned
        with writing(bed):
            kill_apply(bed, "✓ share")
            bed.tuchanka(*APPLY)
        assert_up_to_date(bed)
        assert bed.on("pg1", FENCING) == "15000ms\n"

        bed.refuse("watchdog", "--measure", primary(bed), "--yes", code="holds-primary")
        assert "--yes" in bed.tuchanka("watchdog", "--measure", standby(bed), check=False).stderr
        factor = measure_standby(bed)
        bed.tuchanka("plan")
        bed.tuchanka("switchover", "shop")
        factor = max(factor, measure_standby(bed))
        assert factor < 2
        assert "apply shortens them" in list_warnings(bed)
        bed.tuchanka(*APPLY)
        assert bed.on("pg1", FENCING) == f"{round(5000 + 5000 * factor)}ms\n"
        assert (bed.tuchanka("plan").returncode, list_warnings(bed)) == (0, "")
        assert bed.json("timing")["timing"]["reset_factor"] == factor


def test_patronis_servers_are_migrated_although_apply_is_killed_and_the_power_is_lost(tmp_path: Path) -> None:
    with new_bed("patroni", "old", tmp_path) as bed:
        deploy_release(bed, install(OLDEST_SERVERS, tmp_path))
        with writing(bed):
            kill_apply(bed, r"✓ etcd TLS +pg2", 4)
            kill_apply(bed, r"✓ etcd TLS +qw")
        lose_the_primary(bed)  # while one member of etcd requires TLS, and the others don't
        with writing(bed):
            bed.tuchanka(*APPLY)
        assert_up_to_date(bed)
        fail_over(bed)
