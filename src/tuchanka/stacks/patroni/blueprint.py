"""The stack before it runs: see ``contract.blueprint``."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, replace

from tuchanka.base.files import File
from tuchanka.cluster.contract.blueprint import Blueprint
from tuchanka.stacks.patroni import lint
from tuchanka.stacks.patroni.settings import (
    KEYS,
    WATCHDOG_S,
    Settings,
    find_max_lag,
    margin_s,
    predict,
    predict_lost_standby_s,
    rules,
    settings_of,
)
from tuchanka.topology.prediction import ClientTimeout, Reaction, TimingSheet
from tuchanka.topology.types import Cluster, Topology


class PatroniBlueprint:
    """Patroni, etcd and vip-manager, by each cluster's own table."""

    lint_votes = staticmethod(lint.lint_votes)
    lint_instances = staticmethod(lint.lint_instances)
    lint_timeouts = staticmethod(lint.lint_timeouts)

    def make_timing_sheets(
        self, topology: Topology, clusters: Sequence[Cluster], faults: Mapping[str, Reaction]
    ) -> Iterator[TimingSheet]:
        """Yield the settings, rules and predicted outages for each group of clusters with equal settings."""
        pairs = {cluster.name for cluster in clusters if any(instance.is_pair for instance in cluster.instances)}
        alike: dict[Settings, list[str]] = {}
        for cluster in clusters:
            lag = min(find_max_lag(cluster, instance) for instance in cluster.instances)
            alike.setdefault(replace(settings_of(cluster), maximum_lag_on_failover=lag), []).append(cluster.name)
        for settings, names in alike.items():
            margin = margin_s(settings)
            reset = f"is reset {WATCHDOG_S} s before its lease ends, if it has a watchdog"
            hangs = "serves on" if settings.watchdog == "off" else reset
            lost_s, has_pairs = predict_lost_standby_s(settings), not pairs.isdisjoint(names)
            blocks = f"a synchronous pair's commits wait for {lost_s:.1f} s after the loss of the standby's node"
            yield TimingSheet(
                clusters=tuple(names),
                title=f"Patroni, profile {settings.profile}",
                word="setting",
                shown={key: str(getattr(settings, key)).lower() for key in KEYS},
                values=asdict(settings),
                rules=rules(settings),
                predicted={fault: prediction for fault in faults if (prediction := predict(settings, faults[fault]))},
                stock=None,
                margins=(
                    f"safety margin of a cut-off primary: {margin} s; a primary whose Patroni hangs {hangs}",
                    *([blocks] if has_pairs else []),
                ),
                figures={"safety_margin_s": margin, **({"lost_standby_blocks_s": lost_s} if has_pairs else {})},
            )

    def derive_client_timeout(self, topology: Topology, cluster: Cluster) -> ClientTimeout:
        """Return how long a cut-off primary can serve clients: the lease's ttl, or unlimited without watchdog."""
        settings = settings_of(cluster)
        if settings.watchdog == "off":
            return ClientTimeout(None, "without a watchdog, a primary whose Patroni hangs keeps running")
        condition = "" if settings.watchdog == "required" else ", if its node has a watchdog"
        return ClientTimeout(settings.ttl, f"by then, a primary without a lease has stopped{condition}")

    def timeouts(self, topology: Topology) -> Mapping[str, int]:
        """Return no timeouts: Patroni doesn't use the topology's ``[timing]`` table."""
        return {}

    def units_on_boot(self, cluster: Cluster) -> Sequence[str]:
        """Return no units to enable at installation: Patroni's are enabled when the cluster is started."""
        return ()

    def fencing_files(self, cluster: Cluster, node: str, passwords: Mapping[str, str]) -> dict[str, File]:
        """Return no password files: Patroni uses no fencing devices."""
        return {}


BLUEPRINT: Blueprint = PatroniBlueprint()
