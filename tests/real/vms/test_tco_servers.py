"""A deployment to real kernels, whose TCO watchdog resets after twice its timeout.

Without KVM it needs two cores for itself.
"""

import asyncio
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.real.conftest import Watched
from tests.real.lab import new_lab
from tests.real.vms.lab import EXAMPLE
from tests.real.vms.servers import boot_servers
from tuchanka.base.waiting import at_pace, wait_until
from tuchanka.cluster.deployment.model import Lab
from tuchanka.machines.base import Stop
from tuchanka.machines.providers import powerlog
from tuchanka.machines.providers.libvirt.provider import EMULATED_PACE
from tuchanka.machines.providers.paths import LabPaths

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.alone]

CLUSTER, PRIMARY, STANDBY = "tuchanka2", "tuchanka2a", "tuchanka2b"
SCORE = ("crm_attribute", "--quiet", "--query", "--lifetime=forever", f"--node={STANDBY}", "--name=master-krogan2")
STANDBY_SIGNAL = "/var/lib/postgresql/17/krogan2/standby.signal"
CHIP_S = 9.6
"""For 5 s the driver sets 8 ticks of 0.6 s, and the chip counts them twice."""
STOP_SBD = "pids=$(pgrep -x 'sbd|pacemaker-contr'); (sleep 4; kill -STOP $pids) < /dev/null > /dev/null 2>&1 &"
COMMAND_S = 1800.0
PATIENT_PROGRAM = f"""\
import sys
from tuchanka.ui.cli.main import main
from tuchanka.base.waiting import at_pace
with at_pace({EMULATED_PACE}):
    sys.exit(main())
"""


@dataclass(frozen=True)
class Servers:
    lab: Lab
    file: Path

    def tuchanka(self, *words: str, may_fail: bool = False) -> Any:
        command = self.lab.inside([sys.executable, "-c", PATIENT_PROGRAM, "--topology", str(self.file), "--json"])
        environment = {**os.environ, "XDG_STATE_HOME": str(self.file.parent)}
        done = subprocess.run(
            [*command, *words],
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            timeout=COMMAND_S,
            check=not may_fail,
        )
        return json.loads(done.stdout or "null")


@pytest.fixture(scope="module")
def servers(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    assert watched
    text = EXAMPLE.read_text().partition("standby_vips")[0]
    with new_lab() as place, at_pace(EMULATED_PACE):
        lab, config = asyncio.run(boot_servers(place.folder, text))
        made = Servers(lab, tmp_path_factory.mktemp("servers") / "my.toml")
        made.file.write_text(text.replace('provider = "libvirt"', f'provider = "servers"\nssh.config = "{config}"'))
        # An emulated cluster may miss the deadline of its first start; then the next apply goes on.
        if not made.tuchanka("apply", "--yes", CLUSTER, "--measure-watchdogs", may_fail=True):
            made.tuchanka("apply", "--yes", CLUSTER)
        yield made
        for node in (PRIMARY, STANDBY):  # this ends the tests' own connections, which would outlast the lab
            asyncio.run(lab.machine(node).power_off())


def test_the_measured_time_is_the_chips(servers: Servers) -> None:
    shown = servers.tuchanka("watchdog")
    sys.stdout.write(f"{shown}\n")
    assert [(node["device"]["identity"], node["basis"]) for node in shown["nodes"]] == [("iTCO_wdt", "measured")] * 2
    assert [node["measurement"]["reset_s"] for node in shown["nodes"]] == pytest.approx([CHIP_S] * 2, abs=0.4)
    assert shown["clusters"][CLUSTER]["applied_factor"] == 2


async def cut_link(lab: Lab, old: str, new: str) -> tuple[Stop, float]:
    """Return the reset of ``old``, and until when ``new`` was seen as a standby; both by this host's clock."""
    still_standby = 0.0

    async def is_promoted() -> bool:
        nonlocal still_standby
        asked = time.monotonic()
        if (await lab.machine(new).run(["test", "-e", STANDBY_SIGNAL], check=False)).status:
            return True
        still_standby = asked
        return False

    async def find_reset() -> Stop | None:
        return next((stop for stop in powerlog.read(LabPaths(lab.path).machine(old).log) if stop.t > cut), None)

    assert not await is_promoted()
    # The hang begins shortly before the loss of quorum, at which sbd or Pacemaker would reboot the node.
    await lab.machine(old).run(["sh", "-c", STOP_SBD])
    cut = await lab.machine(old).link(up=False)
    await wait_until(is_promoted, deadline_s=150, interval_s=0.1, what="the promotion")
    reset = await wait_until(find_reset, deadline_s=60, what="the reset")
    sys.stdout.write(
        f"reset ({reset.reason}) after {reset.t - cut:.1f} s, a standby until {still_standby - cut:.1f} s\n"
    )
    return reset, still_standby


def test_a_cut_link_gives_no_overlap(servers: Servers) -> None:
    """Emulated nodes are too slow for a healthy ``status``; Pacemaker's score says when the standby is ready."""

    async def has_score() -> bool:
        return (await servers.lab.machine(STANDBY).run(SCORE, check=False)).stdout.strip() == "1000"

    async def cut() -> tuple[Stop, float]:
        await wait_until(has_score, deadline_s=150, interval_s=5, what="the standby's score")
        return await cut_link(servers.lab, PRIMARY, STANDBY)

    reset, still_standby = asyncio.run(cut())
    assert (reset.reason, reset.t < still_standby) == ("watchdog", True)
