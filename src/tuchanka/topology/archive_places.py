"""Checks the table ``[archive]``, and resolves the places of its repositories, while a topology is loaded."""

from collections.abc import Iterator
from typing import Any

from tuchanka.base.errors import Problem
from tuchanka.base.instance_paths import overlap
from tuchanka.base.system_paths import PATHS
from tuchanka.topology.defaults import derive_backup_intervals
from tuchanka.topology.explain import shown
from tuchanka.topology.found import SERVERS
from tuchanka.topology.model import Table
from tuchanka.topology.service_hosts import check_repository_host
from tuchanka.topology.types import BUCKET, DAY_S, STORE

HTTPS, PGBACKREST_PORT = 443, 8432
ON_REPOSITORY_HOST = f"{PATHS.home}/archive"
"""The default of ``archive.directory`` on a repository host; a lab's machine has its data disk there."""
ARCHIVE_PLACES = (
    "set one of store (a lab's S3 store), endpoint (an S3 service), host (a repository host) and directory"
)


def resolve_place(model: Table, asked: Table, host: str | None = None) -> dict[str, Any]:
    """Return the endpoint, port, directory, path and bucket of the backup repository in the TOML table ``asked``.

    ``model`` is the whole topology file. ``host`` is a pgBackRest repository host, which only the first repository
    has.
    """
    name, _, port = (f"{asked.store}.{model.domain}" if asked.store else asked.endpoint or host or "").partition(":")
    directory = asked.directory or (ON_REPOSITORY_HOST if host else None)
    return {
        "endpoint": "" if directory else name,
        "port": int(port or (PGBACKREST_PORT if host else HTTPS)),
        "directory": directory,
        "path": f"{directory or ''}/{model.name}",
        "bucket": asked.bucket or BUCKET,
    }


def check_archive(model: Table) -> Iterator[Problem]:
    """Yield the errors in the topology's ``[archive]`` table: invalid repository locations and intervals."""
    archive = model.archive
    if archive is None:
        yield from check_repository_host(model, "")
        return
    yield from _check_place(model, archive, "archive", archive.host)
    if archive.second:
        yield from _check_place(model, archive.second, "archive.second", None)
        first, second = resolve_place(model, archive, archive.host), resolve_place(model, archive.second)
        is_nested = archive.directory and archive.second.directory and overlap(first["path"], second["path"])
        if not archive.host and (first == second or is_nested):
            yield Problem(
                "archive.second", "is the place of the first repository", "choose another bucket or directory"
            )
    yield from check_repository_host(model, (archive.host or "").partition(":")[0])
    if archive.keep_s % DAY_S:
        yield Problem("archive.keep", "is not a whole number of days", 'use a value such as "14d"')
    full_s, differential_s = derive_backup_intervals(archive)
    if differential_s > full_s:
        yield Problem("archive.differential", "is longer than archive.full", "set it to at most archive.full")
    for key, interval, seconds in (
        ("backup_at", "full", full_s),
        ("verify_at", "verify", archive.verify_s),
        ("test_restore_at", "test_restore", archive.test_restore_s),
    ):
        if getattr(archive, key) and (seconds or 1) % DAY_S:
            yield Problem(
                f"archive.{key}", "needs an interval of whole days", f'set {interval} to a value such as "7d"'
            )


def _check_place(model: Table, asked: Table, table: str, host: str | None) -> Iterator[Problem]:
    """Yield errors unless the repository ``asked``, at the key ``table``, has exactly one valid location."""
    places = [place for place in (asked.store, asked.endpoint, host or asked.directory) if place]
    if len(places) != 1:
        hint = ARCHIVE_PLACES if table == "archive" else ARCHIVE_PLACES.replace(", host (a repository host)", "")
        yield Problem(table, "specifies two stores" if places else "specifies no store", hint)
    elif asked.store is not None:
        yield from _check_lab_store(model, asked, table, asked.store)
    elif asked.endpoint is None:
        yield from _check_directory(model, asked, table, host)
    else:
        for key in ("bucket", "key_file"):
            if getattr(asked, key) is None:
                yield Problem(f"{table}.{key}", "this key is missing", "add the key, which an S3 endpoint requires")


def _check_directory(model: Table, asked: Table, table: str, host: str | None) -> Iterator[Problem]:
    """Yield the errors of a backup repository in a directory: ``asked`` is its TOML table, at the key ``table``."""
    for key in ("bucket", "region", "key_file", "ca_file"):
        if key in asked.model_fields_set:
            yield Problem(f"{table}.{key}", "belongs to an S3 service", "remove it")
    if host is None and model.provider != SERVERS:
        hint = (
            "add host, a machine of [services] that keeps the directory"
            if table == "archive"
            else "set store instead"
        )
        yield Problem(f"{table}.directory", "the nodes of a lab share no file system", hint)
    if host and asked.backup_from == "standby" and "backup_from" in asked.model_fields_set:
        what = "pgBackRest on a node can't use a standby and a repository host in one backup"
        yield Problem("archive.backup_from", what, "remove the key; backups are then read from the primary's disk")


def _check_lab_store(model: Table, asked: Table, table: str, store: str) -> Iterator[Problem]:
    """Yield errors if the lab machine ``store`` runs no S3, or the table ``asked`` has keys of an external S3."""
    if store not in model.services:
        machines = ", ".join(model.services) or "there is none yet"
        yield Problem(
            f"{table}.store", f"there is no machine {shown(store)} in [services]", f"choose from: {machines}"
        )
    elif STORE not in model.services[store].runs:
        yield Problem(f"{table}.store", f"no store runs on {store}", f'set runs = ["{STORE}"] for that machine')
    for key in ("bucket", "key_file", "ca_file", "passphrase_file"):
        if getattr(asked, key) is not None:
            yield Problem(f"{table}.{key}", "is valid only with an endpoint, not with a lab's store", "remove it")
