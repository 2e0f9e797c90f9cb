"""Rotates every key that an administrator could have copied, while the clusters serve.

``--renew authority`` has every member trust a second CA, and then clients get that CA, too. ``--renew keys`` replaces
all certificates by those of the second CA, and ends the trust in the first. No step begins before the previous step
is in force on every machine, so any two machines can always verify each other.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace
from functools import partial

from tuchanka.base.certificates import list_certificates
from tuchanka.base.errors import DeploymentError
from tuchanka.base.quoting import literal
from tuchanka.base.waiting import apart, wait_until
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.single_server import handover_of
from tuchanka.cluster.deployment import authorities
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.secrets import authority, forget_role_certificates
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.open_changes import OpenChange
from tuchanka.cluster.state_store.journal import RotationEntry, read_entry
from tuchanka.manage.apply.acting.replicas import update_replicas
from tuchanka.manage.install import renewal
from tuchanka.manage.install.renewal import Renewable
from tuchanka.manage.procedure.owed import note_owed
from tuchanka.manage.procedure.tasks import Task
from tuchanka.node.postgres.psql import psql
from tuchanka.postgres.tls import has_deployment_certificate, offers_tls, wanted_settings
from tuchanka.services.base import LAB_CA, TLS_CERTIFICATE, TLS_KEY
from tuchanka.stacks.common.own_objects import list_own_roles
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import list_addresses
from tuchanka.topology.types import Cluster

HOLDS = ("the trust in the old CA",)
RELOAD_S = 30.0
HANDSHAKE = """trusted=$(mktemp); trap 'rm "$trusted"' EXIT; cat > "$trusted"
timeout 10 openssl s_client -starttls postgres -connect "$1" -verify_return_error -CAfile "$trusted" < /dev/null
"""
END_STRANGERS = """select pg_terminate_backend(pid) from pg_stat_activity
 where usename in ({roles}) and host(client_addr) not in ({members});
"""


def check_rotation(deployment: Deployment, kinds: Collection[Renewable]) -> None:
    """Refuse ``--renew keys`` before a new CA exists that clients could have been given.

    It is allowed together with ``--renew authority``, and to resume a rotation.
    """
    if Renewable.KEYS not in kinds or Renewable.AUTHORITY in kinds:
        return
    is_resumed = read_entry(deployment.path, RotationEntry()).report
    if not (is_resumed or authorities.has_two_authorities(deployment.folder, deployment.topology)):
        what = "clients that verify the CA would refuse the new certificates"
        hint = "first run 'tuchanka apply --renew authority', or add that option to replace the CA at once"
        raise DeploymentError(what, where=deployment.topology.name, hint=hint, code="obstacle")


def find_rest(deployment: Deployment, clusters: tuple[str, ...]) -> OpenChange | None:
    """Return the unfinished half of a CA rotation, for ``status`` to show; ``None`` unless two CAs are trusted.

    The user completes it with ``apply --renew keys``.
    """
    if authorities.has_two_authorities(deployment.folder, deployment.topology):
        return OpenChange(RotationEntry.SUBJECT, clusters, ("apply", "--renew", "keys"), holds=HOLDS, state="waiting")
    return None


def list_tasks(
    deployment: Lab | Servers,
    kind: Renewable,
    clusters: Sequence[Cluster],
    replicas: Collection[str],
    progress: Progress,
) -> list[Task]:
    """Return the resumable tasks of one half of a CA rotation in these clusters, and on the named ``replicas``.

    ``AUTHORITY`` has all machines trust a new CA beside the old CA. ``KEYS`` issues new certificates, ends the trust
    in the old CA, renews the witness's keys, and ends outside sessions of tuchanka's roles.
    """
    folder, topology = deployment.folder, deployment.topology

    async def distribute() -> None:
        for cluster in clusters:
            await renewal.complete(deployment, cluster, progress)
        await update_replicas(deployment, replicas, progress)

    async def trust() -> None:
        renewal.mark_all(deployment, Renewable.AUTHORITY)
        authorities.add_next_authorities(folder, topology)
        forget_role_certificates(folder)
        await distribute()

    async def certify() -> None:
        await distribute()
        renewal.renew(deployment, Renewable.CERTIFICATES)
        authorities.sign_with_next_authorities(folder, topology)
        await distribute()
        for instance in (instance for cluster in clusters for instance in cluster.instances):
            await _wait_for_certificates(deployment, instance, progress)
        note_unrenewed_certificates(clusters)

    async def distrust() -> None:
        renewal.mark_all(deployment, Renewable.AUTHORITY)
        authorities.retire_former_authorities(folder, topology)
        await distribute()

    async def end() -> None:
        for cluster in clusters:
            await _renew_witness(deployment, cluster, progress)
            await _end_strangers(deployment, cluster, replicas)

    acts = (trust,) if kind is Renewable.AUTHORITY else (certify, distrust, end)
    return [Task(act.__name__, act, HOLDS, is_measured=True) for act in acts]


def note_clients(deployment: Deployment) -> None:
    """While two CAs are trusted, remind the user to give clients the new CA and to complete the rotation."""
    if authorities.has_two_authorities(deployment.folder, deployment.topology):
        note_owed(
            f"still owed: give the clients that verify the CA a node's {LAB_CA}, which has both CAs, and renew the "
            "certificates of roles; then run 'tuchanka apply --renew keys'"
        )


def note_unrenewed_certificates(clusters: Sequence[Cluster]) -> None:
    """Have the command name each certificate for clients that is the user's own, which no renewal replaces."""
    for instance in (instance for cluster in clusters for instance in cluster.instances):
        if offers_tls(instance) and not has_deployment_certificate(instance):
            file = wanted_settings(instance).get("ssl_cert_file", "server.crt")
            note_owed(
                f"not renewed: {instance.name} presents {file}; replace that file and its key on every node, "
                "or use the deployment's certificate with "
                f'settings.ssl_cert_file = "{TLS_CERTIFICATE}" and settings.ssl_key_file = "{TLS_KEY}"'
            )
        if instance.proxy and instance.proxy.certificate_file:
            note_owed(
                f"not renewed: the proxies of {instance.name} present {instance.proxy.certificate_file}; "
                "replace that file and its key, and run 'tuchanka apply'"
            )


