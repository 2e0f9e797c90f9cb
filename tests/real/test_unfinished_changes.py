"""Each operation is killed on the recommended pair with a replica and a receiver, and ended from another computer.

``test_single_server`` kills ``hand-back``, which needs a server that was taken over.
"""

import json
import re
import shlex
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from tests.real.bed import try_certificates
from tests.real.bed.driver import BED, Bed
from tests.real.bed.story import APPLY, edit, open_story, play_chapters, query, wait_for_answer, wait_for_health
from tests.real.lab import wait_for
from tests.real.messages import FILE as MESSAGES
from tests.real.messages import ON_CALL
from tests.real.test_deploy_versions import install_conda_build
from tests.real.test_second_life import VIP
from tests.real.test_single_server import holds, kill_when, writing
from tuchanka.cluster.open_changes import FILE, LEASE_S

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

ADDRESSES = {"pg1": "10.77.0.11", "pg2": "10.77.0.12", "qw": "10.77.0.13", "reports": "10.77.0.14"}
NODES, COPIES = ("pg1", "pg2"), ("pg1", "pg2", "reports")
REPLICA = 'replicas.reports = { address = "10.77.0.14", site = "dc3", promotable = true }\n'
UPGRADE = ("upgrade", "shop", "--to", "18", "--budget", "60", "--yes")
NEW_VERSION = "postgresql = 18\n"
YES, IN_SHOP = ("--yes", "prod"), r"\connect shop"
STEAL = "rm -rf /root/old; cp -r /etc/tuchanka /root/old; cp -r /etc/corosync /root/old; true"
OLD_LOGIN = (
    "PGPASSWORD=$(cut -d : -f 5 /root/old/pgpass | head -n 1) "
    "psql -XAtw 'host={} user=replicator replication=true' -c IDENTIFY_SYSTEM 2>&1; true"
)
VERIFIERS = "select rolpassword from pg_authid where rolname <> 'clerk' order by rolname"
ENDS_HEARTBEAT = (
    "while sleep 3; do psql -c \"select pg_terminate_backend(pid) from pg_stat_activity where usename = 'heartbeat'"
    " and backend_start < now() - interval '5 s'\"; done"
)


@pytest.fixture
def bed(request: pytest.FixtureRequest) -> Iterator[Bed]:
    with open_story("unfinished", request.param) as made:
        yield made


def read_written(bed: Bed, server: str) -> set[int]:
    return {*map(int, query(bed, server, IN_SHOP, "select seq from written").split())}


@contextmanager
def losing_nothing(bed: Bed) -> Iterator[None]:
    with writing(bed, VIP, every_s="0.2") as written:
        yield
    assert written.acknowledged <= read_written(bed, wait_for_health(bed)[0])


def read_messages(bed: Bed) -> list[str]:
    lines = (line for node in NODES for line in bed.on(node, f"cat {MESSAGES}; true").splitlines())
    return [json.loads(line)["text"] for line in lines if line.endswith("}")]


def forget_messages(bed: Bed) -> None:
    for node in NODES:
        bed.on(node, f"rm -f {MESSAGES}")


def kill_in(bed: Bed, step: str, *words: str, when: str = "true", node: str = "pg1") -> dict[str, list[str]]:
    """Kill a command in a step, and return the commands that ``status`` then advises."""
    kill_when(bed, holds(bed, node, f'grep -Eq \'"step": "{step}\' {FILE} && {when}'), *words)

    def find_advice() -> list[str]:
        for name in NODES:
            bed.run(*BED, "console", name, "touch", "-c", "-d", f"-{LEASE_S} seconds", FILE, check=False)
        problems = bed.json("status")[0]["problems"]
        return [text for text in problems if "is unfinished" in text and not text.startswith("writes to")]

    (advice,) = wait_for(find_advice, "the unfinished change", every=1)
    sys.stdout.write(f"{advice}\n")
    return {
        aim: shlex.split(command) for aim, command in re.findall(r"to ([a-z ]+), run 'tuchanka (.*?)'(?:;|$)", advice)
    }


