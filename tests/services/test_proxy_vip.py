"""The proxies' VIP: its key, its files, when a proxy offers to serve it, and where Pacemaker then puts it."""

import json
import re
import shutil
import subprocess
from pathlib import Path
from unittest.mock import Mock
from xml.etree import ElementTree as ET

import pytest
from psycopg.conninfo import conninfo_to_dict

from tests.manage.apply.test_proxies import list_steps
from tests.refusals import raises_code
from tests.services.fake_proxy import FakeProxy
from tests.stacks.pacemaker.real_scheduler import NO_PARAMETERS, STATES
from tests.stepped_time import SteppedTime
from tests.topologies import read_example
from tuchanka.api.checking import check_topology
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.node.proxy import address
from tuchanka.services.proxy.service import RELOAD, ends_sessions
from tuchanka.stacks.pacemaker.render.pcs import scripts
from tuchanka.topology.endpoint import find_endpoint, find_unpooled_endpoint
from tuchanka.topology.load import parse
from tuchanka.ui.cli.main import main

VIP, NODES = "192.168.88.103", ["tuchanka2a", "tuchanka2b"]
LISTED = read_example("pair").partition("primary_vip")[0]
LISTED += f'proxy.machines = {json.dumps([*NODES, "witness"])}\nproxy.pooling = "transaction"\n'
TEXT = f'{LISTED}proxy.vip = "{VIP}"\n'
TOPOLOGY = parse(TEXT, "t.toml")
(INSTANCE,) = TOPOLOGY.clusters[0].instances


def test_clients_get_one_host_and_only_the_nodes_listen_there():
    assert not [finding for finding in check_topology(TOPOLOGY) if finding.severity == "error"]
    endpoints = (find(TOPOLOGY, INSTANCE) for find in (find_endpoint, find_unpooled_endpoint))
    assert [(endpoint.addresses, endpoint.port) for endpoint in endpoints] == [((VIP,), 5532), ((VIP,), 5632)]
    for machine in (*NODES, "witness"):
        files = machine_files(TOPOLOGY, machine)
        naming = {Path(path).name for path, file in files.items() if VIP in file.content} - {"hosts"}
        expected = {"haproxy.cfg", "pgbouncer.ini", "settings.json", "krogan2.json", "helpers.conf"}
        assert naming >= expected if machine in NODES else not naming


def test_uri_prints_the_vip_with_time_for_a_login_to_wait(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    (tmp_path / "t.toml").write_text(TEXT)
    assert main(["--topology", str(tmp_path / "t.toml"), "uri", "krogan2", "--json", "--user", "app"]) == 0
    forms = json.loads(capsys.readouterr().out)
    for form, port in (("libpq", "5532"), ("unpooled", "5632")):
        assert conninfo_to_dict(forms[form]).items() > {"host": VIP, "port": port, "connect_timeout": "15"}.items()
    assert "connectTimeout=15" in forms["jdbc"]


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ('"tuchanka2b", "witness"', '"witness"', "two or more"),
        ("[clusters.tuchanka2]\n", '[clusters.tuchanka2]\nstack = "patroni"\n', "needs Pacemaker"),
        (VIP, "192.168.88.11", "192.168.88.11"),
        (VIP, "10.0.0.1", "10.0.0.1"),
    ],
)
def test_a_vip_that_cannot_work_is_an_error(old: str, new: str, words: str):
    findings = check_topology(parse(TEXT.replace(old, new), "t.toml"))
    assert any(found.where.endswith("proxy.vip") and words in found.what for found in findings), findings


@pytest.mark.parametrize("text", [LISTED, TEXT.replace(VIP, "192.168.88.104")], ids=["removed", "changed"])
def test_apply_does_not_take_the_vip_from_its_clients_unasked(text: str):
    with raises_code(DeploymentError, "needs-prune"):
        list_steps(TOPOLOGY, parse(text, "t.toml"))


@pytest.mark.parametrize(
    ("text", "is_ended"),
    [(LISTED, True), (TEXT.replace("transaction", "none"), True), (f"{TEXT}proxy.pool_size = 5\n", False)],
    ids=["address", "pooling", "pool size"],
)
def test_apply_knows_which_change_stops_pgbouncer(text: str, *, is_ended: bool):
    before, after = (machine_files(topology, NODES[0]) for topology in (TOPOLOGY, parse(text, "t.toml")))
    assert ends_sessions(INSTANCE, before, after) == is_ended


