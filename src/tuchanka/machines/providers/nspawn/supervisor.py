"""One small process per machine, as a VMM is for a virtual machine.

It owns the machine's nspawn, serves its watchdog, power-cycles it when the watchdog expires or the guest asks
for a reboot, and ends when the machine is off. It outlives the command line that started it, and is spoken to over a
UNIX socket: one JSON object in, one out.

Started as ``python -m tuchanka.machines.providers.nspawn.supervisor SPEC`` with a ``SupervisorSpec`` as JSON file. It
imports only what it needs, because a lab runs one of these for every machine.
"""

import asyncio
import contextlib
import json
import os
import signal
import sys
import threading
import time
import zlib
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tuchanka.base.errors import DeadlineExceeded, HostError
from tuchanka.base.waiting import truth, wait_until
from tuchanka.machines.base import SECOND_CARD
from tuchanka.machines.programs import WITH_PARENT
from tuchanka.machines.providers import linux, powerlog
from tuchanka.machines.providers.bridge import CLIENT_BRIDGE, PORT, SECOND_PORT, interface, port_name
from tuchanka.machines.providers.nspawn import disks
from tuchanka.machines.providers.nspawn.watchdog import SBD_SETTINGS, Watchdog, WatchdogDevice, WatchdogFifo
from tuchanka.machines.providers.paths import DATA, MachinePaths

LIMIT_BYTES = 2 << 20
"""How much a file takes; there are two, the current one and the one before it."""


class ConsoleLog:
    """Writes the log; goes on where an earlier one ended."""

    def __init__(self, path: Path, limit: int = LIMIT_BYTES) -> None:
        self.path = path
        self.limit = limit
        self.file = path.open("ab", buffering=0)

    def write(self, data: bytes) -> None:
        """Append to the log, after rotating it if it has reached its size limit."""
        if self.file.tell() >= self.limit:
            self.file.close()
            self.path.replace(f"{self.path}.1")
            self.file = self.path.open("ab", buffering=0)
        self.file.write(data)

    def close(self) -> None:
        """Stop writing."""
        self.file.close()


# --- Freezes a machine by the freezer of cgroup v2, which hybrid hosts have, too (mounted at ``unified``)
#
# What it has frozen can still be killed, so a command's deadline doesn't have to wait for a thaw. (The
# freezer of cgroup v1 lets none of them end, and isn't used.) The state is the kernel's: it outlives a supervisor.

FREEZE_S = 5.0


class Freezer:
    """Freezes and thaws the groups (folders) of one machine, each with all that is below it."""

    def __init__(self, groups: Sequence[Path]) -> None:
        self.groups = groups

    async def freeze(self) -> float:
        """Freeze the machine's cgroups, and return the monotonic time at which all were frozen.

        Raises:
            DeadlineExceeded: a process that waits for its disk didn't stop within 5 s; everything is thawed again.
            OSError: the machine has just died.
        """

        async def still() -> bool:
            return all("frozen 1" in (group / "cgroup.events").read_text().splitlines() for group in self.groups)

        try:
            for group in self.groups:
                (group / "cgroup.freeze").write_text("1")
            await wait_until(still, deadline_s=FREEZE_S, interval_s=0.001, what="the freezing")
        except DeadlineExceeded, OSError:
            self.thaw()
            raise
        return time.monotonic()

    def thaw(self) -> float:
        """Thaw the machine's cgroups, and return the monotonic time of that; safe to repeat."""
        for group in self.groups:
            with contextlib.suppress(OSError):  # the group has gone with its machine
                (group / "cgroup.freeze").write_text("0")
        return time.monotonic()

    def frozen(self) -> bool:
        """Say whether the machine is frozen, or about to be."""
        for group in self.groups:
            with contextlib.suppress(OSError):  # the group has gone with its machine
                if (group / "cgroup.freeze").read_text().strip() == "1":
                    return True
        return False


NSPAWN_STATE = Path("/run/systemd/nspawn")
LAST_WORDS_S = 1.0  # for what the console still holds when nspawn has ended
SILENCE_S = 10.0  # how long a killed PID 1 is held for the link to go down
ORDERLY_SHUTDOWN = signal.SIGRTMIN + 3  # systemd(1), signals: start halt.target; nspawn passes it on


