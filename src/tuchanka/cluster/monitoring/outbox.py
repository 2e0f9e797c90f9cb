"""A node's undelivered messages, and the state from which they were derived, in one durable file."""

import json
import logging
import threading
import time
import uuid
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import Literal

from tuchanka.cluster.incidents.desk import format_time
from tuchanka.cluster.incidents.news import Message
from tuchanka.cluster.monitoring.memory import Memory, decode_memory, encode_memory
from tuchanka.cluster.monitoring.settings import MonitorSettings
from tuchanka.node.common.text import read_text, replace_text

LOG = logging.getLogger(__name__)
MOST_MESSAGES = 1000
TURN = 10
"""After so many failures a message lets the next message go first, since the receiver may reject only the first."""
TO = "receiver"
"""The member of a stored message that names its receiver; the receiver of ``[notify]`` itself has no name."""


def make_message(settings: MonitorSettings, event: Literal["heartbeat", "test"], text: str) -> Message:
    """Return a message of this node that belongs to no incident."""
    return {
        "id": uuid.uuid4().hex,
        "time": format_time(time.time()),
        "deployment": settings.deployment,
        "cluster": settings.cluster.name,
        "node": settings.node,
        "event": event,
        "severity": "info",
        "about": settings.node,
        "text": f"{settings.cluster.name}: {text}",
        "alarm": "",
    }


def _name_subject(message: Message) -> tuple[str, str]:
    """Return the receiver and the subject of a message; of each such pair, only the newest message waits."""
    subject = "heartbeat" if message["event"] == "heartbeat" else message.get("incident", message["id"])
    return message[TO], subject


class Outbox:
    """Shared by the monitor's threads. If the disk is full, messages are still sent from memory."""

    def __init__(self, path: str, receivers: Collection[str] = ("",)) -> None:
        """Load the monitor's state and these receivers' unsent messages from ``path``, or else start empty."""
        self.arrivals = {name: threading.Event() for name in receivers}
        self.memory = Memory()
        self.messages: list[Message] = []
        self._path, self._lock, self._failures = path, threading.Lock(), Counter[tuple[str, str]]()
        try:
            if text := read_text(path):
                stored = json.loads(text)
                self.memory = decode_memory(stored["memory"])
                messages = ({TO: "", **message} for message in stored["messages"])
                self.messages = [message for message in messages if message[TO] in receivers]
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            LOG.warning("%s can't be read, so earlier messages are lost: %r", path, error)

    def record(self, memory: Memory, messages: Sequence[Message] = ()) -> None:
        """Save the monitor's persistent state and queue messages in one write, so a power cut keeps both or neither.

        The message of an incident replaces the earlier message that is still waiting, and so does a heartbeat.
        """
        with self._lock:
            if not messages and memory == self.memory:
                return
            self.memory = memory
            newest = {_name_subject(message): message for message in (*self.messages, *messages)}.values()
            queues = ([message for message in newest if message[TO] == name] for name in self.arrivals)
            self.messages = [message for queue in queues for message in queue[-MOST_MESSAGES:]]
            self._save()
        for message in messages:
            self.arrivals[message[TO]].set()

    def list_waiting(self, receiver: str) -> list[Message]:
        """Return a receiver's messages, oldest first."""
        return [message for message in self.messages if message[TO] == receiver]

    def has_outdated(self, receiver: str, latest: Message) -> bool:
        """Say whether another message about the incident of the ``latest`` message waits for the receiver."""
        return any(
            message.get("incident") == latest["incident"] and message["id"] != latest["id"]
            for message in self.list_waiting(receiver)
        )

    def list_undelivered(self) -> list[tuple[str, str]]:
        """Return the receiver and the ID of each incident's message that has failed."""
        incidents = (message for message in self.messages if "incident" in message)
        return [(message[TO], message["id"]) for message in incidents if self._failures[_name_subject(message)]]

    def deliver_next(self, send: Callable[[Message], str], receiver: str = "") -> str:
        """Send a receiver's next waiting message; return the error text from ``send``, which is empty on success.

        A failed message stays queued, unless it is a heartbeat. After each ``TURN`` failures it lets others go first.
        """
        message = min(self.list_waiting(receiver), key=lambda waiting: self._failures[_name_subject(waiting)] // TURN)
        failure = send({name: value for name, value in message.items() if name != TO})
        if failure and message["event"] != "heartbeat":  # a late heartbeat would vouch for what may be over
            self._failures[_name_subject(message)] += 1
            return failure
        del self._failures[_name_subject(message)]
        with self._lock:
            self.messages = [waiting for waiting in self.messages if waiting is not message]
            self._save()
        return failure

    def _save(self) -> None:
        """Write the state file; a failure is only logged."""
        try:
            replace_text(self._path, json.dumps({"memory": encode_memory(self.memory), "messages": self.messages}))
        except OSError as error:
            LOG.warning("messages would not survive a reboot: %s", error)
