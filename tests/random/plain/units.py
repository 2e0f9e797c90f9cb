"""Stands in for systemd during one boot of a plain server, and runs the rendered units that concern the data."""

import itertools
import re
import shlex
import shutil
import signal
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from fnmatch import filter as filter_names
from typing import IO

from tests.random.plain.server import OF_COMMANDS, Server, ServerOff, send_signal

REJOIN = "tuchanka-rejoin.service"
STOP_S = 90.0
Answer = tuple[int, str]
Settings = defaultdict[str, list[str]]


def run_in_background(work: Callable[..., object], *arguments: object) -> None:
    def run() -> None:
        with suppress(ServerOff):
            work(*arguments)

    threading.Thread(target=run, daemon=True).start()


class Units:
    """A unit that is not ``real`` only has a state. ``switch`` learns of each start and stop.

    No timer elapses by itself, and only a call of ``start`` runs the rejoin.
    """

    def __init__(
        self, server: Server, log: IO[bytes], switch: Callable[[str, bool], None], real: re.Pattern[str]
    ) -> None:
        self.server, self.log, self.switch = server, log, switch
        self.real = real
        self.started: dict[str, tuple[int, Settings]] = {}
        self._tags = itertools.count(OF_COMMANDS + 1)
        self._locks: defaultdict[str, threading.RLock] = defaultdict(threading.RLock)

    def read_settings(self, unit: str) -> Settings:
        folder, settings = self.server.locate("/etc/systemd/system"), Settings(list)
        name, instance = re.sub(r"@.*\.", "@.", unit), unit.partition("@")[2].rpartition(".")[0]
        for file in (*folder.glob(name), *sorted(folder.glob(f"{name}.d/*.conf"))):
            text = file.read_text().replace("\\\n", " ").replace("%i", instance).replace("$$", "$")
            for key, value in re.findall(r"(?m)^(\w+)=(.+)", text):
                settings[key].append(value)
        if unit in {"pacemaker.service", "corosync-qdevice.service"}:
            settings["BindsTo"].append("corosync.service")
        return settings

    def is_active(self, unit: str) -> bool:
        tag, settings = self.started.get(unit, (0, None))
        return settings is not None and (settings["Type"] != ["forking"] or bool(self.server.list_processes(tag)))

    def start(self, unit: str, transient: Settings | None = None) -> int:
        with self._locks[unit]:
            if self.is_active(unit):
                return 0
            tag, settings = next(self._tags), transient or self.read_settings(unit)
            for rival in (*settings["Conflicts"], *self._list_naming("Conflicts", unit)):
                self.stop(rival)
            for needed in " ".join(settings["BindsTo"] + settings["Wants"]).split():
                if needed != REJOIN and not self.is_active(needed):
                    self.start(needed)
            is_real = bool(transient or self.real.match(unit))
            if is_real or unit == "pacemaker.service":
                if self._run_lines(settings, "ExecCondition", tag):
                    return 0
                if self._run_lines(settings, "ExecStartPre", tag):
                    return 1
            self.started[unit] = tag, settings
            self.switch(unit, True)
        if not (is_real and settings["ExecStart"]):
            return 0
        if settings["Type"] in (["oneshot"], ["forking"]):
            return self._run_service(unit, tag, settings)
        run_in_background(self._run_service, unit, tag, settings)
        return 0

    def _run_service(self, unit: str, tag: int, settings: Settings) -> int:
        status = 0
        while self.started.get(unit, (0,))[0] == tag:
            for name in settings["RuntimeDirectory"]:
                self.server.locate(f"/run/{name}").mkdir(parents=True, exist_ok=True)
            status = self._run_lines(settings, "ExecStart", tag)
            if settings["Type"] == ["forking"]:
                break
            if settings["Restart"] == ["always"]:
                time.sleep(1)
            elif self.started.get(unit, (0,))[0] == tag:
                self.started.pop(unit, None)
        return status

    def _run_lines(self, settings: Settings, key: str, tag: int) -> int:
        variables = shlex.split(" ".join(settings["Environment"]))
        for line in settings[key]:
            user = None if "+" in line[:2] else "".join(settings["User"])
            status = self.server.run(["env", *variables, *shlex.split(line.lstrip("-+"))], self.log, tag, user)
            if status and not line.startswith("-"):
                return status
        return 0

    def stop(self, unit: str) -> None:
        for bound in (*self._list_naming("BindsTo", unit), *self._list_naming("PartOf", unit)):
            self.stop(bound)
        with self._locks[unit]:
            if not (found := self.started.get(unit)):
                return
            self.switch(unit, False)
            self.started.pop(unit, None)
            (tag, settings), deadline = found, time.monotonic() + STOP_S
            number = signal.Signals["".join(settings["KillSignal"]) or "SIGTERM"]
            while processes := self.server.list_processes(tag):
                is_late = time.monotonic() > deadline
                send_signal(processes[:1], signal.SIGKILL if is_late else number)
                time.sleep(0.05)
            for name in settings["RuntimeDirectory"] if self.real.match(unit) else ():
                shutil.rmtree(self.server.locate(f"/run/{name}"), ignore_errors=True)

    def _list_naming(self, key: str, unit: str) -> list[str]:
        """Return the units with that unit in a setting, the latest first."""
        return [name for name, (_, settings) in [*self.started.items()][::-1] if unit in settings[key]]

    def answer_systemctl(self, words: Sequence[str]) -> Answer:
        verb, *names = (word for word in words if not word.startswith("-"))
        names = [name if "." in name else f"{name}.service" for name in names]
        units = [unit for name in names for unit in (filter_names([*self.started], name) if "*" in name else [name])]
        status, text = 0, ""
        if verb == "is-active":
            states = ["active\n" if self.is_active(unit) else "inactive\n" for unit in units]
            status, text = 0 if "active\n" in states else 3, "" if "--quiet" in words else "".join(states)
        elif verb == "list-units":
            text = "".join(f"{unit} loaded active running\n" for unit in units if self.is_active(unit))
        elif verb in {"show", "is-enabled", "is-failed"}:
            status = 1
        for unit in units:
            if verb in {"stop", "restart"}:
                self.stop(unit)
            if verb in {"start", "restart"} and unit != REJOIN:
                status |= (run_in_background(self.start, unit) if "--no-block" in words else self.start(unit)) or 0
        return status, text

    def answer_systemd_run(self, words: Sequence[str]) -> Answer:
        options = [*itertools.takewhile(lambda word: word.startswith("-"), words)]
        settings = Settings(list, ExecStart=[shlex.join(words[len(options) :])])
        for option in options:
            key, _, value = option.removeprefix("--property=").partition("=")
            settings[{"--uid": "User", "--setenv": "Environment"}.get(key, key)].append(value)
        unit = ("".join(settings["--unit"]) or f"run-{next(self._tags)}").removesuffix(".service") + ".service"
        return (1, f"Unit {unit} already exists\n") if self.is_active(unit) else (self.start(unit, settings), "")
