"""Each path and each port of a machine has one owner."""

import re
from fnmatch import fnmatchcase
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.conftest import ROOT
from tests.docs.ports import FEATURES, PACEMAKER
from tuchanka.api.checking import check_topology
from tuchanka.base.errors import Problem, TopologyError
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment import servers
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.inherited import record_inheritance
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.machines.base import Node
from tuchanka.manage.apply.planning.bare import list_checks, list_new_files
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.plan import plan_deployment
from tuchanka.manage.install import supplies
from tuchanka.manage.install.firewall import list_openings
from tuchanka.manage.install.inventory import list_installed_files, list_paths, list_ports
from tuchanka.manage.install.machines import all_secrets
from tuchanka.topology.load import load, parse
from tuchanka.topology.single_server import Inheritance
from tuchanka.topology.types import Topology

PATRONI = FEATURES["Patroni"]
PGPASS = "/var/lib/postgresql/.pgpass"
MINE = Path(__file__).with_name("certificate.pem")
ARCHIVE = '[archive]\npassphrase_file = "word"\ndirectory = "/mnt/archive"\n'
KERBEROS = f'[accounts.kerberos]\nrealm = "EXAMPLE.COM"\nkdcs = ["10.77.0.20"]\nkeytab_file = "{MINE}"\n'
PROXY = 'proxy = {{ machines = ["pg1", "qw"], {} }}\n'
OTHER = """\
[clusters.prod.instances.crm]
home = "pg1"
port = {}
synchronous = {{ fallback = true }}
primary_vip = {{ name = "crm", address = "10.77.0.103" }}
"""
EXAMPLES = sorted(ROOT.glob("examples/*.toml"))


def require(path: str, local: Path | str = MINE) -> str:
    return f'requires.files."{path}" = "{local}"\n'


def check(text: str, *, is_change: bool = False) -> list[Problem]:
    """Return the findings about ports and paths."""
    findings = check_topology(parse(text, "/my.toml"), is_change=is_change)
    return [finding for finding in findings if re.search("another p(ath|ort)|path outside", finding.hint)]


def list_verdicts(text: str, *, is_change: bool = False) -> list[tuple[str, str]]:
    return [(finding.severity, finding.where.split("instances.")[-1]) for finding in check(text, is_change=is_change)]


@pytest.mark.parametrize(
    ("stack", "path", "tables"),
    [
        (PACEMAKER, PGPASS, ""),
        (PACEMAKER, "/etc/corosync/corosync.conf", ""),
        (PACEMAKER, "/etc/corosync/authkey", ""),
        (PACEMAKER, "/etc/corosync", ""),
        (PACEMAKER, "/etc/corosync/corosync.conf/below", ""),
        (PACEMAKER, "/etc/corosync/qdevice/net/nssdb/key4.db", ""),
        (PACEMAKER, "/var/lib/pacemaker/cib/cib.xml", ""),
        (PACEMAKER, "/var/lib/tuchanka/pair/shop.sole", ""),
        (PACEMAKER, "/var/run/tuchanka-pair/shop.conf", ""),
        (PACEMAKER, "/sbin/fence_commits", ""),
        (PACEMAKER, "/usr/lib/ocf/resource.d/tuchanka/run-server", ""),
        (PACEMAKER, "/usr/lib/tuchanka/node/extra.py", ""),
        (PACEMAKER, "/etc/tuchanka", ""),
        (PACEMAKER, "/etc/tuchanka/tls.key", ""),
        (PACEMAKER, "/etc/tuchanka/replication-shop.pem", ""),
        (PACEMAKER, "/etc/postgresql/{version}/shop/pg_hba.conf", ""),
        (PACEMAKER, "/var/lib/postgresql/{version}/shop/server.crt", ""),
        (PACEMAKER, "/var/lib/postgresql/17/shop.old/file", ""),
        (PACEMAKER, "/var/lib/postgresql/17/crm/file", OTHER.format(5433)),
        (PACEMAKER, "/var/lib/postgresql/.tuchanka-move", ""),
        (PACEMAKER, "/etc/pgbackrest/conf.d/secrets.conf", ARCHIVE),
        (PACEMAKER, "/mnt/archive/prod/file", ARCHIVE),
        (PACEMAKER, "/etc/krb5.conf", KERBEROS),
        (PACEMAKER, "/etc/tuchanka/postgres.keytab", KERBEROS),
        (PACEMAKER, "/etc/tuchanka/proxy/shop/pgpass", PROXY.format("port = 6432")),
        (PATRONI, PGPASS, ""),
        (PATRONI, "/etc/patroni/env.conf", ""),
        (PATRONI, "/etc/default/etcd", ""),
        (PATRONI, "/var/lib/etcd/default/member/snap/db", ""),
        (PATRONI, "/var/lib/postgresql/17-shop.pgpass", ""),
        (PATRONI, "/etc/postgresql/17/shop/postgresql.base.conf", ""),
    ],
    ids=lambda value: value if value.startswith("/") else "",
)
def test_a_required_file_cannot_have_a_path_with_an_owner(stack: str, path: str, tables: str):
    assert list_verdicts(stack + require(path) + tables) == [("error", "shop.requires.files")]
    assert path.format(version=17) in check(stack + require(path) + tables)[0].what


