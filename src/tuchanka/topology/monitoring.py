"""The tables of the topology by which the nodes monitor their own cluster."""

from dataclasses import dataclass
from typing import Annotated, Literal, get_args

from tuchanka.topology.key import Key

Severity = Literal["info", "warning", "critical"]
SEVERITIES: tuple[str, ...] = get_args(Severity)
EventName = Literal["incident", "heartbeat", "test"]

COMMAND = Key("a shell command that runs on the node as postgres, with the message as its input", "ShellCommand")
URL_FILE = Key("a file with the URL of a webhook, as an alternative to `command`", "FileOrVariable")


@dataclass(frozen=True, slots=True)
class Receiver:
    """A command or a webhook, and the messages that it gets. The receiver of ``[notify]`` itself has no name."""

    name: str
    command: Annotated[str | None, COMMAND] = None
    url_file: Annotated[str | None, URL_FILE] = None
    events: Annotated[tuple[EventName, ...], Key("the kinds of messages that the receiver gets", least=1)] = (
        "incident",
    )
    severity: Annotated[Severity, Key("the lowest severity that the receiver gets")] = "info"
    body: Annotated[
        str | None, Key("a template of JSON or text with `${member}`; by default the whole message", "BodyTemplate")
    ] = None
    secret_file: Annotated[str | None, Key("a file with the value of `${secret}` in `body`", "FileOrVariable")] = None

    @property
    def key(self) -> str:
        """The receiver's table in the topology."""
        return f"notify.receivers.{self.name}" if self.name else "notify"

    def wants(self, event: str, severity: str) -> bool:
        """Return whether the receiver gets messages of this kind and severity; heartbeats ignore severity."""
        is_severe = event == "heartbeat" or SEVERITIES.index(severity) >= SEVERITIES.index(self.severity)
        return event in self.events and is_severe


@dataclass(frozen=True, slots=True)
class Notify:
    """The receivers of the nodes' messages. ``command`` or ``url_file`` makes a receiver with the default keys."""

    command: Annotated[str | None, COMMAND] = None
    url_file: Annotated[str | None, URL_FILE] = None
    receivers: Annotated[
        tuple[Receiver, ...],
        Key("receivers with their own filter and body", names="ReceiverName", default={}, most=16),
    ] = ()

    def list_receivers(self) -> tuple[Receiver, ...]:
        """Return all receivers, beginning with the unnamed one that ``command`` or ``url_file`` defines."""
        unnamed = Receiver("", self.command, self.url_file)
        return (unnamed, *self.receivers) if self.command or self.url_file else self.receivers


@dataclass(frozen=True, slots=True)
class Metrics:
    """Where the nodes serve ``/metrics``, and to which clients."""

    port: Annotated[int, Key("the TCP port of `/metrics`", "Port")] = 9750
    client_networks: Annotated[
        tuple[str, ...],
        Key("the networks that may read the metrics; by default only the node itself", "ClientNetwork"),
    ] = ()


NOTIFY = Key("where the nodes send their incidents", all_keys="services")
METRICS = Key("with this table, each node serves its cluster's metrics to Prometheus", all_keys="services")
