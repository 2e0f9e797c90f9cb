"""What an instance with ``data_from`` keeps of the single server whose data it has taken over. Pure.

``apply`` reads this from the server and records it in the deployment's state. A topology file can't hold it, because
it may contain secrets and any character. The instance's own keys take precedence.
"""

from collections.abc import Mapping
from dataclasses import replace

from tuchanka.base.instance_paths import ROLE_PREFIX, InstancePaths
from tuchanka.node.slots.rules import SLOT_PARAMETERS
from tuchanka.topology.instance import Instance
from tuchanka.topology.requirements import PRELOADED_EXTENSIONS
from tuchanka.topology.single_server import Inheritance
from tuchanka.topology.types import Topology

PRELOADED = "shared_preload_libraries"
OF_ARCHIVE = frozenset({"archive_mode", "archive_command", "archive_library", "archive_timeout"})
FOR_REWIND = "wal_log_hints"


def with_inheritance(topology: Topology, records: Mapping[str, Inheritance]) -> Topology:
    """Return the topology with the settings that its instances inherit from the single servers they took over.

    ``records`` maps an instance to that server's recorded settings. They replace any inherited before, and the
    instance's own keys take precedence.
    """
    prefixed, clusters = {record.prefixed_cluster for record in records.values()}, []
    for cluster in topology.clusters:
        prefix = ROLE_PREFIX if cluster.name in prefixed else ""
        instances = (
            _inherit(topology, replace(instance, role_prefix=prefix), records.get(instance.name))
            for instance in cluster.instances
        )
        clusters.append(replace(cluster, instances=tuple(instances)))
    return replace(topology, clusters=tuple(clusters))


def list_own_settings(instance: Instance) -> dict[str, str]:
    """Return the settings that the topology file gives an instance."""
    inherited = instance.inherited.settings if instance.inherited else {}
    return {name: value for name, value in instance.settings.items() if name not in inherited}


def locate_own_configs(instance: Instance) -> dict[str, str]:
    """Return each node that had a server before the cluster → the directory of that server's own configuration."""
    record = instance.inherited
    if record is None or instance.data_from is None:
        return {}
    names = {instance.data_from: record.name} | {node: replica.name for node, replica in record.replicas.items()}
    return {node: InstancePaths(record.version, name).config for node, name in names.items()}


def list_preloaded(instance: Instance) -> list[str]:
    """Return those of the instance's extensions that tuchanka adds to ``shared_preload_libraries`` by itself."""
    return [name for name in instance.extensions if name in PRELOADED_EXTENSIONS]


def split_list(value: str) -> list[str]:
    """Return the items of a parameter that is a list of libraries or directories."""
    return [word for item in value.split(",") if (word := item.strip().strip('"'))]


def _inherit(topology: Topology, instance: Instance, record: Inheritance | None) -> Instance:
    """Return the instance with the settings in ``record``, those of the single server whose data it took over.

    Its own settings win, and those that tuchanka manages are dropped. ``None`` removes all inherited settings.
    """
    explicit = list_own_settings(instance)
    if record is None:
        return replace(instance, settings=explicit, inherited=None)
    settings = {name: value for name, value in record.settings.items() if name not in explicit}
    if not instance.data_from:  # the data still needs its packages, and pg_rewind the hints
        settings = {name: value for name, value in settings.items() if name == FOR_REWIND}
        record = replace(record, hba=(), ident=())
    if topology.archive and instance.archive:
        settings = {name: value for name, value in settings.items() if name not in OF_ARCHIVE}
    if instance.failover_slots:
        for_slots = {*SLOT_PARAMETERS, "hot_standby_feedback"}
        settings = {name: value for name, value in settings.items() if name not in for_slots}
    if list_preloaded(instance) and PRELOADED in settings:
        settings[PRELOADED] = ",".join(dict.fromkeys((*split_list(settings[PRELOADED]), *list_preloaded(instance))))
    return replace(instance, settings=settings | explicit, inherited=replace(record, settings=settings))