@pytest.mark.parametrize(
    "path",
    [
        "/etc/postgresql/{version}/shop/server.crt",
        "/etc/systemd/system/postgres-instance@shop.service.d/limits.conf",
        "/etc/pgbackrest/conf.d/secrets.conf",
        "/etc/patroni/env.conf",
        "/usr/local/bin/notify",
        "/var/lib/postgresql/erp.pgpass",
        "/var/lib/postgresql/17/shop.syn",
    ],
)
def test_a_free_path_beside_ours_is_accepted(path: str):
    assert check(PACEMAKER + require(path)) == []


def test_a_free_name_in_our_directory_gets_a_warning():
    assert list_verdicts(PACEMAKER + require("/etc/tuchanka/my.pem")) == [("warning", "shop.requires.files")]


def test_two_instances_may_require_one_path_only_with_equal_contents(tmp_path: Path):
    (tmp_path / "copy").write_bytes(MINE.read_bytes())
    text = PACEMAKER + require("/srv/file") + OTHER.format(5433)
    assert check(text + require("/srv/file", tmp_path / "copy")) == []
    assert list_verdicts(text + require("/srv/file", __file__)) == [("error", "crm.requires.files")]
    assert {*list_verdicts(text + require("/srv/file/below"))} >= {("error", "crm.requires.files")}


@pytest.mark.parametrize(
    ("text", "key"),
    [
        (f'{PATRONI}data_directory = "/var/lib/etcd"\n', "shop.data_directory"),
        (f'{PACEMAKER}wal_directory = "/var/lib/postgresql/discarded-wal"\n', "shop.wal_directory"),
        (f'{PACEMAKER}data_directory = "/mnt/archive/prod/shop"\n{ARCHIVE}', "archive.directory"),
        (
            f'{PATRONI}[archive]\npassphrase_file = "word"\nhost = "qw"\ndirectory = "/var/lib/etcd/default"\n',
            "archive.directory",
        ),
    ],
    ids=["etcd", "saved WAL", "archive", "repository"],
)
def test_a_chosen_directory_cannot_overlap_another_owner(text: str, key: str):
    assert list_verdicts(text) == [("error", key)]


def test_a_cluster_that_was_a_single_server_leaves_pgpass_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(servers, "folder_of", lambda _: StateFolder(tmp_path))
    text = PACEMAKER + require(PGPASS)
    assert check(f'{text}data_from = "pg1"\n') == []
    assert check(text, is_change=True) == []
    assert check(text) != []
    record_inheritance(tmp_path, {"shop": Inheritance("main", 17, prefixed_cluster="prod")})
    assert check(text) == []


