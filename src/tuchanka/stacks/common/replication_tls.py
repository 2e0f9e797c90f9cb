"""Turns on TLS for replication in an order that is safe after each step.

First every server of an instance offers TLS. Then every node gets the authorities of all the servers' certificates.
Only then may a standby ask for TLS: rendered files do so from the next step of ``apply`` on, base backups and rewinds
as soon as their node has the authorities.
"""

import shlex
from collections.abc import Iterable, Sequence
from importlib.resources import files

from tuchanka.base.certificates import join_certificates
from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.files import File
from tuchanka.base.waiting import apart, together, wait_until
from tuchanka.cluster.deployment.authorities import read_retired
from tuchanka.cluster.deployment.edits import filter_file, replace_file
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.secrets import authority
from tuchanka.machines.base import Node
from tuchanka.node.postgres.psql import AS_POSTGRES
from tuchanka.node.postgres.replicator import trust_file
from tuchanka.postgres.config import APPLY_NONLOCAL_BIND
from tuchanka.postgres.tls import listens_everywhere, offers_tls, wanted_settings
from tuchanka.services.base import LAB_CA
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

OFFER_S = 20.0
TO_OFFER = ("ssl", "ssl_cert_file", "ssl_key_file")
NO_ROOT = 3
"""The exit status of tls_anchors.sh for a certificate that can't be verified."""
# Arguments: the data directory and ssl_cert_file. The authorities are its input.
VERIFY = """\
cd "$1" 2> /dev/null
[ ! -e "$2" ] || cat | openssl verify -trusted /dev/stdin -untrusted "$2" "$2"
"""
HANDSHAKE = "timeout 5 openssl s_client -starttls postgres -connect 127.0.0.1:{} < /dev/null > /dev/null 2>&1"


async def find_untrusted(deployment: Deployment, cluster: Cluster) -> list[Instance]:
    """Return the instances that offer TLS with a certificate that a node does not trust, as after its replacement."""
    untrusted = []
    for instance in filter(offers_tls, cluster.instances):
        texts = await read_trust(deployment, instance)
        if all(texts) and await _is_trusted(deployment, instance, texts):
            continue
        if all(texts) or not await is_tls_off(deployment, instance):
            untrusted.append(instance)
    return untrusted


async def is_tls_off(deployment: Deployment, instance: Instance) -> bool:
    """Say whether the files of any of the instance's servers leave ``ssl`` off."""
    return "off" in await together(
        *(_read_setting(deployment.machine(node), instance, "ssl") for node in instance.nodes)
    )


async def read_trust(deployment: Deployment, instance: Instance) -> list[str]:
    """Return each node's file of trusted CAs for replication; empty where there is none."""
    reads = (deployment.machine(node).run(["cat", trust_file(instance.name)], check=False) for node in instance.nodes)
    return [done.stdout for done in await together(*reads)]


async def _is_trusted(deployment: Deployment, instance: Instance, texts: Sequence[str]) -> bool:
    """Say whether each CA bundle in ``texts`` verifies the user's certificate on each node; true without one."""
    if not {"ssl", "ssl_cert_file"} & instance.settings.keys():
        return True
    argv = ["sh", "-c", VERIFY, "verify", instance.paths.data, _wanted_files(instance)[0]]
    checks = (
        deployment.machine(node).run(argv, stdin=text.encode(), user="postgres", check=False)
        for node in instance.nodes
        for text in {*texts}
    )
    return not any(done.status for done in await together(*checks))


def _wanted_files(instance: Instance) -> tuple[str, str]:
    settings = wanted_settings(instance)
    return settings.get("ssl_cert_file", "server.crt"), settings.get("ssl_ca_file", "")


