"""A machine that is a systemd-nspawn container, with every capability of the protocols; and its supervisor, asked."""

import asyncio
import itertools
import json
import os
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

from tuchanka.base.errors import DeadlineExceeded, ImageError, MachineError
from tuchanka.base.files import File
from tuchanka.base.processes import start_with_pipes
from tuchanka.base.runner import ENVIRONMENT
from tuchanka.base.waiting import wait_until
from tuchanka.machines import logbook
from tuchanka.machines.base import PowerState, WatchdogState
from tuchanka.machines.programs import WITH_PARENT, ask_daemon, start_daemon
from tuchanka.machines.providers import cgroups, layers
from tuchanka.machines.providers.bridge import BRIDGE, CLIENT_BRIDGE, interface
from tuchanka.machines.providers.machine import SHUTDOWN_S, Executor, LabMachine, make_off_error, not_ended
from tuchanka.machines.providers.nspawn import disks
from tuchanka.machines.providers.nspawn.supervisor import SupervisorSpec
from tuchanka.machines.providers.paths import LabPaths, MachinePaths
from tuchanka.node.links.settings import NetworkName
from tuchanka.topology.machines import Limits

ANSWER_S = 10.0
START_S = 20.0


async def ask_supervisor(paths: MachinePaths, verb: str, **arguments: object) -> dict[str, Any] | None:
    """Send one request to the supervisor; ``None`` if there is none, which means that the machine is off."""
    try:
        answer = await ask_daemon(paths.control, json.dumps({"verb": verb, **arguments}), ANSWER_S)
    except TimeoutError as error:
        what = f"the supervisor did not answer {verb!r} within {ANSWER_S:g} s"
        raise MachineError(what, where=paths.disk.name, hint=f"see {paths.log}") from error
    result: dict[str, Any] | None = json.loads(answer) if answer else None
    return result


async def end_processes(group: str, disk: Path) -> None:
    """Kill a cgroup's processes, thawing a frozen ``disk`` if they hang on it, or raise ``DeadlineExceeded``."""
    try:
        await cgroups.kill(group)
    except DeadlineExceeded:
        disks.thaw_abandoned(disk)
        await cgroups.kill(group)


async def start_supervisor(
    lab: LabPaths, name: str, base: Path, limits: Limits, watchdog_s: float | None, networks: Sequence[NetworkName]
) -> None:
    """Start the supervisor of a machine that is off, and wait until the machine has its first process.

    A machine with a boot delay has none yet when this returns.

    ``watchdog_s`` is the timeout of its watchdog, unless the machine itself sets one.

    Raises:
        ImageError: what it is made from isn't there.
    """
    if not base.is_dir():
        hint = "build it with 'tuchanka image', or load it with 'tuchanka image load FILE'"
        raise ImageError("the machines' image is missing", where=str(base.parent), hint=hint, code="image-missing")
    paths, machine_disks = lab.machine(name), disks.disks(base, limits)
    paths.run.mkdir(parents=True, exist_ok=True, mode=0o700)
    whole, supervisors = f"{lab.group}/{name}", f"{lab.group}/supervisors/{name}"
    machine, commands = f"{whole}/machine", f"{whole}/exec"
    for group in (machine, commands, supervisors):
        cgroups.make(group)
    for group in (whole, supervisors):
        await end_processes(group, paths.disk)  # what a supervisor that was killed has left behind
    await disks.released(paths.disk)
    layers.prepare(paths.disk, partial(disks.make_layer, machine_disks))
    cgroups.limit(whole, limits)
    # nspawn itself stays awake: it is no part of the machine. It puts the machine into the group "payload".
    freezable = (cgroups.freezable(group) for group in (f"{machine}/payload", commands))
    spec = SupervisorSpec(
        name=name,
        disks=disks.chains(machine_disks, layers.layers(paths.disk)),
        disk=str(paths.disk),
        run=str(paths.run),
        namespace=str(lab.namespace_file),
        bridge=CLIENT_BRIDGE if networks[0] == "client" else BRIDGE,
        has_second_link=len(networks) > 1,
        watchdog_s=watchdog_s,
        watchdog_factor=limits.watchdog_factor,
        boot_delay_s=limits.boot_delay_s or 0,
        enter=cgroups.entering(machine, []),
        freezable=[str(group) for group in freezable if group],
    )
    spec_file = paths.run / "spec.json"
    spec_file.write_text(json.dumps(asdict(spec)))
    enter = cgroups.entering(supervisors, [])
    await start_daemon("tuchanka.machines.providers.nspawn.supervisor", spec_file, enter=enter, log=paths.log)

    async def has_started() -> bool:
        status = await ask_supervisor(paths, "status")
        return bool(status and (status["leader"] or limits.boot_delay_s))

    await wait_until(
        has_started,
        deadline_s=START_S,
        interval_s=0.05,
        what=f"the start of {name}",
        hint=f"see {paths.log} and {paths.console}",
    )


