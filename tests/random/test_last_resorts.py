"""Second faults that the search for bad days reaches only by luck."""

import os
import re
from collections.abc import Iterator

import pytest

from tests.random.days.day import FREEZE_SERVER, UNARCHIVED
from tests.random.days.site import TABLESPACE
from tests.random.plain.site import PlainSite, Template, build_template
from tests.real.lab import CLUSTER, NODES, wait_for
from tuchanka.node.common.files import MAY_START

pytestmark = [
    pytest.mark.slow,
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="real servers need root"),
]

PRIMARY, STANDBY = NODES
SWITCH_WAL = "select pg_walfile_name(pg_switch_wal())"
ROWS = "select string_agg(id::text, ' ' order by id) from near"


@pytest.fixture(scope="module")
def template() -> Iterator[Template]:
    with build_template() as made:
        yield made


@pytest.fixture
def site(template: Template) -> Iterator[PlainSite]:
    with template.start_site() as started:
        yield started
        print(started.read_log())  # pytest shows it after a failure


def test_a_probe_adopts_no_stale_copy_that_was_promoted_by_hand(site: PlainSite) -> None:
    paths = site.instance.paths
    site.power_off(STANDBY)
    assert site.ask(PRIMARY, "insert into near values (1)") == ""
    site.power_off(PRIMARY)
    site.power_on(STANDBY)
    start = f"{paths.programs}/pg_ctl", "start", "-D", paths.config, "-l", paths.log
    assert site.attempt(STANDBY, *start, user="postgres")
    assert site.ask(STANDBY, "select pg_promote()") == "t"

    site.run(STANDBY, f"install -D /dev/null {MAY_START}; systemctl start corosync-qdevice pacemaker")
    site.settle()

    assert not site.has_clients(STANDBY)
    assert site.holds(STANDBY, f"test -e {paths.stray}")
    site.require("restore", CLUSTER, "--force")
    wait_for(site.is_synchronous, "a synchronous pair")
    assert [site.ask(node, ROWS) for node in NODES] == ["1", "1"]


def test_a_refused_copy_keeps_the_commits_of_its_standalone_run(site: PlainSite) -> None:
    site.require("cluster", "stop", CLUSTER)
    site.attempt(STANDBY, "touch", site.instance.paths.stray, user="postgres")
    site.power_off(PRIMARY)
    site.away.add(PRIMARY)
    site.require("restore", STANDBY, "--standalone")
    assert site.ask(STANDBY, "insert into near values (2)") == ""
    site.away.clear()

    site.require("restore", CLUSTER, "--force")

    wait_for(site.is_synchronous, "a synchronous pair")
    assert [site.ask(node, ROWS) for node in NODES] == ["2", "2"]


def test_a_total_loss_is_recovered_up_to_a_gap_in_the_archive_only_by_force(site: PlainSite) -> None:
    segments = [site.ask(PRIMARY, f"insert into near values ({row})", SWITCH_WAL) for row in (1, 2, 3)]
    wait_for(lambda: site.ask(PRIMARY, UNARCHIVED) == "0", "the archiving")
    (file,) = (site.folder / "shared/archive").rglob(f"{segments[1]}-*")
    file.unlink()
    for node in NODES:
        site.run(node, f"{FREEZE_SERVER}; rm -rf {site.instance.paths.data} {TABLESPACE}/*")
    for node in NODES:
        site.power_off(node)

    refusal = site.tuchanka("restore", CLUSTER, "--from-archive").error
    outcome = site.tuchanka("restore", CLUSTER, "--from-archive", "--force")

    assert f"lacks {segments[1]}" in refusal
    assert "pass --force" in refusal
    assert not outcome.status, outcome.output
    assert "where the archive has a gap" in outcome.confirmations[0]
    assert site.ask(site.find_primary(), ROWS) == "1"


def test_a_recovery_stops_the_clients_first_and_serves_again_if_its_build_fails(site: PlainSite) -> None:
    target = site.ask(PRIMARY, "insert into near values (1)", "select clock_timestamp()::text")
    site.ask(PRIMARY, "insert into near values (2)")
    for bundle in (site.folder / "shared/archive").rglob("bundle/1"):
        bundle.unlink()

    outcome = site.tuchanka("archive", "restore", site.instance.name, "--at", target)

    assert outcome.status == 3, outcome.output
    assert re.search(r"(?s)✓ stop .*✗ refill .*✓ resume", outcome.output), outcome.output
    assert "stopped servers" not in outcome.error
    wait_for(site.is_synchronous, "a synchronous pair")
    assert site.ask(site.find_primary(), "insert into near values (3)", ROWS) == "1 2 3"
