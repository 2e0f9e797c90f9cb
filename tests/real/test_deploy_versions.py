"""The recommended pair fails over and rejoins with an instance of each PostgreSQL version."""

import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tests.real.bed.driver import BED, Bed
from tests.real.conda_postgresql import ensure_package
from tests.real.lab import wait_for
from tests.real.next_postgresql import INSTALL_19
from tests.real.test_deploy_pair import ORDERS, SCHEMA, new_pair_bed

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

VERSIONS = (14, 15, 16, 17, 18, 19)
IN_CONDA = (14, 15, 16, 18)
INSTALL = "cat > /root/new.deb; dpkg --force-unsafe-io --install /root/new.deb; rm /root/new.deb; sync -f /"
INSTANCE = """
[clusters.prod.instances.v{0}]
postgresql = {0}
port = 54{0}
home = "pg1"
settings.wal_compression = "on"  # not all builds of conda-forge have lz4
synchronous = {{ max_wait = "0s", crash_failover = false }}
failover_slots = false
primary_vip = {{ name = "v{0}", address = "10.77.0.2{0}" }}
"""
INSERT = "insert into orders values ({})"
ROWS = "select pg_is_in_recovery(), count(*), sum(id) from orders"


@pytest.fixture
def bed(tmp_path: Path) -> Iterator[Bed]:
    if not shutil.which("micromamba"):
        pytest.skip("the versions that Debian lacks need micromamba")
    with new_pair_bed("versions", tmp_path) as made:
        cluster = made.file.read_text().partition("[clusters.prod.instances.shop]")[0]
        made.file.write_text(cluster + "".join(map(INSTANCE.format, VERSIONS)))
        for node in ("pg1", "pg2"):
            made.on(node, INSTALL_19)
        for version in IN_CONDA:
            install_conda_build(made, version)
        yield made


def install_conda_build(bed: Bed, version: int, nodes: tuple[str, ...] = ("pg1", "pg2")) -> None:
    package = ensure_package(version)
    for node in nodes:
        with package.open("rb") as content:
            assert bed.start(*BED, "console", node, "sh", "-ec", INSTALL, stdin=content).wait(HANGS_S) == 0


def query_instances(bed: Bed, *statements: str, host: str = "") -> list[str]:
    """Return the output or the error of each instance, through its VIP unless a host is given."""
    outputs = []
    for version in VERSIONS:
        uri = f"postgresql://app:app@{host or f'10.77.0.2{version}'}:54{version}/postgres?connect_timeout=10"
        psql = ("timeout", str(HANGS_S), "psql", "-XAtq", "--set=ON_ERROR_STOP=1", uri)
        done = bed.run(*psql, *(f"--command={text}" for text in statements), check=False)
        outputs.append((done.stdout + done.stderr).strip())
    return outputs


def are_synchronous(bed: Bed) -> bool:
    (cluster,) = bed.json("status")
    return cluster["healthy"] and all(instance["pair"]["mode"] == "synchronous" for instance in cluster["instances"])


def test_each_version_keeps_every_commit_and_rejoins_after_a_power_loss(bed: Bed) -> None:
    sys.stdout.write(bed.on("pg1", "dpkg-query --show 'postgresql-1?'"))
    bed.tuchanka("apply", "--yes", "prod")
    wait_for(lambda: are_synchronous(bed), "synchronous pairs", every=3)
    for version in VERSIONS:
        bed.tuchanka("psql", f"v{version}", "--", "-c", SCHEMA)
    running = query_instances(bed, "select current_setting('server_version_num')::int / 10000")
    assert running == list(map(str, VERSIONS))
    inserts = (INSERT.format(number) for number in range(ORDERS))
    assert set(query_instances(bed, *inserts, ROWS, host="10.77.0.11")) == {f"f|{ORDERS}|{sum(range(ORDERS))}"}

    bed.run(*BED, "off", "pg1")
    wait_for(lambda: set(query_instances(bed, "select pg_is_in_recovery()")) == {"f"}, "the failovers", every=1)
    rows = f"{ORDERS + 1}|{sum(range(ORDERS + 1))}"
    assert set(query_instances(bed, INSERT.format(ORDERS), ROWS)) == {f"f|{rows}"}

    bed.run(*BED, "on", "pg1")
    wait_for(lambda: set(query_instances(bed, ROWS, host="10.77.0.11")) == {f"t|{rows}"}, "the rejoin", every=3)
    wait_for(lambda: are_synchronous(bed), "synchronous pairs", every=3)
    assert "copy the data" not in bed.on("pg1", "journalctl --identifier=restore --output=cat")
