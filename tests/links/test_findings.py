"""What status, the alarms and the diagram say about the links."""

from dataclasses import replace
from typing import Any

import pytest
from rich.console import Console

from tests.cluster.test_unknowns import list_alarms
from tests.stacks.pacemaker.views import LINKED, A, B, healthy
from tuchanka.cluster.health import list_findings
from tuchanka.cluster.promotability import find_promotion_obstacles
from tuchanka.cluster.state import ClusterState
from tuchanka.node.links.settings import LinkState, lacks_clients
from tuchanka.stacks.pacemaker.observe.reports import join_reports
from tuchanka.topology.load import load
from tuchanka.ui.diagram.draw import description
from tuchanka.ui.diagram.live import seen
from tuchanka.ui.tui.cluster_state import state_view

UP = LinkState("replication", "192.168.89.11", "eth0", has_carrier=True, has_answers=True)
UNPLUGGED = {"has_carrier": False, "has_answers": False}
RING = (
    "LINK ID {0} udp\n\taddr\t= 192.168.{1}.11\n\tstatus:\n"
    "\t\tnodeid:          1:\tlocalhost\n\t\tnodeid:          2:\t{2}\n"
)


def observe(first: dict[str, Any], second: dict[str, Any], rings: str = "") -> ClusterState:
    """Return the state of two nodes whose client links differ so from a working link."""
    reports, client = healthy(), replace(UP, network="client", address="192.168.90.11", device="eth1")
    reports[A] = replace(reports[A], links=(UP, replace(client, **first)), rings=rings)
    reports[B] = replace(reports[B], links=(UP, replace(client, **second)))
    return join_reports(LINKED, reports)


def list_codes(state: ClusterState) -> list[str]:
    return [finding.code for finding in list_findings(state, LINKED)]


@pytest.mark.parametrize(
    ("first", "second", "codes", "alarms"),
    [
        ({}, {}, [], set()),
        ({"unreached": (B,)}, UNPLUGGED, ["link-down"], {"LinkDown"}),
        ({"silent_gateways": ("10.0.0.1",)}, {}, ["gateway-silent"], {"LinkDown"}),
        (
            UNPLUGGED,
            UNPLUGGED,
            ["writes-down", "client-network-down", "link-down", "link-down"],
            {"ClientNetworkDown"},
        ),
    ],
)
def test_each_fault_has_its_findings_and_one_alarm(first: Any, second: Any, codes: list[str], alarms: set[str]):
    state = observe(first, second)
    assert (list_codes(state), list_alarms(state, LINKED)) == (codes, alarms)


def test_a_missing_report_is_not_taken_for_working_links():
    assert list_codes(join_reports(LINKED, healthy())) == ["links-unwatched"] * 2


def test_a_firewall_that_drops_only_corosync_is_found():
    state = observe({}, {}, RING.format(0, 89, "connected") + RING.format(1, 90, "disconnected"))
    assert [link.problem for link in state.node(A).links] == ["", f"the cluster software does not reach {B}"]
    assert list_codes(observe({}, {}, RING.format(0, 89, "disconnected") + RING.format(1, 90, "disconnected"))) == []


def test_a_link_that_was_removed_from_corosync_is_named():
    """Only link 1 is left (corosync-qdevice, issue 16)."""
    state = observe({}, {}, RING.format(1, 90, "connected"))
    assert [link.problem for link in state.node(A).links] == [f"the cluster software does not reach {B}", ""]


def test_no_switchover_leads_to_a_node_without_clients():
    state = observe({}, {**UNPLUGGED, "better_nodes": (A,)})
    assert "has lost the client network" in str(
        [*find_promotion_obstacles(state, "krogan2", state.instances[0].copies[1])]
    )


def test_status_and_the_diagram_show_the_links():
    state, console = observe({"unreached": (B,)}, UNPLUGGED), Console(record=True, width=200)
    console.print(state_view(state, {}))
    assert "eth1 has no carrier" in console.export_text()
    described = description(seen(load(None), LINKED, state, (), when="now"))
    assert f"{A}, client link 192.168.90.11: up." in described
    assert f"{B}, client link 192.168.90.12: faulty." in described


@pytest.mark.parametrize(
    ("changes", "is_evident"),
    [
        (UNPLUGGED, True),
        ({"better_nodes": (B,)}, True),
        ({"has_answers": False, "unreached": ("witness",), "silent_gateways": ("10.0.0.1",)}, True),
        ({"has_answers": False, "unreached": (B,)}, False),
        ({"has_answers": False, "silent_gateways": ("10.0.0.1",)}, False),
        ({"unreached": (B, "witness")}, False),
    ],
)
def test_when_a_primary_knows_that_it_serves_no_client(changes: dict[str, Any], is_evident: bool):
    assert lacks_clients([replace(UP, **UNPLUGGED), replace(UP, network="client", **changes)]) == is_evident