async def secure_replication(deployment: Deployment, instance: Instance) -> None:
    """Have all servers offer TLS, and all nodes trust them, before any standby requires it. Safe to repeat.

    Certificates that are configured now stay trusted beside the wanted ones, so either may be in use.
    One that can't be verified, or that a server can't use, raises ``DeploymentError``.
    """
    nodes = [deployment.machine(name) for name in instance.nodes]
    if not offers_tls(instance):
        await together(*(node.run(["rm", "-f", trust_file(instance.name)]) for node in nodes))
        return
    anchors = await _collect_anchors(nodes, instance)
    await together(*(_offer_tls(node, instance) for node in nodes))
    await _write_trust(deployment, instance, anchors)


async def prepare_node(deployment: Deployment, machine: Node) -> None:
    """Have a newly installed machine trust the deployment's authority, and let its servers bind their VIPs."""
    every = (instance for cluster in deployment.topology.clusters for instance in cluster.instances)
    here = [instance for instance in every if machine.name in instance.nodes]
    if paths := [trust_file(instance.name) for instance in here if offers_tls(instance)]:
        await machine.put(dict.fromkeys(paths, File(authority(deployment.folder, deployment.topology).read_text())))
    if not all(map(listens_everywhere, here)):
        await machine.run(["sh", "-ec", APPLY_NONLOCAL_BIND])


async def trust_new_instance(deployment: Deployment, instance: Instance) -> None:
    """Install the trusted CAs for replication on a new instance's nodes, if its home node's server has TLS on."""
    if offers_tls(instance) and await _read_setting(deployment.machine(instance.home), instance, "ssl") == "on":
        anchors = await _collect_anchors([deployment.machine(name) for name in instance.nodes], instance)
        await _write_trust(deployment, instance, anchors)


async def admit(deployment: Deployment, cluster: Cluster, name: str) -> None:
    """Let a reinstalled node and the other nodes of its instances trust each other's certificates."""
    for instance in filter(offers_tls, cluster.instances):
        if name in instance.nodes and all(await read_trust(deployment, instance)):
            await trust_new_instance(deployment, instance)


async def renew_trust(deployment: Deployment, node: Node, instance: Instance) -> None:
    """Give a node's trust file the deployment's present CAs in place of the retired CAs; the user's CAs stay."""
    path, folder = trust_file(instance.name), deployment.folder
    if held := (await node.run(["sh", "-c", '[ ! -e "$0" ] || cat "$0"', path])).stdout:
        text = join_certificates([authority(folder, deployment.topology).read_text(), held], read_retired(folder))
        await replace_file(node, path, File(text))


async def _write_trust(deployment: Deployment, instance: Instance, anchors: Iterable[str]) -> None:
    """Have all nodes of the instance trust exactly the deployment's CA and the CA certificates ``anchors``."""
    text = join_certificates([authority(deployment.folder, deployment.topology).read_text(), *anchors])
    present = dict(zip(instance.nodes, await read_trust(deployment, instance), strict=True))
    differing = [deployment.machine(name) for name in present if present[name] != text]
    await together(*(replace_file(node, trust_file(instance.name), File(text)) for node in differing))


async def _read_setting(node: Node, instance: Instance, name: str) -> str:
    """Return a parameter as the node's files have it, with ALTER SYSTEM; empty where they can't be read."""
    argv = [f"{instance.paths.programs}/postgres", "-D", instance.paths.config, "-C", name]
    return (await node.run(argv, user="postgres", check=False)).stdout.strip()


async def check_certificates(nodes: Sequence[Node], instance: Instance) -> None:
    """Raise ``DeploymentError`` if standbys could not verify the user's certificates; nothing is changed."""
    if offers_tls(instance) and {"ssl", "ssl_cert_file"} & instance.settings.keys():
        test = ["test", "-x", f"{instance.paths.programs}/postgres"]
        await _collect_anchors([node for node in nodes if not (await node.run(test, check=False)).status], instance)


