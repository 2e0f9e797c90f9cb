"""What an instance needs on its nodes, and what is lost or blocked: ports, replication, settings, archive. Pure."""

from collections.abc import Iterator
from dataclasses import replace

from tuchanka.base.errors import Problem
from tuchanka.manage.lint.machines import BUILT_IN
from tuchanka.node.slots.rules import SLOT_PARAMETERS
from tuchanka.postgres import log_files
from tuchanka.postgres.effective import GUARDED, boolean, guarded, weaknesses
from tuchanka.postgres.known import locales, objection, parameters
from tuchanka.postgres.tls import offers_tls
from tuchanka.services import registry
from tuchanka.topology.explain import dotted, shown, suggest_table
from tuchanka.topology.inheritance import PRELOADED, list_preloaded, split_list
from tuchanka.topology.instance import SYNC_SINCE, Instance
from tuchanka.topology.model import TopologyInput
from tuchanka.topology.remarks import counted, instance_key
from tuchanka.topology.types import Topology

GIVEN_OUT = range(32768, 61000)
"""Ports that Linux gives to outgoing connections: ip_local_port_range in ip(7)."""


def instances_have_room(topology: Topology) -> Iterator[Problem]:
    """Report ports in the ephemeral range, instances with one node, and VIPs that no node could hold."""
    for cluster in topology.clusters:
        for instance in cluster.instances:
            key = instance_key(cluster, instance)
            if instance.port in GIVEN_OUT:
                what = (
                    f"port {instance.port} is in Linux's ephemeral range, so an outgoing connection may occupy it "
                    "when the server starts"
                )
                yield Problem(f"{key}.port", what, f"use a port below {GIVEN_OUT.start}", "warning")
            standbys = max(len(instance.nodes) - 1, 0)
            if not instance.nodes:
                what = "the instance has no node to hold the VIP"
                yield Problem(f"{key}.primary_vip", what, "add nodes to the instance")
            elif not standbys:
                what = "the instance has only one node, so losing that node causes an outage until it is repaired"
                yield Problem(f"{key}.nodes", what, "add a second node in another site", "warning")
            if len(instance.standby_vips) > standbys:
                spare = instance.standby_vips[standbys]
                what = f"no standby is left to hold {spare.name}: the instance has {counted(standbys, 'standby')}"
                hint = "remove the VIP, or add a node to the instance"
                yield Problem(f"{key}.standby_vips[{standbys}]", what, hint)


LOCALES = ("lc_monetary", "lc_numeric", "lc_time")
CONNECTIONS = (("max_connections", "100"), ("superuser_reserved_connections", "3"), ("reserved_connections", "0"))
"""How many there are, and what is reserved of them, with the values where nothing is set."""


def settings_keep_guarantees(topology: Topology) -> Iterator[Problem]:
    """Report PostgreSQL settings that are invalid, or that conflict with other keys or weaken a guarantee."""
    for cluster in topology.clusters:
        for replica in cluster.replicas:
            copy = replace(cluster.instances[0], settings=replica.settings)
            yield from _values(topology, f"clusters.{cluster.name}.replicas.{replica.name}", copy)
        for instance in cluster.instances:
            key = instance_key(cluster, instance)
            yield from _weaknesses(key, instance)
            for role in instance.roles:
                table = f"{key}.{dotted(('roles', role.name))}"
                yield from _weaknesses(table, replace(instance, settings=role.settings))
            if not topology.adopted:  # there they run
                yield from _values(topology, key, instance)
            yield from _accepted(key, instance)
            if instance.failover_slots:
                for what, hint in _find_slot_conflicts(instance):
                    yield Problem(f"{key}.failover_slots", what, hint)
            if instance.ssl == "required" and not offers_tls(instance):
                what = "requires TLS, which settings.ssl turns off: no client could connect"
                yield Problem(f"{key}.ssl", what, 'remove settings.ssl, or set ssl = "on"')


