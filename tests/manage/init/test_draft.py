"""The topology that init drafts for the networks and names that servers have."""

import tomllib
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest

from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.machines.systems.releases import Release
from tuchanka.manage.init.draft import Choices, Draft, draft_topology
from tuchanka.manage.init.survey import ServerFacts, parse_addresses
from tuchanka.manage.lint.topology import lint
from tuchanka.topology.examples import locate_example
from tuchanka.topology.load import parse
from tuchanka.ui.cli.init import ask_user

FLAT = ("eth0 10.77.0.11/24", "eth0 10.77.0.12/24", "eth0 10.77.0.13/24")
ROUTED = ("eth0 10.1.0.11/24", "eth0 10.2.0.12/24", "eth0 10.3.0.13/24")
CLOUD = tuple(f"{line.replace('/24', '/32')} dynamic" for line in FLAT)
ADDRESSES = ["10.77.0.11", "10.77.0.12", "10.77.0.13"]


def make_servers(*networks: Sequence[str]) -> list[ServerFacts]:
    """Each network has a device with its address, or nothing, for each server."""
    servers = []
    for host, *lines in zip(("pg1", "pg2", "qw"), *networks, strict=True):
        text = "".join(f"2: {line.replace(' ', '    inet ', 1)} scope global\n" for line in lines if line)
        servers.append(ServerFacts(host, "debian", Release("debian 13", "debian"), parse_addresses(text)))
    return servers


def draft(servers: Sequence[ServerFacts], **options: Any) -> Draft:
    """Draft without a terminal; the result has to pass ``check``."""
    choices = Choices(name="prod", instance="shop", passphrase_file="my.passphrase", vip="10.77.0.101")
    made = draft_topology(servers, replace(choices, **options), ask_user)
    assert [finding for finding in lint(parse(made.text, "my.toml")) if finding.severity == "error"] == []
    assert sum(line[:1] not in {"", "#"} for line in made.text.splitlines()) <= 20
    return made


def list_addresses(made: Draft) -> list[str]:
    return sorted(str(machine.address) for machine in parse(made.text, "my.toml").machines)


def test_the_draft_is_the_recommended_example_with_an_archive():
    example = tomllib.loads(locate_example("servers").read_text())
    del example["clusters"]["prod"]["instances"]["shop"]["standby_vips"]
    archive = {"host": "qw", "passphrase_file": "my.passphrase"}
    assert tomllib.loads(draft(make_servers(FLAT)).text) == example | {"archive": archive, "postgresql": 17}


@pytest.mark.parametrize(
    ("place", "keys"),
    [
        (
            "https://s3.example.com:9000/wal",
            {"endpoint": "s3.example.com:9000", "bucket": "wal", "key_file": "s3.key"},
        ),
        ("/mnt/backups", {"directory": "/mnt/backups"}),
    ],
)
@pytest.mark.parametrize(
    ("networks", "options"),
    [
        ([FLAT], {}),
        ([ROUTED], {"vip": "none"}),
        ([FLAT, [f"eth1 10.9.0.{number}/24" for number in (1, 2, 3)]], {"client_subnet": "10.77.0.0/24"}),
        (
            [FLAT, [f"eth1 10.9.0.{number}/24" for number in (1, 2, 3)]],
            {"client_subnet": "10.77.0.0/24", "pooling": "transaction"},
        ),
        ([(*FLAT[:2], "eth0 172.31.0.5/20")], {"addresses": {"admin@qw": "192.0.2.9"}}),
    ],
    ids=["flat", "routed", "two networks", "pooling", "nat"],
)
def test_a_draft_with_every_option_has_at_most_20_lines(
    place: str, keys: dict[str, str], networks: list[Sequence[str]], options: dict[str, Any]
):
    servers = [replace(server, host=f"admin@{server.host}") for server in make_servers(*networks)]
    options = options | {"port": "5433", "allow": "10.5.0.0/16", "ssh_config": "/etc/my_ssh"}
    made = draft(servers, url_file="secrets/hook", second_repository=place, **options)
    assert tomllib.loads(made.text)["archive"]["second"] == keys
    assert {problem.where for problem in lint(parse(made.text, "my.toml"))}.isdisjoint({"archive", "notify"})
    assert made.secret_files == ("my.passphrase", "secrets/hook", "s3.key")


