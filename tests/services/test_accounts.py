"""What a KDC and a directory add to machines, servers and their ways to log in."""

import base64
import os
import subprocess
from datetime import datetime, timedelta
from pathlib import Path

import pytest

from tests.manage.install.test_own_files import CERTIFICATE
from tests.refusals import raises_code
from tuchanka.base.errors import InputError, TopologyError
from tuchanka.manage.install.machines import account_files, tree
from tuchanka.node.roles import directory
from tuchanka.node.roles.settings import DIRECTORY_PASSWORD
from tuchanka.services import registry
from tuchanka.services.accounts.names import server_principals
from tuchanka.services.accounts.nodes import KEYTABS
from tuchanka.services.base import DIRECTORY_CA
from tuchanka.services.node_package import render_package
from tuchanka.topology.load import default_text, load, parse
from tuchanka.topology.types import Topology

EXAMPLE = load(Path(__file__).parents[2] / "examples" / "services.toml")
DEPOT = '[services.depot]\naddress = "192.168.89.250"\nsite = "dc3"\nruns = [{}]\n'
PASSWORDS = {name: f"<{number}>" for number, name in enumerate(registry.secrets(EXAMPLE))}


def running(*services: str) -> Topology:
    names = ", ".join(f'"{name}"' for name in services)
    return parse(f"{default_text()}\n{DEPOT.format(names)}", "t.toml")


def hba(topology: Topology) -> list[list[str]]:
    text = tree(topology)["nodes/tuchanka2a/etc/postgresql/17/krogan2/pg_hba.conf"]
    return [line.split() for line in text.splitlines() if line and not line.startswith("#")]


OWN = """
[accounts.groups]
dba = ["pg_monitor"]

[accounts.directory]
host = "dc1.example.com:3269"
base = "dc=example,dc=com"
login = "{}@example.com"
reader = "tuchanka@example.com"
password_file = "reader.password"
ca_file = "example.pem"

[accounts.kerberos]
realm = "EXAMPLE.COM"
kdcs = ["dc1.example.com", "dc2.example.com"]
keytab_file = "postgres.keytab"
"""


def test_a_directory_and_a_kdc_of_one_s_own_are_asked_by_address():
    topology = parse(default_text() + OWN, "t.toml")
    lines = [" ".join(line) for line in hba(topology) if line[2] == "+people"]
    assert lines == [
        "hostgssenc all +people 192.168.89.0/24 gss include_realm=0 krb_realm=EXAMPLE.COM",
        (
            "hostssl all +people 192.168.89.0/24 ldap ldapserver=dc1.example.com ldapscheme=ldaps ldapport=3269 "
            'ldapprefix="" ldapsuffix="@example.com"'
        ),
        "host all +people 192.168.89.0/24 reject",
    ]
    files = tree(topology)
    krb5 = files["nodes/tuchanka2a/etc/krb5.conf"]
    assert "kdc = dc1.example.com\n" in krb5
    assert "kdc = dc2.example.com\n" in krb5
    assert "TLS_CACERT /etc/tuchanka/directory-ca.pem\n" in files["nodes/tuchanka2a/etc/ldap/ldap.conf"]


def test_its_files_are_read_before_anything_is_made(tmp_path: Path):
    (tmp_path / "t.toml").write_text(default_text() + OWN)
    accounts = load(tmp_path / "t.toml").accounts
    given = {"reader.password": b"secret\n", "example.pem": CERTIFICATE.encode()}
    for name, content in given.items():
        (tmp_path / name).write_bytes(content)
    for keytab, code in ((None, "file-unreadable"), (b"nothing", "invalid-keytab")):
        if keytab:
            (tmp_path / "postgres.keytab").write_bytes(keytab)
        with raises_code(InputError, code):
            account_files(accounts)
    (tmp_path / "postgres.keytab").write_bytes(b"\x05\x02\xff\x00")
    files = account_files(accounts)
    assert {path: file.mode for path, file in files.items()} == {
        DIRECTORY_PASSWORD: 0o600,
        DIRECTORY_CA: 0o644,
        KEYTABS: 0o600,
    }
    assert base64.b64decode(files[KEYTABS].content) == b"\x05\x02\xff\x00"


def test_no_secret_is_rendered():
    assert len(PASSWORDS) > 8
    every = "".join(tree(EXAMPLE).values())
    every += "".join(text for one in EXAMPLE.machines for text in registry.prepare(EXAMPLE, one.name))
    assert not [secret for secret in PASSWORDS.values() if secret in every]


def test_files_with_secrets_are_for_one_user():
    for machine in EXAMPLE.machines:
        for path, file in registry.secret_files(EXAMPLE, machine.name, PASSWORDS).items():
            assert file.mode == 0o600, path


def test_standbys_may_come_by_ticket_before_they_are_asked_for_a_password():
    lines = [line for line in hba(EXAMPLE) if line[1] == "replication" and line[-1] != "reject"]
    assert [(line[0], line[3]) for line in lines if line[2] == "replicator"] == [
        ("hostgssenc", "192.168.95.12/32"),
        ("host", "192.168.95.12/32"),
    ]