def run_elsewhere(bed: Bed, *words: str, text: str = "") -> str:
    """Run a command on a computer that has only a topology file, and return what the command says."""
    folder = Path(tempfile.mkdtemp(dir=bed.config.parent))
    shutil.copy(bed.file.with_name("passphrase"), folder)
    (folder / "my.toml").write_text(text or bed.file.read_text())
    done = replace(bed, file=folder / "my.toml").tuchanka(*words)
    sys.stdout.write(done.stderr + done.stdout)
    return " ".join((done.stderr + done.stdout).split())


def deploy(bed: Bed) -> None:
    bed.run(*BED, "add", "reports")
    bed.on("reports", "for unit in pacemaker corosync pcsd etcd; do systemctl disable --now $unit; done; true")
    edit(bed, "witness = true\n", f"witness = true\n{REPLICA}")
    edit(bed, "[network]\n", f"{ON_CALL}[network]\n")
    bed.tuchanka(*APPLY)
    query(bed, "pg1", "create role clerk superuser login password 'clerk'", "create database shop")


def kill_apply(bed: Bed) -> None:
    """The other computer has never seen the new setting."""
    before = re.sub("settings.max_connections.*\n", "", bed.file.read_text())
    edit(bed, "port = 5432\n", "port = 5432\nsettings.max_connections = 120\n")
    with losing_nothing(bed):
        advice = kill_in(bed, "switch over", *APPLY)
        assert "--resume" in bed.tuchanka("plan", check=False).stderr
        assert "--revert" in bed.tuchanka("events").stdout
        wait_for(lambda: any("apply --resume" in text for text in read_messages(bed)), "the message", every=2)
        assert "owed" not in run_elsewhere(bed, *advice["continue"], *YES, text=before)
    assert [query(bed, name, "show max_connections") for name in COPIES] == ["120"] * 3


def revert_apply(bed: Bed) -> None:
    edit(bed, "max_connections = 120", "max_connections = 130")
    with losing_nothing(bed):
        run_elsewhere(bed, *kill_in(bed, "restart", *APPLY)["go back"], *YES)
    edit(bed, "max_connections = 130", "max_connections = 120")
    assert [query(bed, name, "show max_connections") for name in COPIES] == ["120"] * 3
    assert "nothing differs" in bed.tuchanka("plan").stdout


def list_accepting(bed: Bed, folder: str) -> set[str]:
    """Return the ports of the monitor, the archive and etcd that accept a certificate of pg1."""
    places = [f"{address}:{port}" for address in ADDRESSES.values() for port in (9751, 8432, 2379, 2380)]
    program = (*BED, "console", "pg1", "python3", "-c", Path(try_certificates.__file__).read_text())
    names = ("tls", "patroni") if bed.installed == "patroni" else ("tls",)
    answers = (bed.run(*program, f"{folder}/{name}.pem", f"{folder}/{name}.key", *places).stdout for name in names)
    return {place for answer in answers for place in answer.split()}


