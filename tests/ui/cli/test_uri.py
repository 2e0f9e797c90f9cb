"""``tuchanka uri``: libpq reads in each of its forms what was meant."""

import json
from pathlib import Path

import pytest
from psycopg.conninfo import conninfo_to_dict

from tests.conftest import ROOT
from tests.refusals import check_json_error
from tests.topology.test_endpoint import ROUTED
from tuchanka.cluster.deployment.servers import folder_of
from tuchanka.topology.load import load
from tuchanka.ui.cli.main import main


@pytest.mark.parametrize("read", [False, True])
def test_it_leads_to_the_vip_with_any_names(capsys: pytest.CaptureFixture[str], read: bool):
    instance = load(None).cluster_with_instance("krogan2").instance("krogan2")
    address = str((instance.standby_vips[0] if read else instance.primary_vip).address)
    assert main(["uri", "krogan2", "--json", "--user", "a@b:c", "--database", "d/é?", *["--read"] * read]) == 0
    forms = json.loads(capsys.readouterr().out)
    meant = {"host": address, "port": "5432", "user": "a@b:c", "dbname": "d/é?"}
    assert conninfo_to_dict(forms["uri"]) == meant
    assert conninfo_to_dict(forms["libpq"]).items() > meant.items()
    assert forms["pgpass"] == rf"{address}:5432:d/é?:a@b\:c:PASSWORD"


@pytest.mark.parametrize("words", [["uri", "krogan2"], ["timing"]])
def test_the_safe_client_timeout_is_in_the_text_and_in_json(capsys: pytest.CaptureFixture[str], words: list[str]):
    command = ["--topology", str(ROOT / "examples/pair.toml"), *words]
    assert main([*command, "--json"]) == 0
    advice = f"shortest safe client timeout: {json.loads(capsys.readouterr().out)['safe_client_timeout_s']:d} s"
    assert main(command) == 0
    printed = capsys.readouterr()
    assert (advice in printed.out, advice in printed.err) == ("timing" in words, "uri" in words)


def test_the_defaults_verify_the_server_and_name_no_role(capsys: pytest.CaptureFixture[str]):
    assert main(["--topology", str(ROOT / "examples/servers.toml"), "uri", "shop"]) == 0
    printed = capsys.readouterr()
    assert "postgresql://10.77.0.101:5432/postgres?sslmode=verify-full&sslrootcert=/" in printed.out
    assert "user=" not in printed.out.lower()
    assert all(advice in printed.err for advice in ("/etc/tuchanka/ca.pem", "--user"))


def test_an_asynchronous_instance_gets_no_advice(capsys: pytest.CaptureFixture[str]):
    assert main(["uri", "krogan2"]) == 0
    assert "timeout" not in capsys.readouterr().err


@pytest.mark.parametrize(
    ("keys", "words", "host", "sslmode"),
    [
        ("", [], "shop.example.com", "verify-full"),
        ("", ["--read"], "shop-read.example.com", "verify-full"),
        ("", ["--addresses"], "10.77.0.101", "verify-full"),
        ('settings.ssl_cert_file = "/etc/ssl/own.pem"', [], "shop.example.com", "require"),
        ('settings.ssl = "off"', [], "shop.example.com", None),
    ],
)
def test_a_domain_gives_names_that_clients_verify(
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    *,
    keys: str,
    words: list[str],
    host: str,
    sslmode: str | None,
):
    monkeypatch.setattr("tuchanka.cluster.deployment.servers.USERS_ROOT", tmp_path / "my state")
    file = tmp_path / "my.toml"
    file.write_text(f'domain = "example.com"\n{(ROOT / "examples/servers.toml").read_text()}{keys}')
    ca = folder_of(load(file)).secrets / "ca.pem"
    ca.parent.mkdir(parents=True)
    ca.touch()
    assert main(["--topology", str(file), "uri", "shop", "--json", *words]) == 0
    forms = json.loads(capsys.readouterr().out)
    options = conninfo_to_dict(forms["libpq"])
    assert (options["host"], options.get("sslmode"), forms["environment"].get("PGSSLMODE")) == (
        host,
        sslmode,
        sslmode,
    )
    assert options.get("sslrootcert") == (str(ca) if sslmode == "verify-full" else None)
    assert (f"sslmode={sslmode}" in forms["jdbc"]) == bool(sslmode)


