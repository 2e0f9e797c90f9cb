"""The defaults on real clusters: servers of the previous release get them, a pair grows, and nodes are lost."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.real import test_deploy_upgrade as servers
from tests.real.bed.driver import Bed
from tests.real.conftest import Watched
from tests.real.lab import UP_S, RealLab, new_lab, wait_for
from tests.real.test_deploy_pair import is_synchronous, new_pair_bed
from tests.real.test_old_labs import PREVIOUS_RELEASE, install
from tests.topologies import COMMIT_FENCE, HEALING, NO_SLOTS, SYNCHRONOUS, add_weak_keys, render_addresses

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

ARCHIVE = """\
[archive]
host = "qw"
passphrase_file = "passphrase"
full = "7d"
differential = "1d"
block_incremental = true
"""
THIRD_NODE = 'nodes.pg3 = { address = "10.77.0.14", site = "dc3" }\n'
SYNCHRONOUS_STANDBYS = "select count(*), count(*) filter (where sync_state = 'sync') from pg_stat_replication"


def list_new_defaults(bed: Bed) -> set[str]:
    return {default["key"].rpartition(".")[2] for default in bed.json("plan")["new_defaults"]}


def apply_while_writing(bed: Bed, text: str) -> None:
    bed.file.write_text(text)
    with servers.writing(bed):
        bed.tuchanka(*servers.APPLY)
    assert "nothing differs" in bed.tuchanka("plan").stdout


# test_pair_upgrade.py updates a pair that keeps its keys.
@pytest.mark.parametrize(
    ("keeps_old", "is_asynchronous"),
    [(False, True), (False, False), (True, True)],
    ids=["to the new-asynchronous", "to the new-former pair", "keeping the old-asynchronous"],
)
def test_servers_of_the_previous_release_are_updated(tmp_path: Path, is_asynchronous: bool, keeps_old: bool) -> None:
    with new_pair_bed("new-defaults", tmp_path, "pg3") as bed:
        (tmp_path / "passphrase").write_text("only the owner knows it\n")
        text = bed.file.read_text() + ARCHIVE
        for line in (NO_SLOTS, *(COMMIT_FENCE, HEALING, SYNCHRONOUS) * is_asynchronous):
            text = text.replace(line, "")
        bed.file.write_text(text)
        servers.deploy_release(bed, install(PREVIOUS_RELEASE, tmp_path))
        wait_for(lambda: not bed.json("status")[0]["problems"], "a healthy cluster", every=2)
        assert (bed.json("status")[0]["instances"][0]["pair"] is None) == is_asynchronous
        assert list_new_defaults(bed) >= {"failover_slots", *("synchronous", "rejoin") * is_asynchronous}
        if keeps_old:
            bed.tuchanka("switchover", "shop")
            apply_while_writing(bed, add_weak_keys(text))
            assert (bed.json("status")[0]["instances"][0]["pair"] is None) == is_asynchronous
            return
        apply_while_writing(bed, text)
        wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
        if is_asynchronous:
            add_third_node(bed)


def add_third_node(bed: Bed) -> None:
    text, line_end = bed.file.read_text().replace("witness = true\n", ""), 'site = "dc2" }\n'
    apply_while_writing(bed, text.replace(line_end, line_end + THIRD_NODE))
    assert servers.as_lab(bed).sql(servers.primary(bed), SYNCHRONOUS_STANDBYS) == "2|1"
    bed.tuchanka("archive", "backup", "shop")


@pytest.fixture(scope="module")
def four(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    """A lab with two nodes in each of two sites, and a witness."""
    assert watched
    text = render_addresses("aabb").replace('provider = "servers"', 'network.host = "10.77.0.254"')
    (file := tmp_path_factory.mktemp("four") / "four.toml").write_text(f'{text}primary_vip = "10.77.0.101"\n')
    with new_lab() as lab:
        lab.run("--topology", str(file), "up", seconds=UP_S)
        yield lab


def test_four_nodes_keep_every_commit_through_the_loss_of_the_primarys_site(four: RealLab, tmp_path: Path) -> None:
    faults = ("--fault=site-power-off", "--fault=isolate-site")
    four.run("test", *faults, "--target=primary", "--rounds=1", f"--out={tmp_path}/out", seconds=UP_S)
    trials = json.loads((tmp_path / "out/summary.json").read_text())["trials"]
    assert [(trial["recovered"], trial["lost"]) for trial in trials] == 2 * [(True, 0)]


def test_the_loss_of_the_primary_and_its_confirming_standby_is_waited_out_or_confirmed(four: RealLab):
    _, confirming = lose_primary_and_confirming_standby(four, "first")
    four.run("power-on", confirming)
    assert four.sql(wait_for(lambda: find_primary(four), "a promotion", every=2), "table first") == "1"
    four.run("up", seconds=UP_S)

    lost = lose_primary_and_confirming_standby(four, "second")
    refusal = four.refuse("restore", "prod", "--yes", code="start-would-lose-commits")
    assert f"may exist only on {' and '.join(sorted(lost))}" in refusal
    four.run("restore", "prod", "--force", "--yes", seconds=UP_S)
    assert four.sql(find_primary(four), "insert into first values (2) returning 2") == "2"


def read_status(lab: RealLab) -> dict[str, Any]:
    return json.loads(lab.run("status", "--json", status=None).stdout)[0]


def find_primary(lab: RealLab) -> str:
    """Return the node that accepts writes; empty if there is none."""
    copies = read_status(lab)["instances"][0]["copies"]
    return next((copy["node"] for copy in copies if copy["in_recovery"] is False), "")


def lose_primary_and_confirming_standby(lab: RealLab, table: str) -> tuple[str, str]:
    """Commit a table, power both nodes off, wait until both other nodes have refused, and return the lost nodes."""
    primary = find_primary(lab)
    lab.sql(primary, f"create table {table} as select 1")
    confirming = lab.sql(primary, "select application_name from pg_stat_replication where sync_state = 'sync'")
    lab.run("power-off", primary, confirming)
    says = f"is not promoted: acknowledged commits may exist only on {' and '.join(sorted((primary, confirming)))}"

    def have_both_refused() -> bool:
        problems = "\n".join(read_status(lab)["problems"])
        return len({*re.findall(rf"shop on (\w+) {says}", problems)}) == 2

    wait_for(have_both_refused, "the refusals", every=2)
    assert not find_primary(lab)
    return primary, confirming
