"""The settings of one keeper, and the files that it shares with PostgreSQL, the resource agent and tuchanka."""

import json
from dataclasses import asdict, dataclass

PROGRAM = "/usr/lib/tuchanka/pair"
SETTINGS = "/etc/tuchanka/pair"
RUN = "/run/tuchanka-pair"
KEPT = "/var/lib/tuchanka/pair"


@dataclass(frozen=True, slots=True)
class PairFiles:
    """The files of one instance's keeper. Those in ``kept`` survive a reboot, and no base backup copies them."""

    instance: str
    run: str = RUN
    kept: str = KEPT

    @property
    def sole(self) -> str:
        """The path of the file that marks the only copy that may be promoted, or commit without its standby."""
        return f"{self.kept}/{self.instance}.sole"

    @property
    def record(self) -> str:
        """The path of the file that identifies the data directory last known to have every acknowledged commit."""
        return f"{self.kept}/{self.instance}.data"

    @property
    def epoch(self) -> str:
        """The path of the file with the epoch: the counter that exposes a stale right to be promoted."""
        return f"{self.kept}/{self.instance}.epoch"

    @property
    def watched(self) -> str:
        """The path of the file with the timeline last written under pair-keeper, and that server's start time."""
        return f"{self.kept}/{self.instance}.watched"

    @property
    def time_alone(self) -> str:
        """The path of the file with the seconds that the primary ran without its standby: in all, and last time."""
        return f"{self.kept}/{self.instance}.time-alone"

    @property
    def names(self) -> str:
        """The path of the file that overrides ``synchronous_standby_names``; postgresql.conf includes it if there."""
        return f"{self.run}/{self.instance}.conf"

    @property
    def preferred(self) -> str:
        """The path of the file that exists on the node that should get the witness's vote in a tie."""
        return f"{self.run}/{self.instance}.preferred"

    @property
    def successor(self) -> str:
        """The path of the file that names the standby that is about to replace the peer."""
        return f"{self.run}/{self.instance}.successor"

    @property
    def own_vote(self) -> str:
        """The path of the file that exists while pair-keeper casts a quorum vote in place of corosync-qdevice."""
        return f"{self.run}/own-vote-{self.instance}"

    @property
    def socket(self) -> str:
        """The path of the Unix socket for the requests of the resource agent and the fence agent."""
        return f"{self.run}/{self.instance}/socket"

    @property
    def report(self) -> str:
        """The path of the JSON file with the daemon pair-keeper's state; systemd removes it when the daemon ends."""
        return f"{self.run}/{self.instance}/report"


@dataclass(frozen=True, slots=True)
class Settings:
    """What one keeper is told.

    ``standby_names`` is the value of ``synchronous_standby_names`` in postgresql.conf. The primary goes on alone when
    its standby has not confirmed a commit for ``patience_s``; a standby that makes progress gets ``max_wait_s``.
    A fenced peer is kept out of Corosync for ``reset_s``.
    With the commit fence, a primary has a lease of ``lease_ms``, and so has the node with the proxies' VIP,
    which has one of the addresses in ``proxy_vips``.
    ``all_instances`` are those of the cluster if all of them are pairs, and is empty otherwise.
    """

    instance: str
    peer: str
    peer_address: str
    data: str
    port: int
    sockets: str
    standby_names: str
    patience_s: float
    reset_s: int
    all_instances: tuple[str, ...]
    failover_slots: bool = False
    max_wait_s: int = 0
    lease_ms: int = 0
    proxy_vips: tuple[str, ...] = ()


def find_settings_file(instance: str) -> str:
    """Return the path of pair-keeper's settings, which exist exactly for the instances that are synchronous pairs."""
    return f"{SETTINGS}/{instance}.json"


def write_settings(settings: Settings) -> str:
    """Return the text of the settings file."""
    fields = asdict(settings)
    for key in ("lease_ms", "proxy_vips"):
        if not fields[key]:  # the previous release rejects that key
            del fields[key]
    return json.dumps(fields, indent=2) + "\n"


def read_settings(text: str) -> Settings:
    """Read what ``write_settings`` wrote."""
    fields = json.loads(text)
    for key in ("all_instances", "proxy_vips"):
        fields[key] = tuple(fields.get(key, ()))
    return Settings(**fields)