@pytest.mark.parametrize(
    ("words", "host", "sslmode"), [([], "10.77.0.101", None), (["--names"], "shop.example.com", "verify-full")]
)
def test_an_older_deployment_keeps_its_addresses(
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    *,
    words: list[str],
    host: str,
    sslmode: str | None,
):
    monkeypatch.setattr("tuchanka.cluster.deployment.servers.USERS_ROOT", tmp_path)
    file = tmp_path / "my.toml"
    file.write_text(f'domain = "example.com"\n{(ROOT / "examples/servers.toml").read_text()}ssl = "on"')
    marker = folder_of(load(file)).marker
    marker.parent.mkdir(parents=True)
    marker.write_text(json.dumps({"version": 2}))
    assert main(["--topology", str(file), "uri", "shop", "--json", *words]) == 0
    options = conninfo_to_dict(json.loads(capsys.readouterr().out)["libpq"])
    assert (options["host"], options.get("sslmode")) == (host, sslmode)


@pytest.mark.parametrize(
    ("declared", "options", "login"),
    [
        (["orders"], [], {"user": "orders app", "dbname": "orders", "password": "p@:/'\\ é%"}),
        (["orders", "chat"], [], {"dbname": "postgres"}),
        (["orders", "chat"], ["--database=chat"], {"user": "chat app", "dbname": "chat"}),
        (["orders", "chat"], ["--user=chat app"], {"user": "chat app", "dbname": "chat"}),
        (["orders"], ["--user=other"], {"user": "other", "dbname": "postgres"}),
    ],
)
def test_a_declared_database_brings_its_owner_and_the_password_in_its_file(
    capsys: pytest.CaptureFixture[str], tmp_path: Path, declared: list[str], options: list[str], login: dict
):
    tables = (f'databases.{name}.owner = "{name} app"\n' for name in declared)
    (tmp_path / "t.toml").write_text((ROOT / "examples/pair.toml").read_text() + "".join(tables))
    (tmp_path / "orders%20app.password").write_text("p@:/'\\ é%\n")
    assert main(["--topology", str(tmp_path / "t.toml"), "uri", "krogan2", "--json", *options]) == 0
    forms = json.loads(capsys.readouterr().out)
    parsed = conninfo_to_dict(forms["libpq"])
    assert {key: parsed[key] for key in parsed.keys() & {"user", "dbname", "password"}} == login
    assert forms["environment"].get("PGPASSWORD") == login.get("password")
    assert forms["pgpass"].endswith(r":p@\:/'\\ é%" if "password" in login else ":PASSWORD")
    assert main(["--topology", str(tmp_path / "t.toml"), "uri", "krogan2", *options]) == 0
    assert ("chat%20app.password" in capsys.readouterr().err) == (login.get("user") == "chat app")


PROXIES, NODES = "192.168.71.21,192.168.72.22", "192.168.71.11,192.168.72.12"
BY_HOST = 'client_networks = []\nhba = ["host shop app 10.1.0.5/32 md5", "host wiki wiki 10.1.0.6/32 md5"]\n'
DECLARED = 'databases.shop = { owner = "app", client_networks = ["10.1.0.0/16"] }\n'
ACCEPTED = ROUTED.replace("pooling =", 'accept_networks = ["10.1.0.0/16"], pooling =')