class Offering:
    """One node's offer, on a clock of the test. ``values`` are those that Pacemaker was sent."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.proxy, self.values, self.is_holder, self.port = FakeProxy(root, monkeypatch), list[str](), False, 5532
        self.time = SteppedTime(monkeypatch, address)
        monkeypatch.setattr(address, "has_vip", lambda _: self.is_holder)
        monkeypatch.setattr(address, "find_pooler_port", lambda _: self.port)
        monkeypatch.setattr(address, "subprocess", Mock(Popen=lambda argv, **_: self.values.append(argv[-1])))
        self.proxy.configure(vips=[VIP])
        self.offer = address.VipOffer(self.proxy.names, self.proxy.settings, self.proxy.console)

    def wait_for(self, value: str, *, has_primary: bool = True) -> float:
        """Return the seconds until the attribute has this value."""
        for step in range(1, 200):
            self.time.sleep(0.1)
            self.offer.look(has_primary=has_primary)
            if self.values[-1:] == [value]:
                return step / 10
        raise AssertionError(f"the attribute stays {self.values[-1:]}")


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Offering:
    return Offering(tmp_path, monkeypatch)


def test_without_any_primary_the_holder_is_the_last_to_give_up_and_the_first_to_return(node: Offering):
    times = []
    for node.is_holder in (False, True):
        node.wait_for("1")
        times.append((node.wait_for("0", has_primary=False), node.wait_for("1")))
    (other_fails, other_returns), (holder_fails, holder_returns) = times
    assert 3 < other_fails < holder_fails - 1
    assert holder_returns < other_returns - 2


def test_a_restart_of_the_watch_withdraws_no_offer(node: Offering):
    node.wait_for("1")
    assert node.values == ["1"]


def test_a_stopped_pgbouncer_gives_up_sooner_than_a_silent_one(node: Offering):
    node.is_holder = True
    node.wait_for("1")
    node.port = None
    assert node.wait_for("0") < 2
    node.port = 5532
    node.wait_for("1")
    node.proxy.console.ask.return_value = None
    assert node.wait_for("0") > 5


def test_a_release_that_no_one_answers_fails_and_ends_by_itself(node: Offering):
    node.is_holder = True
    node.wait_for("1")
    assert not address.release_vip(node.proxy.names, [VIP])
    assert node.wait_for("0") < 0.2
    assert node.wait_for("1") < 2


@pytest.mark.parametrize(
    ("started", "wanted", "verb"),
    [
        (",10.0.0.2", ",10.0.0.2,10.0.0.21", "restart"),
        (",10.0.0.2,10.0.0.21", ",10.0.0.2,10.0.0.21", "reload"),
        (",10.0.0.2,10.0.0.21", ",10.0.0.2", "reload"),
        (",10.0.0.2,10.0.0.21", ",10.0.0.21", "reload"),
        (",10.0.0.21", ",10.0.0.2", "restart"),
        (",10.0.0.2", "", "restart"),
        ("", "", "reload"),
    ],
)
def test_pgbouncer_does_not_restart_to_drop_a_former_address(tmp_path: Path, started: str, wanted: str, verb: str):
    files = {"etc/tuchanka/proxy/shop/haproxy.cfg": "", "etc/tuchanka/proxy/shop/pgbouncer.ini": wanted}
    for path, vips in (*files.items(), ("run/proxy-pgbouncer-shop/started.ini", started)):
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(f"listen_addr = 10.0.0.1{vips}\nlisten_port = 5532\n")
    script = 'systemctl() { echo "$@"; }\n' + re.sub(r"/(etc|run|usr)/", rf"{tmp_path}\g<0>", RELOAD)
    assert f"{verb} proxy-pgbouncer@shop" in subprocess.check_output(["sh", "-ec", script], text=True).splitlines()


def place_vip(offers: dict[str, str]) -> list[str]:
    """Return what Pacemaker does with the VIP on the node a, under the rendered rule and these attributes."""
    rule = re.search(
        r"constraint-id=(\S+) score=(\d+) (\S+) eq (\S+)", scripts(TOPOLOGY, TOPOLOGY.clusters[0])["01-krogan2.sh"]
    )
    agent = 'id="vip" class="ocf" provider="heartbeat" type="IPaddr2"'
    cib = ET.fromstring(f"""<cib validate-with="none" have-quorum="1" admin_epoch="0" epoch="1"><configuration>
        <crm_config><cluster_property_set id="p"><nvpair id="s" name="stonith-enabled" value="false"/>
        </cluster_property_set></crm_config><nodes><node id="1" uname="a"/><node id="2" uname="b"/></nodes>
        <resources><primitive {agent}/></resources><constraints><rsc_location id="{rule[1]}" rsc="vip">
        <rule id="r" score="{rule[2]}"><expression id="e" attribute="{rule[3]}" operation="eq" value="{rule[4]}"/>
        </rule></rsc_location></constraints><rsc_defaults><meta_attributes id="m">
        <nvpair id="st" name="resource-stickiness" value="10"/></meta_attributes></rsc_defaults>
        </configuration><status/></cib>""")  # noqa: S314 - our own
    for number, name in enumerate("ab", 1):
        state = ET.SubElement(cib.find("status"), "node_state", STATES["online"], id=str(number), uname=name)
        operation, status = ("start", 0) if name == "a" else ("monitor", 7)
        history = f"""<lrm id="{number}"><lrm_resources><lrm_resource {agent}><lrm_rsc_op id="vip_last_0" call-id="1"
            operation="{operation}" rc-code="{status}" op-status="0" interval="0" op-digest="{NO_PARAMETERS}"
            transition-key="1:1:{status}:00000000-0000-0000-0000-000000000000"/></lrm_resource></lrm_resources></lrm>"""
        state.append(ET.fromstring(history))  # noqa: S314 - our own
        if name in offers:
            attributes = ET.SubElement(
                ET.SubElement(state, "transient_attributes", id=name), "instance_attributes", id=f"of-{name}"
            )
            ET.SubElement(attributes, "nvpair", id=f"offer-{name}", name="proxy-krogan2", value=offers[name])
    said = subprocess.check_output(["crm_simulate", "--simulate", "--xml-pipe"], input=ET.tostring(cib), timeout=60)
    return re.findall(r"Resource action: vip +((?:start|stop) on \w+)", said.decode())


@pytest.mark.skipif(not shutil.which("crm_simulate"), reason="needs pacemaker-cli-utils")
@pytest.mark.parametrize(
    ("offers", "moves"),
    [({"a": "1", "b": "1"}, False), ({"a": "0", "b": "0"}, False), ({}, False), ({"a": "0", "b": "1"}, True)],
)
def test_pacemaker_moves_the_vip_only_from_a_failing_proxy_to_a_working_one(offers: dict[str, str], *, moves: bool):
    assert place_vip(offers) == (["stop on a", "start on b"] if moves else [])
