"""The recommended pair on servers in the shape of Ubuntu and of Red Hat's family. With KEEP_BEDS=1 a bed stays."""

import os
import re
import shlex
import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.conftest import ROOT
from tests.long.lane import locate_bed
from tests.manage.apply.single_topology import complete_topology
from tests.real.bed.driver import BED, Bed
from tests.real.lab import wait_for
from tests.real.runbooks import read_commands
from tests.real.test_deploy import APPLY
from tests.real.test_single_server import ask, find_lost, writing
from tests.topologies import spell_out_example

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

SERVERS, VIP = ("pg1", "pg2", "qw"), "10.77.0.101"
SERVICES = """
proxy = { machines = ["qw"], pooling = "transaction" }
[archive]
host = "qw"
passphrase_file = "passphrase"
"""

OFFER_UPDATES = {
    "el": "dnf config-manager --set-enabled updates",
    "ub": "sed -i /^Enabled/d /etc/apt/sources.list.d/updates.sources; sync --file-system /etc",
}
AWAITED = "select application_name from pg_stat_replication where sync_state in ('sync', 'quorum')"
# needrestart takes a daemon for outdated if its program or a library was replaced, as in an update of glibc.
REPLACE_PROGRAMS = """\
for program in /usr/lib/*-linux-gnu/libc.so.6 /usr/bin/etcd $(readlink -f /usr/bin/python3); do
    [ ! -e $program ] || { cp $program $program.new && sync $program.new && mv $program.new $program; }
done
"""
LIST_DAEMONS = "pgrep -x 'corosync|etcd|patroni'; pgrep -ox postgres"


def prepare_red_hat(bed: Bed, server: str) -> None:
    enable_repositories, install = read_commands("deploy.md", "RHEL, Rocky Linux and AlmaLinux")
    bed.on(server, f"{shlex.join(enable_repositories)} && {shlex.join(install)}")


def say(text: str) -> None:
    sys.stdout.write(f"{time.strftime('%T')} {text}\n")


@contextmanager
def new_bed(name: str, variant: str) -> Iterator[Bed]:
    if os.geteuid() != 0 or not shutil.which("socat") or (variant == "el9" and not shutil.which("micromamba")):
        pytest.skip("the servers need root and socat, and Red Hat's shape needs micromamba")
    bed = Bed(name, locate_bed(name) / "owner/my.toml")
    try:
        bed.run(*BED, "down")
        bed.run(*BED, "up", *(f"{server}:{variant}" for server in SERVERS))
        bed.file.parent.mkdir()
        bed.file.with_name("passphrase").write_text("only the owner knows it\n")
        yield bed
    finally:
        if not os.environ.get("KEEP_BEDS"):
            bed.run(*BED, "down")


def write_example(bed: Bed, stack: str) -> None:
    text = spell_out_example("servers").partition("standby_vips")[0]
    if stack == "patroni":
        text = re.sub(r"fencing = .*", 'stack = "patroni"\npatroni.watchdog = "automatic"', text)
    bed.file.write_text(text.replace("[network]", f'ssh.config = "{bed.config}"\n[network]'))


def apply_twice(bed: Bed) -> None:
    say(bed.tuchanka(*APPLY).stdout)
    plan = bed.json("plan")
    assert (plan["differences"], plan["steps"], plan["obstacles"]) == ([], [], [])
    assert "simulated, not yet run on the real system" in plan["warnings"][0]["what"]


def lose_power_and_heal(bed: Bed) -> None:
    say("power loss")
    bed.run(*BED, "off", "pg1")
    wait_for(lambda: ask(bed, "pg2", "select pg_is_in_recovery()") == "f", "the failover", every=3)
    count = "select count(*) from written"
    before = ask(bed, "pg2", count)
    wait_for(lambda: ask(bed, "pg2", count) != before, "the client's next commit", every=2)
    bed.run(*BED, "on", "pg1")
    wait_for(lambda: ask(bed, "pg2", AWAITED) == "pg1", "the rejoin", every=3)
    wait_for(lambda: bed.json("status")[0]["healthy"], "a healthy cluster", every=3)


def update(bed: Bed, variant: str) -> None:
    say("update")
    for server in SERVERS:
        bed.on(server, OFFER_UPDATES[variant[:2]])
    assert {*bed.json("update", "prod", "--witness")["nodes"]} == {*SERVERS}
    assert not bed.json("update", "prod", "--witness", "--dry-run")["nodes"]
    assert bed.json("plan")["differences"] == []


