"""Moves a cluster whose etcd speaks plain HTTP to TLS with client certificates, while it serves.

Every state on the way works, also after a reboot, and is read from the machines, so a run can be repeated:

1. One member after the other accepts clients with and without TLS, on the same port.
2. etcdctl, Patroni and vip-manager get their certificates.
3. One member after the other, the witness first, requires TLS of clients and peers.

Lines that an administrator has added to these files stay. Source: etcd, "Transport security model" and "Runtime
reconfiguration".
"""

import re
import shlex
from typing import get_args

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import File
from tuchanka.base.waiting import paced, together
from tuchanka.cluster.deployment.edits import (
    ADD_TO_RECORD,
    NEW,
    RENAME,
    edit_file,
    read_text,
    record_line,
    replace_file,
)
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.record import RECORD
from tuchanka.machines.base import Node
from tuchanka.machines.unattended import run_to_its_end
from tuchanka.migrations.servers.migration import Migration, WriteFiles
from tuchanka.node.postgres.replicator import trust_file
from tuchanka.stacks.patroni import render
from tuchanka.stacks.patroni.etcd_restart import RESTART_S, restart_functions, wait_for_members
from tuchanka.stacks.patroni.names import (
    ETCD,
    ETCD_CONFIG,
    ETCDCTL_ENV,
    PEER_PORT,
    InstanceNames,
    Member,
    instances_on,
    members,
)
from tuchanka.stacks.patroni.render import Phase
from tuchanka.stacks.patroni.restarting import restart_patroni
from tuchanka.topology.types import Cluster

PHASES: tuple[Phase, ...] = get_args(Phase)
TRY_S = 30
TITLE = "TLS for etcd and Patroni's REST API"
CONSEQUENCE = (
    "etcd, Patroni and vip-manager restart in turn while PostgreSQL keeps running; etcd then refuses clients without "
    f"the cluster's certificate (etcdctl needs '. {ETCDCTL_ENV}'); the REST API still answers plain HTTP, too"
)
# What the file says, and what the running process was started with.
LISTENS = f"""\
grep ^ETCD_LISTEN_CLIENT_URLS= {ETCD_CONFIG}
pid=$(systemctl show --property=MainPID --value {ETCD})
[ "$pid" = 0 ] || grep -z ^ETCD_LISTEN_CLIENT_URLS= "/proc/$pid/environ" | tr '\\0' '\\n'
"""
# The other members dial the new URL at once, and this one listens there a moment later.
NEW_PEER_URL = """\
id=$(etcdctl member list | awk -F ', ' -v name={name} '$3 == name {{ print $1 }}')
etcdctl member update "$id" --peer-urls={url}
"""
# etcd 3.4.23 sometimes gives the plain clients of a shared port to its TLS server, by a race at its start.
SERVES_PLAIN = """\
for _ in 1 2 3 4 5; do
    env -i "PATH=$PATH" etcdctl --dial-timeout=2s --command-timeout=2s endpoint status && exit 0
    restart_etcd
done
exit 1
"""
SETTING = re.compile(r"(\w+)=")


def read_phases(text: str) -> list[Phase]:
    """Return "plain", "both" or "tls" for each line of etcd's client URLs, by their schemes. Pure."""
    phases: list[Phase] = []
    for line in text.splitlines():
        if "https://" not in line:
            phases.append("plain")
        else:
            phases.append("both" if "http://" in line else "tls")
    return phases


def keep_added_settings(rendered: str, present: str) -> str:
    """Return the rendered environment file, and the variables that only the present one sets. Pure."""
    ours = {match[1] for match in map(SETTING.match, rendered.splitlines()) if match}
    added = (line for line in present.splitlines() if (match := SETTING.match(line)) and match[1] not in ours)
    return rendered + "".join(f"{line}\n" for line in added)


def with_certificates(config: str) -> str:
    """Return a patroni.yml in which Patroni uses TLS as a client, and which is otherwise the same. Pure.

    Raises:
        DeploymentError: it has no section for etcd in the form that was rendered.
    """
    if render.ETCD_CLIENT in config:
        return config
    if "\netcd3:\n" not in config or re.search(r"^(ctl:|  protocol:)", config, re.MULTILINE):
        what = "the sections etcd3 or ctl of a patroni.yml were changed by hand"
        raise DeploymentError(what, hint="undo that change; 'tuchanka plan' shows it", code="changed-by-hand")
    return config.replace("\netcd3:\n", f"\n{render.CTL}\netcd3:\n{render.ETCD_CLIENT}", 1)