async def _wait_for_certificates(deployment: Deployment, instance: Instance, progress: Progress) -> None:
    """Wait until each running server shows a certificate of the new CA, unless it has the user's certificate."""
    signing = list_certificates(authority(deployment.folder, deployment.topology).read_text())[0]

    async def is_verified(node: str) -> bool:
        argv = ["sh", "-ec", HANDSHAKE, "handshake", f"{deployment.topology.machine(node).address}:{instance.port}"]
        return not (await deployment.machine(node).run(argv, stdin=signing.encode(), check=False)).status

    if has_deployment_certificate(instance):
        with progress.step("handshake", instance.name):
            for node in instance.nodes:
                what, hint = f"the new certificate on {node}", f"see 'tuchanka logs {node}'"
                await wait_until(partial(is_verified, node), deadline_s=RELOAD_S, interval_s=1, what=what, hint=hint)


async def _renew_witness(deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
    """Renew the witness's keys for a cluster; tell the user if its CA stays because other clusters share it."""
    witness = deployment.topology.witness
    if not (cluster.witness and witness):
        return
    others = await handover_of(cluster).list_witnessed(deployment.machine(witness.name)) - {cluster.name}
    with progress.step("witness", witness.name):
        await configuration_of(cluster).renew_witness(deployment, cluster, is_shared=bool(others))
    if others:
        note_owed(f"{witness.name} keeps the CA of its quorum device, which {', '.join(sorted(others))} also uses")


async def _end_strangers(deployment: Deployment, cluster: Cluster, replicas: Collection[str]) -> None:
    """End the sessions of tuchanka's roles from outside the deployment; report where old passwords may remain."""
    topology = deployment.topology
    hosts = (*topology.machines, *(vip for instance in cluster.instances for vip in instance.vips))
    addresses = (str(address) for host in hosts for address in list_addresses(host))
    members = ", ".join(map(literal, ("127.0.0.1", "::1", *addresses)))
    for instance in cluster.instances:
        own_roles = list_own_roles(replace(cluster, instances=(instance,)))
        roles = (role for role in own_roles if role != instance.paths.heartbeat)
        statement = END_STRANGERS.format(roles=", ".join(map(literal, roles)), members=members)
        copies = (*instance.nodes, *(replica.name for replica in cluster.replicas if replica.name in replicas))
        _, failures = await apart(*(psql(deployment.machine(name), instance.port, statement) for name in copies))
        note_owed(*(f"sessions with an old password may remain: {failure}" for failure in failures))
    for replica in cluster.replicas:
        if replica.name not in replicas:
            note_owed(f"still owed: the replica {replica.name} has the old keys: run 'tuchanka apply' for the cause")
        elif replica.delay_s:
            note_owed(f"the delayed replica {replica.name} accepts the old passwords for another {replica.delay_s} s")
