"""The faults that may be tried on servers. Each undoes itself there, even if this program is gone."""

import json
from collections.abc import Awaitable, Callable, Iterable, Mapping
from datetime import datetime
from functools import partial
from typing import Literal
from zoneinfo import ZoneInfo

from tuchanka.base.errors import InputError
from tuchanka.base.files import File
from tuchanka.topology.types import Topology
from tuchanka.trials.faults import processes
from tuchanka.trials.faults.fault import Spot
from tuchanka.trials.faults.inside import text_of
from tuchanka.trials.faults.operations.planned import switch_over

UNDO, UNDO_S = "tuchanka-drill", 120
OF_SERVERS = ("postgres", "postmaster", "walreceiver")
"""The programs that their stack starts again by itself."""


async def _signal(verb: Literal["kill", "freeze"], program: processes.Program, spot: Spot) -> float:
    """Kill or freeze the program on the spot's servers, and return the monotonic time of the signal.

    A systemd timer there first is set to resume the processes if this program dies; a kill begins with a freeze, too.
    """
    for machine in spot.machines:
        await machine.put({f"/run/{UNDO}.py": File(text_of("signals"))})
        await machine.run(["systemctl", "stop", f"{UNDO}.timer"], check=False)
        timer = ["systemd-run", "--quiet", "--collect", f"--unit={UNDO}", f"--on-active={UNDO_S}"]
        await machine.run([*timer, "python3", f"/run/{UNDO}.py", "wake", json.dumps(program.processes(spot))])
    return await processes.send_signal(verb, program, spot)


VERBS: tuple[Literal["kill", "freeze"], ...] = ("kill", "freeze")
DRILLS: Mapping[str, Callable[[Spot], Awaitable[float]]] = {"switchover": switch_over} | {
    f"{verb}-{program.name}": partial(_signal, verb, program)
    for program in processes.PROGRAMS
    for verb in VERBS
    if program.name in OF_SERVERS
}


async def undo(spot: Spot) -> None:
    """Resume the processes that a fault has frozen on the spot's servers, by firing its pending undo timer now."""
    script = (
        f"! systemctl is-active --quiet {UNDO}.timer || {{ systemctl start {UNDO} && systemctl stop {UNDO}.timer; }}"
    )
    for machine in spot.machines:
        await machine.run(["sh", "-c", script, "undo"])


def refuse_forbidden(topology: Topology, faults: Iterable[str], now: datetime) -> None:
    """Raise ``InputError`` unless the topology allows these faults on its servers at the time ``now``. Pure."""
    for name in faults:
        if name not in DRILLS:
            hint = f"choose from: {', '.join(DRILLS)}"
            raise InputError("this fault can't be injected on servers", where=name, hint=hint, code="fault-needs-lab")
        if name not in topology.drills.allow:
            hint = "add it to drills.allow, and run 'tuchanka apply'"
            raise InputError("isn't allowed on these servers", where=name, hint=hint, code="drill-not-allowed")
    if not is_in_window(topology, now):
        what = f"drills may begin only during {topology.drills.window} ({topology.timezone})"
        hint = "repeat the command in that window"
        raise InputError(what, where=f"{topology.source}: drills.window", hint=hint, code="outside-drill-window")


def is_in_window(topology: Topology, now: datetime) -> bool:
    """Say whether ``now`` is in the daily window for fault tests on servers, if any; it may span midnight. Pure."""
    if topology.drills.window is None:
        return True
    (begin, end), time = topology.drills.window.split("-"), f"{now.astimezone(ZoneInfo(topology.timezone)):%H:%M}"
    return begin <= time < end if begin < end else not end <= time < begin
