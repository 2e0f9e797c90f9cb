"""Lets the real command line find plain servers in place of a lab's machines."""

import asyncio
import ctypes
import os
import re
import resource
import shlex
import signal
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from unittest.mock import patch

from tests.random.plain.clock import hasten_clock
from tests.random.plain.server import INHERITED, OF_COMMANDS, ServerOff, make_command
from tests.random.plain.versions import VERSIONS
from tuchanka.api import labs
from tuchanka.base.errors import MachineError
from tuchanka.base.files import File
from tuchanka.base.processes import start_with_pipes
from tuchanka.base.runner import ENVIRONMENT
from tuchanka.cluster.deployment import folder as state_folder
from tuchanka.machines.providers import registry
from tuchanka.machines.providers.machine import Executor, not_ended
from tuchanka.manage.operations import up
from tuchanka.stacks.pacemaker.observe import nodes
from tuchanka.stacks.pacemaker.operate import reconfigure, setup
from tuchanka.topology import archive_places
from tuchanka.topology.types import Cluster

CLONE_NEWNET, RLIMIT_LOCKS = 0x40000000, 10
SIMPLE_PROBE = re.compile(r"timeout \S+ ((?:systemctl|corosync-|crm_mon|journalctl).*)")


async def skip(*_: object, **__: object) -> None:
    """Take the place of work that only the real Pacemaker, Corosync or a lab needs."""


def send_request(folder: Path, *words: str) -> str:
    with socket.socket(socket.AF_UNIX) as site, site.makefile() as answer:
        site.connect(str(folder / "shared/requests"))
        site.sendall("\0".join(words).encode())
        site.shutdown(socket.SHUT_WR)
        assert answer.readline(), words
        return answer.read()


def answer_probes(
    folder: Path, list_probes: Callable[..., dict[str, str]], cluster: Cluster, node: str
) -> dict[str, str]:
    """Ask the stand-ins directly, which saves half of the processes of each look at a node."""
    probes = list_probes(cluster, node)
    for name, script in probes.items():
        if found := SIMPLE_PROBE.fullmatch(script):
            probes[name] = shlex.join(["printf", "%s", send_request(folder, node, *shlex.split(found[1]))])
    return probes


def render_look(folder: Path, render: Callable[..., str], *arguments: object, **options: object) -> str:
    """Answer only the probes of a command's look; the monitor's script has the same probes, for later."""
    with patch.object(nodes, "report_sections", partial(answer_probes, folder, nodes.report_sections)):
        return render(*arguments, **options)


class PlainMachine(Executor):
    """A machine with a power switch. It keeps no snapshots, because it passes each stage only once."""

    snapshot = rollback = wait_ready = skip

    def __init__(self, folder: Path, name: str) -> None:
        self.folder, self.name = folder, name

    async def command(self, argv: Sequence[str], user: str | None = None) -> list[str]:
        try:
            return make_command(self.folder / self.name, argv, INHERITED, user)
        except ServerOff:
            hint = f"power the machine on with 'tuchanka power-on {self.name}'"
            raise MachineError("is off", where=self.name, hint=hint, code="machine-off") from None

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        process = await start_with_pipes(await self.command(argv, user), ENVIRONMENT)
        try:
            async with asyncio.timeout(timeout):
                out, err = await process.communicate(stdin)
        except TimeoutError as error:
            raise not_ended(self.name, argv, timeout) from error
        finally:
            if process.returncode is None:
                with suppress(ProcessLookupError):
                    process.kill()
                    os.killpg(process.pid, signal.SIGKILL)
                await process.wait()
        return process.returncode or 0, out, err

    async def power_state(self) -> str:
        return "on" if (self.folder / self.name / "first").is_symlink() else "off"

    async def power_on(self) -> None:
        send_request(self.folder, self.name, "power-on")

    async def power_off(self) -> None:
        send_request(self.folder, self.name, "power-off")

    shut_down = power_off

    async def reset(self) -> None:
        await self.power_off()
        await self.power_on()

    async def watchdog(self) -> str:
        return "armed"

    async def seed(self, files: Mapping[str, File]) -> None:
        await self.power_on()
        await self.put(files)

    def snapshots(self) -> tuple[str, ...]:
        return tuple(state_folder.STAGES)


class PlainProvider:
    recipes = ()
    make_image = prepare = skip

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def machine(self, name: str) -> PlainMachine:
        return PlainMachine(self.folder, name)

    async def tidy(self) -> None:
        send_request(self.folder, "", "tidy")


def use_plain_servers(folder: Path) -> None:
    """Prepare the process of one command, which needs no network of its own."""
    assert ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0
    resource.setrlimit(RLIMIT_LOCKS, (OF_COMMANDS, resource.RLIM_INFINITY))
    hasten_clock(str(folder / "shared/busy"))
    replaced = {
        registry: {"make": lambda *_, **__: PlainProvider(folder), "POSTGRESQL": VERSIONS},
        state_folder: {"RUN": folder},
        labs: {"require_host": lambda *_, **__: None, "heal_injected": skip},
        archive_places: {"_check_directory": lambda *_: ()},  # these machines do share a file system
        nodes: {"report_script": partial(render_look, folder, nodes.report_script)},
        asyncio: {"create_subprocess_exec": partial(asyncio.create_subprocess_exec, start_new_session=True)},
        up: {"record_shared": skip},
        setup: dict.fromkeys(("install_qnetd", "enroll_nodes", "write_configuration"), skip),
        reconfigure: {"flush_configuration": skip},
    }
    for module, names in replaced.items():
        for name, value in names.items():
            assert hasattr(module, name), f"{module.__name__} has lost {name}"
            setattr(module, name, value)