@dataclass(frozen=True, slots=True)
class SupervisorSpec:
    """What a supervisor needs to know, in JSON's types.

    ``disk`` and ``run`` are the folders of ``MachinePaths``. ``enter`` is put before nspawn: the way into its groups.
    ``freezable`` are the groups that are the whole machine. ``watchdog_s`` is the timeout of its watchdog, unless
    sbd's file has one: none for a machine that sets the timeout by ioctl. It fires after ``watchdog_factor`` times
    its timeout. Each boot begins after ``boot_delay_s``.
    """

    name: str
    disks: dict[str, list[str]]
    disk: str
    run: str
    namespace: str
    bridge: str
    watchdog_s: float | None
    enter: list[str]
    freezable: list[str]
    watchdog_factor: float = 1.0
    boot_delay_s: float = 0.0
    has_second_link: bool = False

    @property
    def paths(self) -> MachinePaths:
        """The machine's files on this host."""
        return MachinePaths(Path(self.disk), Path(self.run))


class Supervisor:
    """The state of one running machine."""

    def __init__(self, spec: SupervisorSpec) -> None:
        self.spec, self.paths = spec, spec.paths
        self.interface, self.second_port = interface(spec.name), port_name(SECOND_PORT, spec.name)
        self.has_second_link = spec.has_second_link
        self.nspawn: asyncio.subprocess.Process | None = None
        self.leader: int | None = None
        self.keep_on = True
        self.cut = threading.Event()  # this boot has lost its power, and its link is down
        self.boots = 0
        self.resetting: asyncio.Task[float] | None = None
        self.freezer = Freezer([Path(group) for group in spec.freezable])
        self.hung: Path | None = None  # where the disk is mounted that hangs
        self.watchdog = self.make_watchdog()
        self.watchdog.factor = spec.watchdog_factor
        self.watchdog.works = not self.paths.watchdog_fails.exists()

    def make_watchdog(self) -> Watchdog:
        """Return the emulated watchdog: a FIFO for a fixed timeout, else a device; a dummy if that can't be made."""
        if self.spec.watchdog_s is not None:
            settings = self.paths.mounts / "root" / SBD_SETTINGS
            return WatchdogFifo(self.paths.watchdog, self.watchdog_expired, self.spec.watchdog_s, settings)
        try:
            return WatchdogDevice(self.paths.mounts / "watchdog", self.watchdog_expired)
        except OSError as error:
            self.record("no watchdog", error=str(error))
            return Watchdog(self.watchdog_expired)

    @property
    def ports(self) -> list[str]:
        """The names of the host's ends of the machine's veth pairs."""
        return [self.interface, self.second_port] if self.has_second_link else [self.interface]

    def is_plugged(self, port: str) -> bool:
        """Say whether the link at this port is to be up: no fault has cut it, or all of the machine's links."""
        return not (self.paths.unlinked.exists() or self.paths.locate_unplugged(port).exists())

    async def add_second_link(self) -> None:
        """Connect the running machine to the client network. Its MAC address is the same after each boot."""
        if not (self.has_second_link and self.leader):
            return
        mac = f"02:01:{zlib.crc32(self.spec.name.encode()).to_bytes(4).hex(':')}"
        card = ("peer", "name", SECOND_CARD, "address", mac, "netns", str(self.leader))
        if status := await self.ip("link", "add", self.second_port, "master", CLIENT_BRIDGE, "type", "veth", *card):
            self.record("no second link", status=status)
        elif self.is_plugged(self.second_port) and not self.cut.is_set():
            await self.ip("link", "set", self.second_port, "up")

    def record(self, what: str, **details: object) -> None:
        """Append a line to the supervisor's log."""
        powerlog.record(self.paths.log, what, **details)

    async def run(self) -> None:
        """Boot the machine again and again until it is to stay off."""
        server = await asyncio.start_unix_server(self.serve, self.paths.control)
        try:
            while self.keep_on:
                await self.prepare_boot()
                if self.keep_on:
                    self.record("ended", status=await self.boot())
        finally:
            self.watchdog.close()
            self.paths.control.unlink(missing_ok=True)
            # asyncio logs a traceback if the server closes between accepting a connection and setting it up.
            asyncio.get_running_loop().remove_reader(server.sockets[0].fileno())
            await asyncio.sleep(0)
            server.close()

    async def prepare_boot(self) -> None:
        """Clear what the last boot has left, and wait until the boot delay ends or the machine is switched off."""
        boot_at = time.monotonic() + self.spec.boot_delay_s
        self.watchdog.drain()
        for port in self.ports:
            await self.ip("link", "del", port)  # the kernel takes a dead machine's away only a moment later
        self.freezer.thaw()
        self.release_disk()
        if self.boots:
            await disks.remount(self.spec.disks, self.paths.mounts)
        is_over = truth(lambda: not self.keep_on or time.monotonic() >= boot_at)
        await wait_until(is_over, deadline_s=self.spec.boot_delay_s + 60, interval_s=0.1, what="the boot delay")

    async def boot(self) -> int:
        """Run nspawn once, until the machine stops, and return its status.

        The machine stays off after a status of 0 (the guest powered off) and where it never got a first process by
        itself; after a reboot, a crash and a power cycle it boots again.
        """
        self.cut.clear()
        self.boots += 1
        self.nspawn = await asyncio.create_subprocess_exec(
            *nspawn_command(self.spec, self.watchdog.path),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        listening = asyncio.create_task(self.listen(self.nspawn))
        if not self.keep_on:  # it was switched off before there was anything to kill
            self.nspawn.kill()
        waiting = asyncio.create_task(self.nspawn.wait())
        while self.leader is None and not waiting.done():
            self.leader = linux.child_with_own_pids(self.nspawn.pid)
            await asyncio.sleep(0.02)
        self.record("booted", boots=self.boots, leader=self.leader)
        if self.leader:
            arguments = (self.leader, asyncio.get_running_loop())
            threading.Thread(target=self.intercept_self_reset, args=arguments, daemon=True).start()
        if not self.is_plugged(self.interface):
            await self.ip("link", "set", self.interface, "down")
        await self.add_second_link()
        status = await waiting
        await asyncio.wait({listening}, timeout=LAST_WORDS_S)
        listening.cancel()
        self.keep_on = self.keep_on and status != 0 and (self.leader is not None or self.cut.is_set())
        self.leader = self.nspawn = None
        return status

    def intercept_self_reset(self, leader: int, loop: asyncio.AbstractEventLoop) -> None:
        """Turn a reset from inside the machine, such as sbd's, into a power cut. Runs in a thread for one boot.

        In a container, reboot(2) kills PID 1. The exit of PID 1 kills all other processes and so closes their
        connections, which hardware does not do. That exit therefore has to wait until the link is down. After an
        orderly shutdown, PID 1 exits by itself, and nothing is cut.
        """

        def cut_first() -> None:
            if not self.cut.is_set():
                asyncio.run_coroutine_threadsafe(self.cut_power("ended"), loop)
                self.cut.wait(SILENCE_S)

        try:
            linux.intercept_kill(leader, cut_first)
        except OSError as error:
            self.record("self-resets are not intercepted", error=str(error))

    async def listen(self, nspawn: asyncio.subprocess.Process) -> None:
        """Copy the console to its log."""
        log = ConsoleLog(self.paths.console)
        try:
            while nspawn.stdout and (data := await nspawn.stdout.read(1 << 16)):
                log.write(data)
        finally:
            log.close()

    async def ip(self, *arguments: str) -> int:
        """Run iproute2 in the lab's network namespace, where this process is, and return its exit status."""
        return await self.command("ip", *arguments)

    async def command(self, *argv: str) -> int:
        """Run a command, and return its status."""
        process = await asyncio.create_subprocess_exec(*argv, stderr=asyncio.subprocess.DEVNULL)
        return await process.wait()

    async def cut_power(self, reason: str) -> float:
        """Take the links down, kill the machine, discard its unsynced writes; return the cut's monotonic time."""
        await asyncio.gather(*(self.ip("link", "set", port, "down") for port in self.ports))
        moment = time.monotonic()
        self.watchdog.disarm()
        self.record("power cut", reason=reason)
        self.cut.set()
        with contextlib.suppress(ProcessLookupError):  # it has just ended by itself
            if self.leader:
                os.kill(self.leader, signal.SIGKILL)
            elif self.nspawn:
                self.nspawn.kill()
        self.release_disk()  # what waits for it can't end before
        # Nor can PID 1, while a command from outside has a frozen parent. The link is down: no peer notices.
        self.freezer.thaw()
        if self.leader:  # between two boots, the cache may still hold the writes of an orderly shutdown
            try:
                disks.discard_unsynced(self.spec.disks, self.paths.mounts)
            except (HostError, OSError) as error:
                self.record("unsynced writes are kept", error=str(error))
        return moment

    def watchdog_expired(self, silence_s: float) -> None:
        """Reset the machine, because its watchdog wasn't fed."""
        self.record("watchdog expired", silence_s=silence_s)
        self.resetting = asyncio.create_task(self.cut_power("watchdog"))

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Read one JSON request from the control socket, run the handler of its verb, and write the answer."""
        try:
            async with asyncio.timeout(5):
                request: dict[str, Any] = json.loads(await reader.readline())
            verb = self.verbs().get(request.get("verb", ""))
            answer = await verb(request) if verb else {"error": "unknown verb"}
            writer.write(json.dumps(answer).encode() + b"\n")
            await writer.drain()
        except (ValueError, TimeoutError, ConnectionError) as error:
            self.record("bad request", error=str(error))
        except asyncio.CancelledError:
            # The supervisor ends; asyncio would write a traceback to the log for a connection that is still open.
            return
        finally:
            writer.close()

    def verbs(self) -> dict[str, Callable[[dict[str, Any]], Awaitable[dict[str, Any]]]]:
        """Return each verb of the control socket → the method that handles it."""
        return {
            "status": self.do_status,
            "power-off": self.do_power_off,
            "reset": self.do_reset,
            "shut-down": self.do_shut_down,
            "link": self.do_link,
            "rewire": self.do_rewire,
            "freeze": self.do_freeze,
            "thaw": self.do_thaw,
            "watchdog": self.do_watchdog,
            "hang-disk": self.do_hang_disk,
            "release-disk": self.do_release_disk,
        }

    async def do_status(self, _: dict[str, Any]) -> dict[str, Any]:
        """Answer with the PID of the machine's init, its boot count, and its watchdog and freezer states."""
        return {
            "leader": self.leader,
            "boots": self.boots,
            "armed": self.watchdog.armed if self.watchdog.path else None,
            "frozen": self.freezer.frozen(),
        }

    async def do_power_off(self, request: dict[str, Any]) -> dict[str, Any]:
        """Cut the power and keep the machine off; answer with the monotonic time ``t`` of the cut."""
        self.keep_on = False
        return {"t": await self.cut_power(request.get("reason", "power-off"))}

    async def do_reset(self, request: dict[str, Any]) -> dict[str, Any]:
        """Cut the power and let the machine boot again; answer with the monotonic time ``t`` of the cut."""
        return {"t": await self.cut_power(request.get("reason", "reset"))}

    async def do_watchdog(self, request: dict[str, Any]) -> dict[str, Any]:
        """Set whether the watchdog fires (``works``), and answer with the time. A file keeps that while off."""
        self.watchdog.works = request["works"]
        self.record("watchdog works" if request["works"] else "watchdog fails")
        return {"t": time.monotonic()}

    async def do_shut_down(self, _: dict[str, Any]) -> dict[str, Any]:
        """Ask the guest's systemd to stop."""
        if self.freezer.frozen():
            return {"error": "is frozen, so it can't shut down"}
        self.keep_on = False
        if self.leader:
            with contextlib.suppress(ProcessLookupError):  # it has just ended by itself
                os.kill(self.leader, ORDERLY_SHUTDOWN)
        else:
            await self.cut_power("shut-down before the boot")
        return {}

    async def do_link(self, _: dict[str, Any]) -> dict[str, Any]:
        """Set the links up or down as their marker files say, as each boot does; answer with the time."""
        states = {port: "up" if self.is_plugged(port) else "down" for port in self.ports}
        await asyncio.gather(*(self.ip("link", "set", *state) for state in states.items()))
        if self.freezer.frozen():  # a link that comes up forwards
            await self.forward(on=False)
        return {"t": time.monotonic()}

    async def do_rewire(self, request: dict[str, Any]) -> dict[str, Any]:
        """Add or remove the second link, for this boot and for those to come."""
        if request["has_second_link"] != self.has_second_link:
            self.has_second_link = request["has_second_link"]
            await self.ip("link", "del", self.second_port)
            await self.add_second_link()
        return {}

    async def forward(self, *, on: bool) -> None:
        """Let the bridge forward what comes from the machine and goes to it, or drop it.

        The host's kernel would go on answering for a frozen machine. Its link stays up, as that of a paused virtual
        machine does: without it the machine would be away for a second longer, until addresses are asked for again.
        Source: bridge(8), ``state``.
        """
        for port in self.ports:
            await self.command("bridge", "link", "set", "dev", port, "state", "3" if on else "0")

    async def do_freeze(self, request: dict[str, Any]) -> dict[str, Any]:
        """Freeze the machine, and its watchdog unless ``watchdog_runs``; answer with the time or an error."""
        if self.leader is None:
            return {"error": "has not booted yet, so it can't be frozen"}
        if not self.freezer.groups:
            return {"error": "can't be frozen: this host has no cgroup v2, nor its hybrid mount"}
        if not request["watchdog_runs"]:
            self.watchdog.pause()
        try:
            moment = await self.freezer.freeze()
        except (DeadlineExceeded, OSError) as error:
            self.watchdog.resume()
            return {"error": f"can't be frozen: {error}"}
        await self.forward(on=False)
        self.record("frozen", watchdog_runs=request["watchdog_runs"])
        return {"t": moment}

    async def do_thaw(self, _: dict[str, Any]) -> dict[str, Any]:
        """Thaw the frozen machine, its network traffic and its watchdog; answer with the monotonic time ``t``."""
        self.watchdog.resume()
        if not self.freezer.frozen():
            return {"t": time.monotonic()}
        await self.forward(on=True)  # first, or the first it sends would be lost
        moment = self.freezer.thaw()
        self.record("thawed")
        return {"t": moment}

    async def do_hang_disk(self, _: dict[str, Any]) -> dict[str, Any]:
        """Freeze the data disk's file system, so that all writes block; answer with the time or an error."""
        if self.leader is None:
            return {"error": "has not booted yet, so its disk can't hang"}
        if self.hung is None:
            disk = disks.written(self.paths.mounts, "data", self.spec.disks["data"])
            # What was written so far goes to the disk first; meanwhile the watchdog has to be served.
            await asyncio.to_thread(linux.freeze_filesystem, disk)
            self.hung = disk
            self.record("disk hangs")
        return {"t": time.monotonic()}

    async def do_release_disk(self, _: dict[str, Any]) -> dict[str, Any]:
        """Handle the request to unblock the data disk's writes; the answer is empty."""
        self.release_disk()
        return {}

    def release_disk(self) -> None:
        """Thaw the data disk's file system if ``do_hang_disk`` has frozen it; safe to repeat."""
        if self.hung is not None:
            linux.thaw_filesystem(self.hung)
            self.hung = None
            self.record("disk goes on")


def nspawn_command(spec: SupervisorSpec, watchdog: Path | None) -> list[str]:
    """Return the nspawn command; the machine sees neither the host's watchdog nor a writable sysrq-trigger."""
    return [
        *(*WITH_PARENT, *spec.enter),
        "systemd-nspawn",
        "--quiet",
        "--boot",
        f"--directory={spec.paths.mounts}/root",
        f"--bind={spec.paths.mounts}/data:{DATA}",
        f"--machine={interface(spec.name).removeprefix(PORT)}",  # nspawn calls the port after it
        f"--hostname={spec.name}",
        f"--network-bridge={spec.bridge}",
        *([f"--bind={watchdog}:/dev/watchdog"] if watchdog else []),
        "--capability=CAP_IPC_LOCK",  # corosync and sbd lock their memory
        "--system-call-filter=pidfd_getfd",  # as on a server, a copy leaves room on the link
        "--resolv-conf=off",
        "--timezone=off",
        "--link-journal=no",
        "--console=read-only",  # with "pipe" the guest has no /dev/console, and writes nothing
        "--register=no",
        "--keep-unit",
    ]


async def supervise(spec: SupervisorSpec) -> None:
    """Run the machine until it is off."""
    await Supervisor(spec).run()


def main() -> None:
    """Become the supervisor of the machine that the file in ``argv`` describes."""
    spec = SupervisorSpec(**json.loads(Path(sys.argv[1]).read_text()))
    linux.own_mount_namespace()
    # nspawn keeps locks and sockets here under the machine's name; two labs may use one name.
    NSPAWN_STATE.mkdir(parents=True, exist_ok=True)
    linux.mount_tmpfs(NSPAWN_STATE)
    disks.mount(spec.disks, spec.paths.mounts)
    linux.enter_network_namespace(Path(spec.namespace))
    asyncio.run(supervise(spec))


if __name__ == "__main__":
    main()