def rotate_keys(bed: Bed) -> None:
    """The heartbeat has to log in again and again, and the application verifies the CA."""
    primary, trusted = wait_for_health(bed)[0], bed.file.with_name("ca.pem")
    verifiers = query(bed, primary, VERIFIERS)
    bed.on("pg1", STEAL)
    accepting, first = list_accepting(bed, "/root/old"), bed.on("pg1", "cat /etc/tuchanka/ca.pem")
    assert accepting >= {"10.77.0.12:9751", "10.77.0.13:8432"}
    assert "|" in bed.on("pg1", OLD_LOGIN.format(ADDRESSES["pg2"]))
    bed.refuse("apply", "--renew", "keys", *YES, code="obstacle")
    trusted.write_text(first)
    verify = (
        "psql",
        "-XAtc",
        "",
        f"postgresql://clerk:clerk@{VIP}/postgres?sslmode=verify-full&sslrootcert={trusted}",
    )
    ends_heartbeat = f"systemd-run --unit=ends --uid=postgres sh -c {shlex.quote(ENDS_HEARTBEAT)}"
    with losing_nothing(bed), bed.meanwhile(primary, ends_heartbeat, "systemctl stop ends"):
        bed.tuchanka("apply", "--renew", "authority", *YES)
        bed.run(*verify)
        trusted.write_text(bed.on("pg1", "cat /etc/tuchanka/ca.pem"))
        has_new = "! cmp -s /root/old/tls.pem /etc/tuchanka/tls.pem"
        advice = kill_in(bed, "(certify|distrust)", "apply", "--renew", "keys", *YES, when=has_new)
        bed.run(*verify)
        assert "tuchanka: warning" not in run_elsewhere(bed, *advice["continue"], *YES)
        bed.run(*verify)
    assert wait_for_health(bed)[0] == primary
    assert (list_accepting(bed, "/root/old"), list_accepting(bed, "/etc/tuchanka")) == (set(), accepting)
    assert "password authentication failed" in bed.on("pg1", OLD_LOGIN.format(ADDRESSES["pg2"]))
    (current,) = {query(bed, name, VERIFIERS) for name in COPIES}
    assert {*verifiers.split()}.isdisjoint(current.split())
    for name in ADDRESSES:
        assert bed.on(name, f"grep -rlF '{first.splitlines()[-3]}' /etc; true") == ""
    if bed.installed == "pacemaker":
        assert "differ" in bed.on("pg1", "cmp /root/old/corosync/authkey /etc/corosync/authkey; true")
        show = "certutil -L -a -n 'QNet CA' -d {}/nssdb"
        assert bed.on("qw", show.format("/etc/corosync/qnetd")) != bed.on(
            "pg1", show.format("/root/old/corosync/qdevice/net")
        )
    bed.tuchanka("archive", "backup", "shop")
    assert "nothing differs" in bed.tuchanka("plan").stdout


def rotate_without_replica(bed: Bed) -> None:
    """The next change lowers a limit, which a replica can take only after the primary."""
    bed.on("reports", "sync")
    bed.run(*BED, "off", "reports")
    rotated = bed.tuchanka("apply", "--renew", "authority", "--renew", "keys", *YES, check=False)
    assert "reports has the old keys" in rotated.stderr, rotated.stderr
    bed.run(*BED, "on", "reports")
    edit(bed, "port = 5432\n", "port = 5432\nsettings.max_connections = 80\n")
    run_elsewhere(bed, *APPLY)
    wait_for_answer(bed, "reports", "show max_connections", "80")
    assert [query(bed, name, "show max_connections") for name in COPIES] == ["80"] * 3


def kill_update(bed: Bed) -> None:
    primary, standby = wait_for_health(bed)
    for name in COPIES:
        bed.on(name, "touch /run/reboot-required")
    with losing_nothing(bed):
        is_away = f"! pg_isready -q -h {ADDRESSES[standby]}"
        advice = kill_in(bed, f"update {standby}", "update", "prod", "--reboot", when=is_away, node=primary)
        assert "owed" not in run_elsewhere(bed, *advice["continue"])
    assert [bed.on(name, "ls /run/reboot-required; true") for name in COPIES] == [""] * 3


def add_discarded_row(bed: Bed) -> tuple[str, ...]:
    """Return the command that discards the row."""
    primary = wait_for_health(bed)[0]
    query(bed, primary, "drop table if exists marks", "create table marks as select 'kept' as name")
    then = query(bed, primary, "select now()")
    query(bed, primary, "update marks set name = 'discarded'")
    wait_for_answer(bed, "reports", "table marks", "discarded")
    return "archive", "restore", "shop", "--at", then, "--yes"


