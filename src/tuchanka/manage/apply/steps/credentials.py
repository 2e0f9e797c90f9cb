"""The steps that renew passwords, certificates and CAs on all machines of the serving clusters."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar, override

from tuchanka.manage.apply import rotation
from tuchanka.manage.apply.steps.base import Context, Step
from tuchanka.manage.install import renewal
from tuchanka.manage.install.renewal import Renewable
from tuchanka.manage.procedure.tasks import Task


@dataclass(frozen=True)
class Renewal(Step):
    """Distributes new credentials of one ``kind``; ``owner`` is the deployment or the cluster that needs them."""

    owner: str
    kind: ClassVar[Renewable]
    summary = "generate new {step.kind}, and activate them on all machines"
    reads_user_files = True

    @property
    @override
    def target(self) -> str:
        return self.owner

    @override
    def list_log_entries(self) -> Sequence[str]:
        return [f"new {self.kind}"]

    @override
    async def take(self, context: Context) -> None:
        for cluster in context.list_serving_clusters():
            await renewal.complete(context.deployment, cluster, context.progress)


class RenewPasswords(Renewal):
    """Replaces the generated passwords. They are generated first, because the heartbeat needs its new password."""

    kind = Renewable.PASSWORDS

    @override
    async def prepare(self, context: Context) -> None:
        """Generate new passwords before any step, and set that of the client which measures the downtime."""
        await renewal.begin_passwords(context.deployment, context.list_serving_clusters())


class RenewCertificates(Renewal):
    """Replaces the machines' certificates by new certificates of the same CA."""

    kind = Renewable.CERTIFICATES

    @override
    async def take(self, context: Context) -> None:
        renewal.renew(context.deployment, self.kind)
        await super().take(context)
        rotation.note_unrenewed_certificates(context.list_serving_clusters())


class Rotation(Renewal):
    """One half of the rotation of the CA, whose tasks ``rotation.py`` has."""

    @override
    def list_tasks(self, context: Context) -> Sequence[Task]:
        clusters = context.list_serving_clusters()
        return rotation.list_tasks(context.deployment, self.kind, clusters, context.plan.replicas, context.progress)


class AddAuthority(Rotation):
    """Begins the rotation."""

    kind = Renewable.AUTHORITY
    summary = "generate a new CA, and have all machines trust it beside the present CA"


class ReplaceKeys(Rotation):
    """Completes the rotation."""

    kind = Renewable.KEYS
    summary = "replace all certificates and the witness's keys, and end the trust in the old CA"
