"""``init`` on stock servers with further networks, at a terminal and without one."""

import json
import subprocess
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.real.bed.driver import BED, Bed
from tests.real.lab import PROGRAM
from tests.real.test_deploy_pair import new_pair_bed
from tests.refusals import check_json_error
from tuchanka.topology.load import load

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

HOSTS = ("pg1", "pg2", "qw")
VIP = ("--vip", "10.77.0.101")
ADD_DEVICE = "ip link add {0} type bridge && ip address add {1} dev {0} && ip link set {0} up"
MOVE_DEVICE = "touch {1} && mount --bind {0} {1} && umount {0} && rm {0}"
PLACES = ("/dev/watchdog", "/run/watchdog")
LIST_FILES = "find /etc /usr/local /var/lib/tuchanka /var/lib/apt /var/lib/dpkg /root -printf '%p %T@\\n' | sort"


@pytest.fixture(scope="module")
def servers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bed]:
    with new_pair_bed("init", tmp_path_factory.mktemp("init")) as made:
        yield made


@pytest.fixture
def bed(servers: Bed) -> Bed:
    for file in servers.file.parent.glob("my.*"):
        file.unlink()
    return servers


def init(bed: Bed, *words: str) -> subprocess.CompletedProcess[str]:
    return bed.tuchanka("init", "--ssh-config", str(bed.config), "--json", *words, check=False)


def check_plan(bed: Bed) -> None:
    done = bed.tuchanka("plan", "--json", check=False)
    assert done.returncode == 1, done.stderr
    assert json.loads(done.stdout)["refusal"] is None


def test_init_asks_at_a_terminal_and_changes_no_server(bed: Bed):
    before = [bed.on(host, LIST_FILES) for host in HOSTS]
    with bed.open_terminal(PROGRAM, "init", *HOSTS, "--ssh-config", bed.config) as terminal:
        answers = (("cloud.: ", "10.77.0.12"), ("of pg2.*cloud.: ", VIP[1]), ("dc3]: ", "A, b c"))
        answers += ((r"clients \[10.77.0.0/24]: ", ""),)
        answers += (("webhook.*none]: ", ""), ("Second repository.*none]: ", ""), ("Pooling.*none]: ", ""))
        for question, answer in answers:
            terminal.expect(question)
            terminal.sendline(answer)
        shown = terminal.read()
        assert terminal.wait() == 0, shown
    assert [bed.on(host, LIST_FILES) for host in HOSTS] == before
    assert [site.name for site in load(bed.file).sites] == ["a", "b", "c"]
    check_plan(bed)
    check_json_error(init(bed, *HOSTS, *VIP).stderr, "file-exists")


def test_networks_of_containers_and_public_addresses_are_passed_over(bed: Bed):
    devices = [("pg1", "docker0", "172.17.0.1/16"), ("pg2", "br-0123456789ab", "172.18.0.1/16")]
    devices += ((host, "wan0", f"192.0.2.{16 * number + 1}/28") for number, host in enumerate(HOSTS))
    devices += ((host, "nat0", "10.0.2.15/24") for host in HOSTS)
    with ExitStack() as undo:
        for host, device, address in devices:
            undo.enter_context(bed.meanwhile(host, ADD_DEVICE.format(device, address), f"ip link delete {device}"))
        done = init(bed, *HOSTS, *VIP, "--dry-run")
    assert (done.returncode, done.stdout) == (0, init(bed, *HOSTS, *VIP, "--dry-run").stdout)
    assert list(bed.file.parent.glob("my.*")) == []


def test_a_missing_watchdog_and_a_taken_vip_are_obstacles(bed: Bed):
    with bed.meanwhile("pg2", MOVE_DEVICE.format(*PLACES), MOVE_DEVICE.format(*PLACES[::-1])):
        done = init(bed, *HOSTS, "--vip", "10.77.0.10")
    vip, watchdog = json.loads(done.stdout)["obstacles"]
    assert (done.returncode, vip["where"], watchdog["where"]) == (1, "pg1", "pg2")
    assert "VIP" in vip["what"]
    assert "/dev/watchdog" in watchdog["what"]
    assert bed.file.exists()


def test_refusals_leave_no_file(bed: Bed):
    check_json_error(init(bed, "pg1", "admin@pg1", "qw", *VIP).stderr, "same-server")
    assert "--vip" in check_json_error(init(bed, *HOSTS).stderr, "answer-missing")
    with bed.meanwhile("pg1", "pg_createcluster 17 own --start -- --no-sync", "pg_dropcluster --stop 17 own"):
        assert "adopt pg1'" in check_json_error(init(bed, *HOSTS, *VIP).stderr, "answer-missing")
    assert list(bed.file.parent.glob("my.*")) == []


def test_plan_accepts_the_topology_of_nodes_in_different_subnets(bed: Bed):
    bed.run(*BED, "add", "--routed", "pg3")
    done = init(bed, "admin@pg1", "pg3", "qw")
    assert done.returncode == 0, done
    assert tomllib.loads(bed.file.read_text())["sites"]["dc2"] == {"subnet": "10.77.1.0/24"}
    check_plan(bed)
