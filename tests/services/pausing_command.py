"""Pauses the clients of the example's proxies until it is killed. The argument stands for their root directories.

The scripts are the real ones. ``systemctl`` is the file of that name in each proxy's directory.
"""

import asyncio
import os
import sys
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from unittest.mock import Mock

from tests.topology.test_endpoint import ROUTED
from tuchanka.base.processes import kill_process
from tuchanka.cluster import proxies
from tuchanka.machines.providers.machine import Executor, not_ended
from tuchanka.topology.load import parse

INSTANCE = parse(ROUTED, "routed.toml").clusters[0].instances[0]


class FolderProxy(Executor):
    """As in a lab, nothing kills its commands if this process is killed."""

    def __init__(self, folder: Path) -> None:
        self.name, self._folder = folder.name, folder

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        assert (stdin, user) == (b"", None)
        words, path = await self.command(argv), f"{self._folder}:{os.defpath}"
        process = await asyncio.create_subprocess_exec(
            *words, stdout=asyncio.subprocess.PIPE, env={"PATH": path}, start_new_session=True
        )
        try:
            return await asyncio.wait_for(process.wait(), timeout), b"", b""
        except TimeoutError as error:
            raise not_ended(self.name, argv, timeout) from error
        finally:
            if process.returncode is None:
                await kill_process(process, own_session=True)
            await process.communicate()

    async def command(self, argv: Sequence[str]) -> list[str]:
        return [word.replace("/run/", f"{self._folder}/") for word in argv]

    async def is_alive(self) -> bool:
        return not (self._folder / "lost").exists()


def pause_clients(root: Path) -> AbstractAsyncContextManager[None]:
    return proxies.pause_clients(Mock(machine=lambda name: FolderProxy(root / name)), INSTANCE, "pg1")


async def main() -> None:
    async with pause_clients(Path(sys.argv[1])):
        os.write(1, b"paused\n")
        await asyncio.Event().wait()


if __name__ == "__main__":
    proxies.STALL_S = float(sys.argv[2])
    asyncio.run(main())
