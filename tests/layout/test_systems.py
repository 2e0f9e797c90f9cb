"""Only ``machines/systems`` and ``system_paths.py`` know the package manager and the directories of a system."""

import re
from pathlib import Path

from tuchanka.cluster.contract.stack import machine_files
from tuchanka.machines.systems import SYSTEMS
from tuchanka.services import registry
from tuchanka.topology.load import load
from tuchanka.topology.traits import NAMES

SOURCE = Path(__file__).parents[2] / "src" / "tuchanka"
# Documentation may name a directory in backticks.
EVERYWHERE = r"\bapt\b|\bdpkg\b|/(etc|usr/lib)/postgresql|(?<!`)/var/(lib|log)/postgresql"
IN_DEPLOYMENT = (
    rf"{EVERYWHERE}|\b(dnf|rpm|firewall-cmd|semanage|restorecon|pg_(create|drop|ls)clusters?)\b|postgresql@"
    r"|/var/lib/pgsql|/usr/pgsql-|/usr/lib(exec)?/pacemaker|/etc/(default|sysconfig|ssl|pki|ldap|openldap)/"
)
# What reads other people's clusters, what exists only in labs, and the defaults of the agents, which also work alone.
NOT_DEPLOYING = re.compile(
    r"/adopt/|/reader\.py|/boot_units\.sh|^trials/|^node/agent/|^cluster/deployment/system\.py"
    r"|^services/accounts/(servers|templates/(directory|slapd))"
)
# packages.txt lists what a lab's host needs. Root runs directories.sh on the nodes, and it takes no path on trust.
EXEMPT = re.compile(r"^(machines/systems/|base/system_paths\.py$|base/directories\.sh$)|/packages\.txt$|\.pyc$")


def test_no_other_file_knows_a_distribution():
    files = {str(file.relative_to(SOURCE)): file for file in SOURCE.rglob("*") if file.is_file()}
    found = [
        f"{name}:{number}: {match[0]}"
        for name, file in files.items()
        if not EXEMPT.search(name)
        for number, line in enumerate(file.read_text(encoding="utf-8", errors="replace").splitlines(), 1)
        if (match := re.search(EVERYWHERE if NOT_DEPLOYING.search(name) else IN_DEPLOYMENT, line))
    ]
    assert found == []


def test_the_system_has_packages_for_every_stack_and_service():
    for system in SYSTEMS.values():
        assert system.packages.stacks.keys() == {*NAMES}
        others = {"sysctl", "psql", "Python", "postgres exporter", "pgbouncer exporter"}
        assert system.packages.services.keys() == {*registry.packages(), *others} - {"pgbackrest"}


def test_no_program_of_the_nodes_imports_the_system():
    """They have no ``__init__.py``, and so no ``system_of``."""
    topology = load(SOURCE.parents[1] / "examples" / "services.toml")
    files = {
        path: file for machine in topology.machines for path, file in machine_files(topology, machine.name).items()
    }
    assert any("/collector/" in path for path in files)
    assert [path for path, file in files.items() if "\nfrom tuchanka.machines.systems import" in file.content] == []


def test_only_the_entry_points_ask_whether_a_deployment_is_on_servers():
    """All other code asks ``Topology.environment`` for the capability that it needs."""
    asking = {path.relative_to(SOURCE).parts[0] for path in SOURCE.rglob("*.py") if ".on_servers" in path.read_text()}
    assert asking == {"api", "topology", "ui"}
