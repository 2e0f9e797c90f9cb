"""The VirtualBox provider against a VBoxManage that takes only what the real one's help allows."""

import asyncio
import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.machines.virtualbox.synopses import Usage, parse
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, HostError, MachineError
from tuchanka.machines.base import Stall, Traffic, WatchdogFailure
from tuchanka.machines.providers.virtualbox import manage
from tuchanka.machines.providers.virtualbox.machine import VirtualBoxMachine, colons, mac
from tuchanka.machines.providers.virtualbox.provider import VirtualBoxProvider, created, destroy
from tuchanka.topology.load import load

ROOT = Path(__file__).parents[3]

# Each step starts a program.
pytestmark = pytest.mark.slow


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder of VirtualBox's settings, with the fake program on PATH."""
    program = tmp_path / "bin" / manage.PROGRAM
    program.parent.mkdir()
    program.write_text(f'#!/bin/sh\nexec {sys.executable} -S -m tests.machines.virtualbox.fake "$@"\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("VBOX_USER_HOME", str(tmp_path))
    return tmp_path


def state(home: Path) -> dict[str, Any]:
    found: dict[str, Any] = json.loads((home / "state.json").read_text())
    return found


@pytest.fixture
def provider(home: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[VirtualBoxProvider]:
    """A lab whose machines have tiny disks."""
    disks = tuple(home / f"{name}.img" for name in ("boot", "root", "data"))
    for disk in disks:
        disk.write_bytes(bytes(1 << 20))
    monkeypatch.setattr(VirtualBoxProvider, "_disks", lambda *_: disks)
    made = VirtualBoxProvider(home / "lab", load(None), 5)
    made.paths.folder.mkdir()
    monkeypatch.setattr("tuchanka.machines.providers.paths.RUN", home / "run")
    asyncio.run(made.prepare())
    yield made
    asyncio.run(destroy(made.paths.folder))


@pytest.fixture
def machine(provider: VirtualBoxProvider) -> VirtualBoxMachine:
    made = provider.machine("witness")
    asyncio.run(made.seed({}))
    return made


def test_a_lab_is_a_group_of_linked_clones_and_leaves_nothing(provider: VirtualBoxProvider, home: Path) -> None:
    asyncio.run(provider.prepare())
    (template,) = state(home)["vms"]
    assert state(home)["adapters"] == {"vboxnet0": "192.168.89.254"}
    for name in ("witness", "tuchanka2a"):
        one = provider.machine(name)
        asyncio.run(one.seed({}))
        asyncio.run(one.power_on())
        assert state(home)["vms"][one.vm]["base"] == template
        assert len(state(home)["vms"][one.vm]["disks"]) == 4
    asyncio.run(destroy(provider.paths.folder))
    asyncio.run(destroy(provider.paths.folder))
    assert state(home) == {"vms": {}, "adapters": {}}
    assert not (provider.paths.folder / "machines").exists()


def test_an_adapter_that_was_there_is_used_and_stays(provider: VirtualBoxProvider, home: Path) -> None:
    asyncio.run(destroy(provider.paths.folder))
    for words in (["create"], ["ipconfig", "vboxnet0", "--ip=192.168.89.254"]):
        asyncio.run(manage.manage("hostonlyif", *words))
    asyncio.run(provider.prepare())
    asyncio.run(destroy(provider.paths.folder))
    assert state(home)["adapters"] == {"vboxnet0": "192.168.89.254"}


def test_power_link_and_pause(machine: VirtualBoxMachine, home: Path) -> None:
    async def work() -> None:
        assert await machine.power_state() == "off"
        for verb in (machine.reset, machine.pause, machine.wait_ready):
            with pytest.raises(MachineError, match="witness: is off"):
                await verb()
        await machine.link(up=False)
        await machine.power_on()
        await machine.power_on()
        assert await machine.power_state() == "on"
        assert state(home)["vms"][machine.vm]["settings"]["--cable-connected1"] == "off"
        await machine.link(up=True)
        assert state(home)["vms"][machine.vm]["settings"]["--cable-connected1"] == "on"
        await machine.pause()
        assert await machine.paused()
        with raises_code(MachineError, "machine-paused"):
            await machine.shut_down()
        await machine.reset()
        assert not await machine.paused()
        await machine.power_off("a fault")
        await machine.power_off()
        await machine.power_on()
        await machine.power_off()

    asyncio.run(work())
    assert [stop.reason for stop in machine.stops()] == ["reset", "a fault", "power-off"]


def test_snapshots_go_back_and_forget_the_later_ones(machine: VirtualBoxMachine, home: Path) -> None:
    async def work() -> None:
        for name in ("create", "install", "setup", "mine"):
            await machine.snapshot(name)
        await machine.rollback("install")
        assert machine.snapshots() == ("create", "install")
        await machine.power_on()
        with raises_code(DeploymentError, "machine-on"):
            await machine.rollback("create")
        await machine.power_off()
        await machine.rollback(None)
        assert machine.snapshots() == ()
        assert machine.vm not in state(home)["vms"]

    asyncio.run(work())


def test_what_it_cannot_do_is_refused_with_the_reason(
    machine: VirtualBoxMachine, provider: VirtualBoxProvider
) -> None:
    for verb, reason in ((machine.stall, Stall), (machine.disable_watchdog, WatchdogFailure)):
        with pytest.raises(MachineError, match=provider.missing()[reason]):
            asyncio.run(verb())
    with pytest.raises(HostError, match=provider.missing()[Traffic]):
        asyncio.run(provider.network.block("cut", []))


def test_errors_are_virtualboxs_own_first_line(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(MachineError, match=r"VBoxManage startvm nobody .*: Could not find a registered machine"):
        asyncio.run(manage.manage("startvm", "nobody", "--type=headless"))
    monkeypatch.setenv("PATH", "/nonexistent")
    monkeypatch.setattr("tuchanka.machines.providers.virtualbox.manage.search_path", lambda: str(home))
    with pytest.raises(HostError, match="VBoxManage was not found; install VirtualBox"):
        asyncio.run(manage.manage("list", "vms"))
    with pytest.raises(HostError, match="could not create a host-only adapter: 0%"):
        created("0%...")


def test_cards_of_a_machine_differ_and_are_its_own() -> None:
    topology = load(None)
    macs = [mac(machine.address, card) for machine in topology.machines for card in (1, 2)]
    assert len(set(macs)) == len(macs)
    assert all(len(one) == 12 and one.startswith("080027") for one in macs)
    assert colons("08002759590B") == "08:00:27:59:59:0b"


@pytest.mark.parametrize(
    "words",
    [
        ["modifyvm", "one", "--firmware=uefi"],
        ["modifyvm", "one", "--nic=nat"],
        ["modifyvm", "one", "--cable1=on"],
        ["snapshot", "one", "revert", "two"],
        ["controlvm", "one", "setlinkstate1", "up"],
        ["hostonlynet", "add"],
    ],
)
def test_the_fake_takes_nothing_that_the_real_one_would_not(words: list[str]) -> None:
    with pytest.raises(Usage):
        parse(words[0], words[1:])
