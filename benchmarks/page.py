"""What the live page costs, and how soon it shows a power loss: sudo python -m benchmarks.page LAB NODE

The lab is healthy, and NODE is off afterwards. Needs chromium.
"""

import asyncio
import os
import shutil
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from playwright.async_api import async_playwright

from tuchanka.api.opening import load_applied
from tuchanka.cluster.contract.blueprint import watchdog_s
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.machines.providers import registry

IDLE_S = 30.0
# The frame after the one in which it was put there.
WHEN_SHOWN = """() => { window.shown = new Promise((done) => new MutationObserver(() => {
    if (document.querySelector(".machine.lost")) requestAnimationFrame(() => setTimeout(() => done(Date.now())));
}).observe(document.body, {subtree: true, attributes: true, childList: true})) }"""


def used(lab: StateFolder, pid: int) -> tuple[float, float, int]:
    """Return the processor seconds of the server, those of what it ran on the nodes, and how often it did."""
    ticks = [int(field) for field in Path(f"/proc/{pid}/stat").read_text().split()[13:17]]
    commands = sum(log.read_text().count(": sh\n") for log in lab.logs.glob(f"*-serve.{pid}.log"))
    return sum(ticks[:2]) / os.sysconf("SC_CLK_TCK"), sum(ticks[2:]) / os.sysconf("SC_CLK_TCK"), commands


def idle(lab: StateFolder, pid: int, address: str, viewers: int) -> None:
    with ExitStack() as stack:
        for _ in range(viewers):
            stack.enter_context(build_opener(ProxyHandler({})).open(f"{address}events/clusters")).readline()
        before = used(lab, pid)
        time.sleep(IDLE_S)
        own, nodes, commands = (now - was for was, now in zip(before, used(lab, pid), strict=True))
    print(f"{viewers} viewers: {own / IDLE_S:.1%} of a core, {nodes / IDLE_S:.1%} on the nodes, {commands} commands")


async def cut_power(lab: StateFolder, node: str) -> float:
    """Return when, in seconds since 1970."""
    topology = load_applied(lab)
    machine = registry.make(lab.path, topology, watchdog_s=watchdog_s(topology)).machine(node)
    return await machine.power_off() + time.time() - time.monotonic()


async def power_loss(lab: StateFolder, node: str, address: str) -> None:
    async with async_playwright() as driver:
        offline = ["--disable-gpu", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
        browser = await driver.chromium.launch(executable_path=shutil.which("chromium"), args=offline)
        tab = await browser.new_page()
        await tab.goto(address)
        await tab.wait_for_selector("body:has(#link:not(:empty)) .verdict.good")
        await tab.evaluate(WHEN_SHOWN)
        cut = await cut_power(lab, node)
        shown = await asyncio.wait_for(tab.evaluate("window.shown"), 30)
        print(f"a power loss is shown after {shown / 1000 - cut:.2f} s")
        await browser.close()


def main(folder: str, node: str) -> None:
    lab = StateFolder(Path(folder).resolve())
    argv = [str(Path(sys.executable).with_name("tuchanka")), "--lab", folder, "serve"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert server.stdout
            address = server.stdout.readline().strip()
            time.sleep(8)  # its first looks
            for viewers in (1, 10):
                idle(lab, server.pid, address, viewers)
            asyncio.run(power_loss(lab, node, address))
        finally:
            server.terminate()


if __name__ == "__main__":
    main(*sys.argv[1:])
