"""Requests to the supervisor of a container."""

import asyncio
from pathlib import Path
from unittest.mock import Mock

from tuchanka.machines.providers.nspawn.machine import ask_supervisor


def test_no_cancellation_is_lost_at_any_step_of_a_request(tmp_path: Path) -> None:
    """A loop of requests that survives its cancellation, such as the renewal of a pause, would never end."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readline()
        writer.write(b"{}\n")
        writer.close()

    async def find_survivals() -> list[int]:
        paths, survived = Mock(control=tmp_path / "control"), []
        async with await asyncio.start_unix_server(answer, paths.control):
            for steps in range(30):
                request = asyncio.create_task(ask_supervisor(paths, "status"))
                for _ in range(steps):
                    await asyncio.sleep(0)
                was_running = request.cancel()
                await asyncio.wait([request])
                if was_running and not request.cancelled():
                    survived.append(steps)
        return survived

    assert asyncio.run(find_survivals()) == []
