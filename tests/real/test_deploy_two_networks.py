"""Servers with a second interface: a direct cable from the start, and a client network that comes and goes."""

import re
from pathlib import Path

import pytest

from tests.real.bed.driver import BED, UNBAR, Bed
from tests.real.lab import RealLab, wait_for
from tests.real.test_deploy_networks import APPLY, DROP, NODES
from tests.real.test_deploy_pair import is_synchronous, new_pair_bed
from tests.real.test_single_server import ask, find_lost, writing
from tests.real.test_systems import SERVERS, VIP, new_bed, prepare_red_hat, wait_for_dnf_warning

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

SENDER = "select client_addr, pid from pg_stat_replication"


def add_switch(bed: Bed, addresses: dict[str, str]) -> None:
    """Connect the interface eth1 of each node to the port ``to-NODE`` of a new switch."""
    bed.run("ip", "link", "add", "second", "address", "02:00:00:00:00:01", "up", "type", "bridge")
    for node, address in addresses.items():
        card = ("peer", "name", "eth1", "netns", str(RealLab(bed.config.parent).leader(node)))
        bed.run("ip", "link", "add", f"to-{node}", "master", "second", "up", "type", "veth", *card)
        bed.on(node, f"ip address add {address} dev eth1 && ip link set eth1 up")


def create_shop(bed: Bed) -> None:
    ask(bed, "pg1", "create user clerk password 'clerk'", "postgres")
    ask(bed, "pg1", "create database shop owner clerk", "postgres")


def count_rings(bed: Bed) -> set[int]:
    return {bed.on(node, "corosync-cfgtool -s").count("\tconnected") for node in NODES}


def test_a_client_network_is_tested_added_and_removed_while_the_pair_serves(tmp_path: Path):
    with new_pair_bed("client-network", tmp_path) as bed:
        plain = bed.file.read_text().partition("primary_vip")[0]
        bed.file.write_text(plain)
        bed.tuchanka(*APPLY)
        create_shop(bed)
        text = re.sub(r'{ address = "10.77.0.(\d+)"', r'\g<0>, client_address = "10.77.5.\1"', plain)
        text = text.replace("[network]\n", '[network]\nclient_subnet = "10.77.5.0/24"\n')
        bed.file.write_text(f'{text}primary_vip = "10.77.5.101"\n')
        assert "no interface has the client address 10.77.5.1" in bed.refuse(*APPLY, code="obstacle")
        add_switch(bed, {node: f"10.77.5.{number}/24" for node, number in NODES.items()})
        bed.run("sh", "-ec", "ip address add 10.77.5.254/24 dev second; ip link set to-pg2 mtu 1400")
        assert "on the client network with 1500 bytes" in bed.refuse(*APPLY, code="link-unusable")
        bed.run("ip", "link", "set", "to-pg2", "mtu", "1500")
        with bed.meanwhile("pg2", DROP % "udp dport 5406", UNBAR):
            assert "UDP port 5406 of pg2 at 10.77.5.12" in bed.refuse(*APPLY, code="port-blocked")
        assert {bed.on(node, "grep -rlF 10.77.5. /etc; true") for node in NODES} == {""}

        with writing(bed, "10.77.0.11", "10.77.0.12", every_s="0.1") as written:
            bed.tuchanka(*APPLY)
            assert (count_rings(bed), bed.json("plan")["differences"]) == ({2}, [])
            assert "@10.77.5.101" in bed.json("uri", "shop", "--user=clerk")["libpq"]
            (tmp_path / "ca.pem").write_text(bed.on("pg1", "cat /etc/tuchanka/ca.pem"))
            login = f"user=clerk password=clerk dbname=shop sslmode=verify-full sslrootcert={tmp_path}/ca.pem"
            for host in ("10.77.5.11", "10.77.5.12", "10.77.5.101"):
                client = bed.run("psql", "-XAtwc", "select inet_client_addr()", f"host={host} {login}")
                assert client.stdout == "10.77.5.254\n"
            bed.file.write_text(plain)
            bed.tuchanka(*APPLY, "--prune")
        assert (count_rings(bed), bed.json("plan")["differences"]) == ({1}, [])
        assert is_synchronous(bed)
        wait_for(lambda: not find_lost(bed, "pg1", written), "the last rows on pg1", every=1)


def test_init_finds_a_direct_cable_whose_pair_survives_the_loss_of_either_link():
    """The servers have firewalld, with a zone for each interface."""
    with new_bed("direct-cable", "el9") as bed:
        for server in SERVERS:
            prepare_red_hat(bed, server)
        add_switch(bed, {"pg1": "10.77.6.0/31", "pg2": "10.77.6.1/31"})
        for node in NODES:
            bed.on(node, "sysctl net.ipv4.conf.all.rp_filter=1 && firewall-cmd --zone=internal --add-interface=eth1")
        options = ("--instance=shop", f"--vip={VIP}", "--client-subnet=10.77.0.0/24", f"--ssh-config={bed.config}")
        bed.tuchanka("init", *SERVERS, *options)
        bed.tuchanka(*APPLY)
        create_shop(bed)
        sender = ask(bed, "pg1", SENDER)
        assert sender.startswith("10.77.6.1|")
        with writing(bed, VIP, every_s="0.1") as written:
            # NetworkManager removes the address of an interface that has lost its carrier.
            with bed.meanwhile("pg1", "ip address flush dev eth1", "ip address add 10.77.6.0/31 dev eth1"):
                ask(bed, "pg1", "create table detoured as select generate_series(1, 10000)")
                assert ask(bed, "pg1", SENDER) == sender
                assert "no interface has the address" in bed.tuchanka("status", check=False).stdout
                bed.tuchanka(*APPLY)
                assert 'port="5432"' in bed.on("pg1", "firewall-cmd --zone=internal --list-rich-rules")
            wait_for(lambda: is_synchronous(bed) and not bed.json("status")[0]["problems"], "both links", every=1)
            wait_for_dnf_warning(bed)
            bed.run(*BED, "unplug", "pg1")
            wait_for(lambda: ask(bed, "pg2", SENDER).startswith("10.77.6.0|"), "the handover", every=1)
            count = "select count(*) from written"
            before = ask(bed, "pg2", count)
            wait_for(lambda: ask(bed, "pg2", count) != before, "the client's next commit", every=1)
        assert not find_lost(bed, "pg2", written)
