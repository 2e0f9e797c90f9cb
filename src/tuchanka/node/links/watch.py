"""The link watch's threads: the first pings and decides, and the others act, so that nothing delays a ping."""

import json
import os
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Generic, NoReturn, TypeVar

from tuchanka.node.links.decision import LOST_ROUNDS, ROUND_S, LinkJudge, Reach
from tuchanka.node.links.handover import render_attribute_update, switch_patroni
from tuchanka.node.links.probes import Prober
from tuchanka.node.links.routes import render_routes, render_vip_route
from tuchanka.node.links.settings import REPORT, SETTINGS, LinkSettings, LinkState, format_links

COMMAND_S, REPEAT_S = 30.0, 3.0
T = TypeVar("T")


def run_script(script: str) -> str:
    """Run a shell script, and return why it has failed; empty if it has succeeded."""
    try:
        done = subprocess.run(
            ["sh", "-ec", script], capture_output=True, encoding="utf-8", timeout=COMMAND_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return str(error)
    if done.returncode:
        return " ".join(done.stderr.split()) or f"exit status {done.returncode}"
    return ""


def start_thread(work: Callable[[], NoReturn]) -> None:
    """Run endless work. Its failure ends the process, which systemd then restarts."""

    def run() -> None:
        try:
            work()
        except BaseException:  # noqa: BLE001 - logged, and fatal
            traceback.print_exc()
            os._exit(1)

    threading.Thread(target=run, daemon=True).start()


class Enforcer(Generic[T]):
    """Puts the latest wanted state in force. ``act`` returns why it has failed, and is then repeated."""

    def __init__(self, purpose: str, act: Callable[[T], str]) -> None:
        self._purpose, self._act, self._changed = purpose, act, threading.Event()
        self._wanted: tuple[T, bool] | None = None
        start_thread(self._enforce)

    def want(self, state: T, *, repeat: bool) -> None:
        """Have the background thread apply ``state``; with ``repeat`` periodically, as others may undo it."""
        if (state, repeat) != self._wanted:
            self._wanted = state, repeat
            self._changed.set()

    def _enforce(self) -> NoReturn:
        """Apply each newly wanted state, retry after a failure, and log each new failure once."""
        failure, repeat = "", False
        while True:
            if not (self._changed.wait(REPEAT_S) or failure or repeat) or self._wanted is None:
                continue
            self._changed.clear()
            (state, repeat), earlier = self._wanted, failure
            failure = self._act(state)
            if failure and failure != earlier:
                _say(f"cannot {self._purpose}, and tries again: {failure} [event: network]")


def describe_changes(was: Sequence[LinkState], now: Sequence[LinkState]) -> Iterator[str]:
    """Yield a sentence for each change between two reports; ``was`` is empty at the start. Pure."""
    problems, detours = {link.network: link.problem for link in was}, was[0].detours if was else ()
    for link in (link for link in now if link.problem != problems.get(link.network, "")):
        yield f"the link to the {link.network} network: {link.problem or 'no further fault is known'}"
    for name in sorted({*detours} ^ {*now[0].detours}):
        yield f"traffic to {name} takes the {'replication' if name in detours else 'client'} network"


class LinkWatch:
    """Connects the probes and the judge with what acts."""

    def __init__(self, settings: LinkSettings, report: str = REPORT) -> None:
        self._settings, self._report, self._is_cut_off = settings, Path(report), False
        self._published: Sequence[LinkState] = ()
        self._whole_at = time.time()

    def watch(self) -> NoReturn:
        """Ping the node's networks forever; other threads adjust routes, report, and move cut-off primaries."""
        prober, judge = Prober(self._settings), LinkJudge(self._settings)
        routes, roles = Enforcer("change the routes", run_script), Enforcer("hand over", self._hand_over)
        report = Enforcer("write the report of the links", self._publish)
        vip_route, device = Enforcer("keep the route of the VIPs", run_script), ""
        while True:
            readings = prober.read_round()
            judge.note_round(readings)
            prober.send_pings(readings, judge)
            if not judge.may_be_cut_off:
                self._whole_at = time.time()
            if self._settings.vips:
                device = readings.devices["client"].name if "client" in readings.devices else device
                is_up = judge.reach >= Reach.CARRIER
                vip_route.want(render_vip_route(self._settings, device, is_up=is_up), repeat=not is_up)
            if judge.is_ready:
                routes.want(
                    render_routes(self._settings, readings.devices, judge.detours), repeat=bool(judge.detours)
                )
                report.want(judge.list_links(), repeat=False)
            if judge.better_nodes is not None:
                roles.want(judge.better_nodes, repeat=bool(judge.better_nodes))
            time.sleep(ROUND_S)

    def _hand_over(self, better_nodes: tuple[str, ...]) -> str:
        """Have the primaries move to ``better_nodes``, which reach the clients, if any; return an error or empty."""
        settings = self._settings
        if better_nodes and not self._is_cut_off and any(map(_is_primary, settings.data_directories)):
            text = f"{settings.node} has lost the client network, which {better_nodes[0]} still has"
            since, waited_s = self._whole_at - (LOST_ROUNDS + 1) * ROUND_S, time.time() - self._whole_at
            _say(f"{text} [event: clients-cut-off since={since:.3f} waited_s={waited_s:.3f}]")
        self._is_cut_off = bool(better_nodes)
        if settings.patroni_ports is None:
            return run_script(render_attribute_update(is_cut_off=self._is_cut_off))
        failures = [switch_patroni(settings, port, better_nodes) for port in settings.patroni_ports if better_nodes]
        return "; ".join(filter(None, failures))

    def _publish(self, links: Sequence[LinkState]) -> str:
        """Log the changes of the links, and write their report; return the error, or an empty string."""
        for change in describe_changes(self._published, links):
            _say(f"{change} [event: network]")
        self._published, new = links, self._report.with_suffix(".new")
        try:
            new.write_text(format_links(links), encoding="utf-8")
            new.replace(self._report)
        except OSError as error:
            return str(error)
        return ""


def _is_primary(data: str) -> bool:
    return os.access(f"{data}/postmaster.pid", os.F_OK) and not os.access(f"{data}/standby.signal", os.F_OK)


def _say(line: str) -> None:
    sys.stderr.write(f"{line}\n")


def start_link_watch() -> None:
    """Watch the links for as long as this process runs."""
    start_thread(LinkWatch(LinkSettings(**json.loads(Path(SETTINGS).read_bytes()))).watch)