@pytest.mark.parametrize(
    ("text", "user", "printed", "unpooled", "refused"),
    [
        (ROUTED, "app", (PROXIES, "5432"), (PROXIES, "5632"), ""),
        (ROUTED + BY_HOST, "app", (PROXIES, "5432"), (NODES, "5432"), "10.1.0.5/32"),
        (ROUTED + DECLARED, "app", (PROXIES, "5432"), (NODES, "5432"), "10.1.0.0/16"),
        (ROUTED + DECLARED, "other", (PROXIES, "5432"), (PROXIES, "5632"), ""),
        (ACCEPTED + DECLARED, "app", (PROXIES, "5432"), (PROXIES, "5632"), ""),
        (
            ROUTED.replace('"transaction"', '"none"') + DECLARED,
            "app",
            (NODES, "5432"),
            (NODES, "5432"),
            "10.1.0.0/16",
        ),
        (ROUTED + "privileged_clients = true", "postgres", (PROXIES, "5632"), (PROXIES, "5632"), "192.168.71.0/24"),
        (
            ROUTED + 'hba = ["hostssl all app 10.9.9.9/32 cert"]',
            "app",
            (PROXIES, "5432"),
            (NODES, "5432"),
            "10.9.9.9",
        ),
    ],
    ids=["default", "by host", "declared", "other role", "accepted", "no pooling", "superuser", "one certificate"],
)
def test_a_port_of_the_proxies_is_printed_only_if_it_admits_the_role(
    capsys: pytest.CaptureFixture[str],
    tmp_path: Path,
    *,
    text: str,
    user: str,
    printed: tuple[str, str],
    unpooled: tuple[str, str],
    refused: str,
):
    (tmp_path / "t.toml").write_text(text)
    command = ["--topology", str(tmp_path / "t.toml"), "uri", "shop", "--json", f"--user={user}", "--database=shop"]
    assert main(command) == 0
    output = capsys.readouterr()
    assert main([*command, "--unpooled"]) == 0
    forms = json.loads(output.out)
    places = map(conninfo_to_dict, (forms["uri"], forms["unpooled"], json.loads(capsys.readouterr().out)["uri"]))
    assert [(place["host"], place["port"][:4]) for place in places] == [printed, unpooled, unpooled]
    assert ("target_session_attrs" in forms["unpooled"]) == (unpooled[0] == NODES)
    assert f"refuses {user} from {refused}" in output.err if refused else not output.err


@pytest.mark.parametrize(
    ("keys", "user", "is_printed"),
    [
        ("", "postgres", False),
        (BY_HOST, "wiki", False),
        (BY_HOST, "heartbeat", True),
        (BY_HOST.replace("shop app", "shop +staff"), "wiki", True),
        (BY_HOST.replace("shop app", "samerole all"), "wiki", True),
        (BY_HOST.replace("10.1.0.5/32", "app.example.com"), "app", True),
        (BY_HOST.replace("10.1.0.5/32", "2001:db8::/64"), "app", True),
    ],
)
def test_a_login_that_every_rule_refuses_gets_no_address(
    capsys: pytest.CaptureFixture[str], tmp_path: Path, keys: str, user: str, is_printed: bool
):
    (tmp_path / "t.toml").write_text(ROUTED + keys)
    status = main(
        ["--topology", str(tmp_path / "t.toml"), "uri", "shop", "--json", "--user", user, "--database=shop"]
    )
    output = capsys.readouterr()
    assert (status, bool(output.out)) == (0 if is_printed else 2, is_printed)
    assert is_printed or user in check_json_error(output.err, "invalid-input")


@pytest.mark.parametrize(
    ("keys", "place"),
    [("", (PROXIES, "5732", None)), (DECLARED, ("192.168.72.12,192.168.71.11", "5432", "prefer-standby"))],
    ids=["admitted", "refused"],
)
def test_reads_go_to_the_read_port_if_it_admits_the_role(
    capsys: pytest.CaptureFixture[str], tmp_path: Path, keys: str, place: tuple[str, ...]
):
    (tmp_path / "t.toml").write_text(ROUTED.replace("pooling =", "read_port = 5732, pooling =") + keys)
    assert main(["--topology", str(tmp_path / "t.toml"), "uri", "shop", "--json", "--user=app", "--read"]) == 0
    printed = conninfo_to_dict(json.loads(capsys.readouterr().out)["libpq"])
    assert (printed["host"], printed["port"][:4], printed.get("target_session_attrs")) == place
