"""Who gets in, and with what; who doesn't; and what standbys do without a KDC."""

import base64
import json
import re
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.real.lab import INSTANCE, NODES, PROGRAM, wait_for
from tests.real.services.lab import EXAMPLE, LabWithServices
from tuchanka.base.files import File
from tuchanka.base.runner import ENVIRONMENT
from tuchanka.cluster.deployment import secrets as certificates
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.secrets import certificate_files
from tuchanka.topology.load import load

pytestmark = [pytest.mark.lab, pytest.mark.apart]

CLIENT = "witness"
WHO = "select current_user"
CHANGE = "ldapmodify -Q -Y EXTERNAL -H ldapi:///"
LOCK = """\
dn: uid=alice,ou=people,dc=tuchanka
changetype: modify
{}: pwdAccountLockedTime
"""
TICKETS = "select client_addr from pg_stat_replication join pg_stat_gssapi using (pid) where gss_authenticated"


def password(lab: LabWithServices, name: str) -> str:
    found = json.loads((lab.folder / "secrets" / "secrets.json").read_text())[name]
    assert isinstance(found, str)
    return found


def log_in(lab: LabWithServices, words: str, secret: str = "", *, first: str = "", ask: str = WHO) -> str:
    """Connect from another machine, after the commands ``first``; return the answer, or the last reason for none."""
    script = f"""\
export PGCONNECT_TIMEOUT=20 PGPASSWORD='{secret}' KRB5CCNAME=$(mktemp)
{first}
psql -wXAtq -d 'host=krogan2.tuchanka dbname=postgres {words}' -c "{ask}" 2>&1 | tail -n 1
rm "$KRB5CCNAME"
"""
    return lab.feed(CLIENT, "sh", script).strip()


def ticket(lab: LabWithServices, name: str, secret: str) -> str:
    return f"printf %s '{password(lab, secret)}' | kinit {name} > /dev/null"


@pytest.fixture(scope="module")
def alice(pair: LabWithServices) -> str:
    """The password of a person whose role is there."""
    wait_for(lambda: "alice" in pair.sql(pair.primary, "select rolname from pg_roles"), "the role of alice")
    return password(pair, "person alice")


def test_a_person_logs_in_by_password_over_verified_tls(pair: LabWithServices, alice: str) -> None:
    verified = "user=alice sslmode=verify-full sslrootcert=/etc/tuchanka/ca.pem"
    version = "select version from pg_stat_ssl where pid = pg_backend_pid()"
    assert log_in(pair, verified, alice, ask=version) == "TLSv1.3"
    assert log_in(pair, verified, alice, ask="select pg_has_role('pg_monitor', 'member')") == "t"


def test_a_person_logs_in_by_ticket(pair: LabWithServices, alice: str) -> None:
    assert alice
    first = ticket(pair, "alice", "person alice")
    assert log_in(pair, "user=alice", first=first) == "alice"
    assert "GSSAPI authentication failed" in log_in(pair, "user=bob sslmode=disable gssencmode=require", first=first)


def test_a_measurement_logs_in_by_ticket(pair: LabWithServices, alice: str, tmp_path: Path) -> None:
    assert alice
    cache, config = tmp_path / "ticket", tmp_path / "krb5.conf"
    shown = pair.feed(
        CLIENT, "sh", f"export KRB5CCNAME=$(mktemp)\n{ticket(pair, 'alice', 'person alice')}\nbase64 $KRB5CCNAME"
    )
    cache.write_bytes(base64.b64decode(shown))
    # The host knows no names of the lab's.
    known = pair.execute(CLIENT, "cat", "/etc/krb5.conf")
    for name in re.findall(r"^\s+kdc = (\S+)$", known, re.MULTILINE):
        known = known.replace(name, pair.execute(CLIENT, "getent", "ahostsv4", name).split()[0])
    config.write_text(known)
    address = pair.execute(CLIENT, "getent", "ahostsv4", "krogan2.tuchanka").split()[0]
    way = f"host=krogan2.tuchanka hostaddr={address} user=alice dbname=postgres require_auth=gss"
    kerberos = [f"KRB5CCNAME=FILE:{cache}", f"KRB5_CONFIG={config}"]
    run = ["env", *kerberos, str(PROGRAM), "measure", way, "--read-only", "--duration", "2s", "--out"]
    done = pair.inside(*run, str(tmp_path / "out"))
    assert (done.returncode, done.stderr) == (0, ""), done.stdout
    cache.unlink()
    refused = pair.inside(*run, str(tmp_path / "none"))
    assert (refused.returncode, len(refused.stderr.splitlines())) == (3, 1), refused.stderr


