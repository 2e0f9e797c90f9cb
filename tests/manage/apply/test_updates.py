"""Machines of an earlier version are brought up to date: which steps, in which order, and what is refused."""

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest

from tests.conftest import ROOT
from tests.refusals import raises_code
from tests.topologies import add_keys, render_addresses
from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import File
from tuchanka.base.instance_paths import PGPASS
from tuchanka.cluster.contract.configuration import ChangeImpact
from tuchanka.cluster.deployment.record import STAMP, digest
from tuchanka.cluster.deployment.revision import REVISION, Stamp, parse_stamp
from tuchanka.manage.apply import words
from tuchanka.manage.apply.ordering.files import find_outdated_paths
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.compare import (
    WantedSettings,
    compare_files,
    compare_settings,
    compare_shared_keys,
)
from tuchanka.manage.apply.planning.model import Difference, Plan, Unseen
from tuchanka.manage.apply.planning.observe import Observed, ObservedFile
from tuchanka.manage.apply.planning.server import Line, Server, Setting
from tuchanka.manage.apply.planning.wanted import find_impact, render_wanted
from tuchanka.manage.apply.steps.base import Work
from tuchanka.migrations.servers.migration import Migration
from tuchanka.services import monitor
from tuchanka.stacks.pacemaker.render.helpers import AGENT, WATCH
from tuchanka.topology.load import load, parse
from tuchanka.topology.types import Topology

PROD = load(ROOT / "tests/servers.toml")
COROSYNC, SBD = "/etc/corosync/corosync.conf", "/etc/default/sbd"
KEY = "/etc/tuchanka/new.key"
RESTARTS_SERVER = re.compile(
    r"(restart|stop)\b[^;&|\n]* '?(pacemaker|corosync|sbd|patroni@\S*|postgres\S*)(\.service)?(\s|;|$)"
)


def plan_for(
    *older: str,
    applied: Topology = PROD,
    now: Topology | None = None,
    edited: str = "",
    secrets: Mapping[str, File] | None = None,
    **more: Any,
) -> Plan:
    """Return the plan for nodes on which revision 1 has written another version of these files."""
    differences, asked = [], {}
    for node in ("pg1", "pg2"):
        files = render_wanted(node, applied, [applied], {}).files
        texts = {path: file.content + "# older\n" * (path in older) for path, file in files.items()}
        record = {path: digest(text) for path, text in texts.items()}
        texts |= {edited: "edited"} if edited else {}
        found = {
            path: ObservedFile(
                path, f"{file.mode:o} {file.owner}:{file.group}", digest(texts[path]), text=texts[path]
            )
            for path, file in files.items()
        }
        wanted = render_wanted(node, now or applied, [applied], secrets or {})
        differences += compare_files(wanted, Observed(found, record, leftovers=more.get("leftovers", ())))
        asked[node] = tuple(filter(wanted.is_asked, wanted.usages))
    more.pop("leftovers", None)
    return Plan(differences=tuple(differences), asked=asked, **{"primaries": {"shop": "pg1"}, **more})


def steps(work: Work) -> list[str]:
    return [step.name for step in work.steps]


@pytest.mark.parametrize(("primary", "standby"), [("pg1", "pg2"), ("pg2", "pg1")])
def test_programs_are_replaced_on_the_standby_first_and_without_a_switchover(primary: str, standby: str):
    work = decide_steps(plan_for(AGENT, "/usr/local/bin/restore", primaries={"shop": primary}), PROD, PROD)
    assert (steps(work), work.left) == ([f"update programs {standby}", f"update programs {primary}"], ())
    assert {*work.steps[0].paths} == {AGENT, "/usr/local/bin/restore"}


def test_all_files_of_the_stack_together_cost_one_rolling_restart():
    work = decide_steps(
        plan_for(AGENT, SBD, COROSYNC, "/etc/systemd/system/corosync.service.d/state.conf"), PROD, PROD
    )
    assert sorted(steps(work)) == [
        "reload stack prod",
        "restart stack prod",
        "update programs pg1",
        "update programs pg2",
    ]


