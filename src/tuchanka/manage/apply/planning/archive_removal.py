"""What ``apply`` requires before it removes the archive or a repository. The backups stay where they are. Pure."""

from collections.abc import Sequence
from pathlib import Path

from tuchanka.base.errors import DeploymentError
from tuchanka.node.archive.paths import FIRST, SECOND, Repository
from tuchanka.topology.differ import find_key_changes
from tuchanka.topology.types import Topology


def is_removed(earlier: Sequence[Topology], now: Topology) -> bool:
    """Say whether the deployment has an archive, or a part of an archive, that the topology lacks."""
    return any(_list_removed_keys(was, now) for was in earlier)


def match_repositories(was: Topology, now: Topology) -> dict[Repository, Repository]:
    """Return old rank → new rank of each repository that stays, or that is copied to another repository host.

    A new passphrase beside a second repository means a new, empty repository instead of a copy.
    """
    old, new = was.archive, now.archive
    if not (old and new):
        return {}
    ranks = {own.place: rank for rank, own in new.repositories.items()}
    matches = {rank: ranks[own.place] for rank, own in old.repositories.items() if own.place in ranks}
    is_rotated = SECOND in matches and len({Path(own.passphrase_file or "").name for own in (old, new)}) > 1
    return matches | {FIRST: FIRST} if old.host and new.host and not is_rotated else matches


def is_first_exchanged(was: Topology, now: Topology) -> bool:
    """Say whether another repository becomes the first, while a repository stays."""
    matches = match_repositories(was, now)
    return bool(matches) and matches.get(FIRST) != FIRST


def list_retired(was: Topology, now: Topology) -> list[str]:
    """Return the places of the repositories that a remaining archive gives up."""
    places = was.archive.repositories if was.archive and now.archive else {}
    return [own.place for rank, own in places.items() if rank not in match_repositories(was, now)]


def _list_removed_keys(was: Topology, now: Topology) -> list[str]:
    """Return the keys that end the archiving of all instances, or of single instances."""
    if not (was.archive and now.archive):
        return ["archive", f"services.{was.archive.host}"] if was.archive else []
    archived = {instance.name for cluster in was.clusters for instance in cluster.instances if instance.archive}
    return [
        f"clusters.{cluster.name}.instances.{instance.name}.archive"
        for cluster in now.clusters
        for instance in cluster.instances
        if instance.name in archived and not instance.archive
    ]


def refuse_unsafe_removal(was: Topology, now: Topology, *, prune: bool) -> None:
    """Refuse a removal that is not confirmed, or that comes with changes whose files must be written first."""
    if (retired := list_retired(was, now)) and not prune:
        what = f"no recovery would use the backups in {' and '.join(retired)} any more"
        raise DeploymentError(
            what, where=now.source, hint="pass --prune to retire that repository", code="needs-prune"
        )
    own = _list_removed_keys(was, now)
    if not own:
        return
    if others := [change.key for change in find_key_changes(was, now) if change.key not in own]:
        what, hint = "apply can't change this key while it removes the archive", "change it with a separate apply"
        raise DeploymentError(what, where=f"{now.source}: {others[0]}", hint=hint, code="key-unchangeable")
    if not prune:
        what, hint = "without archiving, backups and PITR end", "pass --prune to confirm the removal"
        raise DeploymentError(what, where=now.source, hint=hint, code="needs-prune")