async def _collect_anchors(nodes: Sequence[Node], instance: Instance) -> Sequence[str]:
    """Return, for each node, the PEM text of the CAs that verify its server's certificate; raise if there are none.

    It is enough that one of the nodes knows a CA.
    """
    anchors, failures = await apart(*(_read_anchors(node, instance) for node in nodes))
    if not failures:
        return anchors
    trusted = await together(*(node.run(["cat", trust_file(instance.name)], check=False) for node in nodes))
    known = join_certificates([*anchors, *(done.stdout for done in trusted)])
    return await together(*(_read_anchors(node, instance, known) for node in nodes))


async def _read_anchors(node: Node, instance: Instance, known: str = "") -> str:
    """Return as PEM the CAs that verify a node's wanted server certificate, and its present one if still valid.

    ``known`` is the PEM of further CAs from other nodes. An unverifiable wanted certificate raises
    ``DeploymentError``.
    """
    script = files("tuchanka.postgres").joinpath("tls_anchors.sh").read_bytes()
    wanted = _wanted_files(instance)
    certificate, ca = await together(
        *(_read_setting(node, instance, name) for name in ("ssl_cert_file", "ssl_ca_file"))
    )
    anchors = ""
    for pair in dict.fromkeys((wanted, (certificate, ca))):
        argv = ["sh", "-s", instance.paths.data, *pair, LAB_CA, known]
        done = await node.run(argv, stdin=script, user="postgres", check=False)
        if done.status and pair == wanted:
            what = f"standbys could not verify {pair[0]}: {' '.join(done.stderr.split())}"
            hint = "make the file readable for postgres"
            if done.status == NO_ROOT:
                hint = "use a valid certificate, and append its issuers up to the root to that file"
            raise DeploymentError(what, where=node.name, hint=hint)
        anchors += done.stdout
    return anchors


async def edit_settings(node: Node, instance: Instance, *command: str) -> None:
    """Rewrite a node's postgresql.conf (under Patroni, postgresql.base.conf) by piping it through ``command``."""
    rendered, base = (f"{instance.paths.config}/{name}" for name in ("postgresql.conf", "postgresql.base.conf"))
    is_renamed = not (await node.run(["test", "-e", base], user="postgres", check=False)).status
    await filter_file(node, base if is_renamed else rendered, command, user="postgres", recorded_as=rendered)


def _format_pg_ctl(instance: Instance) -> str:
    return f"{AS_POSTGRES} {instance.paths.programs}/pg_ctl -s -D {shlex.quote(instance.paths.data)}"


async def reload_server(node: Node, instance: Instance) -> None:
    """Have the instance's server on a node read its settings and certificates again, if it runs."""
    pg_ctl = _format_pg_ctl(instance)
    await node.run(["sh", "-c", f"! {pg_ctl} status || {pg_ctl} reload"])


async def _offer_tls(node: Node, instance: Instance) -> None:
    """Turn on TLS in a server, and nothing else; on failure, undo the edit and raise ``DeploymentError``."""
    offers = f"! {_format_pg_ctl(instance)} status || {HANDSHAKE.format(instance.port)}"

    async def is_offering() -> bool:
        return not (await node.run(["sh", "-c", offers], check=False)).status

    is_off = await _read_setting(node, instance, "ssl") == "off"
    if not is_off and await is_offering():
        return
    quoted = {name: value.replace("'", "''") for name, value in wanted_settings(instance).items()}
    lines = [f"{name} = '{value}'" for name, value in quoted.items() if name in TO_OFFER]
    if is_off:
        await edit_settings(node, instance, "sh", "-c", 'cat; printf "%s\\n" "$@"', "append", *lines)
    await reload_server(node, instance)
    try:
        await wait_until(is_offering, deadline_s=OFFER_S, interval_s=0.2, what=f"TLS on {node.name}")
    except DeadlineExceeded as error:
        if is_off:  # with files that it can't load, the server would not start again
            await edit_settings(node, instance, "head", f"--lines=-{len(lines)}")
        hint = f"see 'tuchanka logs {node.name}', and correct the certificate's files, or ALTER SYSTEM RESET ssl"
        raise DeploymentError(
            f"{instance.name} does not offer TLS after a reload", where=node.name, hint=hint
        ) from error