@pytest.mark.parametrize(
    ("words", "secret", "why"),
    [
        ("user=alice sslmode=require", "wrong", "LDAP authentication failed"),
        ("user=alice sslmode=require", "heartbeat", "LDAP authentication failed"),
        ("user=heartbeat sslmode=require", "person alice", "password authentication failed"),
        ("user=alice sslmode=disable", "person alice", "rejects connection"),
    ],
    ids=["a wrong password", "a service as a person", "a person as a service", "without TLS"],
)
def test_what_is_refused(pair: LabWithServices, alice: str, words: str, secret: str, why: str) -> None:
    assert alice
    assert why in log_in(pair, words, secret if secret == "wrong" else password(pair, secret))


def test_the_standbys_key_is_of_no_use_elsewhere(pair: LabWithServices) -> None:
    first = ticket(pair, "replicator", "kerberos replicator")
    for words in ("replication=database", "gssencmode=require sslmode=disable"):
        assert "rejects connection" in log_in(pair, f"user=replicator {words}", first=first)


def test_an_expired_ticket_is_refused(pair: LabWithServices, alice: str) -> None:
    assert alice
    first = f"printf %s '{password(pair, 'person alice')}' | kinit -l 2s alice > /dev/null; sleep 3"
    assert "expired" in log_in(pair, "user=alice gssencmode=require sslmode=disable", first=first)


def test_a_service_logs_in_by_its_certificate_alone(pair: LabWithServices, tmp_path: Path) -> None:
    for role in ("app", "other"):
        pair.sql(pair.primary, f"create role {role} login password 'x' in role by_certificate")
    pair.run("roles", "certificate", "app", "--into", str(tmp_path))
    for file in ("app.pem", "app.key"):
        pair.feed(CLIENT, f"umask 077; cat > /root/{file}", (tmp_path / file).read_text())
    forge = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=app"
    pair.execute(CLIENT, "sh", "-c", f"umask 077; cd /root; {forge} -keyout forged.key -out forged.pem 2> /dev/null")
    words = "user={} sslmode=require sslcert=/root/{}.pem sslkey=/root/{}.key"
    assert log_in(pair, words.format("app", "app", "app")) == "app"
    assert "certificate authentication failed" in log_in(pair, words.format("other", "app", "app"))
    assert "unknown ca" in log_in(pair, words.format("app", "forged", "forged"))
    assert "rejects connection" in log_in(pair, "user=app sslmode=disable", "x")


def test_an_expired_certificate_is_refused(pair: LabWithServices, tmp_path: Path) -> None:
    pair.sql(pair.primary, "create role late login in role by_certificate")
    secrets = pair.folder / "secrets"
    asked = "openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=late -keyout late.key"
    signed = f"openssl x509 -req -CA {secrets / 'ca.pem'} -CAkey {secrets / 'ca.key'} -set_serial 1 -days -1"
    subprocess.run(
        ["sh", "-ec", f"{asked} -out late.csr; {signed} -in late.csr -out late.pem"],
        cwd=tmp_path,
        env=ENVIRONMENT | {"OPENSSL_CONF": "/dev/null"},
        capture_output=True,
        check=True,
    )
    for file in ("late.pem", "late.key"):
        pair.feed(CLIENT, f"umask 077; cat > /root/{file}", (tmp_path / file).read_text())
    assert "expired" in log_in(pair, "user=late sslmode=require sslcert=/root/late.pem sslkey=/root/late.key")


