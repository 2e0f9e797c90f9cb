"""The commit fence succeeds only if every keeper agrees, and the CIB has nothing but pairs."""

import shutil
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tests.stacks.pacemaker.helpers.node import Node
from tests.stacks.pacemaker.views import CLUSTER, A, B
from tuchanka.base.sections import side_by_side
from tuchanka.stacks.pacemaker.observe import readiness
from tuchanka.stacks.pacemaker.observe.reports import join_reports, read_report

pytestmark = pytest.mark.skipif(shutil.which("perl") is None, reason="no perl on this host")
LIVE = (Path(__file__).parents[3] / "manage/apply/recorded/live.xml").read_text().replace("krogan2", "db")
ADDRESS = '<primitive id="{}" class="ocf" provider="heartbeat" type="IPaddr2"/>'
BESIDE = '<rsc_colocation rsc="{}" with-rsc="{}" score="{}"/>'


@pytest.fixture
def node(tmp_path: Path) -> Node:
    node = Node(tmp_path)
    node.write("cib", LIVE)
    node.imitate("cibadmin", "cat cib")
    node.environment["TUCHANKA_CIB_S"] = f"{HANGS_S:.0f}"
    return node


def fence(node: Node, action: str = "off", instances: str = "db") -> subprocess.CompletedProcess[str]:
    return node.run(program="fence_commits.pl", stdin=f"action={action}\ninstances={instances}\n")


def add_to_cib(node: Node, xml: str) -> None:
    node.write("cib", LIVE.replace("</resources>", f"{xml}</resources>"))


@pytest.mark.parametrize(("answer", "status"), [("yes", 0), ("no", 1), ("", 1)])
def test_the_keeper_decides_if_the_cib_has_only_pairs_and_fencing_devices(node: Node, answer: str, status: int):
    home = '<primitive id="db-home" class="ocf" provider="tuchanka" type="caught-up"/>'
    add_to_cib(node, f'{home}<primitive id="bmc" class="stonith" type="fence_x"/><!-- <primitive id="old"/> -->')
    with node.run_keeper(answer) as requests:
        assert fence(node).returncode == fence(node, "reboot").returncode == status
    assert requests == ["fence", "fence"]


@pytest.mark.parametrize(("action", "instances"), [("off", "db,without_keeper"), ("off", ""), ("status", "db")])
def test_a_missing_keeper_and_an_incomplete_request_fail(node: Node, action: str, instances: str):
    with node.run_keeper("yes"):
        assert fence(node, action, instances).returncode == 1


@pytest.mark.parametrize(
    ("name", "xml"),
    [
        ("fs", '<group id="g"><primitive description="a > b" id="fs" class="ocf" type="Filesystem"/></group>'),
        ("other", '<clone id="c"><primitive id="other" class="ocf" provider="tuchanka" type="pgsqlms"/></clone>'),
        ("app", '<primitive id="app" template="t"/>'),
        ("web", '<bundle id="web"><podman image="web"/></bundle>'),
        ("ip", ADDRESS.format("ip") + BESIDE.format("ip", "db-clone", "INFINITY")),
        ("x-vip", ADDRESS.format("x-vip") + BESIDE.format("x-vip", "db-clone", "100")),
        ("x-vip", ADDRESS.format("x-vip") + BESIDE.format("x-vip", "bmc", "INFINITY")),
        ("x-vip", '<primitive id="x-vip" class="lsb" type="x"/>' + BESIDE.format("x-vip", "db-clone", "INFINITY")),
    ],
)
def test_an_unprotected_resource_is_named_and_no_keeper_is_asked(node: Node, name: str, xml: str):
    add_to_cib(node, xml)
    with node.run_keeper("yes") as requests:
        done = fence(node)
        assert fence(node, "unprotected").stdout == f"{name}\n"
    assert (done.returncode, requests) == (1, [])
    assert done.stderr.endswith(f"does not protect {name}\n")


@pytest.mark.parametrize("script", ["cat cib; exit 102", "", "head -n 20 cib", "exec sleep 1000"])
def test_a_cib_that_does_not_answer_completely_is_no_success(node: Node, script: str):
    node.imitate("cibadmin", script)
    node.environment["TUCHANKA_CIB_S"] = "1"
    with node.run_keeper("yes") as requests:
        assert (fence(node).returncode, requests) == (1, [])


@pytest.mark.parametrize("action", ["monitor", "on", "validate-all", "metadata", "unprotected"])
def test_the_other_actions_ask_no_keeper(node: Node, action: str):
    done = fence(node, action)
    assert (done.returncode, "<resource-agent" in done.stdout) == (0, action == "metadata")


def test_status_names_the_unprotected_resources_before_a_failover(node: Node):
    assert "unprotected" not in readiness.sections(CLUSTER, A)
    instances = (replace(CLUSTER.instances[0], name="db"),)
    cluster = replace(CLUSTER, fencing=replace(CLUSTER.fencing, commit_fence=True), instances=instances)
    command = readiness.sections(cluster, A)["unprotected"]
    node.imitate("fence_commits", f"exec perl {node.folder}/fence_commits.pl")

    def list_complaints() -> list[str]:
        script = side_by_side({"unprotected": command})
        report = read_report(subprocess.check_output(["sh"], input=script, env=node.environment, text=True))
        return [finding.text for finding in join_reports(cluster, {A: report, B: report}).complaints()]

    assert list_complaints() == []
    add_to_cib(node, ADDRESS.format("ip"))
    (complaint,) = list_complaints()
    assert complaint.startswith("the commit fence does not protect ip, so")
    node.imitate("cibadmin", "exit 102")
    assert list_complaints() == []


@pytest.mark.parametrize(
    ("nft", "looks", "status"),
    [("", 1, 0), ("[ -e ended ] || echo 'elements = { 0 }'; touch ended", 2, 0), ("exit 1", 1, 1)],
    ids=["lease has ended", "lease is ending", "no table"],
)
def test_the_proxies_vip_is_protected_once_the_peers_lease_has_ended(node: Node, nft: str, looks: int, status: int):
    add_to_cib(node, ADDRESS.format("db-proxy-vip") + '<rsc_location id="db-proxies" rsc="db-proxy-vip"/>')
    node.imitate("nft", nft)
    assert fence(node, "unprotected").stdout == ""
    with node.run_keeper("yes"):
        assert fence(node).returncode == status
    assert (node.home / "calls").read_text().count("nft list set inet tuchanka-lease-db granted") == looks