def test_the_commented_keys_work_where_they_stand():
    text = draft(make_servers(FLAT)).text
    assert max(map(len, text.splitlines())) <= 80
    topology = parse(text.replace("# notify.", "notify.").replace("# second ", "second "), "my.toml")
    assert {problem.where for problem in lint(topology)}.isdisjoint({"archive", "notify"})


def test_pooling_is_offered_with_its_cost_and_gives_the_vip_to_the_proxies(capsys: pytest.CaptureFixture[str]):
    assert "proxy" not in draft(make_servers(FLAT)).text
    assert "assuming none (option --pooling)" in capsys.readouterr().err
    text = draft(make_servers(FLAT), pooling="transaction").text
    (instance,) = parse(text, "my.toml").clusters[0].instances
    assert [(vip.name, str(vip.address)) for vip in instance.vips] == [("shop-proxy", "10.77.0.101")]
    assert (instance.proxy.machines, instance.proxy.is_pooled, "LISTEN" in text) == (("pg1", "pg2"), True, True)
    for options in ({"pooling": "session"}, {"pooling": "transaction", "vip": "none"}):
        with raises_code(InputError, "invalid-answer"):
            draft(make_servers(FLAT), **options)


def test_the_clients_networks_are_shown_and_can_be_chosen(capsys: pytest.CaptureFixture[str]):
    assert "client_networks" not in draft(make_servers(FLAT)).text
    assert "assuming 10.77.0.0/24 (option --allow)" in capsys.readouterr().err
    made = draft(make_servers(FLAT), allow="10.1.0.0/16, 10.77.0.50")
    assert parse(made.text, "my.toml").clusters[0].instances[0].client_networks == ("10.1.0.0/16", "10.77.0.50/32")
    with raises_code(InputError, "invalid-answer", "--allow"):
        draft(make_servers(FLAT), allow="10.1.0.1/16")


def test_check_names_the_receiver_and_the_repository_that_a_draft_lacks():
    assert {"archive", "notify"} <= {problem.where for problem in lint(parse(draft(make_servers(FLAT)).text, "my"))}


@pytest.mark.parametrize("answer", [{"url_file": "https://chat.example.com/hook"}, {"second_repository": "backups"}])
def test_a_wrong_receiver_or_repository_is_refused(answer: dict[str, str]):
    with raises_code(InputError, "invalid-answer"):
        draft(make_servers(FLAT), **answer)


@pytest.mark.parametrize(
    "other",
    [
        ("docker0 172.17.0.1/16", "br-0123456789ab 172.18.0.1/16", ""),
        ("cni0 10.42.0.1/16", "cni0 10.42.1.1/16", ""),
        ("nat0 10.0.2.15/24",) * 3,
        ("wan0 192.0.2.5/24", "wan0 198.51.100.5/24", "wan0 203.0.113.5/24"),
        ("eth0 10.77.0.50/24 secondary", "eth0 10.77.0.51/32", "tun0 10.8.0.6 peer 10.8.0.5/32"),
    ],
    ids=["docker", "pods", "vagrant", "public", "vips"],
)
def test_the_only_common_network_is_chosen(other: Sequence[str]):
    assert list_addresses(draft(make_servers(other, FLAT))) == ADDRESSES


@pytest.mark.parametrize("host", range(3))
def test_one_answer_decides_between_two_common_networks(host: int):
    servers = make_servers([f"eth1 10.9.0.{number}/24" for number in (1, 2, 3)], FLAT)
    with raises_code(InputError, "answer-missing", "10.9.0.1/24 on eth1.*--address pg1="):
        draft(servers)
    assert list_addresses(draft(servers, addresses={servers[host].host: ADDRESSES[host]})) == ADDRESSES


