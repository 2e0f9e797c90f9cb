"""Identifies a server's watchdog, and measures it: arms it, stops feeding it, and times the reset."""

import asyncio
import hashlib
import re
from contextlib import suppress
from datetime import UTC, datetime
from importlib import resources

from tuchanka.base.child_environment import make_environment
from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.files import printable
from tuchanka.cluster.deployment.asking import ask
from tuchanka.cluster.deployment.progress import Note
from tuchanka.cluster.deployment.watchdogs import Device, Measurement
from tuchanka.machines.base import Node
from tuchanka.manage.operations.reboot import BOOT_ID, wait_for_boot
from tuchanka.node.postgres.long_work import run_long

DEVICE = "/dev/watchdog"
REPORT = "/var/lib/tuchanka-watchdog-report"
LOOK_S, SYNC_S = 60.0, 600.0
LIMIT_FACTOR = 10
"""A watchdog that has not reset its server after this multiple of its timeout has failed."""
RESOLUTION_S = 0.05
"""The reset comes at most this long after the last report: its interval, a write, and the clock's resolution."""
EARLY_S = 1.0
"""Drivers round a timeout down by less than this."""
SURVIVED = "survived"
SECONDS = re.compile(r"^\d{4}\.\d\d\b", re.MULTILINE)
OFF = re.compile(r"|off|0+\s*[a-z]*")


def read_script(name: str) -> str:
    """Return the text of a program beside this module."""
    return resources.files("tuchanka.manage.operations").joinpath(name).read_text(encoding="utf-8")


async def identify_watchdog(server: Node) -> Device | None:
    """Return the server's watchdog, if it has one; the device is not opened."""
    return parse_device((await ask(server, read_script("watchdog_identity.sh"), timeout=LOOK_S, check=True)).stdout)


def parse_device(text: str) -> Device | None:
    """Read what ``watchdog_identity.sh`` wrote. Pure."""
    values: dict[str, list[str]] = {}
    for key, _, value in (line.partition(" ") for line in text.splitlines()):
        values.setdefault(key, []).append(printable(value.strip()))
    if "identity" not in values:
        return None
    setting, device = (values.get(key, [""])[-1] for key in ("RuntimeWatchdogSec", "WatchdogDevice"))
    systemd_opens_it = not OFF.fullmatch(setting) and device in {"", DEVICE, f"{DEVICE}0"}
    return Device(
        identity=values["identity"][0],
        fingerprint=hashlib.sha256("\n".join(values.get("hardware", ())).encode()).hexdigest()[:16],
        holders=tuple(dict.fromkeys(values.get("holder", ()))),
        runtime_setting=setting if systemd_opens_it else "",
        shortest_s=max((int(text) for text in values.get("shortest", ()) if text.isdecimal()), default=0),
    )


async def measure_watchdog(server: Node, timeout_s: int, note: Note) -> Measurement:
    """Have the watchdog reset a server that no cluster needs now, and wait until the server is back.

    Raises:
        DeploymentError: the watchdog is missing or in use, or something else has reset the server.
        DeadlineExceeded: the server has not come back.
    """
    device = await identify_watchdog(server)
    if device is None:
        hint = "load the watchdog driver, and configure it to load at boot"
        raise DeploymentError(f"has no {DEVICE}", where=server.name, hint=hint, code="no-watchdog")
    if device.holders:
        raise DeploymentError(
            f"{device.holders[0]} holds {DEVICE}", where=server.name, hint="stop that process first"
        )
    await run_long(server, ["sync"], what="sync")
    boot = (await server.run(["cat", BOOT_ID])).stdout
    note(f"{device.identity} is armed for {timeout_s} s")
    output, errors = await _arm(server, timeout_s)
    reset_s = None
    if SURVIVED not in output:
        if not SECONDS.search(output):
            why = printable(errors.strip().rpartition("\n")[2]) or "the connection was lost"
            raise DeploymentError(
                f"the watchdog can't be measured: {why}", where=server.name, hint="check the watchdog's driver"
            )
        await wait_for_boot(server, boot, note, then="repeat the command")
        reset_s = bound_reset_time_s(output, (await server.run(["cat", REPORT], check=False)).stdout)
    await server.run(["rm", "-f", REPORT])
    if reset_s is not None and reset_s < timeout_s - EARLY_S:
        what = f"was reset after {reset_s:g} s, before the watchdog's timeout of {timeout_s} s"
        raise DeploymentError(what, where=server.name, hint="find the cause, and measure again")
    if reset_s is not None and await identify_watchdog(server) is None:
        raise DeploymentError(
            f"has no {DEVICE} after a boot", where=server.name, hint="add its driver to /etc/modules"
        )
    today = datetime.now(UTC).date().isoformat()
    return Measurement(device.identity, device.fingerprint, timeout_s, reset_s, today)


def bound_reset_time_s(*reports: str) -> float:
    """Return an upper bound of the time until the reset, from the reports of ``watchdog_reset.pl``. Pure."""
    return round(max(float(line) for report in reports for line in SECONDS.findall(report)) + RESOLUTION_S, 2)


async def _arm(server: Node, timeout_s: int) -> tuple[str, str]:
    """Return what the program wrote until its end, or the server's; ``run`` would drop that with the connection."""
    limit_s = LIMIT_FACTOR * timeout_s
    # Without our mark in its environment it outlives a lost connection: an early end would look like an early reset.
    perl = ["env", "-i", "PATH=/usr/bin:/bin", "perl", "-e", read_script("watchdog_reset.pl")]
    program = [*perl, DEVICE, str(timeout_s), str(limit_s), REPORT]
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        *await server.command(program),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=pipe,
        stderr=pipe,
        env=make_environment(),
    )
    try:
        async with asyncio.timeout(SYNC_S + limit_s):
            output, errors = await process.communicate()
    except TimeoutError as error:
        raise DeadlineExceeded("the watchdog measurement did not finish", where=server.name) from error
    finally:
        with suppress(ProcessLookupError):  # it has ended by itself
            process.kill()
        await process.wait()
    return output.decode(errors="replace"), errors.decode(errors="replace")
