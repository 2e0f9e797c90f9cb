"""A virtual machine with every capability but one: QEMU can't stop it without its watchdog."""

import json
import os
import signal
import time
from collections.abc import Mapping, Sequence
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from tuchanka.base.errors import MachineError
from tuchanka.base.files import File, write_atomically
from tuchanka.base.waiting import wait_until
from tuchanka.machines.base import PowerState
from tuchanka.machines.providers import layers, powerlog
from tuchanka.machines.providers.bridge import interface
from tuchanka.machines.providers.disk_images import DATA_DISK, Boot
from tuchanka.machines.providers.guest import GuestMachine, data_disk_files, hardware_files
from tuchanka.machines.providers.libvirt import domain, hypervisor
from tuchanka.machines.providers.libvirt.domain import Domain, render
from tuchanka.machines.providers.libvirt.hypervisor import LibvirtPaths, virsh
from tuchanka.machines.providers.machine import as_tar
from tuchanka.machines.providers.paths import DATA, LabPaths
from tuchanka.machines.ssh import Destination
from tuchanka.topology.machines import Limits

CUT_S = 10.0
MEMORY_S = 120.0
NO_STALL = "QEMU pauses the watchdog together with its machine; use the fault kernel-panic to test the watchdog"


class LibvirtMachine(GuestMachine):
    """One machine, defined anew each time it is switched on: libvirt knows only those that are on."""

    boot_s = 60.0
    no_stall = NO_STALL

    def __init__(
        self, lab: LabPaths, name: str, address: IPv4Address, *, boot: Boot, limits: Limits, kvm: bool, has_bmc: bool
    ) -> None:
        run = lab.machine(name).run
        enter = ("nsenter", f"--net={lab.namespace_file}", "--")
        to = Destination(name, run / "ssh_config", run / "ssh", enter)
        super().__init__(lab, name, address, limits=limits, to=to, has_bmc=has_bmc)
        self.boot = boot
        self.kvm = kvm
        self.libvirt = LibvirtPaths(lab.libvirt)

    async def seed(self, files: Mapping[str, File]) -> None:
        """Pack the files, with the hardware's configuration, into the archive that the first boot unpacks."""
        hardware = hardware_files(domain.management_mac(self.address), self.limits) | data_disk_files(DATA_DISK, DATA)
        self.paths.disk.mkdir(parents=True, exist_ok=True)
        write_atomically(self.seed_file, as_tar(hardware | dict(files)), mode=0o600)

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        """Run a command, and return its status, stdout and stderr; raise at once if the machine is off."""
        await self.must_be_on()
        return await super().execute(argv, stdin, user, timeout)

    async def _make_command(self, argv: Sequence[str], terminal: str) -> list[str]:
        await self.must_be_on()
        return await super()._make_command(argv, terminal)

    # --- Power

    def _process(self) -> int | None:
        """Return the PID of its QEMU, if that runs."""
        try:
            pid = int(self.libvirt.process(self.name).read_text())
            ours = f"guest={self.name}," in Path(f"/proc/{pid}/cmdline").read_text(errors="replace")
        except OSError, ValueError:
            return None
        return pid if ours else None

    async def power_state(self) -> PowerState:
        """Return ``on`` if the machine's QEMU process runs, and otherwise ``off``."""
        return "off" if self._process() is None else "on"

    async def _ask(self, verb: str, *words: str, seconds: float = CUT_S) -> str:
        """Run ``virsh VERB MACHINE WORDS`` and return its output; raise if it fails or exceeds ``seconds``."""
        return await virsh(self.libvirt.socket, verb, self.name, *words, seconds=seconds)

    async def _monitor(self, command: str, **arguments: object) -> Any:
        """Send a QMP command to the machine's QEMU, and return its result; a refusal raises ``MachineError``."""
        question = json.dumps({"execute": command, "arguments": arguments})
        answer = json.loads(await self._ask("qemu-monitor-command", question))
        if "error" in answer:
            raise MachineError(f"QEMU refuses {command!r}: {answer['error']['desc']}", where=self.name)
        return answer["return"]

    async def power_on(self) -> None:
        """Boot the virtual machine unless it is on, and resume it if it is paused."""
        async with self.starting():
            if self._process() is None:
                await self._forgotten()
                await virsh(self.libvirt.socket, "create", str(self._prepare()))
            await self.resume()

    def _prepare(self) -> Path:
        """Prepare the machine's disk layers and SSH configuration; write its domain XML, and return that file."""
        layers.prepare(self.paths.disk, partial(domain.make_layer, self.paths.disk, self.boot))
        (layers.upper(self.paths.disk) / domain.MEMORY).unlink(missing_ok=True)
        # A % begins one of ssh's tokens.
        self.write_ssh_config(f"{domain.management_address(self.address)}%%{domain.MANAGEMENT_BRIDGE}")
        described = self.paths.run / "domain.xml"
        domain.forget_links(self.paths.disk)
        described.write_text(render(self._domain(domain.links(self.paths.disk))))
        return described

    def _domain(self, folder: Path) -> Domain:
        """Return the machine's libvirt domain definition, with the root and data disks in ``folder``."""
        return Domain(
            lab=self.lab.label,
            name=self.name,
            address=self.address,
            memory=self.limits.memory_bytes,
            kvm=self.kvm,
            boot=self.boot,
            root=folder / domain.ROOT,
            data=folder / domain.DATA,
            seed=self.seed_file,
            console=self.paths.console,
            link_up=not self.paths.unlinked.exists(),
            watchdog_works=not self.paths.watchdog_fails.exists(),
        )

    async def power_off(self, reason: str = "power-off") -> float:
        """Cut the power by killing QEMU, which loses the guest's unflushed writes; return the monotonic time."""
        moment = time.monotonic()
        if self._process() is not None:
            powerlog.record(self.paths.log, "power cut", reason=reason)
            moment = self._kill()
        await self.disconnect()
        await self._forgotten()
        return moment

    def _kill(self) -> float:
        """Kill the machine's QEMU if it runs, and return the monotonic time."""
        if pid := self._process():
            os.kill(pid, signal.SIGKILL)
        return time.monotonic()

    async def _forgotten(self) -> None:
        """Wait until libvirt no longer lists the machine, killing any QEMU that an interrupted start has left."""
        if not await hypervisor.runs(self.libvirt):
            return

        async def unknown() -> bool:
            self._kill()
            return self.name not in (await virsh(self.libvirt.socket, "list", "--all", "--name")).split()

        await wait_until(unknown, deadline_s=CUT_S, interval_s=0.02, what=f"the end of {self.name}")

    async def reset(self, reason: str = "reset") -> float:
        """Reset the machine, which also ends a pause; log the ``reason``, and return the monotonic time."""
        await self.must_be_on()
        powerlog.record(self.paths.log, "power cut", reason=reason)
        await self._ask("reset")
        moment = time.monotonic()
        await self.disconnect()
        await self.resume()
        return moment

    # --- Link, watchdog

    async def link(self, *, up: bool) -> float:
        """Set the machine's network link up or down, also for later boots; return the monotonic time."""
        self.keep(self.paths.unlinked, there=not up)
        if self._process() is not None:
            await self._ask("domif-setlink", interface(self.name), "up" if up else "down")
        return time.monotonic()

    async def disable_watchdog(self) -> float:
        """Make QEMU ignore the watchdog's expiry, also after later boots; return the monotonic time."""
        return await self._set_watchdog(works=False)

    async def enable_watchdog(self) -> None:
        """Make the watchdog's expiry reset the machine again, undoing ``disable_watchdog``."""
        await self._set_watchdog(works=True)

    async def _set_watchdog(self, *, works: bool) -> float:
        """Make the watchdog's expiry reset the machine or do nothing, also after boots; return the monotonic time."""
        self.keep(self.paths.watchdog_fails, there=not works)
        if self._process() is not None:
            await self._monitor("watchdog-set-action", action="reset" if works else "none")
        return time.monotonic()

    # --- Disks and memory

    async def settle(self) -> None:
        """Flush the machine's file systems, so that a live snapshot has all that was written."""
        await self.run(["sync"])

    async def snapshot(self, name: str) -> None:
        """Make the disk's writable layer the snapshot ``name``; a running machine continues on a new layer.

        A command that is killed between the two leaves it with the frozen one, which is then a little newer.
        """
        make = partial(domain.make_layer, self.paths.disk, self.boot)
        layers.freeze(self.paths.disk, name, make)
        if self._process() is not None:
            layers.prepare(self.paths.disk, make)
            block_devices = await self._monitor("query-block")
            await self._monitor("transaction", actions=domain.onto(domain.links(self.paths.disk), block_devices))

    async def rollback(self, name: str | None) -> None:
        """Return the powered-off machine's disk to a snapshot (``None``: empty), and delete the later snapshots."""
        await self.must_be_off()
        domain.forget_links(self.paths.disk)  # they would keep what is deleted here
        layers.roll_back(self.paths.disk, name)

    async def save(self, name: str) -> None:
        """Take a snapshot of the running machine's disk and memory, and leave the machine paused in that state."""
        await self.must_be_on()
        memory = layers.upper(self.paths.disk) / domain.MEMORY
        await self._ask("save", str(memory), "--paused", seconds=MEMORY_S)
        await self.disconnect()
        layers.freeze(self.paths.disk, name, partial(domain.make_layer, self.paths.disk, self.boot))
        await self.restore()

    def saved(self) -> tuple[str, ...]:
        """Return the names of the snapshots that include the machine's memory, oldest first."""
        both = zip(layers.names(self.paths.disk), layers.frozen(self.paths.disk), strict=True)
        return tuple(name for name, layer in both if (layer / domain.MEMORY).exists())

    async def restore(self) -> None:
        """Start the powered-off machine, paused, from the disk and the memory of its latest snapshot."""
        async with self.starting():
            await self.must_be_off()
            memory = layers.frozen(self.paths.disk)[-1] / domain.MEMORY
            if not memory.exists():
                raise MachineError("the machine's latest snapshot does not include its memory", where=self.name)
            # The description that was kept with the memory has the layers of that time.
            described = ("--xml", str(self._prepare()))
            await virsh(self.libvirt.socket, "restore", str(memory), *described, "--paused", seconds=MEMORY_S)

    # --- Pause

    async def _set_paused(self, *, paused: bool) -> None:
        """Suspend the virtual machine, or resume it, by virsh."""
        await self._ask("suspend" if paused else "resume")

    async def paused(self) -> bool:
        """Return whether the machine is on, and libvirt has paused it."""
        return self._process() is not None and await self._ask("domstate") == "paused"
