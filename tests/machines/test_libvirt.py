"""What virtual machines are told, what is understood of what is said about them, and their disks."""

import asyncio
import json
import shutil
import socket
import subprocess
import tarfile
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.golden import check_golden
from tests.patience import HANGS_S
from tests.refusals import raises_code
from tuchanka.base.errors import HostError, MachineError
from tuchanka.base.files import File
from tuchanka.machines.providers import layers
from tuchanka.machines.providers.disk_images import Boot
from tuchanka.machines.providers.libvirt import domain, hypervisor, provider
from tuchanka.machines.providers.libvirt.domain import (
    DATA,
    ROOT,
    Domain,
    lab_mac,
    management_address,
    management_mac,
    onto,
    render,
)
from tuchanka.machines.providers.libvirt.hypervisor import Listener
from tuchanka.machines.providers.libvirt.machine import LibvirtMachine
from tuchanka.machines.providers.paths import LabPaths
from tuchanka.machines.providers.powerlog import read, record
from tuchanka.topology.load import load

IMAGE = Path("/cache/image/disks")
MACHINE = Path("/labs/vm/machines/tuchanka2a")
DOMAIN = Domain(
    lab="vm-0123abcd",
    name="tuchanka2a",
    address=IPv4Address("192.168.89.11"),
    memory=768 << 20,
    kvm=False,
    boot=Boot(IMAGE / "vmlinuz", IMAGE / "initrd", IMAGE / "root.img", IMAGE / "data.img"),
    root=MACHINE / "upper" / ROOT,
    data=MACHINE / "upper" / DATA,
    seed=MACHINE / "seed.tar",
    console=MACHINE / "console.log",
)


def described(domain: Domain) -> ElementTree.Element:
    return ElementTree.fromstring(render(domain))  # noqa: S314 - it is our own


def test_a_machine_is_described_as_the_golden_file_has_it():
    check_golden(Path(__file__).parent / "golden" / "domain.xml", render(DOMAIN))


def test_what_was_done_to_a_machine_holds_at_its_next_boot():
    found = described(replace(DOMAIN, link_up=False, watchdog_works=False))
    assert [link.get("state") for link in found.findall("devices/interface/link")] == ["down", "up"]
    assert [dog.get("action") for dog in found.findall("devices/watchdog")] == ["none"]


def test_with_kvm_a_machine_has_the_hosts_processor():
    found = described(replace(DOMAIN, kvm=True))
    assert found.get("type") == "kvm"
    assert [cpu.get("mode") for cpu in found.findall("cpu")] == ["host-passthrough"]


@given(name=st.text(st.characters(exclude_characters="/\0", exclude_categories=["Cc", "Cs"]), min_size=1))
def test_a_labs_folder_may_be_called_anything(name: str):
    file = Path("/labs") / name / "root.qcow2"
    found = described(replace(DOMAIN, root=file))
    source = found.find("devices/disk/source")
    assert source is not None
    assert source.get("file") == str(file)


@given(st.ip_addresses(v=4), st.ip_addresses(v=4))
def test_two_machines_never_share_a_hardware_address(one: IPv4Address, other: IPv4Address):
    cards = {make(address) for make in (lab_mac, management_mac) for address in (one, other)}
    assert len(cards) == (2 if one == other else 4)


def test_the_address_for_commands_is_the_one_that_linux_makes_of_the_card():
    address = IPv4Address("10.99.0.11")
    assert management_mac(address) == "52:55:0a:63:00:0b"
    assert management_address(address) == IPv6Address("fe80::5055:aff:fe63:b")


