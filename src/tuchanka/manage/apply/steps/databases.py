"""The step that changes an instance's declared databases and roles."""

from collections.abc import Collection
from dataclasses import dataclass
from typing import override

from tuchanka.manage.apply.planning.databases import list_begun_versions
from tuchanka.manage.apply.steps.base import ClusterStep, Context
from tuchanka.manage.databases.establishing import establish_declarations


@dataclass(frozen=True)
class ChangeDatabases(ClusterStep):
    """Makes the databases and roles of an ``instance`` as declared; it reverts manual changes of ``taken_over``."""

    instance: str
    taken_over: tuple[str, ...]
    summary = "change the databases and roles of {step.instance}"
    needs_healthy_cluster = is_measured = False  # it needs only a primary, and interrupts no client

    @override
    def list_subjects(self) -> Collection[tuple[str, str]]:
        return [(self.instance, subject) for subject in self.taken_over]

    @override
    def uses_extensions_of(self, instance: str) -> bool:
        return instance == self.instance

    @override
    async def take(self, context: Context) -> None:
        """Compare the current primary with the declarations again, and make the changes there."""
        begun = list_begun_versions(self.instance, context.transition.topologies)
        await establish_declarations(
            context.deployment, self.instance, context.progress, taken_over=self.taken_over, begun=begun
        )