@pytest.mark.parametrize(
    ("services", "ways"),
    [(("kdc",), ["hostgssenc"]), (("directory",), ["hostssl"]), (("kdc", "directory"), ["hostgssenc", "hostssl"])],
)
def test_people_log_in_by_what_there_is_and_never_without_encryption(services: tuple[str, ...], ways: list[str]):
    lines = [line for line in hba(running(*services)) if line[2] == "+people"]
    assert [line[0] for line in lines[:-1]] == ways
    assert lines[-1][0] == "host"
    assert lines[-1][-1] == "reject"


def test_a_server_is_known_by_every_address_and_name():
    assert {"postgres/192.168.95.103", "postgres/krogan2.tuchanka", "postgres/tuchanka2b.tuchanka"} <= set(
        server_principals(EXAMPLE)
    )


def test_the_first_kdc_copies_to_the_others():
    files = tree(EXAMPLE)
    assert "kprop -f /var/lib/krb5kdc/copy vault.tuchanka" in files["nodes/depot/etc/systemd/system/kdc-copy.service"]
    assert files["nodes/vault/etc/krb5kdc/kpropd.acl"] == "host/depot.tuchanka@TUCHANKA\n"
    assert "krb5-kpropd.service" in registry.units(EXAMPLE, "vault")
    alone = running("kdc")
    assert "kdc-copy.timer" not in registry.units(alone, "depot")
    assert "krb5-kpropd.service" not in registry.units(alone, "depot")


def test_without_them_nothing_is_there():
    files, package = tree(parse(default_text(), "t.toml")), tuple(render_package())  # which every topology shares
    every = "".join(text for path, text in files.items() if not path.endswith(package))
    for word in ("gss", "ldap", "ssl_ca_file =", "+people", "krb5", "krb_server_keyfile ="):
        assert word not in every


@pytest.mark.parametrize(
    ("more", "why"),
    [
        ("[accounts.people]\nalice = []\n", "accounts.people: no machine runs the LDAP directory"),
        (
            DEPOT.format('"directory"') + '[accounts.people]\nalice = ["dba"]\n',
            r"accounts.people.alice\[0\]: there is no group .dba.",
        ),
        (
            DEPOT.format('"directory"') + DEPOT.format('"directory"').replace("depot", "other").replace("250", "249"),
            "services.other.runs: the LDAP directory already runs on depot",
        ),
    ],
)
def test_what_has_no_meaning_is_refused(more: str, why: str):
    with pytest.raises(TopologyError, match=why):
        parse(f"{default_text()}\n{more}", "t.toml")


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("dba = [", '"Domain Admins" = ['),
        ("dba = [", '"Администраторы базы" = ['),
        ('"dc=example,dc=com"', '"DC=example, DC=com"'),
        ('"dc=example,dc=com"', '"OU=Люди,DC=пример,DC=рф"'),
        ('"{}@example.com"', "'EXAMPLE\\{}'"),
        ('"tuchanka@example.com"', '"CN=Читатель,DC=example,DC=com"'),
    ],
)
def test_names_are_taken_as_directories_have_them(old: str, new: str):
    assert old in OWN
    parse(default_text() + OWN.replace(old, new), "t.toml")


def test_the_lab_s_directory_has_groups_of_any_name():
    groups = '[accounts.groups]\n"Domain Admins" = ["pg_monitor"]\n"Админы, главные" = ["pg_monitor"]\n'
    topology = parse(default_text() + DEPOT.format('"directory"') + groups, "t.toml")
    text = tree(topology)["nodes/depot/etc/tuchanka/directory/content.ldif"]
    found = {entry["cn"][0]: entry["dn"][0] for entry in directory.read_ldif(text) if "member" in entry}
    assert found == {
        "Domain Admins": "cn=Domain Admins,ou=groups,dc=tuchanka",
        "Админы, главные": "cn=Админы\\, главные,ou=groups,dc=tuchanka",
    }


def test_tickets_are_gone_before_they_expire(tmp_path: Path):
    """Their time is the KDC's: Active Directory gives them for ten hours."""
    program = tree(EXAMPLE)["nodes/tuchanka2a/usr/lib/tuchanka/standby-tickets"].replace("/tmp", str(tmp_path))  # noqa: S108
    ends = datetime.now() + timedelta(hours=10)  # noqa: DTZ005 - as klist says it
    for name, does in {
        "kinit": 'test -e "$KDC"',
        "kvno": 'shift 4; touch "$1"',
        "klist": f"echo 'Ticket cache: FILE:/x'; echo '12/20/26 20:41:44  {ends:%m/%d/%y %H:%M:%S}  postgres/x@Y'",
    }.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{does}\n")
        (tmp_path / name).chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "KDC": str(tmp_path / "kdc"), "TMPDIR": str(tmp_path)}
    cache = tmp_path / f"krb5cc_{os.getuid()}"

    def fetch() -> int:
        return subprocess.run(["sh", "-c", program], env=environment, capture_output=True, check=False).returncode

    (tmp_path / "kdc").touch()
    assert fetch() == 0
    assert ends - timedelta(minutes=11) < datetime.fromtimestamp(cache.stat().st_mtime) < ends  # noqa: DTZ006
    (tmp_path / "kdc").unlink()
    assert fetch() == 1
    assert cache.exists()
    os.utime(cache, (0, 0))
    fetch()
    assert not cache.exists()