def test_the_log_of_events_says_when_and_why_a_machine_stopped(tmp_path: Path):
    log, listener = tmp_path / "log", Listener()
    for moment, line in enumerate(
        (
            "event 'lifecycle' for domain 'a': Started Booted",
            "event 'watchdog' for domain 'a': reset",
            "event 'reboot' for domain 'a'",
            "event 'rtc-change' for domain 'a': 0",
            "event 'reboot' for domain 'a'",
            "event 'lifecycle' for domain 'a': Stopped Saved",
            "event 'lifecycle' for domain 'a': Started Restored",
            "event 'lifecycle' for domain 'a': Stopped Shutdown",
            "",
        )
    ):
        if found := listener.understood(line, 10 * moment):
            machine, said = found
            assert machine == "a"
            for what, details in said:
                record(log, what, **details)
    assert [stop.reason for stop in read(log)] == ["watchdog", "ended", "ended"]


def test_a_watchdog_that_was_switched_off_stops_nobody():
    assert Listener().understood("event 'watchdog' for domain 'a': none", 0) == ("a", ())


def test_what_the_bios_resets_again_was_reset_once():
    listener, line = Listener(), "event 'reboot' for domain 'a'"
    heard = [listener.understood(line, moment) for moment in (0, 0.1, 0.2, 30)]
    assert [found is not None for found in heard] == [True, False, False, True]


def test_libvirt_finds_its_user_on_every_host():
    passwd = "root:x:0:0::/root:/bin/sh\n"
    with_it = hypervisor.with_account(passwd, hypervisor.ACCOUNT["passwd"])
    assert with_it.startswith(passwd)
    assert with_it.count("libvirt-qemu:") == 1
    assert hypervisor.with_account(with_it, hypervisor.ACCOUNT["passwd"]) == with_it


@pytest.mark.parametrize(
    ("modules", "device", "works"), [(("kvm_intel",), True, True), (("kvm_pvm",), True, False), ((), False, False)]
)
def test_kvm_is_used_only_where_it_runs_any_kernel(
    tmp_path: Path, modules: tuple[str, ...], device: bool, works: bool
):
    for name in modules:
        (tmp_path / name).mkdir()
    kvm = tmp_path / "kvm"
    if device:
        kvm.touch()
    assert (provider.why_not_kvm(kvm, tmp_path) == "") == works


