"""A synchronous pair on servers meets a lab's faults, and its owner's S3 store, directory and KDC.

With KEEP_BEDS=1 a bed that is there is used as it is, and stays.
"""

import asyncio
import json
import os
import shlex
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.long.lane import locate_bed
from tests.patience import HANGS_S
from tests.real.bed.driver import BED, Bed
from tests.real.lab import PROGRAM, wait_for
from tests.real.test_deploy import APPLY, node_with
from tests.real.test_deploy_pair import is_synchronous
from tests.topologies import ASYNCHRONOUS, add_weak_keys
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.secrets import authority, authority_files, certificate_files, ensure_secrets
from tuchanka.machines.servers import server
from tuchanka.machines.systems.debian import DEBIAN
from tuchanka.manage.install.machines import prepare
from tuchanka.services import registry, store
from tuchanka.services.accounts import names
from tuchanka.services.accounts.servers import keytab_text
from tuchanka.topology.load import parse
from tuchanka.topology.types import BUCKET

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

SERVERS = (ROOT / "tests/servers.toml").read_text().replace('max_lag = "16MiB"', "")
SERVERS = add_weak_keys(SERVERS.replace(ASYNCHRONOUS, "synchronous.fallback = true\n"))
DEPOT = "10.77.0.14"
GROUPS = '[accounts.groups]\ndba = ["pg_monitor"]\n'
OWNERS = f"""{GROUPS}[accounts.people]
alice = ["dba"]
[services.depot]
address = "{DEPOT}"
site = "dc3"
runs = ["store", "kdc", "directory"]
"""
"""The owner's services are made as a lab's would be."""
ARCHIVE = f"""\
[archive]
endpoint = "{DEPOT}"
bucket = "{BUCKET}"
key_file = "s3.key"
ca_file = "ca.pem"
passphrase_file = "passphrase"
"""
ACCOUNTS = f"""{GROUPS}[accounts.directory]
host = "{DEPOT}"
base = "dc=tuchanka"
login = "uid={{}},ou=people,dc=tuchanka"
reader = "cn=reader,dc=tuchanka"
password_file = "reader.password"
ca_file = "ca.pem"
[accounts.kerberos]
realm = "TUCHANKA"
kdcs = ["{DEPOT}"]
keytab_file = "postgres.keytab"
"""
FAULTS = {"unlink": ("unplug",), "freeze-sbd": "pkill -STOP -x sbd"}
"""What the bed does to the primary's server, or a command there. Both faults need the server's watchdog."""
THROUGH_VIP = "host=10.77.0.101 user=beats dbname=postgres connect_timeout=2"


async def make_depot(bed: Bed) -> None:
    """Install the owner's services, and put the files that name them beside the topology."""
    text = SERVERS.replace('provider = "servers"', "").replace("[network]", '[network]\nhost = "10.77.0.254"')
    topology, beside = parse(text + OWNERS, "owners.toml"), bed.file.parent
    folder, depot = StateFolder(beside), server("depot", "depot", str(bed.config))
    secrets = ensure_secrets(folder, registry.secrets(topology)).services
    await DEBIAN.installer.install(
        depot, await DEBIAN.installer.find_missing(depot, registry.machine_packages(topology))
    )
    await depot.run(
        ["sh", "-c", f"systemctl stop slapd nginx 'swift*' 'krb5*'; echo {DEPOT} depot.tuchanka >> /etc/hosts"]
    )
    files = registry.files(topology, "depot") | registry.secret_files(topology, "depot", secrets)
    await depot.put(
        files | authority_files(folder, topology) | certificate_files(folder, topology, topology.services[0])
    )
    await prepare(topology, depot)
    await depot.run(["systemctl", "daemon-reload"])
    await depot.run(["systemctl", "restart", *registry.units(topology, "depot")], timeout=600)
    keys = dict.fromkeys(names.server_principals(topology), secrets[names.SERVERS])
    keys[names.REPLICATOR] = secrets[names.STANDBYS]
    await depot.run(["ktutil"], stdin=keytab_text(keys, topology, "/root/keytab").encode())
    (beside / "postgres.keytab").write_bytes(await depot.get("/root/keytab"))
    (beside / "s3.key").write_text(f"{store.ACCESS_KEY}\n{secrets[store.SECRET]}\n")
    (beside / "reader.password").write_text(secrets[names.READER])
    (beside / "alice.password").write_text(secrets[names.person_secret("alice")])
    (beside / "passphrase").write_text("only the owner knows it\n")
    shutil.copy(authority(folder, topology), beside / "ca.pem")


@pytest.fixture(scope="module")
def bed() -> Iterator[Bed]:
    if os.geteuid() != 0 or not shutil.which("socat"):
        pytest.skip("the servers need root and socat")
    made = Bed("deployed", locate_bed("deployed") / "owner/my.toml", "pacemaker")
    try:
        made.run(*BED, "up", "pg1", "pg2", "qw", "depot")
        if not made.file.exists():
            made.file.parent.mkdir(exist_ok=True)
            made.file.write_text(SERVERS.replace("[network]", f'ssh.config = "{made.config}"\n[network]'))
            made.tuchanka(*APPLY)
            sql(made, "create user beats superuser password 'beats123'")
        yield made
    finally:
        if not os.environ.get("KEEP_BEDS"):
            made.run(*BED, "down")


def sql(bed: Bed, statement: str) -> str:
    return bed.tuchanka("psql", "shop", "--", "-Atc", statement).stdout.strip()