def _find_slot_conflicts(instance: Instance) -> Iterator[tuple[str, str]]:
    """Yield what would defeat ``failover_slots``, and the remedy."""
    if instance.found:
        yield "tuchanka does not configure the slots of an adopted cluster", "remove the key"
    if instance.postgresql < SYNC_SINCE:
        hint = f"run 'tuchanka upgrade {instance.name} --to {SYNC_SINCE}' first"
        yield f"slot synchronization needs PostgreSQL {SYNC_SINCE}", hint
    if instance.failback == "automatic":
        yield "an automatic failback does not wait until the slots are synchronized", 'set failback = "wait"'
    if boolean(instance.settings.get("hot_standby_feedback", "on")) == "off":
        yield "slot synchronization needs hot_standby_feedback", "remove settings.hot_standby_feedback"
    for name in SLOT_PARAMETERS:
        if name in instance.settings:
            yield f"the cluster sets {name} itself", f"remove settings.{name}"


def _weaknesses(key: str, instance: Instance) -> Iterator[Problem]:
    """Report the settings that weaken a guarantee: as errors, or as warnings if ``accept`` lists them."""
    for weakness in weaknesses(instance):
        name = weakness.parameter
        where, what = f"{key}.settings.{name}", f"{weakness.consequence} ({name} = {weakness.value})"
        remove = "remove it"
        if name not in GUARDED:
            remove = "remove the setting, because a role's settings belong in its table under roles"
        if not weakness.guarantees:
            if name not in instance.accept:
                yield Problem(where, what, f'add accept = ["{name}"] if this is intended', "warning")
        elif name in instance.accept:
            what += "; accepted, so trials don't check this guarantee"
            yield Problem(where, what, f"{remove}, to restore the guarantee", "warning")
        else:
            yield Problem(where, what, f'{remove}, or add accept = ["{name}"] if this is intended')


def _values(topology: Topology, key: str, instance: Instance) -> Iterator[Problem]:
    """Yield a problem for each setting or requirement of the instance with which the server would not start."""
    known_locales = {"", *BUILT_IN, topology.locale, *(instance.requires.locales if instance.requires else ())}
    yield from _check_requirements(key, instance)
    for name, value in instance.settings.items():
        complaint = objection(instance.postgresql, name, value)
        if complaint and name not in parameters(instance.postgresql):
            hint = suggest_table(TopologyInput, (*key.split("."), "settings", name))
            complaint = complaint[0], hint or complaint[1]
        if name in LOCALES and value not in known_locales:
            hint = f"choose from: {', '.join(sorted(known_locales - {''}))}"
            complaint = f"the machines have no locale {shown(value)}", hint
        if complaint:
            yield Problem(f"{key}.settings.{name}", f"{complaint[0]}: the server would not start", complaint[1])
    if problem := log_files.find_problem(instance):
        yield Problem(f"{key}.settings.log_destination", *problem)
    # Whole numbers without a unit; what else was written is a finding already.
    written = [instance.settings.get(name, usual) for name, usual in CONNECTIONS]
    most, *reserved = (int(text) if text.isdecimal() else 0 for text in written)
    if most and sum(reserved) >= most:
        what = f"{sum(reserved)} of {most} connections are reserved: the server would not start"
        yield Problem(f"{key}.settings.max_connections", what, f"set it to more than {sum(reserved)}")


def _check_requirements(key: str, instance: Instance) -> Iterator[Problem]:
    """Report extensions missing from shared_preload_libraries, and unknown locales, under the table ``key``."""
    for name in list_preloaded(instance):
        if name not in split_list(instance.settings.get(PRELOADED, name)):
            what = f"lacks the extension {name}"
            yield Problem(f"{key}.settings.{PRELOADED}", what, "add it to the list", "warning")
    if instance.requires is None:
        return
    for name in instance.requires.locales:
        if name.partition(".")[0].partition("@")[0] not in {"C", "POSIX", *locales()}:
            hint = 'use a locale such as "de_DE.UTF-8"'
            yield Problem(f"{key}.requires.locales", f"{name} is not an available locale", hint)


