"""The newest of each part of the page, for any number of viewers.

Nothing is queued: a viewer that is slow, or comes back, gets what there is now. A part is made on request.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress

PING_S = 4.0


class Board:
    """``render`` makes the part of a name."""

    def __init__(self, render: Callable[[str], str]) -> None:
        self._render = render
        self._parts: dict[str, str] = {}
        self._news = asyncio.Event()
        self._closed = False

    def part(self, name: str) -> str:
        """Return the part as it is now."""
        if name not in self._parts:
            self._parts[name] = self._render(name)
        return self._parts[name]

    def touch(self, *names: str) -> None:
        """Note that these parts may be different now."""
        for name in names:
            self._parts.pop(name, None)
        self._news.set()
        self._news = asyncio.Event()

    def close(self) -> None:
        """End what every viewer follows."""
        self._closed = True
        self.touch()

    async def follow(self, names: Sequence[str]) -> AsyncIterator[dict[str, str]]:
        """Yield name → part: all at first, then those that have changed; now and then none, as a sign of life."""
        sent: dict[str, str] = {}
        loop, ping = asyncio.get_running_loop(), 0.0
        while not self._closed:
            news = self._news
            changed = {name: self.part(name) for name in names if self.part(name) != sent.get(name)}
            if changed or loop.time() >= ping:
                sent |= changed
                ping = loop.time() + PING_S
                yield changed
            with suppress(TimeoutError):
                async with asyncio.timeout_at(ping):
                    await news.wait()
