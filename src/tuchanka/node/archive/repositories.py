"""Chooses the repository on which a node's commands work.

Each repository has a pgBackRest configuration of its own. With both in one configuration, ``archive-push`` fails if
either is down, so PostgreSQL would offer no later segment to the other.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TypeVar

from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Completed, Runner
from tuchanka.base.waiting import together
from tuchanka.node.archive.paths import CONF, FIRST, SECOND, Repository
from tuchanka.node.archive.pgbackrest import Unavailable

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class _Client:
    machine: Runner
    repository: Repository

    @property
    def name(self) -> str:
        return self.machine.name

    async def command(self, argv: Sequence[str]) -> list[str]:
        return await self.machine.command(self.repository.redirect(argv))

    async def run(
        self,
        argv: Sequence[str],
        *,
        stdin: bytes = b"",
        user: str | None = None,
        timeout: float = 60,
        check: bool = True,
    ) -> Completed:
        argv = self.repository.redirect(argv)
        return await self.machine.run(argv, stdin=stdin, user=user, timeout=timeout, check=check)


def use_repository(machine: Runner, repository: Repository) -> Runner:
    """Return the machine as a client of this repository. A unit's commands need ``Repository.redirect``, too."""
    plain = machine.machine if isinstance(machine, _Client) else machine
    return plain if repository == FIRST else _Client(plain, repository)


def get_repository(machine: Runner) -> Repository:
    """Return the repository on which the machine's commands work."""
    return machine.repository if isinstance(machine, _Client) else FIRST


async def list_repositories(machine: Runner) -> tuple[Repository, ...]:
    """Return the repositories that are configured on the machine."""
    listed = await machine.run(["ls", SECOND.locate(CONF)], check=False)
    return (FIRST, SECOND) if listed.stdout.strip().endswith(SECOND.locate(CONF)) else (FIRST,)


async def try_each(
    machine: Runner, act: Callable[[Runner], Awaitable[T]], repositories: Sequence[Repository] = ()
) -> tuple[dict[Repository, T], list[str]]:
    """Act on these repositories, or on all, at once. Return the results, and a sentence for each failure.

    Raises:
        Unavailable, DeploymentError: the act has failed on every repository.
    """

    async def attempt(repository: Repository) -> T | Exception:
        try:
            return await act(use_repository(machine, repository))
        except (Unavailable, DeploymentError) as error:
            return error

    repositories = repositories or await list_repositories(machine)
    outcomes = dict(zip(repositories, await together(*map(attempt, repositories)), strict=True))
    errors = {repository: error for repository, error in outcomes.items() if isinstance(error, Exception)}
    failures = [f"{place} is unavailable ({getattr(error, 'what', error)})" for place, error in errors.items()]
    if len(errors) == len(outcomes):
        first = errors[repositories[0]]
        raise Unavailable(", and ".join(failures)) if isinstance(first, Unavailable) and failures[1:] else first
    return {place: result for place, result in outcomes.items() if not isinstance(result, Exception)}, failures
