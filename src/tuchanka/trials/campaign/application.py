"""Runs the user's application beside the heartbeat of a trial: in the lab's network, as the calling user."""

import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tuchanka.base.files import write_atomically
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.secrets import authority
from tuchanka.measure.analysis.application import ApplicationWatch
from tuchanka.measure.analysis.beats import STABLE_S
from tuchanka.measure.analysis.objectives import Objectives
from tuchanka.measure.application.environment import environment_for, format_url
from tuchanka.measure.application.program import Application, find_calling_user, run_application
from tuchanka.measure.application.waiting import RECOVERY_S, wait_for_recovery, wait_for_start
from tuchanka.measure.events.drill import ApplicationTimedOut, Attempt
from tuchanka.postgres.clients import PATIENCE
from tuchanka.postgres.proxy_access import find_own_endpoint
from tuchanka.postgres.tls import has_deployment_certificate
from tuchanka.services.heartbeat import PASSWORD
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster
from tuchanka.trials.campaign.history import History


def application_url(
    deployment: Deployment, instance: Instance, addresses: Sequence[str], port: int, attributes: str, folder: Path
) -> str:
    """Return a URL, with its password, for the heartbeat's database, in which an application may create tables.

    If the URL needs the certificate of the deployment's CA, that is written to ``folder``, for all users to read.
    """
    name, password = instance.paths.heartbeat, deployment.secrets().services[PASSWORD]
    hosts = {"host": ",".join(addresses), "port": ",".join(str(port) for _ in addresses)}
    if len(addresses) > 1:
        hosts |= {"target_session_attrs": attributes, "connect_timeout": str(PATIENCE["connect_timeout"])}
    is_of_deployment = has_deployment_certificate(instance) and not (
        instance.proxy and instance.proxy.certificate_file
    )
    if instance.ssl == "required" and is_of_deployment:  # not every driver uses TLS by itself
        ca_file = folder.absolute() / "ca.pem"
        write_atomically(ca_file, authority(deployment.folder, deployment.topology).read_text(), mode=0o644)
        hosts |= {"sslmode": "verify-ca", "sslrootcert": str(ca_file)}  # a forwarded port has another address
    return format_url({**hosts, "dbname": name, "user": name, "password": password})


@dataclass
class TrialApplication:
    """The application in one trial. Without an ``application``, nothing is run and nothing is waited for."""

    application: Application | None
    objectives: Objectives
    trial: int
    history: History
    progress: Progress
    _watch: ApplicationWatch = field(default_factory=ApplicationWatch)
    _timed_out: bool = False

    @asynccontextmanager
    async def running(self, deployment: Deployment, cluster: Cluster, instance: Instance) -> AsyncIterator[None]:
        """Keep the application running inside the block, which begins when the application works.

        Raises:
            NotHeld: the application does not work even without a fault.
        """
        if self.application is None:
            yield
            return
        endpoint = find_own_endpoint(deployment.topology, instance)
        async with deployment.way_to(cluster, endpoint.addresses, endpoint.port) as (near, port):
            addresses = [near[host] for host in endpoint.addresses]
            url = application_url(deployment, instance, addresses, port, endpoint.attributes, self.history.folder)
            environment = environment_for(url, own_server=True)
            async with run_application(
                self.application,
                environment,
                instance.name,
                self._take,
                rate=deployment.topology.heartbeat.rate,
                wrap=deployment.inside,
                user=find_calling_user(),
            ):
                with self.progress.step("application", "start"):
                    await wait_for_start(self._watch, STABLE_S)
                yield

    def _take(self, attempt: Attempt) -> None:
        self._watch.feed(attempt)
        self.history.add(attempt)

    async def wait_for_recovery(self) -> None:
        """Wait until the application works again; record it if the application does not."""
        if self.application is None or self._timed_out:
            return
        limit_s = self.objectives.max_outage_s or RECOVERY_S
        with self.progress.step("application", "recovery") as note:
            note(f"waiting for {limit_s:g} s at most")
            self._timed_out = not await wait_for_recovery(self._watch, limit_s, STABLE_S)
            note(f"not back: {self._watch.error}" if self._timed_out else "works")
        if self._timed_out:
            self.history.add(ApplicationTimedOut(time.monotonic(), self.trial))
