"""What ``apply`` requires before it removes the archive or a repository. The backups stay where they are. Pure."""

from collections.abc import Sequence
from pathlib import Path

from tuchanka.base.errors import DeploymentError
from tuchanka.node.archive.paths import FIRST, SECOND, Repository
from tuchanka.topology.differ import find_key_changes
from tuchanka.topology.types import Topology


def is_removed(earlier: Sequence[Topology], desired: Topology) -> bool:
    """Say whether the desired topology ends the archiving of any instance."""
    return any(_list_removed_keys(topology, desired) for topology in earlier)


def match_repositories(applied: Topology, desired: Topology) -> dict[Repository, Repository]:
    """Map each repository that stays, or moves to another host, from its old rank (first or second) to its new.

    A new passphrase beside a second repository means a new, empty repository instead of a copy.
    """
    old, new = applied.archive, desired.archive
    if not (old and new):
        return {}
    ranks = {repository.place: rank for rank, repository in new.repositories.items()}
    matches = {rank: ranks[archive.place] for rank, archive in old.repositories.items() if archive.place in ranks}
    is_rotated = SECOND in matches and Path(old.passphrase_file or "").name != Path(new.passphrase_file or "").name
    return matches | {FIRST: FIRST} if old.host and new.host and not is_rotated else matches


def is_first_exchanged(applied: Topology, desired: Topology) -> bool:
    """Say whether the change keeps some backup repository, but makes another repository the first."""
    matches = match_repositories(applied, desired)
    return bool(matches) and matches.get(FIRST) != FIRST


def list_retired(applied: Topology, desired: Topology) -> list[str]:
    """Return the locations of the backup repositories that the change drops while archiving continues."""
    repositories = applied.archive.repositories if applied.archive and desired.archive else {}
    staying = match_repositories(applied, desired)
    return [repository.place for rank, repository in repositories.items() if rank not in staying]


def _list_removed_keys(applied: Topology, desired: Topology) -> list[str]:
    """Return the keys that end the archiving of all instances, or of single instances."""
    if not (applied.archive and desired.archive):
        return ["archive", f"services.{applied.archive.host}"] if applied.archive else []
    archived = {instance.name for cluster in applied.clusters for instance in cluster.instances if instance.archive}
    return [
        f"clusters.{cluster.name}.instances.{instance.name}.archive"
        for cluster in desired.clusters
        for instance in cluster.instances
        if instance.name in archived and not instance.archive
    ]


def refuse_unsafe_removal(applied: Topology, desired: Topology, *, prune: bool) -> None:
    """Refuse to drop a repository or archiving without ``prune``, or to end archiving along with other changes."""
    if (retired := list_retired(applied, desired)) and not prune:
        what = f"no recovery would use the backups in {' and '.join(retired)} any more"
        hint = "pass --prune to retire that repository"
        raise DeploymentError(what, where=desired.source, hint=hint, code="needs-prune")
    removed_keys = _list_removed_keys(applied, desired)
    if not removed_keys:
        return
    if others := [change.key for change in find_key_changes(applied, desired) if change.key not in removed_keys]:
        what, hint = "apply can't change this key while it removes the archive", "change it with a separate apply"
        raise DeploymentError(what, where=f"{desired.source}: {others[0]}", hint=hint, code="key-unchangeable")
    if not prune:
        what, hint = "without archiving, backups and PITR end", "pass --prune to confirm the removal"
        raise DeploymentError(what, where=desired.source, hint=hint, code="needs-prune")
