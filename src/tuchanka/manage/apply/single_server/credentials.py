"""Gives a new node the files with which the server itself logs in: for pg_cron, subscriptions and foreign tables.

The files belong to the server's owner, so no line of them is replaced, and their content bypasses the log.
"""

from collections.abc import Mapping

from tuchanka.base.files import File
from tuchanka.base.system_paths import FAMILY_PATHS
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.shared_state import server_of
from tuchanka.manage.install.needs import instances_on
from tuchanka.postgres.single_server import read_as_postgres

OF_TLS = ("postgresql.crt", "postgresql.key", "root.crt", "root.crl")
LIBPQ_FILES = (".pgpass", ".pg_service.conf", *(f".postgresql/{name}" for name in OF_TLS))
LIST_FILES = 'for file; do [ ! -s "$file" ] || [ ! -r "$file" ] || echo "$file"; done'


def merge_passwords(existing: str, given: str) -> str:
    """Return a password file with the ``given`` lines that it lacks at its end. Pure."""
    lines = existing.splitlines()
    return "".join(f"{line}\n" for line in (*lines, *(line for line in given.splitlines() if line not in lines)))


async def copy_credentials(deployment: Deployment, source: str, node: str) -> None:
    """Copy postgres's .pgpass lines, service file and client certificates from ``source`` where a node lacks them."""
    home = FAMILY_PATHS[deployment.topology.family].account_home
    given, existing = [await _read_files(deployment, name, home) for name in (source, node)]
    texts = given | existing
    if (pgpass := f"{home}/.pgpass") in given:
        texts[pgpass] = merge_passwords(existing.get(pgpass, ""), given[pgpass])
    for path, text in texts.items():
        if text != existing.get(path):
            await deployment.machine(node).put({path: File(text, mode=0o600, owner="postgres", group="postgres")})


async def copy_from_primaries(deployment: Deployment, node: str, primaries: Mapping[str, str]) -> None:
    """Copy postgres's libpq files to a new node from the primary of each instance that was a single server."""
    for instance in instances_on(deployment.topology, node):
        if instance.inherited and instance.role_prefix and instance.name in primaries:
            await copy_credentials(deployment, primaries[instance.name], node)


async def _read_files(deployment: Deployment, node: str, home: str) -> dict[str, str]:
    """Return path → text of the libpq files, such as .pgpass, that postgres has in its ``home`` on a node."""
    machine = server_of(deployment.topology, node)
    listed = await machine.run(
        ["sh", "-c", LIST_FILES, "files", *(f"{home}/{name}" for name in LIBPQ_FILES)], user="postgres"
    )
    return {path: await read_as_postgres(machine, path) for path in listed.stdout.splitlines()}