@pytest.mark.parametrize("stack", ["pacemaker", "patroni"])
def test_a_newer_version_restarts_no_server_that_its_plan_has_not_announced(stack: str):
    """The case of cloudnative-pg#7727: the topology is unchanged, and only the tool is newer."""
    topology = parse(add_keys(render_addresses("ab"), cluster=f'stack = "{stack}"\n'), "my.toml")
    wanted = render_wanted("pg1", topology, [topology], {})
    impacts = {path: find_impact(topology, "pg1", path) for path in wanted.files}
    announcements = set()
    for path in {impact: path for path, impact in impacts.items() if not impact.instance}.values():
        plan = plan_for(path, applied=topology)
        work = decide_steps(plan, topology, topology)
        announcements.add(announced := words.predict_outages(plan, work.steps, topology).get("prod"))
        has_restart = any(name.startswith(("restart", "stop")) for name in steps(work))
        assert ("switchover" in (announced or "")) == has_restart, path
        assert has_restart or not RESTARTS_SERVER.search(impacts[path].activation or ""), path
    assert "no write downtime" in announcements
    setting = Setting("wal_buffers", "512", "integer", "", "postmaster", "configuration file", "-1")
    server = Server(False, 0, {setting.name: setting}, (Line("ours", setting.name, "512"),))
    newer = (
        WantedSettings(node, "shop", {setting.name: "1024"}, ({setting.name: "512"},), "ours")
        for node in ("pg1", "pg2")
    )
    differences = (
        replace(new, asked=False, outdated=True) for node in newer for new in compare_settings(node, server)
    )
    plan = Plan(differences=tuple(differences), primaries={"shop": "pg1"})
    work = decide_steps(plan, topology, topology)
    assert "pg2: restart the standby of shop" in [step.describe(topology) for step in work.steps]
    assert "switchover" in words.predict_outages(plan, work.steps, topology)["prod"]


def test_an_older_corosync_conf_does_not_block_a_change_of_the_timeouts():
    faster = replace(PROD, profile="fast")
    assert "reload stack prod" in steps(decide_steps(plan_for(COROSYNC, now=faster), PROD, faster))


def test_new_secrets_reach_every_node_before_a_migration_and_that_comes_before_the_programs():
    migration = Migration("use TLS", "clients notice nothing", frozenset({WATCH}), run=None)
    plan = plan_for(AGENT, WATCH, secrets={KEY: File("x")}, migrations=(("prod", migration),))
    work = decide_steps(plan, PROD, PROD)
    assert steps(work) == [
        "install secrets pg2",
        "install secrets pg1",
        "migrate cluster prod",
        "update programs pg2",
        "update programs pg1",
    ]
    assert work.steps[-1].paths == (AGENT,)
    assert "  a new default; clients notice nothing" in words.describe_plan(plan, PROD)


@pytest.mark.parametrize(("password", "expected"), [("ours", ["install secrets pg1"]), ("another", [])])
def test_a_password_file_of_the_oldest_format_is_replaced_unless_it_was_edited(password: str, expected: list[str]):
    wanted = render_wanted("pg1", PROD, [PROD], {PGPASS: File("*:*:replication:replicator:ours\n", mode=0o600)})
    found = ObservedFile(PGPASS, "600 root:root", digest(f"*:5432:replication:replicator:{password}\n"))
    differences = tuple(one for one in compare_files(wanted, Observed({PGPASS: found}, {})) if one.kind == "secret")
    assert steps(decide_steps(Plan(differences=differences, primaries={"shop": "pg1"}), PROD, PROD)) == expected


def test_a_file_that_was_written_and_not_put_in_force_is_taken_up_again():
    plan = plan_for(unfinished={"pg1": (SBD,)})
    (step,) = decide_steps(plan, PROD, PROD).steps
    assert (plan.empty, step.name, step.nodes) == (False, "restart stack prod", ("pg1",))


def test_a_program_that_this_version_has_no_more_is_removed():
    work = decide_steps(plan_for(leftovers=("/usr/lib/tuchanka/restore/gone.py",)), PROD, PROD)
    assert work.steps[0].paths == ("/usr/lib/tuchanka/restore/gone.py",)


def test_a_program_that_was_edited_is_not_mixed_with_newer_ones():
    plan = plan_for(AGENT, WATCH, edited=WATCH)
    with raises_code(DeploymentError, "changed-by-hand", r"pacemaker-watch .*--take-over"):
        decide_steps(plan, PROD, PROD)
    assert {*decide_steps(plan, PROD, PROD, take_over=True).steps[0].paths} == {AGENT, WATCH}


def test_an_edited_file_that_this_version_does_not_change_stays():
    work = decide_steps(plan_for(AGENT, edited=COROSYNC), PROD, PROD, take_over=True)
    assert {difference.subject for difference in work.left} == {COROSYNC}


def test_a_newer_node_is_refused_and_every_version_is_shown():
    plan = plan_for(stamps={"pg1": Stamp(), "pg2": Stamp(REVISION + 1, "9.0")})
    with raises_code(DeploymentError, "newer-version", r"pg2: .* 9\.0 "):
        decide_steps(plan, PROD, PROD)
    lines = [*words.describe_plan(plan, PROD)]
    assert lines[:2] == [
        "pg1: tuchanka an early version (revision 1)",
        f"pg2: tuchanka 9.0 (revision {REVISION + 1})",
    ]


def test_the_stamp_is_read_from_the_record():
    assert Observed({}, {STAMP: str(Stamp(7, "1.2"))}).stamp == Stamp(7, "1.2")
    assert parse_stamp("garbage") == Observed({}).stamp == Stamp()


