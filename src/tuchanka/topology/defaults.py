"""The values of omitted keys that depend on other keys: the safest that the cluster allows. Pure.

An adopted cluster is described, not designed, so there an omitted key means that the feature is absent.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TypeVar

from tuchanka.node.slots.rules import SLOT_PARAMETERS
from tuchanka.topology.failover import Patroni, Synchronous
from tuchanka.topology.found import SERVERS
from tuchanka.topology.instance import SYNC_SINCE
from tuchanka.topology.model import Table, model_of
from tuchanka.topology.traits import traits_of
from tuchanka.topology.types import DAY_S

T = TypeVar("T")
MAX_WAIT_S = 600
FULL_S = 7 * DAY_S


def choose(given: T | None, default: T) -> T:
    """Return the value that the file gives a key, or ``default`` if the file omits the key."""
    return default if given is None else given


def derive_backup_intervals(archive: Table) -> tuple[int, int]:
    """Return the seconds between full backups, and those before a differential backup."""
    full_s = archive.full_s or min(FULL_S, archive.keep_s)
    return full_s, archive.differential_s or min(DAY_S, full_s)


@dataclass(frozen=True, slots=True)
class ClusterDefaults:
    """Derives the keys of one validated ``cluster`` table of the file ``model``; a key in the file always wins."""

    model: Table
    cluster: Table

    @property
    def _is_adopted(self) -> bool:
        """Whether the topology describes an existing cluster on servers, which tuchanka did not deploy."""
        return self.model.provider == SERVERS and self.model.network is None

    @property
    def _is_pacemaker(self) -> bool:
        """Whether the cluster uses Pacemaker, the only stack that fences nodes."""
        return traits_of(self.cluster.stack).fences

    @property
    def _has_helpers(self) -> bool:
        """Whether the nodes run tuchanka's own resource agent, instead of Patroni or plain PAF (``stock``)."""
        return self._is_pacemaker and not (self._is_adopted or self.model.helpers.stock)

    def list_copies(self, instance: Table) -> tuple[str, ...]:
        """Return the nodes that have a copy of the instance."""
        return tuple(choose(instance.nodes, self.cluster.nodes))

    def derive_version(self, instance: Table) -> int:
        """Return the instance's major version of PostgreSQL."""
        return int(instance.postgresql or self.cluster.postgresql or self.model.postgresql)

    def derive_witness(self) -> bool:
        """Return whether the witness votes; by default it does where the nodes alone could tie."""
        count = len(self.cluster.nodes)
        is_needed = self.model.witness is not None and count % 2 == 0 and not self._is_adopted
        if not self._is_pacemaker and count > 2:  # a witness runs one etcd, which a smaller cluster may need
            is_needed &= sum(other.stack == self.cluster.stack for other in self.model.clusters.values()) == 1
        return choose(self.cluster.witness, is_needed)

    def derive_rejoin(self) -> str:
        """Return how a failed node rejoins: by default "automatic" with tuchanka's resource agent, else "manual".

        Patroni's nodes rejoin regardless of this key.
        """
        return choose(self.cluster.rejoin, "automatic" if self._has_helpers else "manual")

    def derive_commit_fence(self) -> bool:
        """Return whether a standby is promoted once the old primary can't get commits acknowledged, before its reset.

        By default it is if the cluster has tuchanka's resource agent, watchdogs, and only two-node synchronous
        instances.
        """
        modes = map(self.derive_synchronous, self.cluster.instances.values())
        is_possible = self._has_helpers and "watchdog" in self.cluster.fencing.levels
        return choose(
            self.cluster.fencing.commit_fence, is_possible and all(mode and mode.fallback for mode in modes)
        )

    def derive_patroni(self) -> Patroni:
        """Return the cluster's settings for Patroni."""
        table = self.cluster.patroni
        default = (
            Patroni() if self._is_pacemaker or self._is_adopted else Patroni(watchdog="required", plain_api="read")
        )
        keys = table.model_dump(exclude={"profile", "watchdog", "plain_api"}, exclude_none=True)
        if self._is_strict_by_default():
            keys.setdefault("synchronous_mode_strict", True)
        watchdog, plain_api = choose(table.watchdog, default.watchdog), choose(table.plain_api, default.plain_api)
        return Patroni(table.profile, watchdog, keys, plain_api)

    def derive_synchronous(self, instance: Table) -> Synchronous | None:
        """Return the instance's synchronous replication; ``None`` if replication is asynchronous.

        ``fallback`` lets the primary of two copies commit alone; under Pacemaker, the daemon pair-keeper manages
        that.
        """
        table, copies = instance.synchronous, self.list_copies(instance)
        if table is None:
            if "synchronous" in instance.model_fields_set or self._is_adopted or len(copies) < 2:
                return None
            table = model_of(Synchronous)()
        # If a site has several copies but not all, a commit must not be confirmed by those alone.
        neighbours = 0 if self._is_adopted else self._count_neighbours(copies)
        # Patroni ignores sites, so there only the number of confirming standbys can ensure that.
        count = choose(table.count, 1 if self._is_pacemaker else neighbours + 1)
        is_ordered = self._is_pacemaker and table.method == "FIRST" and neighbours > 0
        fallback = choose(table.fallback, count == 1 and self._can_be_pair(copies))
        has_pair_daemon = fallback and self._has_helpers
        return Synchronous(
            method=table.method,
            count=count,
            other_site_first=choose(table.other_site_first, is_ordered),
            fallback=fallback,
            max_wait_s=choose(table.max_wait_s, MAX_WAIT_S if has_pair_daemon else 0),
            crash_failover=choose(table.crash_failover, has_pair_daemon),
            through_vip=table.through_vip,
        )

    def derive_failover_slots(self, instance: Table) -> bool:
        """Return whether the instance synchronizes logical slots; by default it does unless a key rules that out."""
        is_possible = (
            self.derive_version(instance) >= SYNC_SINCE
            and len(self.list_copies(instance)) > 1
            and instance.failback != "automatic"
            and _allows_slot_synchronization(instance.settings)
        )
        return choose(instance.failover_slots, is_possible and not self._is_adopted)

    def derive_ssl(self, instance: Table) -> str:
        """Return the instance's TLS mode: by default "required", but "on" if it had clients or disables TLS."""
        keeps_plaintext = self._is_adopted or instance.data_from or instance.settings.get("ssl") == "off"
        return choose(instance.ssl, "on" if keeps_plaintext else "required")

    def derive_privileged_clients(self, instance: Table) -> bool:
        """Return whether ``postgres`` and the cluster's roles may log in from the clients' networks."""
        return choose(instance.privileged_clients, self._is_adopted)

    def _is_strict_by_default(self) -> bool:
        """Return whether Patroni's commits wait for a lost standby, as they do unless an instance has two copies."""
        synchronous = filter(self.derive_synchronous, self.cluster.instances.values())
        fewest = min((len(self.list_copies(instance)) for instance in synchronous), default=0)
        return fewest > 2 and not (self._is_pacemaker or self._is_adopted)

    def _count_neighbours(self, copies: Sequence[str]) -> int:
        """Return the most standbys that a primary has in its own site; 0 if all copies are in one site."""
        sites = Counter(self.cluster.nodes[node].site for node in copies)
        return max(sites.values()) - 1 if len(sites) > 1 else 0

    def _can_be_pair(self, copies: Sequence[str]) -> bool:
        """Return whether a primary on one of these nodes can safely commit alone while its standby is lost."""
        if len(copies) != 2 or self._is_adopted:
            return False
        if self._is_pacemaker:
            return self._has_helpers and len(self.cluster.nodes) == 2 and self.derive_witness()
        return not self.cluster.patroni.synchronous_mode_strict


def _allows_slot_synchronization(settings: Mapping[str, str]) -> bool:
    """Say whether the user's PostgreSQL settings keep ``hot_standby_feedback`` on, and leave slot syncing alone."""
    has_feedback = settings.get("hot_standby_feedback", "on").lower() in {"on", "true", "yes", "1"}
    return has_feedback and settings.keys().isdisjoint(SLOT_PARAMETERS)