def wait_for_dnf_warning(bed: Bed) -> None:
    assert "security updates" not in str(bed.json("status")[0]["warnings"])
    bed.on("pg1", f"{OFFER_UPDATES['el']} && dnf --assumeyes makecache")
    words = "pg1 lacks security updates of postgresql17-server"
    wait_for(lambda: words in str(bed.json("status")[0]["warnings"]), "the warning", every=5)


def run_automatic_updates(bed: Bed) -> None:
    daemons, cron = [bed.on(node, LIST_DAEMONS) for node in SERVERS[:2]], bed.on("pg1", "pgrep -ox cron")
    say(bed.on("pg1", f"{OFFER_UPDATES['ub']}; apt-get -qq update; unattended-upgrade --verbose"))
    for server in SERVERS:
        say(bed.on(server, f"{REPLACE_PROGRAMS}needrestart -r a -l 2>&1"))
    wait_for(lambda: bed.json("status")[0]["healthy"], "a healthy cluster", every=3)
    assert [bed.on(node, LIST_DAEMONS) for node in SERVERS[:2]] == daemons
    assert bed.on("pg1", "pgrep -ox cron") != cron


def check_services(bed: Bed) -> None:
    say("proxy and archive")
    conninfo = bed.json("uri", "shop", "--user=clerk", "--database=shop")["libpq"] + "&password=clerk"
    assert bed.run("psql", "-XAtwc", "select inet_client_addr()", conninfo).stdout == "10.77.0.13\n"
    wait_for(lambda: not bed.tuchanka("archive", "status", check=False).returncode, "a complete archive", every=5)


@pytest.mark.parametrize(
    ("variant", "stack"),
    [("el9", "pacemaker"), ("ubuntu26", "pacemaker"), ("ubuntu24", "patroni")],
)
def test_a_pair_is_deployed_heals_and_is_updated(variant: str, stack: str) -> None:
    with new_bed(f"{variant}-{stack}", variant) as bed:
        write_example(bed, stack)
        if variant == "el9":
            bed.file.write_text(bed.file.read_text() + SERVICES)
            assert "dnf install perl-interpreter tar" in bed.refuse(*APPLY, code="obstacle")
            for server in SERVERS:
                prepare_red_hat(bed, server)
        apply_twice(bed)
        ask(bed, "pg1", "create user clerk password 'clerk'", "postgres")
        ask(bed, "pg1", "create database shop owner clerk", "postgres")
        with writing(bed, VIP, every_s="0.1") as written:
            (check_services if variant == "el9" else run_automatic_updates)(bed)
            lose_power_and_heal(bed)
            update(bed, variant)
        assert not find_lost(bed, "pg1", written)
        if variant == "el9":
            check_services(bed)


@pytest.mark.parametrize("stack", ["patroni"])
def test_a_single_server_of_red_hats_family_is_taken_over_and_handed_back(stack: str) -> None:
    with new_bed(f"el9-single-{stack}", "el9") as bed:
        for server in SERVERS:
            prepare_red_hat(bed, server)
        bed.run(*BED, "console", "pg1", "bash", "-c", (ROOT / "tests/real/bed/single-el.sh").read_text())
        bed.file.write_text(
            complete_topology(bed.tuchanka("adopt", "--ssh-config", str(bed.config), "pg1").stdout, stack)
        )
        own_unit = "systemctl show --value --property=ActiveState postgresql-17"
        with writing(bed, "10.77.0.11", "10.77.0.12", every_s="0.1") as written:
            apply_twice(bed)
            lose_power_and_heal(bed)
            assert bed.on("pg1", own_unit) == "inactive\n"
            assert ask(bed, "pg2", "select count(*), current_setting('work_mem') from goods") == "100000|12MB"
            bed.tuchanka("switchover", "shop", "--to", "pg1")
            bed.tuchanka("hand-back", "--yes", "prod")
        assert not find_lost(bed, "pg1", written)
        left = "firewall-cmd --list-rich-rules; ls /etc/postgresql/17 /etc/systemd/system/postgresql-17.* | grep -v :"
        assert bed.on("pg1", f"{left}; {own_unit}").split() == ["active"]