async def _read_phases(machine: Node) -> list[Phase]:
    """Return whether a member's etcd listens "plain", "both" or "tls": by its file, and by its process if it runs."""
    return read_phases((await machine.run(["sh", "-c", LISTENS], check=False)).stdout)


async def _has_reached(machine: Node, phase: Phase) -> bool:
    """Say whether an etcd member's file and process are at least at this TLS phase: "plain", "both", then "tls"."""
    return all(PHASES.index(actual) >= PHASES.index(phase) for actual in await _read_phases(machine))


def _voting_nodes(deployment: Deployment, cluster: Cluster) -> list[Node]:
    return [
        deployment.machine(member.name) for member in members(deployment.topology, cluster) if member in cluster.nodes
    ]


async def find_migration(deployment: Deployment, cluster: Cluster) -> Migration | None:
    """Return the migration of etcd to TLS, or None if the nodes have it; they come last, so no witness is asked."""
    if all(await together(*(_has_reached(node, "tls") for node in _voting_nodes(deployment, cluster)))):
        return None

    async def run(deployment: Deployment, write: WriteFiles, progress: Progress) -> None:
        await migrate(deployment, cluster, write, progress)

    vip_configs = (InstanceNames(instance).vip_config for instance in cluster.instances)
    return Migration(TITLE, CONSEQUENCE, frozenset({ETCD_CONFIG, ETCDCTL_ENV, *vip_configs}), run)


async def migrate(deployment: Deployment, cluster: Cluster, write: WriteFiles, progress: Progress) -> None:
    """Move a serving cluster's etcd to TLS: accept both protocols, switch the clients, then require TLS. Resumable.

    Raises:
        DeploymentError: a patroni.yml can't be changed; nothing was.
        DeadlineExceeded: a member of etcd is not healthy, so no other is restarted.
    """
    voters = sorted(members(deployment.topology, cluster), key=lambda member: member in cluster.nodes)
    machines = [deployment.machine(name) for name in dict.fromkeys(host.name for host in (*voters, *cluster.nodes))]
    await together(*(run_to_its_end(machine, "wait", "", [], RESTART_S) for machine in machines))
    for instance in cluster.instances:
        for name in instance.nodes:
            with_certificates(await read_text(deployment.machine(name), InstanceNames(instance).config))
    for member in voters:
        await _advance(deployment, cluster, member, "both", progress)
    phases = await together(*(_read_phases(deployment.machine(member.name)) for member in voters))
    if not any("tls" in of_member for of_member in phases):
        for machine in machines:
            await write(machine.name, [ETCDCTL_ENV])
        await _certify_clients(deployment, cluster, progress)
    for member in voters:
        await _advance(deployment, cluster, member, "tls", progress)


async def _advance(
    deployment: Deployment, cluster: Cluster, member: Member, phase: Phase, progress: Progress
) -> None:
    """Restart one etcd member in a later TLS ``phase`` ("both" or "tls") once all are healthy, unless it is there."""
    machine, voters = deployment.machine(member.name), members(deployment.topology, cluster)
    if await _has_reached(machine, phase):
        return
    with progress.step("etcd TLS", member.name):
        await wait_for_members(deployment, voters)
        rendered = render.etcd_config(cluster, member, voters, phase)
        await machine.put(
            {ETCD_CONFIG + NEW: File(keep_added_settings(rendered, await read_text(machine, ETCD_CONFIG)))}
        )
        script = f"{restart_functions()}hand_over_lead\n"
        if phase == "tls":
            script += NEW_PEER_URL.format(name=shlex.quote(member.name), url=f"https://{member.address}:{PEER_PORT}")
        script += f"{RENAME}{ADD_TO_RECORD}restart_etcd\n"
        if phase == "both":
            script += SERVES_PLAIN
        arguments = [ETCD_CONFIG, record_line(ETCD_CONFIG, rendered)]
        await run_to_its_end(machine, "restart of etcd", script, arguments, RESTART_S)
        await wait_for_members(deployment, voters)


