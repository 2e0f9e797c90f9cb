"""``apply`` gives the three clusters made by hand tuchanka's timeouts and helpers while a client writes."""

import re
import sys
from pathlib import Path

import pytest

from tests.manage.adopt.ours import with_our_timeouts
from tests.patience import until
from tests.real.test_adopt import BED, Bed, bed
from tests.real.test_adopt_managed import operate, primaries, sql, wait_for_failovers
from tests.real.test_single_server import Written, holds, kill_when, writing
from tuchanka.topology.load import load

__all__ = ["bed"]  # a fixture
pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

STARTS = "cat $(find /var/lib/postgresql -name postmaster.pid ! -path '*.before-*' | sort) | grep -E '^[0-9]{10}$'"
OTHERS = """cibadmin --query --xpath "//resources/*[@class='stonith' or @id='books-clone' or @id='front']"
cibadmin --query --scope constraints; true"""
MOMENTS = (
    "test -e /etc/tuchanka/helpers.conf",
    "grep -q 'token_coefficient: 0' /etc/corosync/corosync.conf",
    "crm_attribute --name maintenance-mode --query --quiet | grep -q true",
)
"""Where ``apply`` is killed under Pacemaker: as soon as the command succeeds on the first node."""


def admit_client(bed: Bed) -> dict[str, str]:
    """Create the client's role in the first instance, and return its options."""
    instance = load(bed.file).clusters[0].instances[0]
    primary = primaries(bed)[instance.name]
    if not sql(bed, primary, instance, "select to_regrole('clerk')"):
        sql(bed, primary, instance, "create user clerk password 'clerk'; grant all on schema public to clerk")
    for node in bed.nodes:
        bed.on(node, f"echo host postgres clerk samenet scram-sha-256 >> {instance.paths.config}/pg_hba.conf")
        sql(bed, node, instance, "select pg_reload_conf()")
    return {"dbname": "postgres", "port": str(instance.port)}


def count_lost(bed: Bed, written: Written) -> int:
    instance = load(bed.file).clusters[0].instances[0]
    rows = sql(bed, primaries(bed)[instance.name], instance, "select seq from written")
    return len(written.acknowledged - {*map(int, rows.split())})


def lose_primary(bed: Bed, client: dict[str, str]) -> tuple[float, int]:
    """Cut the power of the first instance's primary, and restore it; return the outage and the lost commits."""
    instance = load(bed.file).clusters[0].instances[0]
    if bed.name == "pair" and primaries(bed)[instance.name] == "srv1":  # no node would take over from the tie breaker
        bed.tuchanka("switchover", instance.name)
    before = primaries(bed)
    node = before[instance.name]
    others = [other for other in bed.nodes if other != node]
    psql = f"runuser -u postgres -- psql -At -h {instance.paths.sockets} -p {instance.port}"
    writes = psql + """ -c "select 1 from pg_stat_activity where usename = 'clerk'" | grep -q 1"""  # noqa: S608
    with writing(bed, str(instance.primary_vip.address), **client) as written:
        bed.run(*BED, "off", node)
        until(lambda: any(holds(bed, other, writes)() for other in others), "the client on the new primary")
    wait_for_failovers(bed, before, node)
    lost = count_lost(bed, written)
    bed.run(*BED, "on", node)
    bed.tuchanka("restore", node)
    until(lambda: bed.json("status")[0]["healthy"], "a healthy cluster")
    return written.longest_s, lost


def write_topologies(bed: Bed, folder: Path) -> tuple[Bed, Bed]:
    """Return the managed cluster as it was found, and with tuchanka's timeouts and helpers."""
    found, ours = Bed(bed.name, folder / "found.toml"), Bed(bed.name, folder / "ours.toml")
    found.file.write_text(f"managed = true\n{bed.file.read_text()}")
    ours.file.write_text(with_our_timeouts(bed.name, bed.file.read_text()))
    return found, ours


def test_apply_brings_our_timeouts_and_helpers_and_takes_them_back(bed: Bed, tmp_path: Path) -> None:
    (found, ours), client, first = write_topologies(bed, tmp_path), admit_client(bed), bed.nodes[0]
    cluster = load(ours.file).clusters[0]
    apply = ("apply", "--yes", cluster.name)
    assert "nothing differs" in found.tuchanka(*apply).stdout
    sys.stdout.write(ours.tuchanka("plan", check=False).stdout)
    before = [bed.on(first, OTHERS), *(bed.on(node, STARTS) for node in bed.nodes)]
    with writing(bed, str(cluster.instances[0].primary_vip.address), **client) as written:
        for moment in MOMENTS if cluster.stack == "pacemaker" else ():
            kill_when(ours, holds(ours, first, moment), *apply)
        operate(ours, *apply)
    assert count_lost(ours, written) == 0
    assert [bed.on(first, OTHERS), *(bed.on(node, STARTS) for node in bed.nodes)] == before
    assert "nothing differs" in ours.tuchanka(*apply).stdout
    kept = bed.on(first, "find /var/lib/tuchanka/replaced -type f")
    assert re.search(
        "patroni.dynamic.json" if bed.name == "pat" else r"(?s)corosync\.conf.*cib\.xml",
        "".join(sorted(kept.split())),
    )

    anew = Bed(bed.name, tmp_path / "anew.toml")
    anew.file.write_text(f"managed = true\n{anew.adopt().stdout}")
    assert "nothing differs" in anew.tuchanka("plan").stdout
    sys.stdout.write(f"power loss (seconds, lost commits): {lose_primary(ours, client)}\n")

    operate(found, *apply)
    assert not bed.on(first, "ls /etc/tuchanka/helpers.conf /usr/lib/ocf/resource.d/tuchanka/*; true")
    for log in tmp_path.rglob("*.log"):
        assert not re.search("calvin|streams123|rep-pass", log.read_text())