@pytest.mark.anyio
async def test_the_plan_refuses_a_second_owner(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    async def find_nothing(*_: object) -> tuple[tuple[()], tuple[()]]:
        return (), ()

    monkeypatch.setattr("tuchanka.manage.apply.planning.plan._inspect_bare_machines", find_nothing)
    monkeypatch.setattr("tuchanka.manage.apply.planning.plan._compare", compare_nothing)
    topology = parse(PACEMAKER + require(PGPASS), "/my.toml")
    plan = await plan_deployment(Servers(topology, copy=StateFolder(tmp_path)), topology)
    assert [obstacle.what.split()[0] for obstacle in plan.obstacles] == [PGPASS]


async def compare_nothing(*_: object) -> Plan:
    return Plan()


@pytest.mark.anyio
async def test_no_required_file_is_written_over_ours(monkeypatch: pytest.MonkeyPatch):
    async def find_unmet(topology: Topology, _: object) -> supplies.Supplies:
        return supplies.list_required(topology, "pg1")

    monkeypatch.setattr(supplies, "find_unmet", find_unmet)
    with pytest.raises(TopologyError, match=PGPASS):
        await supplies.meet_requirements(Servers(parse(PACEMAKER + require(PGPASS), "/my.toml")), Mock(Node))


def test_a_secret_of_the_servers_owner_is_not_replaced():
    plain, archived = parse(PACEMAKER, "/my.toml"), parse(PACEMAKER + ARCHIVE, "/my.toml")
    assert " /etc/corosync/authkey" in list_checks(plain, "pg1", ())["files"]
    assert "/etc/pgbackrest/conf.d/secrets.conf" in list_new_files(archived, [plain], "pg1")
    assert list_new_files(archived, [plain, archived], "pg1") == set()


@pytest.mark.parametrize(
    ("text", "key"),
    [
        (
            PACEMAKER + PROXY.format('port = 6432, pooling = "transaction"') + "[metrics]\nport = 6432",
            "shop.proxy.port",
        ),
        (PACEMAKER + PROXY.format("port = 9751") + "[metrics]", "shop.proxy.port"),
        (PACEMAKER + PROXY.format("port = 8008"), "shop.proxy.port"),
        (PACEMAKER + PROXY.format("port = 6432, unpooled_port = 6432"), "shop.proxy.unpooled_port"),
        (
            PACEMAKER + PROXY.format("port = 8432") + '[archive]\npassphrase_file = "word"\nhost = "qw"',
            "shop.proxy.port",
        ),
        (PACEMAKER + "[metrics]\nport = 9751", "metrics.port"),
        (PACEMAKER + "[metrics]\nport = 5432", "metrics.port"),
        (PACEMAKER + OTHER.format(8432) + ARCHIVE + 'backup_from = "standby"', "crm.port"),
        (PACEMAKER + '[archive]\npassphrase_file = "word"\nhost = "qw:5403"', "archive.host"),
        (PATRONI + PROXY.format("port = 2380"), "shop.proxy.port"),
        (PATRONI + OTHER.format(2379), "crm.port"),
        (PATRONI + OTHER.format(8008), "crm.port"),
        (PATRONI + OTHER.format(5432), "crm.port"),
        (PATRONI + OTHER.format(65000), "crm.port"),
    ],
    ids=lambda value: value.splitlines()[-1],
)
def test_a_port_cannot_have_two_owners(text: str, key: str):
    assert list_verdicts(text) == [("error", key)]


def test_ports_that_work_together_are_not_refused():
    assert check(PACEMAKER + OTHER.format(5405)) == []  # Corosync's port is UDP
    on_two_addresses = check(PACEMAKER + PROXY.format("port = 6432") + "[metrics]\nport = 6432")
    assert [(finding.severity, "metrics" in finding.what) for finding in on_two_addresses] == [("warning", True)]


def test_the_firewall_admits_the_readers_of_metrics_and_a_routed_witness():
    assert ("10.9.0.0/16", "tcp", 9750) in list_openings(parse(FEATURES["`[metrics]`"], "/my.toml"), "pg1")
    assert 9750 not in {opening.port for opening in list_openings(parse(f"{PACEMAKER}[metrics]", "/my.toml"), "pg1")}
    routed = list_openings(parse(PATRONI.replace("10.77.0.13", "10.88.0.13"), "/my.toml"), "pg1")
    assert [opening.port for opening in routed if opening.network == "10.88.0.13/32"] == [2380]


def list_samples() -> list[Topology]:
    return [*map(load, EXAMPLES), *(parse(text, "/my.toml") for text in FEATURES.values())]


def test_every_port_in_the_rendering_is_in_the_inventory():
    listens = re.compile(
        r"(?im)^\s*(?:bind |listen[ :]|\w*LISTEN\w*=|(?:listen_|bind_|tls-server-)?port ?=|\"port\":)"
        r"(?:.*[:\s'\"])?(\d{3,5})\b(?!\.)"
    )
    for topology in list_samples():
        for machine in topology.machines:
            files = machine_files(topology, machine.name)
            files.pop("/etc/tuchanka/monitor.json", None)  # it describes the other nodes, too
            texts = (file.content for path, file in files.items() if path.startswith("/etc/"))
            rendered = {int(number) for text in texts for number in listens.findall(text)}
            assert rendered <= {port.number for port in list_ports(topology, machine.name)}, topology.source


def test_the_security_page_has_every_port_of_a_server():
    page = (ROOT / "docs/reference/security.md").read_text(encoding="utf-8")
    for topology in (parse(text, "/my.toml") for text in FEATURES.values()):
        ports = (port for machine in topology.machines for port in list_ports(topology, machine.name))
        assert [port for port in ports if str(port.number) not in page] == []


@pytest.mark.parametrize("stack", [PACEMAKER, PATRONI], ids=["pacemaker", "patroni"])
def test_every_secret_that_is_installed_is_in_the_inventory(stack: str, tmp_path: Path):
    for name, text in {"word": "word", "keys": "a\nb", "url": "https://a.example/", "keytab": "\x05\x02"}.items():
        (tmp_path / name).write_text(text)
    device = '{ agent = "fence_ipmilan", password_file = "word", parameters = { ip = "10.77.0.21" } }'
    fencing = f'levels = ["device"], devices = {{ pg1 = {device}, pg2 = {device} }}'
    text = f"""{stack.replace("commit_fence = true", fencing)}
{PROXY.format(f'pooling = "transaction", ca_file = "{MINE}"')}
[notify]
url_file = "url"
[archive]
passphrase_file = "word"
endpoint = "s3.example"
bucket = "abc"
key_file = "keys"
ca_file = "{MINE}"
{KERBEROS.replace(str(MINE), "keytab")}
"""
    (tmp_path / "my.toml").write_text(text)
    topology = load(tmp_path / "my.toml")
    deployment = Servers(topology, copy=StateFolder(tmp_path))
    for name in ("pg1", "qw"):
        secrets = {*all_secrets(deployment, name)}
        secrets.update(configuration_of(topology.clusters[0]).secret_files(deployment) if name == "pg1" else ())
        assert secrets <= {owned.path for owned in list_paths(topology, name)}
        assert {*list_installed_files(topology, name)} - {*machine_files(topology, name)} <= secrets


def test_every_state_file_in_the_readme_is_in_the_inventory():
    page = (ROOT / "src/tuchanka/node/README.md").read_text(encoding="utf-8").partition("## State files")[2]
    page = page.replace("`DATA", "`/var/lib/postgresql/17/shop").replace("INSTANCE", "shop").replace("PORT", "5432")
    replica = '[clusters.prod.replicas.far]\naddress = "10.78.0.1"\nsite = "dc3"\n'
    topology = parse(f"{PACEMAKER}{ARCHIVE}second.directory = '/mnt/second'\n{replica}[metrics]", "/my.toml")
    paths = (*list_paths(topology, "pg1"), *list_paths(topology, "far"))
    owners = [owned.path.split("/") for owned in paths if owned.kind != "reserved"]
    for path in re.findall(r"^\| `(/[^`]+)`", page, re.MULTILINE):
        assert any(all(map(fnmatchcase, path.split("/"), owner, strict=False)) for owner in owners), path
