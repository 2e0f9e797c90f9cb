"""A finding is one thing that is wrong with a running cluster; for a configuration, see ``errors.Problem``. Pure."""

from dataclasses import KW_ONLY, dataclass, replace
from typing import Literal

from tuchanka.base.advice import Words

# fmt: off
Code = Literal[
    # A cluster
    "change-running", "change-unfinished", "change-waiting", "client-network-down", "cluster", "cluster-blank",
    "cluster-stopped", "constraint", "etcd-full", "fencing-off", "maintenance", "no-coordinator", "no-quorum",
    "no-vote", "state-unknown", "unmanaged", "unprotected",
    # A machine
    "check-failed", "disk-filling", "etcd-silent", "fencing-blocked", "fencing-device", "gateway-silent", "link-down",
    "links-unwatched", "machine-blank", "needs-administrator", "node-off", "node-offline", "node-pending",
    "node-silent", "node-standby", "node-stopped", "node-unclean", "rejoining", "resource-failed", "service",
    "updates-pending", "watchdog",
    # An instance
    "no-primary", "no-synchronous-standby", "pair-alone", "pair-unready", "pair-waiting", "slot-at-risk",
    "two-primaries", "vip", "writes-down", "writes-unknown",
    # A copy
    "address", "alone", "awaits-nodes", "behind", "boot", "certificate", "closed", "commits", "configuration",
    "copy-silent", "data", "delayed", "dependency", "disk", "diverged", "file", "library", "lost", "memory",
    "network", "node", "not-streaming", "other-server", "password", "paused", "query", "quorum", "read-only",
    "refused", "room", "score", "settings", "slot", "sorting", "stopped", "unknown", "wal", "wraparound",
    "writes-outside", "wrong-role",
    # A copy, with an alarm that ``counts`` the code
    "archive", "backup", "checksum", "connections", "drift", "durability", "expiry", "freeze", "lock-wait",
    "open-transaction", "replica", "slow-commits", "vacuum", "vanished",
]
# fmt: on


@dataclass(frozen=True, slots=True)
class Finding:
    """What is wrong (``says``), what to do (``hint``), and the command in that advice (``remedy``).

    ``says`` and ``hint`` are only for people; decisions use the ``code`` and the other fields.

    ``subject`` is the cluster, machine, instance, copy or VIP that has the problem. A copy also has its ``instance``
    and its ``node``. A check of one server leaves the subject empty, and ``says`` is then a predicate, such as "is
    stopped"; ``attribute_to_copy`` makes a sentence of it.

    The finding explains the ``alarms`` of its subject, or those of the whole cluster if it ``is_general``.
    An advisory finding stops no planned work. ``cause`` is another finding, with whose text this one ends.
    ``quote`` is another program's error that ``says`` contains. ``observer`` is the machine that has found
    the problem, at ``observed_at`` in seconds since 1970.
    """

    code: Code
    says: str
    hint: str = ""
    remedy: Words = ()
    _: KW_ONLY
    subject: str = ""
    instance: str = ""
    node: str = ""
    alarms: tuple[str, ...] = ()
    is_general: bool = False
    is_advisory: bool = False
    is_limited_to_database: bool = False
    cause: "Finding | None" = None
    quote: str = ""
    observer: str = ""
    observed_at: float | None = None

    @property
    def text(self) -> str:
        """The line that ``status`` prints."""
        return f"{self.says}: {self.hint}" if self.hint else self.says

    def locate_on_copy(self, instance: str, node: str) -> "Finding":
        """Return the finding with "INSTANCE on NODE" as its subject; its text stays unchanged."""
        return replace(self, subject=name_copy(instance, node), instance=instance, node=node)

    def attribute_to_copy(self, instance: str, node: str) -> "Finding":
        """Return the finding with "INSTANCE on NODE" as its subject, and in front of its text."""
        return replace(self.locate_on_copy(instance, node), says=f"{name_copy(instance, node)} {self.says}")

    def has_cause(self, other: "Finding") -> bool:
        """Say whether the other finding is this one's ``cause``, whatever observer or advice it has got since."""
        cause = self.cause
        if cause is None:
            return False
        return (cause.code, cause.subject, cause.says) == (other.code, other.subject, other.says)

    def explains(self, alarm: str, about: str) -> bool:
        """Say whether this finding is a cause of the named ``alarm`` on the subject ``about``, such as a node.

        A general finding concerns every subject, and a copy's finding also concerns its instance.
        """
        return alarm in self.alarms and (self.is_general or about in {self.subject, self.instance})


def name_copy(instance: str, node: str) -> str:
    """Return the name of an instance's copy on a node, as findings and metrics have it."""
    return f"{instance} on {node}"