def kill_recovery(bed: Bed) -> None:
    advice = kill_in(bed, "recover", *add_discarded_row(bed), when="! pg_isready -q")
    assert re.search("still owed: .*restore reports", run_elsewhere(bed, *advice["continue"], "--yes"))
    assert bed.tuchanka("status", check=False).returncode
    bed.tuchanka("restore", "reports", "--force", "--yes")
    wait_for_health(bed)
    assert [query(bed, name, "table marks") for name in COPIES] == ["kept"] * 3


def fail_upgrade(bed: Bed) -> None:
    install_conda_build(bed, 18, COPIES)
    primary = wait_for_health(bed)[0]
    query(bed, primary, "drop table if exists marks")
    query(bed, primary, IN_SHOP, "create or replace view exporter_wal as select wal_write from pg_stat_wal")
    failed = bed.tuchanka(*UPGRADE, check=False)
    assert failed.returncode
    assert "exporter_wal" in failed.stderr, failed.stderr
    query(bed, primary, IN_SHOP, "drop view exporter_wal")
    assert bed.json("status")[0]["healthy"]


def kill_upgrade(bed: Bed) -> None:
    primary = wait_for_health(bed)[0]
    forget_messages(bed)
    with losing_nothing(bed):
        serves = "runuser -u postgres -- psql -p 5432 -XAtc 'show server_version' | grep -q ^18"
        advice = kill_in(bed, "cutover", *UPGRADE, when=serves, node=primary)
        wait_for(lambda: any("is unfinished" in text for text in read_messages(bed)), "the message", every=2)
        assert "stop that server" not in str([read_messages(bed), bed.json("status")[0]["problems"]])
        assert re.search("still owed: .*reports", run_elsewhere(bed, *advice["continue"], "--yes"))
        assert "if shop was upgraded" in bed.json("status")[0]["problems"][0]
        edit(bed, "port = 5432\n", f"port = 5432\n{NEW_VERSION}")
        bed.tuchanka(*APPLY)
    assert query(bed, "reports", "show server_version").startswith("18")


def kill_move(bed: Bed) -> None:
    primary = wait_for_health(bed)[0]
    with losing_nothing(bed):
        advice = kill_in(bed, "cutover", "move", "back", "shop", "--budget", "60")
        run_elsewhere(bed, *advice["continue"])
        run_elsewhere(bed, "move", "finish", "shop", "--yes")
        edit(bed, NEW_VERSION, "")
        bed.tuchanka(*APPLY)
    assert query(
        bed, primary, IN_SHOP, "create schema after_move", "create role after_move", "show server_version"
    ).startswith("17")
    wait_for_answer(bed, "reports", "select to_regrole('after_move') is not null")


def kill_detach(bed: Bed) -> None:
    with losing_nothing(bed):
        advice = kill_in(bed, "stop", "detach", "reports", *YES, when="test -e /var/lib/tuchanka/superseded")
        run_elsewhere(bed, *advice["go back"])


def kill_leave(bed: Bed) -> None:
    primary = wait_for_health(bed)[0]
    rows = read_written(bed, primary)
    run_elsewhere(bed, *kill_in(bed, "restart", "leave", *YES)["continue"], *YES)
    assert read_written(bed, primary) == rows
    assert [bed.on(node, f"ls {FILE}; true") for node in NODES] == ["", ""]


@pytest.mark.parametrize("bed", ["pacemaker"], indirect=True)
def test_the_advised_command_ends_each_killed_operation(bed: Bed) -> None:
    changes = (kill_apply, revert_apply, rotate_keys, kill_update, kill_recovery)
    play_chapters(bed, [deploy, *changes, fail_upgrade, kill_upgrade, kill_move, kill_detach, kill_leave])


@pytest.mark.parametrize("bed", ["patroni"], indirect=True)
def test_patroni_and_etcd_refuse_the_keys_of_before_a_killed_rotation(bed: Bed) -> None:
    play_chapters(bed, [deploy, rotate_keys, rotate_without_replica, kill_recovery])