def test_a_link_between_the_nodes_alone_is_not_guessed():
    with raises_code(InputError, "answer-missing", "--address pg1="):
        draft(make_servers(ROUTED, (*FLAT[:2], "")))


def test_nodes_in_different_subnets_get_no_vip():
    topology = parse(draft(make_servers(ROUTED), vip=None).text, "my.toml")
    assert [str(topology.subnet_of(node)) for node in ("pg1", "pg2")] == ["10.1.0.0/24", "10.2.0.0/24"]
    assert not topology.clusters[0].instances[0].has_vip


def test_addresses_without_a_subnet_need_one_prefix_length():
    with raises_code(InputError, "answer-missing", "pg1=ADDRESS/PREFIX"):
        draft(make_servers(CLOUD), vip=None)
    made = draft(make_servers(CLOUD), vip=None, addresses={"pg1": "10.77.0.11/20"})
    assert 'subnet = "10.77.0.0/20"' in made.text
    assert sum("DHCP" in warning for warning in made.warnings) == 3


def test_a_witness_may_be_behind_nat():
    made = draft(make_servers((*FLAT[:2], "eth0 172.31.0.5/20")), addresses={"qw": "192.0.2.9"})
    assert 'address = "192.0.2.9", private_address = "172.31.0.5"' in made.text


def test_ssh_names_become_unique_machine_names():
    hosts = {"db-1": "admin@DB_1.east.example", "db-1-2": "db-1.west.example", "debian": "root@10.77.0.13"}
    servers = [replace(server, host=host) for server, host in zip(make_servers(FLAT), hosts.values(), strict=True)]
    assert tomllib.loads(draft(servers, instance="debian").text)["ssh"]["hosts"] == hosts


def test_the_version_is_that_of_the_system():
    servers = [replace(server, release=Release("ubuntu 26.04", "debian")) for server in make_servers(FLAT)]
    assert "postgresql = 18" in draft(servers).text


def test_an_existing_postgresql_is_never_passed_over_silently():
    servers = make_servers(FLAT)
    servers[1] = replace(servers[1], postgres_ports=(5432,))
    with raises_code(InputError, "answer-missing", "tuchanka adopt pg2.*--port"):
        draft(servers)
    made = draft(servers, port="5433")
    assert "port = 5433" in made.text
    assert "tuchanka adopt pg2" in made.warnings[0]


def test_a_deployed_node_is_refused():
    with raises_code(DeploymentError, "other-deployment", "--from pg1"):
        draft([replace(server, is_deployed=True) for server in make_servers(FLAT)])


def test_two_names_of_one_server_are_refused():
    with raises_code(InputError, "same-server", "pg1.*qw"):
        draft(make_servers((*FLAT[:2], FLAT[0])))


@pytest.mark.parametrize(
    ("network", "options", "fact"),
    [
        (FLAT, {"vip": "10.77.1.5"}, "10.77.0.0/24"),
        (FLAT, {"vip": "10.77.0.255"}, "10.77.0.0/24"),
        (FLAT, {"vip": "10.77.0.13/24"}, "qw"),
        (FLAT, {"vip": ""}, "IPv4"),
        (FLAT, {"sites": "a,b"}, "three"),
        (FLAT, {"sites": "a,b,c]"}, "letter"),
        (FLAT, {"sites": "a,b,qw"}, "name of a server"),
        (FLAT, {"port": "80"}, "1024"),
        (FLAT, {"addresses": {"pg2": "10.77.0.99"}}, "10.77.0.12"),
        (CLOUD, {"addresses": {"pg1": "10.77.0.11"}}, "prefix"),
        (ROUTED, {"vip": "10.1.0.100"}, "router"),
        (ROUTED, {"vip": "none", "sites": "a,a,b"}, "subnet"),
    ],
)
def test_an_unfit_answer_is_refused(network: Sequence[str], options: dict[str, Any], fact: str):
    with raises_code(InputError, "invalid-answer", fact):
        draft(make_servers(network), **options)
