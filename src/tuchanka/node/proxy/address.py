"""Tells Pacemaker whether this node's proxy should have the proxies' VIP.

The node attribute is a preference that outweighs the stickiness, so the VIP moves only from a proxy that fails to one
that works. When all proxies lack a primary, the VIP's holder is the last to give up and the first to come back.
"""

import math
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from tuchanka.node.proxy.drain import HOLD_S, LOOK_EVERY_S, find_pooler_port
from tuchanka.node.proxy.names import ProxyNames, Settings
from tuchanka.node.session import Session

STOPPED_S = 1.0
"""A restart of PgBouncer takes less time."""
FAILING_S, HOLDER_FAILING_S = 4.0, 6.0
"""A switchover or a usual failover takes less time, so no change of the attribute interrupts it."""
WORKING_S = 3.0
ASK_EVERY_S, REPEAT_S, COMMAND_S = 0.5, 2.0, 5.0


def has_vip(vips: Sequence[str]) -> bool:
    """Say whether an interface of this machine has any of the VIP's addresses."""
    commands = (["ip", "-oneline", "address", "show", "to", vip] for vip in vips)
    return any(subprocess.run(show, capture_output=True, timeout=COMMAND_S, check=True).stdout for show in commands)


def decide_offer(*, is_offered: bool, working_s: float, failing_s: float, is_holder: Callable[[], bool]) -> bool:
    """Say whether a proxy offers to serve the VIP; it has been working or failing for so long, and the other is 0."""
    if is_offered:
        return failing_s < FAILING_S or (failing_s < HOLDER_FAILING_S and is_holder())
    return working_s >= WORKING_S or (working_s > 0 and is_holder())


def release_vip(names: ProxyNames, vips: Sequence[str]) -> bool:
    """Have the watch withdraw its offer for ``HOLD_S``, and say whether the VIP has left before that has ended."""
    if not has_vip(vips):
        return True
    end = time.monotonic() + HOLD_S
    new = Path(f"{names.release_mark}.new")
    new.write_text(str(end), encoding="utf-8")
    new.replace(names.release_mark)
    while has_vip(vips):
        if time.monotonic() > end - 1:
            return False
        time.sleep(LOOK_EVERY_S)
    return True


def is_released(names: ProxyNames) -> bool:
    """Say whether planned work wants the VIP on another node at the moment."""
    try:
        return time.monotonic() < float(Path(names.release_mark).read_text(encoding="utf-8"))
    except FileNotFoundError:
        return False


class VipOffer:
    """Keeps the node attribute up to date. It never waits for Pacemaker, which may be stopped or hung."""

    def __init__(self, names: ProxyNames, settings: Settings, console: Session) -> None:
        self._names, self._settings, self._console = names, settings, console
        self._is_offered, self._is_pooler_answering = False, False
        self._worked_at = self._failed_at = self._ran_at = time.monotonic()
        self._asked_at = self._sent_at = -math.inf
        self._sent: bool | None = None
        self._sender: subprocess.Popen[bytes] | None = None

    def look(self, *, has_primary: bool) -> None:
        """Judge the proxy, and tell Pacemaker. ``has_primary``: HAProxy has a primary, whose port is open."""
        settings = self._settings
        is_running = not settings.budget or find_pooler_port(self._names) is not None
        is_working = has_primary and is_running and self._ask_pooler()
        now = time.monotonic()
        self._ran_at = now if is_running else self._ran_at
        if is_working:
            self._worked_at = now
        else:
            self._failed_at = now
        self._is_offered = now - self._ran_at < STOPPED_S and decide_offer(
            is_offered=self._is_offered,
            working_s=now - self._failed_at,
            failing_s=now - self._worked_at,
            is_holder=lambda: has_vip(settings.vips),
        )
        # A watch that has just been restarted leaves the attribute alone until it knows more.
        if self._is_offered or self._sent is not None or now - self._worked_at > HOLDER_FAILING_S:
            self._send(is_offered=self._is_offered and not is_released(self._names))

    def _ask_pooler(self) -> bool:
        """Say whether PgBouncer has answered its last question, or is not used; ask again if that is due."""
        if self._settings.budget and time.monotonic() > self._asked_at + ASK_EVERY_S:
            self._is_pooler_answering = self._console.ask("SHOW VERSION") is not None
            self._asked_at = time.monotonic()
        return self._is_pooler_answering or not self._settings.budget

    def _send(self, *, is_offered: bool) -> None:
        """Set the attribute if it has changed, and again from time to time: Pacemaker forgets it when it stops."""
        is_busy = self._sender is not None and self._sender.poll() is None
        if is_offered == self._sent and time.monotonic() < self._sent_at + (COMMAND_S if is_busy else REPEAT_S):
            return
        if self._sender and is_busy:
            self._sender.kill()
            self._sender.wait()
        if is_offered != self._sent:
            sys.stderr.write(f"this proxy {'can' if is_offered else 'should not'} have the VIP\n")
        update = ["/usr/sbin/attrd_updater", "--name", self._names.attribute, "--update", str(int(is_offered))]
        self._sender = subprocess.Popen(update, stderr=subprocess.DEVNULL)  # it fails while Pacemaker is stopped
        self._sent, self._sent_at = is_offered, time.monotonic()
