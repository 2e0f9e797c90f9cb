"""What ``data_directory`` and ``wal_directory`` may be. Pure."""

import re
from collections.abc import Iterator
from itertools import combinations
from typing import TYPE_CHECKING

from tuchanka.base.instance_paths import overlap

if TYPE_CHECKING:
    from tuchanka.topology.types import Cluster

PATH = re.compile(r"(/(?:[A-Za-z0-9_@+-]|\{version\})(?:[A-Za-z0-9_.@+-]|\{version\})*){2,}")
LONGEST = 200
OF_THE_SYSTEM = re.compile(
    r"/(bin|boot|dev|etc|lib\w*|proc|root|run|sbin|sys|tmp|usr(?!/local/)|var/(tmp|run|lib/tuchanka))/.*"
    r"|/var/lib/(postgresql/)?"
)
EXAMPLE = 'use a path like "/srv/postgresql/{version}/shop"'


def read_directory(value: object) -> object:
    """Return a path, or a table of version → path, without final slashes; or raise ``ValueError(what, hint)``."""
    if not isinstance(value, dict):
        return _read_path(value)
    if not value or not all(version.isdecimal() for version in value):
        raise ValueError("isn't a table of major versions", 'use one like { 17 = "/srv/pg/a", 18 = "/srv/pg/b" }')
    return {version: _read_path(path) for version, path in value.items()}


def _read_path(value: object) -> str:
    path = value.rstrip("/") if isinstance(value, str) else ""
    if len(path) > LONGEST or not PATH.fullmatch(path):
        raise ValueError("isn't an absolute path of two or more names in letters, digits and _.@+-", EXAMPLE)
    if OF_THE_SYSTEM.fullmatch(f"{path}/"):
        raise ValueError("is a system directory", EXAMPLE)
    return path


def read_archive_directory(value: object) -> str:
    """Return the path of the archive's directory, without a final slash; or raise ``ValueError(what, hint)``."""
    path, example = value.rstrip("/") if isinstance(value, str) else "", 'use a path like "/mnt/archive"'
    if len(path) > LONGEST or "{" in path or not PATH.fullmatch(f"{path}/name"):
        raise ValueError("isn't an absolute path in letters, digits and _.@+-", example)
    if OF_THE_SYSTEM.fullmatch(f"{path}/"):
        raise ValueError("is a system directory", example)
    return path


def find_conflicts(cluster: "Cluster") -> Iterator[tuple[str, str, str]]:
    """Yield the key, what is wrong and what to do, for directories that can't be used together."""
    used = []
    for instance in cluster.instances:
        for name, path in zip(("data_directory", "wal_directory"), instance.paths.storage, strict=False):
            key, written = f"clusters.{cluster.name}.instances.{instance.name}.{name}", getattr(instance, name)
            used.append((bool(written), key, path, instance))
            if isinstance(written, dict) and str(instance.postgresql) not in written:
                yield key, f"has no path for PostgreSQL {instance.postgresql}", "add that version to the table"
    in_order = sorted(used, key=lambda directory: directory[0])
    for (_, _, taken, owner), (is_written, key, path, instance) in combinations(in_order, 2):
        if is_written and overlap(taken, path) and set(owner.nodes) & set(instance.nodes):
            yield key, f"{path} overlaps {taken} of {owner.name}", "use a separate directory"