@pytest.mark.long
def test_one_that_expires_in_a_day_is_an_alarm_and_no_outage(
    pair: LabWithServices, alice: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(certificates, "DAYS", 1)
    topology, folder, node = load(EXAMPLE), StateFolder(tmp_path), pair.primary
    shutil.copytree(pair.folder / "secrets", folder.secrets, ignore=shutil.ignore_patterns(f"{node}.*"))
    soon = certificate_files(folder, topology, topology.machine(node))
    own = certificate_files(StateFolder(pair.folder), topology, topology.machine(node))

    def take(files: Mapping[str, File]) -> None:
        for path, file in files.items():
            pair.feed(node, f"cat > {path}", file.content)
        pair.sql(node, "select pg_reload_conf()")

    wait_for(pair.is_healthy, "a healthy cluster", every=0.5)
    take(soon)
    try:
        verified = "user=alice sslmode=verify-full sslrootcert=/etc/tuchanka/ca.pem"
        assert log_in(pair, verified, alice) == "alice"
        problems = pair.state()["problems"]
        assert {node in problem and "certificate" in problem for problem in problems} == {True}, problems
        alarms = json.loads(pair.run("alarms", "--json", status=1).stdout)
        raised = sorted((alarm["name"], alarm["about"]) for alarm in alarms)
        assert raised == [
            ("CertificateExpiring", INSTANCE),
            ("NotReady", f"{INSTANCE} on {node}"),
            ("ServiceFailing", node),
        ]
    finally:
        take(own)
    assert pair.state()["problems"] == []


@pytest.mark.long
def test_a_locked_person_is_out_within_a_minute_and_back_when_unlocked(pair: LabWithServices, alice: str) -> None:
    words = "host=krogan2.tuchanka dbname=postgres user=alice sslmode=require"
    primary = pair.primary
    with subprocess.Popen(
        pair.argv_on(CLIENT, "sh"), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=ENVIRONMENT
    ) as session:
        assert session.stdin
        session.stdin.write(f"PGPASSWORD='{alice}' psql -w -d '{words}' -c 'select pg_sleep(100)' 2>&1\n")
        session.stdin.close()
        connected = "select count(*) from pg_stat_activity where usename = 'alice'"
        wait_for(lambda: pair.sql(primary, connected) == "1", "the connection of alice")
        pair.feed("depot", CHANGE, f"{LOCK.format('add')}pwdAccountLockedTime: 000001010000Z\n")
        wait_for(lambda: pair.sql(primary, connected) == "0", "the end of the connection", every=0.5)
        assert session.stdout
        assert "terminating connection due to administrator command" in session.stdout.read()
    first = ticket(pair, "alice", "person alice")
    assert "not permitted to log in" in log_in(pair, "user=alice", first=first)
    pair.feed("depot", CHANGE, LOCK.format("delete"))
    told = pair.run("roles", "sync", INSTANCE, "--dry-run").stdout.splitlines()
    assert told[0] == "alice: may log in again"
    pair.run("roles", "sync", INSTANCE)
    assert log_in(pair, "user=alice sslmode=require", alice) == "alice"


def test_a_login_against_a_hung_directory_is_refused_in_time(pair: LabWithServices, alice: str) -> None:
    pair.run("fault", "inject", "directory-hung", "depot")
    # Neither by authentication_timeout nor by libpq's own, which have other words.
    assert "LDAP authentication failed" in log_in(pair, "user=alice sslmode=require", alice)
    pair.run("fault", "heal")
    assert log_in(pair, "user=alice sslmode=require", alice) == "alice"


@pytest.mark.long
def test_a_standby_follows_its_new_primary_by_ticket_while_every_kdc_hangs(pair: LabWithServices) -> None:
    for machine in ("depot", "vault"):
        pair.run("fault", "inject", "kdc-hung", machine)
    before = pair.primary
    pair.run("switchover", INSTANCE)
    (other,) = set(NODES) - {before}
    assert pair.primary == other
    wait_for(lambda: pair.sql(other, TICKETS), "the standby", seconds=20)  # a hung KDC holds it up for 27 s
    pair.run("fault", "heal")
    pair.run("switchover", INSTANCE)
    wait_for(pair.is_healthy, "a healthy cluster", every=0.5)