async def _certify_clients(deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
    """Have Patroni and vip-manager speak TLS to etcd, and restart them while PostgreSQL keeps running."""
    for instance in cluster.instances:
        names, nodes = InstanceNames(instance), [deployment.machine(name) for name in instance.nodes]
        with progress.step("Patroni TLS", instance.name):
            for node in nodes:
                config = await read_text(node, names.config)
                await _try_config(node, names, with_certificates(config))
                await edit_file(node, names.config, config, with_certificates(config))
                rendered = render.vip_config(deployment.topology, cluster, instance, cluster.node(node.name))
                await _replace_environment(node, names.vip_config, rendered)
                if cluster.patroni.watchdog != "required":
                    await node.run(["systemctl", "try-restart", names.vip_manager])
            await restart_patroni(deployment, cluster, instance, nodes, paused=False)


async def _try_config(node: Node, names: InstanceNames, config: str) -> None:
    """Raise ``DeploymentError`` unless Patroni would reach etcd with this patroni.yml."""
    await node.put({names.config + NEW: File(config)})
    argv = ["timeout", f"{paced(TRY_S):g}", "patronictl", "-c", names.config + NEW, "list"]
    done = await node.run(argv, user="postgres", timeout=2 * TRY_S, check=False)
    await node.run(["rm", "-f", names.config + NEW])
    if done.status:
        why = next((line for line in reversed(done.stderr.splitlines()) if "ERROR" in line), done.stderr.strip())
        hint = "correct the error, and run apply again; Patroni's configuration on this node is unchanged"
        raise DeploymentError(f"Patroni would not reach etcd with TLS: {why[-300:]}", where=node.name, hint=hint)


async def _replace_environment(machine: Node, path: str, rendered: str) -> None:
    """Replace an environment file by the rendered text, and keep the variables that an administrator has added."""
    text = keep_added_settings(rendered, await read_text(machine, path))
    await replace_file(machine, path, File(text), record_line(path, rendered))


async def _write_and_record(machine: Node, path: str, text: str) -> None:
    """Replace a file on the machine, and enter its digest in the machine's record of installed files."""
    await replace_file(machine, path, File(text), record_line(path, text))


async def match_other_members(deployment: Deployment, cluster: Cluster, name: str) -> None:
    """Make a reinstalled machine's etcd, Patroni and vip-manager use TLS only as far as the other members do."""
    machine, voters = deployment.machine(name), members(deployment.topology, cluster)
    others = [deployment.machine(member.name) for member in voters if member.name != name]
    phases = {phase for of_member in await together(*map(_read_phases, others)) for phase in of_member}
    is_plain = "plain" in phases
    for member in voters:
        if member.name == name and phases - {"tls"}:
            await _write_and_record(machine, ETCD_CONFIG, render.etcd_config(cluster, member, voters, "both"))
    if is_plain:
        await _forget_certificate(machine)
    for instance in instances_on(cluster, name):
        names, here = InstanceNames(instance), cluster.node(name)
        verifies = not (await machine.run(["test", "-e", trust_file(instance.name)], check=False)).status
        config = render.patroni_config(
            deployment.topology, cluster, instance, here, tls=phases <= {"tls"}, verifies=verifies
        )
        await _write_and_record(machine, names.config, config if is_plain else with_certificates(config))
        if is_plain:
            plain = render.vip_config(deployment.topology, cluster, instance, here, tls=False)
            card = re.findall(r"^VIP_INTERFACE=.*\n", await read_text(machine, names.vip_config), re.MULTILINE)
            line = record_line(names.vip_config, plain)
            await replace_file(machine, names.vip_config, File(plain + "".join(card)), line)


async def _forget_certificate(machine: Node) -> None:
    """Delete etcdctl's TLS settings, also from the record of installed files, or they count as deleted by hand."""
    await machine.run(
        ["sh", "-ec", f"rm -f {ETCDCTL_ENV}; [ ! -e {RECORD} ] || sed -i '\\|  {ETCDCTL_ENV}$|d' {RECORD}"]
    )