def test_kvm_that_was_asked_for_and_is_not_there_is_an_error(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(provider, "why_not_kvm", lambda: "there is no /dev/kvm")
    assert not provider.uses_kvm("auto")
    with raises_code(HostError, "no-kvm", "/dev/kvm"):
        provider.uses_kvm("kvm")


def test_a_running_machine_goes_on_in_a_new_layer_with_both_disks_at_once():
    seen = [
        {
            "qdev": f"/machine/peripheral/virtio-disk{number}/virtio-backend",
            "inserted": {"node-name": f"node{number}"},
        }
        for number in range(3)
    ]
    actions = onto(Path("/new"), [*seen, {"device": "floppy"}])
    data = [action["data"] for action in actions]
    assert [(one["node-name"], one["snapshot-file"]) for one in data if isinstance(one, dict)] == [
        ("node0", "/new/root.qcow2"),
        ("node1", "/new/data.qcow2"),
    ]


def test_what_a_machine_boots_with_is_for_root_alone_and_says_who_it_is(tmp_path: Path):
    lab = LabPaths(tmp_path)
    machine = LibvirtMachine(
        lab, "a", DOMAIN.address, boot=DOMAIN.boot, limits=load(None).limits, kvm=False, has_bmc=False
    )
    asyncio.run(machine.seed({"/etc/hostname": File("a\n"), "/etc/ssh/key": File("secret", mode=0o600)}))
    assert machine.seed_file.stat().st_mode & 0o777 == 0o600
    with tarfile.open(machine.seed_file) as tar:
        modes = {entry.name: entry.mode for entry in tar}
    assert modes["etc/ssh/key"] == 0o600
    assert {"etc/hostname", "etc/fstab", "etc/systemd/network/10-management.network"} <= set(modes)


def test_a_machine_that_is_off_says_so_at_once(tmp_path: Path):
    machine = LibvirtMachine(
        LabPaths(tmp_path), "a", DOMAIN.address, boot=DOMAIN.boot, limits=load(None).limits, kvm=False, has_bmc=False
    )
    with raises_code(MachineError, "machine-off"):
        asyncio.run(machine.run(["true"]))
    assert asyncio.run(machine.watchdog()) == "absent"


def test_a_host_without_kvm_will_do_but_not_another_processor():
    assert provider.of_accelerator("there is no /dev/kvm").ok
    assert provider.of_processor("x86_64").ok
    assert "nspawn" in provider.of_processor("aarch64").remedy


pytestmark = pytest.mark.skipif(shutil.which("qemu-system-x86_64") is None, reason="no QEMU on this host")


class Qemu:
    """A machine that never runs, whose disk is written to by QEMU's own words."""

    def __init__(self, folder: Path, control: Path) -> None:
        listening = socket.socket(socket.AF_UNIX)
        listening.bind(str(control))
        listening.listen()
        listening.settimeout(20)
        drives = (
            f"if=none,id=d{number},file={folder / name},format=qcow2,cache=unsafe"
            for number, name in enumerate((domain.ROOT, domain.DATA))
        )
        self.process = subprocess.Popen(
            [
                *("qemu-system-x86_64", "-S", "-display", "none", "-nodefaults", "-machine", "q35", "-accel", "tcg"),
                *(word for drive in drives for word in ("-drive", drive)),
                *(word for n in (0, 1) for word in ("-device", f"virtio-blk-pci,drive=d{n},id=virtio-disk{n}")),
                *("-qmp", f"unix:{control}"),
            ]
        )
        with listening:
            self.connection = listening.accept()[0]
        self.answers = self.connection.makefile()
        self.answers.readline()
        self.ask("qmp_capabilities")

    def ask(self, command: str, **arguments: object) -> Any:
        self.connection.sendall(json.dumps({"execute": command, "arguments": arguments}).encode())
        while "event" in (answer := json.loads(self.answers.readline())):
            pass
        return answer["return"]

    def io(self, words: str) -> None:
        line = f'qemu-io -d virtio-disk0/virtio-backend "{words}"'
        assert "rror" not in self.ask("human-monitor-command", **{"command-line": line})

    def kill(self) -> None:
        self.answers.close()
        self.connection.close()
        self.process.kill()
        self.process.wait(timeout=HANGS_S)


@pytest.fixture
def machine(tmp_path: Path) -> Path:
    for name in ("root.img", "data.img"):
        with (tmp_path / name).open("wb") as file:
            file.truncate(1 << 20)
    return tmp_path / "machine"


def test_what_was_written_before_a_layer_was_frozen_is_there_after_a_power_cut(machine: Path, tmp_path: Path):
    boot = Boot(tmp_path / "vmlinuz", tmp_path / "initrd", tmp_path / "root.img", tmp_path / "data.img")
    make = partial(domain.make_layer, machine, boot)
    layers.prepare(machine, make)
    qemu = Qemu(domain.links(machine), tmp_path / "qmp")
    try:
        for number in (1, 2):
            qemu.io(f"write -P {number} {number * 4}k 4k")
            layers.freeze(machine, f"s{number}", make)
            layers.prepare(machine, make)
            actions = domain.onto(domain.links(machine), qemu.ask("query-block"))
            qemu.ask("transaction", actions=actions)
        # The rest of the 64 KiB that are one piece to the new layer is copied from the frozen ones.
        qemu.io("write -P 3 12k 4k")
        qemu.io("flush")
    finally:
        qemu.kill()
    disk = str(layers.upper(machine) / domain.ROOT)
    for number in (1, 2, 3):
        look = ["qemu-io", "-r", "-f", "qcow2", "-c", f"read -P {number} {number * 4}k 4k", disk]
        assert (
            "failed" not in subprocess.run(look, capture_output=True, text=True, check=True, timeout=HANGS_S).stdout
        )
