"""The manual's commands take the recommended pair from Debian 12 to 13 while a client writes."""

import os
import re
import shutil
import subprocess
import textwrap
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.bed.driver import BED, Bed
from tests.real.client import make_database
from tests.real.lab import PROGRAM, wait_for
from tests.real.runbooks import read_section
from tests.real.test_deploy_pair import is_synchronous
from tests.real.test_deploy_upgrade import APPLY, as_lab, primary, writing
from tests.topologies import spell_out_example

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

MACHINES = ("pg1", "pg2", "qw")
# Only Debian 13's glibc knows the lower case of U+A7CB, so the upgrade really breaks the index on lower().
SCHEMA = r"""
create table customers as select md5(n::text) || chr(160 + n) as name from generate_series(1, 2000) n;
insert into customers values (U&'\A7CB');
create unique index by_default on customers (name);
create index by_glibc on customers (name collate "en_US");
create index by_icu on customers (name collate "en-x-icu");
create index on customers (lower(name))
"""
UNATTENDED = """
set -e
export DEBIAN_FRONTEND=noninteractive APT_LISTCHANGES_FRONTEND=none
echo 'APT::Get::Assume-Yes "true";' > /etc/apt/apt.conf.d/yes
printf '%s\\n' force-unsafe-io 'path-exclude=/usr/share/doc/*' 'path-exclude=/usr/share/locale/*/*' \
    > /etc/dpkg/dpkg.cfg.d/quick
rm -f /var/lib/man-db/auto-update
"""
TIMELINE = "select left(pg_walfile_name(pg_current_wal_lsn()), 8)"
STALE = "select count(*) from pg_collation where collversion <> pg_collation_actual_version(oid)"


@pytest.fixture
def bed(tmp_path: Path) -> Iterator[Bed]:
    if os.geteuid() != 0 or not shutil.which("socat"):
        pytest.skip("the servers need root and socat")
    made = Bed("release", tmp_path / "my.toml", "pacemaker")
    keys = f'postgresql = 15\nlocale = "en_US.UTF-8"\nssh.config = "{made.config}"\n[network]'
    made.file.write_text(spell_out_example("servers").replace("[network]", keys))
    try:
        made.run(*BED, "up", *(f"{name}:12" for name in MACHINES))
        yield made
    finally:
        made.run(*BED, "down")


def read_steps(heading: str) -> list[str]:
    """Return the lines of a section's code blocks; a here-document stays with its command."""
    section = read_section("upgrade.md", heading)
    return list(map(textwrap.dedent, re.findall(r"(?m)^    (?:.*<<'END'\n(?:.*\n)*?    END|.+)", section)))


def run_command(bed: Bed, command: str, *, check: bool = True) -> subprocess.CompletedProcess[str]:
    confirmed = command.replace("tuchanka apply", "tuchanka apply --yes prod")
    script = f'topology=$1; tuchanka() {{ "$0" --topology "$topology" "$@"; }}; {confirmed}'
    return bed.run("sh", "-ec", script, PROGRAM, bed.file, check=check, inside=False)


def follow_section(bed: Bed, heading: str) -> None:
    for step in read_steps(heading):
        if machine := re.fullmatch(r"# Upgrade (\w+)\.", step):
            bed.on(machine[1], "\n".join([UNATTENDED, *read_steps("Upgrade a machine"), "sync --file-system /"]))
        else:
            run_command(bed, step)


def check_mixed_releases(bed: Bed) -> None:
    """The standby finds the broken index while the old primary serves, and only collations forbid a switchover."""
    amcheck, status = read_steps("Find affected indexes")
    report = run_command(bed, amcheck, check=False)
    assert re.findall(r'btree index "(.*)":', report.stdout) == ["shop.public.customers_lower_idx"], report
    assert "glibc" in run_command(bed, status, check=False).stdout
    (cluster,) = bed.json("status")
    assert [problem for problem in cluster["problems"] if "glibc" not in problem] == []
    assert "glibc" in bed.refuse("switchover", "shop", code="no-promotable-standby")


def test_a_pair_reaches_the_next_release_with_one_switchover_and_valid_indexes(bed: Bed) -> None:
    lab = as_lab(bed)
    bed.tuchanka(*APPLY)
    make_database(lab, "pg1", SCHEMA)
    timeline = int(lab.sql("pg1", TIMELINE), 16)
    amcheck = read_steps("Find affected indexes")[0]
    with writing(bed):
        follow_section(bed, "Prepare")
        run_command(bed, amcheck.replace("pg2", "pg1"))
        follow_section(bed, "Upgrade the witness and the standby")
        check_mixed_releases(bed)
        follow_section(bed, "Switch over")
        run_command(bed, amcheck)
        follow_section(bed, "Finish")
    assert {bed.on(name, ". /etc/os-release; echo $VERSION_ID") for name in MACHINES} == {"13\n"}
    assert int(lab.sql("pg2", TIMELINE), 16) == timeline + 1
    assert lab.sql("pg2", STALE, "shop") == "0"
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=3)
    assert bed.json("plan")["differences"] == []

    with writing(bed):
        bed.run(*BED, "off", "pg2")
        wait_for(lambda: lab.sql("pg1", "select pg_is_in_recovery()") == "f", "the failover", every=3)
        bed.run(*BED, "on", "pg2")
        wait_for(lambda: is_synchronous(bed), "the rejoin", every=3)
    assert primary(bed) == "pg1"
    for node in ("pg1", "pg2"):
        run_command(bed, amcheck.replace("pg2", node))
