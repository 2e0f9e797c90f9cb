"""The clock of the heartbeat: starts every beat at its time, whatever became of the one before."""

import asyncio
import time
from collections.abc import Callable, Sequence

from tuchanka.measure.client.beat import ticks
from tuchanka.measure.client.connection import Deadline
from tuchanka.measure.client.streams import Stream, Writer
from tuchanka.measure.events.kinds import Clock, Event, RecorderLate
from tuchanka.measure.heartbeat.config import Config
from tuchanka.measure.heartbeat.streams import POOLED_DEADLINE, streams
from tuchanka.measure.heartbeat.vips import watch_vips

# How often the wall clock is noted: a step of the host's clock during a run then shows.
CLOCK_EVERY_S = 10.0


async def record(config: Config, emit: Callable[[Event], None], stop: asyncio.Event) -> None:
    """Beat until ``stop`` is set or the config's duration is over, and ``emit`` an event for every beat begun.

    Ends at most ``deadline_s`` after it was told to: beats under way have a deadline, and none is dropped.
    """
    emit(Clock(t=time.monotonic(), wall=time.time()))
    every = [stream for instance in config.instances for stream in streams(config.run, instance)]
    try:
        async with asyncio.TaskGroup() as group:
            others = [group.create_task(_note_clock(emit)), group.create_task(watch_vips(config.instances, emit))]
            await _tick(config, every, emit, stop, group)
            for other in others:
                other.cancel()
    finally:
        for stream in every:
            await stream.connections.close()


async def _tick(
    config: Config,
    every: Sequence[Stream],
    emit: Callable[[Event], None],
    stop: asyncio.Event,
    group: asyncio.TaskGroup,
) -> None:
    """Start every beat at its tick; one RecorderLate stands for the ticks that a stall cost."""
    pooled = {instance.name for instance in config.instances if instance.is_pooled}

    async def beat(stream: Stream, seq: int, due: float) -> None:
        share = POOLED_DEADLINE if isinstance(stream, Writer) and stream.instance in pooled else 1
        for event in await stream.beat(seq, due, Deadline(share * config.deadline_s)):
            emit(event)

    async for tick in ticks(config.rate, config.duration_s, stop):
        if tick.now - tick.due > 1 / config.rate:
            emit(RecorderLate(t=tick.now, what="tick", due=tick.due))
        for stream in every:
            group.create_task(beat(stream, tick.seq, tick.due))


async def _note_clock(emit: Callable[[Event], None]) -> None:
    while True:
        await asyncio.sleep(CLOCK_EVERY_S)
        emit(Clock(t=time.monotonic(), wall=time.time()))
