"""The disks that machines of VirtualBox get, in a machine of QEMU with the same firmware, controller and network."""

import asyncio
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tuchanka.base.waiting import at_pace, truth, wait_until
from tuchanka.cluster.deployment import secrets
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.system import system_files
from tuchanka.machines.providers.virtualbox.machine import VirtualBoxMachine, colons, free_port, mac
from tuchanka.machines.providers.virtualbox.provider import VirtualBoxProvider
from tuchanka.topology.load import load

pytestmark = [pytest.mark.lab, pytest.mark.long]

FIRMWARE = Path("/usr/share/OVMF")
EMULATED = 6.0
STARTS = "BdsDxe: starting"  # what the firmware says when it has found the loader


@contextmanager
def booted(machine: VirtualBoxMachine, disks: tuple[Path, ...], port: int) -> Iterator[subprocess.Popen[bytes]]:
    """A machine with these disks on its SATA controller, in this order; nothing is written to them."""
    drives = [
        word
        for number, disk in enumerate(disks)
        for word in (
            *("-drive", f"if=none,id=disk{number},file={disk},format=raw,snapshot=on"),
            *("-device", f"ide-hd,drive=disk{number},bus=ide.{number}"),
        )
    ]
    command = [
        *("setpriv", "--pdeathsig", "KILL", "--"),
        *("qemu-system-x86_64", "-machine", "q35", "-accel", "tcg", "-cpu", "Nehalem", "-smp", "1", "-m", "1024"),
        *("-nodefaults", "-no-user-config", "-display", "none", "-serial", f"file:{machine.paths.console}"),
        *("-drive", f"if=pflash,format=raw,readonly=on,file={FIRMWARE / 'OVMF_CODE_4M.fd'}"),
        *("-drive", f"if=pflash,format=raw,snapshot=on,file={FIRMWARE / 'OVMF_VARS_4M.fd'}"),
        *drives,
        *("-netdev", f"user,id=door,hostfwd=tcp:127.0.0.1:{port}-:22"),
        *("-device", f"virtio-net-pci,netdev=door,mac={colons(mac(machine.address, 2))}"),
    ]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


def test_the_disks_boot_and_the_machine_is_what_the_provider_says(tmp_path: Path) -> None:
    topology = load(None)
    provider = VirtualBoxProvider(tmp_path, topology, 5)
    folder = StateFolder(tmp_path)
    secrets.ensure_keys(folder, topology)
    machine = provider.machine("witness")

    async def work() -> None:
        await provider.make_image(lambda _: None)
        system = system_files(topology, topology.machine("witness"))
        await machine.seed(system | secrets.ssh_files(folder, topology, "witness"))
        port = free_port()
        machine.write_ssh_config("127.0.0.1", port)
        with at_pace(EMULATED), booted(machine, (*provider._disks(provider.recipe), machine.seed_file), port) as qemu:

            async def up() -> bool:
                assert qemu.poll() is None, "QEMU has ended; its standard error says why"
                return await machine.reached("basic.target")

            await wait_until(up, deadline_s=45, what="the boot")
            seen = await machine.run(["cat", "/etc/hostname", "/proc/sys/kernel/panic"])
            assert seen.stdout.split() == ["witness", "-1"]
            mounted = await machine.run(["findmnt", "--noheadings", "--output=SOURCE", "/var/lib/postgresql"])
            assert mounted.stdout.strip() == "/dev/mapper/data"
            assert await machine.get("/sys/class/watchdog/watchdog0/identity") == b"Software Watchdog\n"
            assert machine.console_log().count(STARTS) == 1
            # softdog is a part of the kernel that has panicked: it resets itself.
            await machine.panic()
            await machine.disconnect()
            again = truth(lambda: machine.console_log().count(STARTS) == 2)
            await wait_until(again, deadline_s=20, what="the reset after the panic")

    assert os.geteuid() == 0
    try:
        asyncio.run(work())
    finally:
        shutil.rmtree(provider.paths.run)
