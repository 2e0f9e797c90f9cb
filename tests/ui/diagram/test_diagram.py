"""The pictures: golden files, and that nothing is on top of anything."""

import re
from collections import defaultdict
from dataclasses import dataclass, replace
from ipaddress import IPv4Address
from itertools import combinations, pairwise
from pathlib import Path

import pytest
from hypothesis import given
from lxml import etree

from tests.golden import check_golden
from tests.render.test_properties import topologies
from tests.stacks.pacemaker.views import CLUSTER, A, B, healthy, look, primary, standby, view
from tuchanka.cluster.health import list_problems
from tuchanka.node.crm import device_resource
from tuchanka.postgres.config import synchronous_standby_names
from tuchanka.stacks.pacemaker.observe.reports import NodeReport, join_reports
from tuchanka.topology.failover import Fencing, FencingDevice
from tuchanka.topology.load import load
from tuchanka.topology.network import Site
from tuchanka.topology.services import ServiceMachine
from tuchanka.topology.types import Cluster, Topology
from tuchanka.ui.diagram.draw import description, svg
from tuchanka.ui.diagram.live import seen
from tuchanka.ui.diagram.model import Picture, meanings
from tuchanka.ui.diagram.plan import kinds, planned

HERE = Path(__file__).parent
DEFAULT = load(None)
SEVEN = load(HERE / "seven.toml")
FENCING = load(HERE.parents[2] / "tests/asynchronous/fencing.toml")
WHEN = "2026-11-22 21:30:05"


def live(looks: dict[str, NodeReport], cluster: Cluster = CLUSTER) -> Picture:
    state = join_reports(cluster, looks)
    return seen(DEFAULT, cluster, state, list_problems(state, cluster), when=WHEN)


def one_site(topology: Topology) -> Topology:
    """The same with everything in one site, the witness too."""
    cluster = topology.clusters[-1]
    site = topology.sites[0].name
    moved = replace(cluster, nodes=tuple(replace(node, site=site) for node in cluster.nodes))
    witness = replace(topology.witness, site=site) if topology.witness else None
    return replace(topology, clusters=(moved,), witness=witness)


