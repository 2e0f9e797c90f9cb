"""Declared databases and roles that PostgreSQL would refuse, or that belong to the cluster itself. Pure."""

from collections.abc import Iterator

from tuchanka.base.errors import Problem
from tuchanka.base.instance_paths import HEARTBEAT, REPLICATOR, REWINDER, ROLE_PREFIX
from tuchanka.node.proxy.names import CHECK_ROLE, LOOKUP_ROLE
from tuchanka.node.proxy.pools import count_usable
from tuchanka.node.roles.roles import RESERVED
from tuchanka.node.roles.settings import PEOPLE
from tuchanka.postgres import rewind
from tuchanka.postgres.database_rules import can_be_in_rule
from tuchanka.postgres.known import objection
from tuchanka.postgres.proxy_settings import can_have_entry, derive_budget, list_pool_sizes
from tuchanka.services import exporters
from tuchanka.services.accounts.names import CERTIFIED
from tuchanka.services.extensions import CRON
from tuchanka.topology.database_values import NAME_BYTES
from tuchanka.topology.databases import Database
from tuchanka.topology.explain import dotted, shown
from tuchanka.topology.instance import Instance
from tuchanka.topology.remarks import instance_key
from tuchanka.topology.requirements import PRELOADED_EXTENSIONS
from tuchanka.topology.types import Topology

SYSTEM_DATABASES = ("postgres", "template0", "template1")
LEAST_SHARED = 2
"""The server connections that own pool sizes must leave: for password lookups, and for other databases."""


def check_databases(topology: Topology) -> Iterator[Problem]:
    """Yield the errors in the declared databases and roles of all instances."""
    for cluster in topology.clusters:
        for instance in cluster.instances:
            key = instance_key(cluster, instance)
            for database in instance.databases:
                table = f"{key}.{dotted(('databases', database.name))}"
                yield from _check_database(instance, database, table)
                if database.has_own_pool:
                    yield from _check_own_pool(instance, database, table)
            yield from _check_roles(topology, instance, key)


def _list_cluster_names(instance: Instance, *names: str) -> set[str]:
    """Return what the cluster calls its own roles or databases; a single server's owner keeps the plain names."""
    return {*(ROLE_PREFIX + name for name in names), *(() if instance.data_from else names)}


def _check_database(instance: Instance, database: Database, key: str) -> Iterator[Problem]:
    if database.name in {*SYSTEM_DATABASES, *_list_cluster_names(instance, HEARTBEAT)}:
        yield Problem(key, "this database belongs to PostgreSQL or to the cluster", "choose another name")
    elif len(database.reader_group.encode()) > NAME_BYTES or database.reader_group.startswith("pg_"):
        what = f"PostgreSQL would not accept {shown(database.reader_group)} as the name of its readers' group"
        yield Problem(key, what, "choose a name of at most 55 bytes that does not begin with pg_")
    for name in (database.name, *database.logins) if database.client_networks else ():
        if not can_be_in_rule(name):
            hint = "choose a name without double quotes and a leading slash, or use the instance's client_networks"
            yield Problem(f"{key}.client_networks", f"pg_hba.conf can't have the name {shown(name)}", hint)
    for name in database.extensions:
        if name == CRON:
            yield Problem(f"{key}.extensions", "pg_cron is only in the database postgres", "use the instance's jobs")
        elif name in PRELOADED_EXTENSIONS and name not in instance.extensions:
            hint = "add it to the instance's extensions, too"
            yield Problem(f"{key}.extensions", f"{name} must be preloaded", hint)


def _check_own_pool(instance: Instance, database: Database, key: str) -> Iterator[Problem]:
    """Yield the problems of ``pooling`` and ``pool_size`` in the table ``key`` of one database."""
    if not (instance.proxy and instance.proxy.is_pooled):
        hint = 'set proxy.pooling = "transaction"'
        yield Problem(key, "has keys for PgBouncer, but the instance has no pooling", hint, "warning")
        return
    if not can_have_entry(database.name):
        hint = "remove pooling and pool_size, or choose a name of ASCII letters, digits and _.- other than pgbouncer"
        yield Problem(key, "PgBouncer's configuration can't have this name", hint)
    reserved = sum(list_pool_sizes(instance).values())
    most = count_usable(derive_budget(instance, instance.proxy)) - LEAST_SHARED
    if database.pool_size and reserved > most:
        what = f"the databases' own pools have {reserved} connections, and each proxy has only {most} for them"
        yield Problem(f"{key}.pool_size", what, "lower this key, or raise max_connections or proxy.connections")


def _check_roles(topology: Topology, instance: Instance, table: str) -> Iterator[Problem]:
    """Yield the errors in the roles of the instance with the key ``table``: reserved names, and invalid settings."""
    reserved = {"postgres", *RESERVED, LOOKUP_ROLE, CHECK_ROLE, exporters.ROLE, *map(rewind.role, instance.nodes)}
    reserved |= _list_cluster_names(instance, REPLICATOR, REWINDER, HEARTBEAT)
    reserved |= {PEOPLE, CERTIFIED} if topology.accounts.directory or topology.accounts.realm else set()
    reserved.update(*((database.reader_group, database.writer_group) for database in instance.databases))
    for role in instance.roles:
        key = f"{table}.{dotted(('roles', role.name))}"
        if role.name in reserved or role.name.startswith("pg_"):
            what = f"the role {shown(role.name)} belongs to PostgreSQL, to the cluster, or to a database as its group"
            yield Problem(key, what, "choose another name")
        if topology.accounts.directory and PEOPLE in role.member_of:
            what = f"the LDAP synchronization would lock out a member of {PEOPLE} that the directory lacks"
            yield Problem(f"{key}.member_of", what, f"remove {PEOPLE}")
        for name, value in role.settings.items():
            if complaint := objection(instance.postgresql, name, value):
                yield Problem(f"{key}.settings.{name}", *complaint)
