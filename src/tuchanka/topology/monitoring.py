"""The tables of the topology by which the nodes monitor their own cluster."""

from dataclasses import dataclass
from typing import Annotated

from tuchanka.topology.key import Key


@dataclass(frozen=True, slots=True)
class Notify:
    """The receiver of the nodes' messages. Exactly one field is set."""

    command: Annotated[
        str | None,
        Key("a shell command that runs on the node as postgres, with a JSON object as its input", "ShellCommand"),
    ] = None
    url_file: Annotated[
        str | None, Key("a file with the URL of a webhook, as an alternative to `command`", "FilePath")
    ] = None


@dataclass(frozen=True, slots=True)
class Metrics:
    """Where the nodes serve ``/metrics``, and to which clients."""

    port: Annotated[int, Key("the TCP port of `/metrics`", "Port")] = 9750
    client_networks: Annotated[
        tuple[str, ...],
        Key("the networks that may read the metrics; by default only the node itself", "ClientNetwork"),
    ] = ()


NOTIFY = Key("where the nodes send their events and alarms", all_keys="services")
METRICS = Key("with this table, each node serves its cluster's metrics to Prometheus", all_keys="services")
