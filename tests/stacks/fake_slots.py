"""A server for slot-guard without PostgreSQL: real files, and SQLite, which evaluates the queries on the catalog."""

import re
import sqlite3
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tuchanka.node import slot_guard
from tuchanka.node.slots import leftovers, sync, timeouts

PORT = 5432
COLUMNS = {
    "pg_replication_slots": "slot_name slot_type active active_pid failover synced catalog_xmin restart_lsn "
    "wal_status invalidation_reason inactive_since",
    "pg_stat_get_activity": "pid backend_type wait_event",
    "pg_stat_get_wal_senders": "pid state flush_lsn",
    "pg_stat_wal_receiver": "pid status received_tli last_msg_send_time last_msg_receipt_time",
}
DIALECT = {
    r"::text": "",
    r"(pg_stat_get_\w+)\(\w*\)": r"\1",
    r"(?s)array\(select (\w+)(.*?\))(?=,\n ')": r"json((select json_group_array(\1)\2)",
    r"exists \(select from": "exists (select 1 from",
    r"json_build_object": "json_object",
    r"string_agg": "group_concat",
    r"interval '(\d+) s'": r"\1",
    r"~\*": "regexp",
    r"""to_jsonb\(\w+\) @> '\{"(\w+)": true\}'""": r"\1",
    r"= any \(": "in (",
    r"<> all \(": "not in (",
    r"'\{([\w,]*)\}'": lambda array: ", ".join(map(repr, array[1].split(","))),
}
"""PostgreSQL's syntax → SQLite's."""


class FakeServer:
    """A running primary. ``effects`` has the statements that have changed something.

    ``peers`` maps a host to its answer to any query. ``now`` is the monotonic clock, which only ``sleep`` advances.
    """

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.sockets, self.data, self.lock = str(folder), folder / "data", folder / f".s.PGSQL.{PORT}.lock"
        for name in ("pg_replslot", "pg_wal"):
            (self.data / name).mkdir(parents=True)
        self.lock.write_text(f"1\n{self.data}\n")
        self.tables: dict[str, list[dict[str, Any]]] = {table: [] for table in COLUMNS}
        self.settings = {"synchronous_standby_names": "", "primary_conninfo": "", "primary_slot_name": ""}
        self.effects: list[str] = []
        self.peers: dict[str, list[str] | None] = {}
        self.asked_peers: list[str] = []
        self.now, self.queries, self.failing = 1000.0, 0, "(?!)"
        self._rounds: list[Callable[[], object]] = []
        clock = SimpleNamespace(monotonic=lambda: self.now, time=time.time, sleep=self._sleep)
        for module in (slot_guard, leftovers, sync, timeouts):
            monkeypatch.setattr(module, "Session", self._connect)
        for module in (slot_guard, sync, timeouts):
            monkeypatch.setattr(module, "time", clock)

    @property
    def slots(self) -> list[str]:
        return sorted(slot["slot_name"] for slot in self.tables["pg_replication_slots"])

    def add_slot(self, name: str, slot_type: str = "physical", **columns: Any) -> None:
        flags = {"active": "active_pid" in columns, "failover": False, "synced": False}
        self.tables["pg_replication_slots"].append({"slot_name": name, "slot_type": slot_type, **flags, **columns})
        (self.data / "pg_replslot" / name).mkdir()

    def become_standby(self, receiver: str = "streaming", timeline: int = 2) -> None:
        (self.data / "standby.signal").touch()
        self.tables["pg_stat_wal_receiver"] = [
            {"status": receiver, "received_tli": timeline, "last_msg_send_time": 1, "last_msg_receipt_time": 2}
        ]

    def set_postmaster(self, pid: int, state: str) -> None:
        (self.data / "postmaster.pid").write_text(7 * f"{pid}\n" + f"{state:8}\n")

    def run_loop(self, loop: Callable[[], object], *between_rounds: Callable[[], object]) -> None:
        """Run an endless loop: each of its pauses calls the next function, and the pause after the last ends it."""
        self._rounds = [*between_rounds]
        with pytest.raises(SystemExit):
            loop()

    def _sleep(self, seconds: float) -> None:
        self.now += seconds
        if not self._rounds:
            raise SystemExit
        self._rounds.pop(0)()

    def _connect(self, host: str, _port: int, _name: str, login: str = "") -> SimpleNamespace:
        host = found[1] if (found := re.search(r"host=(\S+)", login)) else host
        answers: list[list[str] | None] = []

        def ask(query: str, **_: bool) -> list[str] | None:
            if host == self.sockets:
                return self._execute(query)
            self.asked_peers.append(host)
            return self.peers.get(host)

        def send(query: str) -> bool:
            if self.failing != "connect":
                answers.append(ask(query))
            return bool(answers)

        return SimpleNamespace(ask=ask, send=send, receive=lambda _: answers.pop(), close=lambda: None)

    def _execute(self, query: str) -> list[str] | None:
        self.queries += 1
        if re.search(self.failing, query):
            return None
        if statement := re.search("CHECKPOINT|alter role all set", query):
            self.effects.append(statement[0])
            return []
        for pattern, replacement in DIALECT.items():
            query = re.sub(pattern, replacement, query, flags=re.IGNORECASE)
        with closing(sqlite3.connect(":memory:")) as database:
            for table, columns in COLUMNS.items():
                names = columns.split()
                database.execute(f"create table {table} ({', '.join(names)})")
                rows = ([row.get(name) for name in names] for row in self.tables[table])
                places = ", ".join("?" * len(names))
                database.executemany(f"insert into {table} values ({places})", rows)  # noqa: S608
            for name, function in self._list_functions().items():
                database.create_function(name, -1, function)
            rows = database.execute(query).fetchall()
        return ["" if value is None else str(value) for value in rows[0]] if rows else []

    def _list_functions(self) -> dict[str, Callable[..., object]]:
        def drop_slot(name: str) -> str:
            slots = self.tables["pg_replication_slots"]
            slots.remove(next(slot for slot in slots if slot["slot_name"] == name))
            (self.data / "pg_replslot" / name).rmdir()
            return self._record(f"drop {name}")

        return {
            "pg_is_in_recovery": (self.data / "standby.signal").exists,
            "current_setting": self.settings.get,
            "pg_current_wal_lsn": lambda: 1 << 30,
            "now": lambda: self.now,
            "age": lambda xid: xid and 1000 - xid,
            "starts_with": str.startswith,
            "regexp": lambda pattern, text: bool(re.search(pattern, text or "", re.IGNORECASE)),
            "pg_sleep": lambda _: "",
            "pg_drop_replication_slot": drop_slot,
            "pg_create_physical_replication_slot": lambda name: self.add_slot(name) or self._record(f"create {name}"),
            "pg_terminate_backend": lambda pid: pid and self._record(f"terminate {pid}"),
            "pg_reload_conf": lambda: self._record("reload"),
            "pg_log_standby_snapshot": lambda: self._record("snapshot"),
        }

    def _record(self, effect: str) -> str:
        self.effects.append(effect)
        return ""