def _accepted(key: str, instance: Instance) -> Iterator[Problem]:
    """Report the entries of ``accept`` (settings that are weak on purpose) that are unknown, repeated or needless."""
    weak = {weakness.parameter for weakness in weaknesses(instance)}
    for role in instance.roles:
        weak.update(weakness.parameter for weakness in weaknesses(replace(instance, settings=role.settings)))
    if instance.synchronous:
        weak.add("synchronous_commit")  # a role or a database may have it, which the topology does not show
    known = parameters(instance.paths.version)
    for index, name in enumerate(instance.accept):
        if guarded(name) is None and "." not in name and known and name.lower() not in known:
            what = f"PostgreSQL {instance.paths.version} has no parameter {name}"
            hint = f"name a parameter that may differ between the nodes, or choose from: {', '.join(GUARDED)}"
            yield Problem(f"{key}.accept[{index}]", what, hint)
        elif name in instance.accept[:index]:
            yield Problem(f"{key}.accept[{index}]", f"{name} is listed twice", "remove the duplicate", "warning")
        elif guarded(name) and name not in weak:
            what = f"the value of {name} weakens no guarantee, so there is nothing to accept"
            yield Problem(f"{key}.accept[{index}]", what, "remove it", "warning")


def settings_of_services_are_theirs(topology: Topology) -> Iterator[Problem]:
    """Yield an error for each PostgreSQL parameter that both an instance and an optional service set."""
    for cluster in topology.clusters:
        for instance in cluster.instances:
            taken = {name for node in instance.nodes for name in registry.settings(topology, cluster, instance, node)}
            for name in sorted(taken & instance.settings.keys()):
                what = "a service of the topology sets this parameter"
                yield Problem(f"{instance_key(cluster, instance)}.settings.{name}", what, "remove it")


def services_leave_guarantees_alone(topology: Topology) -> Iterator[Problem]:
    """Yield an error if an optional service, such as monitoring, sets a safety-critical parameter such as fsync.

    The usual check of those parameters, ``postgres.effective``, sees only the instance's own settings.
    """
    for cluster in topology.clusters:
        for instance in cluster.instances:
            taken = {name for node in instance.nodes for name in registry.settings(topology, cluster, instance, node)}
            for name in sorted(filter(guarded, taken)):
                what = f"a service of the topology sets {name}, and the service's guarantees depend on that value"
                yield Problem(instance_key(cluster, instance), what, "remove the service")


def machines_run_something(topology: Topology) -> Iterator[Problem]:
    """Warn of each machine in ``[services]`` that runs no service."""
    for machine in topology.services:
        if not machine.runs:
            what, hint = "no service runs on this machine", "add a service, or remove the machine"
            yield Problem(f"services.{machine.name}.runs", what, hint, "warning")


def archive_is_of_use(topology: Topology) -> Iterator[Problem]:
    """Report an archive that is missing or unused, expires its only backup, or could be lost with one place."""
    archive = topology.archive
    if archive is None:
        if not (topology.environment.is_disposable or topology.adopted):
            what = "there are no backups, and no standby keeps data that a mistake has deleted"
            yield Problem("archive", what, "add [archive] (docs/backup.md#configure-the-archive)", "warning")
        return
    if not any(instance.archive for cluster in topology.clusters for instance in cluster.instances):
        hint = "remove [archive], or remove archive = false from an instance"
        yield Problem("archive", "no instance is archived", hint, "warning")
    if archive.keep_s < archive.full_s:
        what = "is shorter than archive.full: a backup would expire before the next full backup"
        yield Problem("archive.keep", what, "increase archive.keep, or decrease archive.full")
    if archive.second is None and not topology.environment.owns_machines:
        place = f"on {archive.host}" if archive.host else "in one place"
        what = f"all backups are {place}, and would be lost with it"
        yield Problem("archive", what, "add a second repository as [archive.second]", "warning")
    if machine := archive.store or archive.host:
        site = topology.machine(machine).site
        if any(node.site == site for cluster in topology.clusters for node in cluster.nodes):
            key = "archive.store" if archive.store else "archive.host"
            what = f"{machine} shares the site {site} with nodes, and the archive would be lost together with them"
            yield Problem(key, what, "move the archive to a separate site", "warning")
