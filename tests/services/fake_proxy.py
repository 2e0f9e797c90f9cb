"""A proxy's machine without its programs: HAProxy, PgBouncer's console, nftables and the network are simulated."""

import errno
import json
import re
from dataclasses import asdict, replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.services.proxy_watch import MovedNames
from tests.stepped_time import SteppedTime
from tuchanka.node.proxy import control, haproxy, holding, lease, pools, reads, watch
from tuchanka.node.proxy.names import Settings
from tuchanka.node.session import Session

POOLED, UNPOOLED = 5432, 5532
SETTINGS = Settings("192.0.2.9", POOLED, UNPOOLED, {"pg1": "192.0.2.1", "pg2": "192.0.2.2"}, 5432, 30, 40, 20, "600")
PRIMARY, STANDBY, INQUORATE, UNKNOWN = "L7OK,200", "L7STS,901", "L7STS,902", "L4TOUT,"
"""HAProxy's columns ``check_status`` and ``check_code``."""
MASTER, OLD_WORKER, WORKER = 10, 11, 12


class Attempt:
    """A socket that connects to a server. An error of ``connect_ex`` is not repeated in ``SO_ERROR``."""

    def __init__(self, network: str) -> None:
        self.network, self.is_open, self.timeout = network, True, None

    def settimeout(self, seconds: float) -> None:
        self.timeout = seconds

    def connect_ex(self, _place: tuple[str, int]) -> int:
        assert self.timeout == 0, "the watch would wait for the server"
        return errno.ENETUNREACH if self.network == "no route" else errno.EINPROGRESS

    def getsockopt(self, *_: object) -> int:
        return errno.ECONNREFUSED if self.network == "refused" else 0

    def close(self) -> None:
        self.is_open = False


class FakeProxy:
    """Begins with pg1 as the primary, and with an old worker from before a reload.

    ``checks`` is empty if HAProxy does not answer. ``network`` is open, refused, silent or "no route". ``effects``
    has what was done to HAProxy, and ``refused`` the ports after each call of nft.
    """

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.names, self.settings, self._proc = MovedNames("shop", str(root)), SETTINGS, root / "proc"
        self.checks, self.route, self.in_use, self.network = {"pg1": PRIMARY, "pg2": STANDBY}, "pg1", {"pg1"}, "open"
        self.effects, self.refused, self.attempts = list[str](), list[set[int]](), list[Attempt]()
        self.weighted = {"for:pgbouncer/pg1"}
        self.console = Mock(Session, **{"ask.return_value": [], "ask_table.return_value": []})
        self.time = SteppedTime(monkeypatch, control, holding, lease, pools, reads, watch)
        for module in (haproxy, watch):
            monkeypatch.setattr(module, "tell_haproxy", self._tell_haproxy)
        monkeypatch.setattr(haproxy, "Path", lambda path: self._proc if path == "/proc" else Path(path))
        monkeypatch.setattr(haproxy, "os", Mock(getpid=int, kill=lambda pid, _: self.effects.append(f"kill {pid}")))
        monkeypatch.setattr(watch, "LoginGate", Mock())
        monkeypatch.setattr(watch, "Bypass", Mock(**{"return_value.should_recycle": False}))
        monkeypatch.setattr(watch, "subprocess", Mock(run=self._run_nft))
        monkeypatch.setattr(watch, "socket", Mock(socket=self._open_socket))
        monkeypatch.setattr(watch, "select", Mock(select=self._select))
        for pid, parent in ((MASTER, 1), (OLD_WORKER, MASTER), (WORKER, MASTER)):
            self.add_process(pid, parent)
        (root / "run").mkdir()
        Path(self.names.route).write_text("primary to:pg1\n")
        Path(self.names.find_config("")).mkdir(parents=True)
        self.configure()

    def configure(self, **settings: object) -> None:
        self.settings = replace(self.settings, **settings)
        Path(self.names.find_config("settings.json")).write_text(json.dumps(asdict(self.settings)))

    def add_process(self, pid: int, parent: int, name: str = "haproxy") -> None:
        """Add a process whose start time is its PID."""
        (self._proc / str(pid)).mkdir(parents=True, exist_ok=True)
        (self._proc / f"{pid}/stat").write_text(f"{pid} ({name}) S {parent} {17 * '0 '}{pid} 0\n")

    def pause(self) -> None:
        Path(self.names.pause_mark).mkdir()

    def _tell_haproxy(self, _path: str, command: str) -> str:
        if command.startswith("set map"):
            self.route = command.rpartition("to:")[2]
            self.effects.append(f"route {self.route}")
        elif command.startswith("set weight"):
            for server, weight in re.findall(r"set weight (\S+) (\d)", command):
                (self.weighted.add if weight == "1" else self.weighted.discard)(server)
        elif closed := re.fullmatch(r"shutdown sessions server to:(\w+)/\1(; .*)?", command):
            self.in_use.discard(closed[1])
            self.effects.append(f"close {closed[1]}")
        elif self.checks:
            rows = [f"shop,{node},0,{check},1\n" for node, check in self.checks.items()]
            rows += [f"to:{node},{node},{int(node in self.in_use)},,,1\n" for node in self.checks]
            rows += [f"{server.replace('/', ',')},0,,,1\n" for server in self.weighted]
            table = "# pxname,svname,scur,check_status,check_code,weight\n" + "".join(rows)
            return f"{table}\n0x1 primary to:{self.route}\n\nName: HAProxy\nPid: {WORKER}\n"
        return ""

    def _run_nft(self, _argv: list[str], **options: str) -> None:
        rule = re.search(rf"daddr {SETTINGS.address} tcp dport {{ (.*?) }}.* reject", options["input"])
        self.refused.append({*map(int, rule[1].split(", "))} if rule else set())

    def _open_socket(self) -> Attempt:
        self.attempts.append(Attempt(self.network))
        return self.attempts[-1]

    @staticmethod
    def _select(_reading: object, writing: list[Attempt], *_: object) -> tuple[list[Attempt], ...]:
        return [], [attempt for attempt in writing if attempt.network != "silent"], []