def add(bed: Bed, tables: str) -> None:
    if tables not in bed.file.read_text():
        bed.file.write_text(bed.file.read_text() + tables)
    gap = bed.json(*APPLY)["instances"]["shop"]
    sys.stdout.write(f"{gap}\n")
    assert gap["acknowledged"] > 0 == gap["lost"]


def identify_primary(bed: Bed) -> str:
    """Return the start time of the primary behind the VIP, or nothing while there is none."""
    query = "select pg_postmaster_start_time() where not pg_is_in_recovery()"
    return bed.run("timeout", "10", "psql", "-XAtc", query, THROUGH_VIP, check=False).stdout


def can_commit(bed: Bed) -> bool:
    write = "select pg_logical_emit_message(true, '', '')"
    return not bed.run("timeout", "10", "psql", "-Xc", write, THROUGH_VIP, check=False).returncode


def repair(bed: Bed, node: str, fault: str) -> None:
    bed.run(*BED, "on", node)
    if fault == "unlink":
        bed.run(*BED, "plug", node)
    wait_for(
        lambda: not bed.run("ssh", "-F", bed.config, node, "sudo true", check=False).returncode, "the boot", every=1
    )
    bed.tuchanka("up")


@pytest.mark.parametrize("fault", FAULTS)
def test_it_recovers_as_a_lab_does(bed: Bed, tmp_path: Path, fault: str) -> None:
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
    primary, action, over = node_with(bed, "primary"), FAULTS[fault], tmp_path / "over"
    words = (*action, primary) if isinstance(action, tuple) else ("console", primary, "sh", "-c", action)
    inject = f"{shlex.join([*BED, *words])} && until [ -e {shlex.quote(str(over))} ]; do sleep 0.2; done"
    options = ("--yes", "--run", inject, "--effect-timeout", "0", "--fault", fault, "--out", tmp_path / "run")
    before = wait_for(lambda: identify_primary(bed), "a primary", every=1)
    with bed.start(PROGRAM, "--topology", bed.file, "measure", "user=beats dbname=postgres", *options) as measure:
        try:
            wait_for(lambda: identify_primary(bed) not in {"", before}, "the recovery", every=1)
            wait_for(lambda: can_commit(bed), "a commit", every=1)
            repair(bed, primary, fault)
            over.touch()
            measure.wait(HANGS_S)
        finally:
            measure.terminate()
    (trial,) = json.loads((tmp_path / "run/summary.json").read_text())["trials"]
    assert (trial["recovered"], trial["lost"]) == (True, 0)


def test_an_archive_comes_and_takes_the_instance_back(bed: Bed) -> None:
    asyncio.run(make_depot(bed))
    add(bed, ARCHIVE)
    sql(bed, "create table kept as select 42 as n")
    bed.tuchanka("archive", "backup", "shop")
    then = sql(bed, "select now()")
    sql(bed, "delete from kept")
    bed.tuchanka(*APPLY, "--renew", "passwords", "--renew", "certificates")
    bed.tuchanka("archive", "restore", "shop", "--at", then, "--aside", "pg2:5499")
    assert bed.on("pg2", "runuser -u postgres -- psql -p 5499 -Atc 'select n from kept'") == "42\n"
    bed.tuchanka("archive", "discard", "shop", "pg2")
    bed.tuchanka("archive", "restore", "shop", "--at", then, "--yes")
    assert sql(bed, "select n from kept") == "42"
    bed.tuchanka("archive", "backup", "shop")
    bed.tuchanka("archive", "verify")


def test_another_passphrase_is_refused_and_a_broken_file_is_replaced(bed: Bed) -> None:
    file = bed.file.parent / "passphrase"
    right = file.read_text()
    file.write_text("another one\n")
    try:
        bed.refuse(*APPLY, "--take-over", code="wrong-passphrase")
    finally:
        file.write_text(right)
    bed.on("pg2", "sed -i s/owner/thief/ /etc/pgbackrest/conf.d/secrets.conf")
    bed.tuchanka(*APPLY, "--take-over")
    assert bed.on("pg2", "grep -c owner /etc/pgbackrest/conf.d/secrets.conf") == "1\n"


def test_accounts_come_and_replace_no_file_of_the_owner(bed: Bed) -> None:
    bed.file.write_text(bed.file.read_text() + ACCOUNTS)
    with bed.meanwhile("pg2", "echo '[libdefaults]' > /etc/krb5.conf", "rm /etc/krb5.conf"):
        assert "/etc/krb5.conf was not written by tuchanka" in bed.refuse(*APPLY, code="obstacle")
    add(bed, ACCOUNTS)
    bed.tuchanka("roles", "sync", "shop")
    password = (bed.file.parent / "alice.password").read_text()
    login = "host=10.77.0.101 user=alice dbname=postgres sslmode=verify-full sslrootcert=/etc/tuchanka/ca.pem"
    asked = "select pg_has_role('pg_monitor', 'member')"
    assert bed.on("pg2", f"PGPASSWORD={password} psql '{login}' -Atc \"{asked}\"") == "t\n"
    wait_for(lambda: bed.json("status")[0]["healthy"], "services without a problem", every=1)


def test_the_archive_outlives_all_servers(bed: Bed) -> None:
    sql(bed, "insert into kept values (43)")
    bed.tuchanka("archive", "backup", "shop")
    bed.run(*BED, "wipe", "pg1", "pg2", "qw")
    bed.tuchanka(*APPLY)
    bed.tuchanka("restore", "prod", "--from-archive", "--force", "--yes")
    assert sql(bed, "select sum(n) from kept") == "85"
    assert bed.json("switchover", "shop")["lost"] == 0
