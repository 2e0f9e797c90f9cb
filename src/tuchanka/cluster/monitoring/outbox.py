"""A node's undelivered messages, and the state from which they were derived, in one durable file."""

import json
import logging
import threading
import uuid
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Any

from tuchanka.cluster.monitoring.events import Event
from tuchanka.cluster.monitoring.settings import MonitorSettings
from tuchanka.node.rejoin.state import read_text, replace_text

LOG = logging.getLogger(__name__)
MOST_MESSAGES = 1000
TURN = 10
"""After so many failures a message lets the next message go first, since the receiver may reject only the first."""
Message = dict[str, str]


def make_message(settings: MonitorSettings, event: Event) -> Message:
    """Return the JSON object that the receiver gets."""
    return {
        "id": uuid.uuid4().hex,
        "time": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}",
        "deployment": settings.deployment,
        "cluster": settings.cluster.name,
        "node": settings.node,
        **asdict(event),
        "text": f"{settings.cluster.name}: {event.text}",
    }


class Outbox:
    """Shared by the monitor's threads. If the disk is full, messages are still sent from memory."""

    def __init__(self, path: str) -> None:
        self.arrival = threading.Event()
        self.memory: dict[str, Any] = {}
        self.messages: list[Message] = []
        self._path, self._lock, self._failures = path, threading.Lock(), Counter[str]()
        try:
            if text := read_text(path):
                stored = json.loads(text)
                self.memory, self.messages = stored["memory"], stored["messages"]
        except (OSError, ValueError, KeyError, TypeError) as error:
            LOG.warning("%s can't be read, so earlier messages are lost: %r", path, error)

    def record(self, key: str, value: object, messages: Iterable[Message]) -> None:
        """Remember a state and queue its messages in one write, so that a power cut keeps both or neither."""
        added = list(messages)
        with self._lock:
            if not added and self.memory.get(key) == value:
                return
            self.memory[key] = value
            self.messages = [*self.messages, *added][-MOST_MESSAGES:]
            self._save()
        for message in added:
            LOG.info("%s: %s", message["event"], message["text"])
            self.arrival.set()

    def deliver_next(self, send: Callable[[Message], str]) -> str:
        """Send one waiting message; return the failure that ``send`` returns, which is empty after a success."""
        message = min(self.messages, key=lambda waiting: self._failures[waiting["id"]] // TURN)
        if failure := send(message):
            self._failures[message["id"]] += 1
            return failure
        del self._failures[message["id"]]
        with self._lock:
            self.messages = [waiting for waiting in self.messages if waiting is not message]
            self._save()
        return ""

    def _save(self) -> None:
        try:
            replace_text(self._path, json.dumps({"memory": self.memory, "messages": self.messages}))
        except OSError as error:
            LOG.warning("messages would not survive a reboot: %s", error)