@pytest.mark.parametrize(("live", "origin"), [("old", "version"), ("mine", "hand")])
def test_the_record_tells_an_older_value_in_the_cib_from_an_administrators(live: str, origin: str):
    wanted = {"key": "new"}
    (found,) = compare_shared_keys(
        "prod", wanted, [wanted], {"key": live}, lambda _: ChangeImpact("nothing"), "hand", {"key": "old"}
    )
    assert (found.origin, found.outdated) == (origin, origin == "version")


def test_a_pair_that_is_running_alone_gets_its_programs_and_restarts_nothing():
    plan = plan_for(AGENT, SBD, COROSYNC, alone=("prod",), unseen=(Unseen("prod", "the settings on pg2"),))
    work = decide_steps(plan, PROD, PROD)
    assert (steps(work), work.clusters, work.serving) == (
        ["update programs pg2", "update programs pg1", "reload reachable nodes prod"],
        ("prod",),
        (),
    )
    assert {difference.subject for difference in work.left} == {SBD}


def test_a_lone_node_gets_the_fencing_timeout_before_corosync_or_gets_neither():
    plan = plan_for(COROSYNC, alone=("prod",), silent={"pg2": "is off"})
    own = [difference for difference in plan.differences if difference.where == "pg1"]
    key = Difference("prod", "shared", "property stonith-watchdog-timeout", "version", "nothing", outdated=True)
    work = decide_steps(replace(plan, differences=(*own, key)), PROD, PROD)
    assert (steps(work), work.steps[-1].nodes, work.left) == (
        ["change shared configuration prod", "reload reachable nodes prod"],
        ("pg1",),
        (),
    )
    restarting = replace(plan, differences=(*own, replace(key, consequence="restart")))
    unread = replace(plan, unseen=(Unseen("prod", "the CIB of prod: cannot be read on pg1", is_shared=True),))
    assert decide_steps(restarting, PROD, PROD).steps == decide_steps(unread, PROD, PROD).steps == ()


PAIR = load(ROOT / "examples/servers.toml")
FIRST_PAIRS = dict.fromkeys(("pg1", "pg2"), Stamp(8))


def plan_pair(stamps: Mapping[str, Stamp], **more: Any) -> Plan:
    """Return the plan for a pair whose nodes with an older stamp have an outdated agent."""
    differences = tuple(
        Difference(node, "programs", "programs", "version", "service", outdated=True, paths=(AGENT,))
        for node, stamp in stamps.items()
        if stamp.revision < REVISION
    )
    return Plan(differences=differences, stamps=stamps, **{"primaries": {"shop": "pg1"}, **more})


def test_the_first_pairs_are_stopped_while_both_nodes_are_updated_and_the_plan_says_so():
    plan = plan_pair(FIRST_PAIRS)
    work = decide_steps(plan, PAIR, PAIR)
    updates = ["update programs pg2", "update programs pg1"]
    assert (steps(work), work.is_partial) == (["stop for update prod", *updates, "start after update prod"], True)
    assert "no service" in words.predict_outages(plan, work.steps, PAIR)["prod"]
    assert steps(decide_steps(plan_pair(dict.fromkeys(FIRST_PAIRS, Stamp(45))), PAIR, PAIR)) == updates


def test_a_pause_that_was_killed_between_the_nodes_goes_on_without_a_primary():
    plan = plan_pair(FIRST_PAIRS | {"pg2": Stamp(REVISION)}, primaries={}, unseen=(Unseen("prod", "the settings"),))
    work = decide_steps(plan, PAIR, PAIR, [PAIR])
    assert (steps(work), work.serving) == (
        ["stop for update prod", "update programs pg1", "start after update prod"],
        (),
    )


@pytest.mark.parametrize(("bare", "is_partial"), [((), False), (("pg2",), True)], ids=["lost", "reinstalled"])
def test_the_only_node_of_a_first_pair_is_updated_without_a_pause(bare: tuple[str, ...], is_partial: bool):
    work = decide_steps(plan_pair({"pg1": Stamp(8)}, alone=("prod",), bare=bare), PAIR, PAIR)
    assert (steps(work), work.is_partial) == (["update programs pg1"], is_partial)


def test_a_first_pair_is_updated_before_its_topology_changes():
    with raises_code(DeploymentError, "older-version", "unchanged topology"):
        decide_steps(plan_pair(FIRST_PAIRS), PAIR, replace(PAIR, profile="fast"))


def test_a_program_gets_its_settings_with_its_update_although_the_topology_changes_them_later():
    paths = (monitor.SETTINGS, "/etc/hosts")
    files = [Difference("pg1", "file", path, "version", "nothing", asked=True, outdated=True) for path in paths]
    assert find_outdated_paths(Plan(asked={"pg1": paths}), files) == {"pg1": (monitor.SETTINGS,)}