NUMBERS = itertools.count()  # of the commands of this process: each has a control group of its own
BOOT_S = 60.0


class NspawnMachine(LabMachine, Executor):
    """A machine with a supervisor, see there; without one it is off."""

    def __init__(
        self,
        lab: LabPaths,
        name: str,
        *,
        base: Path,
        limits: Limits,
        watchdog_s: float | None,
        has_bmc: bool = False,
        ports: Mapping[NetworkName, str] | None = None,
    ) -> None:
        """Describe a lab's container, without starting it.

        ``base`` is its image, and ``ports`` maps each network to its bridge port. ``watchdog_s`` is the timeout of
        the emulated watchdog, or ``None`` if the machine sets that itself.
        """
        super().__init__(lab, name, has_bmc=has_bmc)
        self.ports: Mapping[NetworkName, str] = ports or {"replication": interface(name)}
        self.base = base
        self.limits = limits
        self.watchdog_s = watchdog_s

    # --- Commands and files

    async def command(self, argv: Sequence[str]) -> list[str]:
        """Return the command of this host that runs ``argv`` in the machine; both die with their parent."""
        return self._command(await self._find_leader(), argv, None, self.exec_group("user"))

    async def interactive_command(self, argv: Sequence[str]) -> list[str]:
        """Return ``command`` with an nsenter that outlives Ctrl-C, because its end would kill the program."""
        inside = ["env", "--default-signal=INT", "setpriv", "--", *argv]  # env would interpret a first word A=B
        return ["env", "--ignore-signal=INT", *await self.command(inside)]

    def exec_group(self, name: str) -> str:
        """Return the control group for a command that comes from outside: below the machine's limits."""
        return f"{self.lab.group}/{self.name}/exec/{name}"

    def _command(self, leader: int, argv: Sequence[str], user: str | None, group: str) -> list[str]:
        """Return the local command that runs ``argv`` in the container, in the cgroup ``group``, which it creates."""
        cgroups.make(group)
        become = [f"--reuid={user}", f"--regid={user}", "--init-groups"] if user else []
        return [
            *WITH_PARENT,
            *cgroups.entering(group, []),
            *("nsenter", "--target", str(leader), "--all", "--"),
            *("setpriv", "--pdeathsig", "KILL", *become, "--", *argv),
        ]

    async def _find_leader(self) -> int:
        """Return the PID of the container's first process; raise ``MachineError`` if it is off or has not booted."""
        status = await ask_supervisor(self.paths, "status")
        if status is None:
            raise make_off_error(self.name)
        if status["leader"] is None:
            raise MachineError("has not booted yet", where=self.name, hint="try again when the machine has booted")
        return int(status["leader"])

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        """Run a command in the container, and return its status, stdout and stderr; a timeout kills its cgroup."""
        leader = await self._find_leader()
        group = self.exec_group(f"{os.getpid()}.{next(NUMBERS)}")
        process = await start_with_pipes(self._command(leader, argv, user, group), ENVIRONMENT)
        began, ended, talk = time.monotonic(), False, asyncio.create_task(process.communicate(stdin))
        try:
            async with asyncio.timeout(timeout):
                stdout, stderr = await asyncio.shield(talk)
            ended = True
        except TimeoutError as error:
            raise not_ended(self.name, argv, timeout) from error
        finally:
            if not ended:
                # Its children hold the pipes, too, and would keep working after the caller has gone.
                await asyncio.shield(cgroups.kill(group))
                await asyncio.wait([talk])  # a loop that ends has cancelled that, too
                if any(output := await process.communicate() if talk.cancelled() else talk.result()):
                    logbook.log(self.name, argv, began, "killed", *output)
            cgroups.remove_if_empty(group)
        return process.returncode or 0, stdout, stderr

    async def seed(self, files: Mapping[str, File]) -> None:
        """Create the disks of the powered-off machine with these files on them, before its first boot."""
        await self.must_be_off()
        make = partial(disks.make_layer, disks.disks(self.base, self.limits), seed=files)
        layers.prepare(self.paths.disk, make)

    # --- Power

    async def power_state(self) -> PowerState:
        """Return ``on`` if the container's supervisor process answers, and otherwise ``off``."""
        return "on" if await ask_supervisor(self.paths, "status") else "off"

    async def power_on(self) -> None:
        """Boot the machine, unless it is on, and end a pause."""
        async with self.starting():
            if await self.power_state() == "off":
                await start_supervisor(self.lab, self.name, self.base, self.limits, self.watchdog_s, [*self.ports])
            await self.resume()

    async def wait_ready(self) -> None:
        """Wait until systemd in the machine has reached multi-user.target, which comes after the network."""
        await self.must_be_on()

        async def booted() -> bool:
            # Without a link systemd waits for one, for two minutes.
            marks = (self.paths.unlinked, *map(self.paths.locate_unplugged, self.ports.values()))
            return await self.reached("basic.target" if any(map(Path.exists, marks)) else "multi-user.target")

        hint = f"see {self.paths.console}"
        deadline_s = BOOT_S + (self.limits.boot_delay_s or 0)
        await wait_until(booted, deadline_s=deadline_s, interval_s=0.1, what=f"the boot of {self.name}", hint=hint)

    async def power_off(self, reason: str = "power-off") -> float:
        """Take the link down, kill the container, and discard its unsynced writes; return the monotonic time."""
        answer = await ask_supervisor(self.paths, "power-off", reason=reason)
        await self.wait_off(10)
        return float(answer["t"]) if answer else time.monotonic()

    async def reset(self, reason: str = "reset") -> float:
        """Cut the power, and have the supervisor boot the machine again; return the monotonic time of the cut."""
        return self._moment(await ask_supervisor(self.paths, "reset", reason=reason), "reset")

    def _moment(self, answer: dict[str, Any] | None, done: str) -> float:
        """Return the time in a supervisor's answer, or raise its error; ``done`` names the action, as "frozen"."""
        if answer is None:
            hint = "power the machine on first"
            raise MachineError(f"is off, so it can't be {done}", where=self.name, hint=hint, code="machine-off")
        if "error" in answer:
            raise MachineError(answer["error"], where=self.name)
        return float(answer["t"])

    async def shut_down(self) -> None:
        """Shut the machine down through its systemd, and wait until it is off."""
        answer = await ask_supervisor(self.paths, "shut-down")
        if answer and "error" in answer:
            hint = f"run 'tuchanka power-off {self.name}' instead"
            raise MachineError(answer["error"], where=self.name, hint=hint)
        await self.wait_off(SHUTDOWN_S)

    # --- Link, snapshots, watchdog, pause, stall, disk

    async def link(self, *, up: bool) -> float:
        """Set all of the machine's network links up or down, also for later boots; return the monotonic time."""
        self.keep(self.paths.unlinked, there=not up)
        for port in self.ports.values():
            self.keep(self.paths.locate_unplugged(port), there=False)
        return await self._order("link")

    async def unplug(self, network: NetworkName) -> float:
        """Take the machine's link to one network down until ``link`` is called; return the monotonic time."""
        if network in self.ports:
            self.keep(self.paths.locate_unplugged(self.ports[network]), there=True)
        return await self._order("link")

    async def rewire(self) -> None:
        """Have the supervisor add or remove the second veth; a machine that is off gets it at its start."""
        answer = await ask_supervisor(self.paths, "rewire", has_second_link=len(self.ports) > 1)
        if answer and "error" in answer:
            what = f"can't change its interfaces: {answer['error']}"
            raise MachineError(what, where=self.name, hint="run 'tuchanka shut-down' and 'tuchanka up' first")

    async def _order(self, verb: str, **arguments: object) -> float:
        """Send the container's supervisor a request; return its monotonic time, or now if the machine is off."""
        answer = await ask_supervisor(self.paths, verb, **arguments)
        return float(answer["t"]) if answer else time.monotonic()

    async def snapshot(self, name: str) -> None:
        """Make the writable disk layer of the powered-off machine the snapshot ``name``."""
        await self.must_be_off()
        await disks.replay_journals(layers.upper(self.paths.disk))
        layers.freeze(self.paths.disk, name, partial(disks.make_layer, disks.disks(self.base, self.limits)))

    async def rollback(self, name: str | None) -> None:
        """Return the powered-off machine's disk to a snapshot (``None``: empty), and delete the later snapshots."""
        await self.must_be_off()
        layers.roll_back(self.paths.disk, name)

    async def must_be_off(self) -> None:
        """Refuse a machine that is on; wait until the kernel has let go of the disks of one that is off."""
        await super().must_be_off()
        await disks.released(self.paths.disk)

    async def watchdog(self) -> WatchdogState:
        """Return the state of the simulated watchdog; ``absent`` if the machine is off or has none."""
        status = await ask_supervisor(self.paths, "status")
        if status is None or status["armed"] is None:
            return "absent"
        return "armed" if status["armed"] else "disarmed"

    async def disable_watchdog(self) -> float:
        """Keep the simulated watchdog from firing, also after later boots; return the monotonic time."""
        self.keep(self.paths.watchdog_fails, there=True)
        return await self._order("watchdog", works=False)

    async def enable_watchdog(self) -> None:
        """Let the simulated watchdog fire again, undoing ``disable_watchdog``."""
        self.keep(self.paths.watchdog_fails, there=False)
        await self._order("watchdog", works=True)

    async def pause(self) -> float:
        """Freeze the machine's cgroups together with its watchdog; return the monotonic time."""
        return self._moment(await ask_supervisor(self.paths, "freeze", watchdog_runs=False), "frozen")

    async def resume(self) -> float:
        """Thaw a paused or stalled machine, and return the monotonic time; any other machine is unaffected."""
        return await self._order("thaw")

    async def paused(self) -> bool:
        """Return whether the machine's cgroups are frozen, by ``pause`` or ``stall``."""
        status = await ask_supervisor(self.paths, "status")
        return bool(status and status["frozen"])

    async def is_alive(self) -> bool:
        """Say whether the machine has its first process, and is not frozen."""
        try:
            status = await ask_supervisor(self.paths, "status")
        except MachineError:  # nothing is known, and no command can enter the machine
            return False
        return bool(status and status["leader"] and not status["frozen"])

    async def stall(self) -> float:
        """Freeze the machine's cgroups while its watchdog keeps counting; return the monotonic time."""
        return self._moment(await ask_supervisor(self.paths, "freeze", watchdog_runs=True), "frozen")

    async def end_stall(self) -> None:
        """Thaw a machine that ``stall`` has frozen."""
        await self.resume()

    async def hang_disk(self) -> float:
        """Freeze the data disk's file system, so that writes hang; return the monotonic time."""
        return self._moment(await ask_supervisor(self.paths, "hang-disk"), "given a disk that hangs")

    async def release_disk(self) -> None:
        """Thaw the data disk's file system, which ``hang_disk`` has frozen."""
        await ask_supervisor(self.paths, "release-disk")

    async def slow_system_disk(self, writes: int) -> float:
        """Limit the machine's root disk to so many ``writes`` per second; return the monotonic time."""
        root, _ = disks.disks(self.base, self.limits)
        device = disks.device_of(layers.layers(self.paths.disk)[-1] / root.file)
        cgroups.slow_down(f"{self.lab.group}/{self.name}/machine", device, writes)
        return time.monotonic()

    async def free_system_disk(self) -> None:
        """Remove the limit that ``slow_system_disk`` has put on the root disk's writes."""
        cgroups.free(f"{self.lab.group}/{self.name}/machine")