def alone(topology: Topology) -> Topology:
    """The same with every node in a site of its own, and the primary in the middle."""
    cluster = topology.clusters[-1]
    sites = tuple(replace(topology.sites[0], name=f"site-of-{node.name}") for node in cluster.nodes)
    nodes = tuple(replace(node, site=site.name) for node, site in zip(cluster.nodes, sites, strict=True))
    home = cluster.nodes[len(nodes) // 2].name
    instances = tuple(replace(one, home=home if home in one.nodes else one.home) for one in cluster.instances)
    spread = replace(cluster, nodes=nodes, instances=instances, witness=False)
    return replace(topology, sites=sites, clusters=(spread,), witness=None)


def long_names(topology: Topology) -> Topology:
    cluster = topology.clusters[-1]
    long = {node.name: f"{node.name}-{'with-a-long-name' * 2}" for node in cluster.nodes}
    nodes = tuple(replace(node, name=long[node.name]) for node in cluster.nodes)
    instances = tuple(
        replace(
            one, name=f"{one.name}_{'W' * 30}", home=long[one.home], nodes=tuple(long[name] for name in one.nodes)
        )
        for one in cluster.instances
    )
    return replace(topology, clusters=(replace(cluster, nodes=nodes, instances=instances),))


def with_services(topology: Topology) -> Topology:
    """The same with machines for services: where nodes are, beside the witness, and in a site of their own."""
    own = Site("depot-site", "")
    sites = [*(site.name for site in topology.sites), own.name, own.name]
    services = tuple(
        ServiceMachine(f"depot{number}", IPv4Address(f"192.168.89.{200 + number}"), site, ("store", "directory"))
        for number, site in enumerate(sites)
    )
    return replace(topology, sites=(*topology.sites, own), services=services)


def fenced(**asked_by: str) -> Picture:
    """The example's tuchanka2 as it was seen, with the nodes that ask the BMC of ``a`` and ``b``."""
    cluster = FENCING.cluster("tuchanka2")
    roles = {(device_resource(f"tuchanka2{its}"), node): "Started" for its, node in asked_by.items()}
    crm = replace(view(), roles=view().roles | roles)
    state = join_reports(cluster, {A: look(primary(), crm=crm), B: look(standby(), crm=crm)})
    return seen(FENCING, cluster, state, list_problems(state, cluster), when=WHEN)


def other_devices(topology: Topology) -> Topology:
    """The same with devices that are no BMCs of the lab, and no watchdog."""
    cluster = topology.clusters[-1]
    devices = (
        FencingDevice(cluster.nodes[0].name, "fence_apc_snmp", {"ip": "10.0.9.1", "plug": "7"}, "/secret"),
        *(FencingDevice(node.name, f"fence_{'x' * 40}", {}) for node in cluster.nodes[1:]),
    )
    return replace(topology, clusters=(replace(cluster, fencing=Fencing(("device",), devices)),))


def last(topology: Topology) -> Picture:
    return planned(topology, topology.clusters[-1])


LOST = {A: NodeReport("off", "absent"), B: look(primary(), crm=view("survivor.xml"))}
GOLDEN = {
    "seven": last(SEVEN),
    "live": live({A: look(primary(lag=123456)), B: look(standby())}),
    "lost": live(LOST),
    "device-silent": fenced(b=A),
}
PICTURES = GOLDEN | {
    **{cluster.name: planned(DEFAULT, cluster) for cluster in DEFAULT.clusters},
    "one-site": last(one_site(DEFAULT)),
    "one-site-of-seven": last(one_site(SEVEN)),
    "alone": last(alone(DEFAULT)),
    "alone-of-seven": last(alone(SEVEN)),
    "services": last(with_services(DEFAULT)),
    "services-alone": last(with_services(alone(SEVEN))),
    "long-names": last(long_names(SEVEN)),
    "broken": live({A: look(primary(state="catchup", sync_state="async")), B: look(standby())}),
    "fencing-four": last(FENCING),
    "devices": fenced(a=B, b=A),
    "other-devices": last(other_devices(DEFAULT)),
    "nothing": live({A: NodeReport("off", "absent"), B: NodeReport("off", "absent")}),
}


@pytest.mark.parametrize("cluster", DEFAULT.clusters, ids=lambda cluster: cluster.name)
def test_the_pictures_of_the_built_in_topology(cluster: Cluster):
    check_golden(HERE / "golden" / f"{cluster.name}.svg", svg(planned(DEFAULT, cluster)))


def test_the_picture_of_the_example_with_fencing_devices():
    check_golden(HERE / "golden" / "fencing.svg", svg(planned(FENCING, FENCING.cluster("tuchanka2"))))


@pytest.mark.parametrize("name", GOLDEN)
def test_golden(name: str):
    check_golden(HERE / "golden" / f"{name}.svg", svg(GOLDEN[name]))


def test_they_are_well_formed_and_hold_every_name():
    for picture in PICTURES.values():
        check_names(picture)


def check_names(picture: Picture) -> None:
    root = etree.fromstring(svg(picture).encode())
    written = [text.text for text in root.iter("{http://www.w3.org/2000/svg}text")]
    for site in picture.sites:
        assert site.name in written
        for machine in (*site.machines, *site.without_data):
            assert {machine.name, machine.address} <= set(written)
    vips = [v.address for s in picture.sites for m in s.machines for c in m.copies if c for v in c.vips]
    assert sorted(vips) == sorted(text for text in written if text in vips)
    followed = sorted(text for text in written if text.startswith("from "))
    assert followed == sorted(f"from {link.source}: {link.label}" for link in picture.links)
    assert root.find("{http://www.w3.org/2000/svg}desc").text == description(picture)


@dataclass(frozen=True)
class Box:
    """A rectangle as it is drawn."""

    x: float
    y: float
    right: float
    bottom: float

    def overlaps(self, other: Box) -> bool:
        return self.x < other.right and other.x < self.right and self.y < other.bottom and other.y < self.bottom

    def holds(self, other: Box) -> bool:
        return self.x <= other.x and other.right <= self.right and self.y <= other.y and other.bottom <= self.bottom


def test_nothing_is_on_top_of_anything():
    for picture in PICTURES.values():
        check_boxes(picture)


def check_boxes(picture: Picture) -> None:
    """Each box stands inside one of the next larger kind, and touches none of its own."""
    root = etree.fromstring(svg(picture).encode())
    boxes = defaultdict[str, list[Box]](list)
    for one in root.iter("{http://www.w3.org/2000/svg}rect"):
        x, y, w, h = (float(one.get(key)) for key in ("x", "y", "width", "height"))
        boxes[one.get("class").split()[0]].append(Box(x, y, x + w, y + h))
    signs = sum(1 for sign in meanings(picture) if sign.startswith("vip-"))
    boxes["vip"] = boxes["vip"][: len(boxes["vip"]) - signs]
    for outer, inner in pairwise(("page", "site", "machine", "copy", "vip")):
        for box in boxes[inner]:
            assert sum(1 for other in boxes[outer] if other.holds(box)) == 1
        assert not any(one.overlaps(other) for one, other in combinations(boxes[inner], 2))
    (page,) = boxes["page"]
    for text in root.iter("{http://www.w3.org/2000/svg}text"):
        assert page.holds(Box(*[float(text.get(key)) for key in ("x", "y")] * 2))


@pytest.mark.parametrize("topology", [DEFAULT, SEVEN, alone(SEVEN), one_site(DEFAULT)])
def test_who_is_waited_for_is_first_in_the_configuration(topology: Topology):
    for cluster in topology.clusters:
        for instance in cluster.instances:
            found = kinds(cluster, instance)
            text = synchronous_standby_names(cluster, instance, instance.home)
            listed = re.findall(r'"([^"]+)"', text)
            if not text:
                assert set(found.values()) <= {"async"}
            elif text.startswith("ANY"):
                assert set(found.values()) == {"quorum"}
            else:
                count = int(text.split()[1])
                assert [name for name in listed if found[name] == "sync"] == listed[:count]
                assert [name for name in listed if found[name] == "potential"] == listed[count:]


def test_every_vip_is_planned_once():
    for topology in (DEFAULT, SEVEN):
        for cluster in topology.clusters:
            picture = planned(topology, cluster)
            vips = [v.name for s in picture.sites for m in s.machines for c in m.copies if c for v in c.vips]
            assert sorted(vips) == sorted(vip.name for one in cluster.instances for vip in one.vips)


def test_a_lost_primary_is_seen():
    text = description(GOLDEN["lost"])
    assert f"{A} (is off) in dc1: stopped of krogan2." in text
    assert f"{B} (DC) in dc2: primary of krogan2 with krogan2." in text
    assert GOLDEN["lost"].links == ()
    assert (GOLDEN["lost"].verdict, GOLDEN["live"].verdict) == ("not healthy", "healthy")


def test_a_device_is_shown_with_who_asks_it():
    planned_text = description(PICTURES["fencing-four"])
    assert "standby of krogan4 with krogan4s1; switched off by BMC 192.168.93.222." in planned_text
    assert PICTURES["fencing-four"].caption == "as planned; fenced by device, then by watchdog"
    text = description(PICTURES["device-silent"])
    assert "switched off by BMC 192.168.93.211 (does not answer)." in text
    assert f"switched off by BMC 192.168.93.212 (asked by {A})." in text
    assert PICTURES["device-silent"].verdict == "not healthy"
    assert PICTURES["devices"].verdict == "healthy"


def test_a_device_that_nobody_is_there_to_ask_is_not_called_silent():
    cluster = FENCING.cluster("tuchanka2")
    state = join_reports(cluster, {A: NodeReport("off", "absent"), B: look(primary(), crm=view("survivor.xml"))})
    text = description(seen(FENCING, cluster, state, (), when=WHEN))
    assert "BMC 192.168.93.211 (does not answer)" in text
    assert "BMC 192.168.93.212 (not monitored by any node)" in text


def test_other_agents_are_shown_with_their_address_and_without_the_watchdog():
    picture = PICTURES["other-devices"]
    assert "switched off by fence_apc_snmp 10.0.9.1." in description(picture)
    assert picture.caption == "as planned; fenced by device"
    assert "/secret" not in svg(picture)


def test_a_watchdog_that_is_to_fence_nobody_is_not_unusual():
    topology = other_devices(DEFAULT)
    cluster = replace(topology.clusters[-1], nodes=CLUSTER.nodes, instances=CLUSTER.instances)
    state = join_reports(cluster, {A: look(primary(), watchdog="absent"), B: look(standby(), watchdog="absent")})
    assert "watchdog" not in description(seen(DEFAULT, cluster, state, (), when=WHEN))


def test_a_witness_that_gives_no_vote_is_seen():
    quorum = look(primary()).quorum.replace("Qdevice", "absent")
    state = join_reports(CLUSTER, {name: replace(one, quorum=quorum) for name, one in healthy().items()})
    picture = seen(DEFAULT, CLUSTER, state, list_problems(state, CLUSTER), when=WHEN)
    assert picture.votes is False
    assert "witness in dc3 gives no vote." in description(picture)


def test_names_are_never_markup():
    cluster = replace(DEFAULT.cluster("tuchanka2"), name='<script>&"')
    assert "<script>" not in svg(planned(DEFAULT, cluster))


@given(topologies())
def test_any_topology_can_be_drawn(topology: Topology):
    for cluster in topology.clusters:
        check_boxes(planned(topology, cluster))
