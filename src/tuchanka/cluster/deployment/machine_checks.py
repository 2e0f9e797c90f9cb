"""The scripts that check a machine's services and record its outlook, for commands, monitors and observers. Pure."""

import shlex

from tuchanka.base.files import File
from tuchanka.base.quoting import with_variables
from tuchanka.base.sections import limited, side_by_side
from tuchanka.cluster.deployment.record import RECORD
from tuchanka.cluster.outlook import OUTLOOK, SHOW_OUTLOOK
from tuchanka.machines.systems import system_of
from tuchanka.machines.systems.system import OF_CLUSTERS
from tuchanka.postgres.proxy_access import BREACH_HINT, find_proxy_rules
from tuchanka.services import observer, registry
from tuchanka.services.monitor import OUTLOOK_DIRECTORY
from tuchanka.services.node_package import read_node_file
from tuchanka.services.zabbix.names import SERVICES
from tuchanka.topology.types import Topology

SERVICES_S = 8
EDITED_RULES = """\
recorded=$(grep -s ' {path}$' {record} | tail -n 1)
[ -z "$recorded" ] || echo "$recorded" | sha256sum --check --status ||
    echo "{path} was edited, and the proxies do not enforce the edit: put the rules in the topology's hba"
"""


def list_checks(topology: Topology, machine: str) -> list[str]:
    """Return the scripts of the machine's services, and those that report rules which the proxies do not enforce."""
    scripts = [*registry.checks(topology, machine)]
    for instance in topology.cluster_of(machine).instances if topology.is_node(machine) else ():
        if instance.proxy and machine in instance.nodes:
            scripts.append(EDITED_RULES.format(record=RECORD, path=f"{instance.paths.config}/pg_hba.conf"))
            breaches = find_proxy_rules(topology, instance).breaches
            scripts += (shlex.join(["echo", f"{instance.name}: {breach}; {BREACH_HINT}"]) for breach in breaches[:1])
    return scripts


def render_service_checks(topology: Topology, machine: str) -> dict[str, str]:
    """Return the section that prints the problems of a machine's services. A check that fails is a problem."""
    failed = 'echo "a check of its services has failed with the exit status $?"'
    checks = "\n".join(f"sh <<'CHECK' || {failed}\n{script}\nCHECK" for script in list_checks(topology, machine))
    late = "[ $? != 124 ] || echo 'the checks of its services have timed out: check its load and its storage'"
    return {SERVICES: limited(SERVICES_S, f"sh <<'CHECKS'\n{checks}\nCHECKS\n{late}")}


def render_outlook(topology: Topology, machine: str) -> dict[str, str]:
    """Return the section that records and prints a machine's outlook. A lab has no automatic updates."""
    directories = [] if topology.environment.owns_machines else ["/", "/var"]  # in a lab, those are the host's
    for cluster in topology.clusters:
        is_replica = any(replica.name == machine for replica in cluster.replicas)
        for data in (
            instance.paths.data for instance in cluster.instances if is_replica or machine in instance.nodes
        ):
            directories += (data, f"{data}/pg_wal/", f"{data}/pg_tblspc/*/")
    for place in topology.archive.repositories.values() if topology.archive else ():
        if place.host == machine or (place.directory and not place.host and topology.is_node(machine)):
            directories.append(place.path)
    commands = system_of(topology).commands
    script = with_variables(
        read_node_file("observer/outlook.sh"),
        kept=OUTLOOK_DIRECTORY,
        directories=" ".join(directories or ["/"]),
        find_updates=commands.find_security_updates if topology.environment.has_mirror else "",
        package_state=commands.package_state,
        excluded="|".join(OF_CLUSTERS),
    )
    return {OUTLOOK: f"sh <<'OUTLOOK'\n{script}OUTLOOK\n{SHOW_OUTLOOK}"}


def render_observer_check(topology: Topology, machine: str) -> dict[str, File]:
    """Return path → file of the program that makes an observer's report."""
    if not observer.has_observer(topology, machine):
        return {}
    sections = render_service_checks(topology, machine) | render_outlook(topology, machine)
    return {observer.CHECK: File(f"#!/bin/sh\nexport TMPDIR=/run\n{side_by_side(sections)}\n", mode=0o755)}
