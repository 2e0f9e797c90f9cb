"""Pacemaker's part in ``plan`` and ``apply``: see ``contract.configuration``."""

import hashlib
import re
import shlex
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from types import MappingProxyType

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.files import File, write_atomically
from tuchanka.base.quoting import with_variables
from tuchanka.base.sections import limited
from tuchanka.base.system_paths import list_environments
from tuchanka.base.waiting import UNLIMITED_S
from tuchanka.cluster.contract.configuration import ChangeImpact, Configuration, Members, Part, Succession
from tuchanka.cluster.contract.stack import observe_for_decision
from tuchanka.cluster.deployment.late_address import LATE_ADDRESS
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.record import RECORD
from tuchanka.machines.base import Node
from tuchanka.machines.providers.machine import as_tar
from tuchanka.machines.unattended import run_to_its_end
from tuchanka.node.crm import CIB, device_resource
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.long_work import STILL_S
from tuchanka.node.restore import node_state
from tuchanka.postgres.config import APPLY_NONLOCAL_BIND, NONLOCAL_BIND
from tuchanka.stacks.common import replication_tls
from tuchanka.stacks.common.server_progress import watch_servers
from tuchanka.stacks.pacemaker import cib
from tuchanka.stacks.pacemaker import succession as node_succession
from tuchanka.stacks.pacemaker.observe.readiness import COROSYNC
from tuchanka.stacks.pacemaker.operate import members as membership
from tuchanka.stacks.pacemaker.operate import witness
from tuchanka.stacks.pacemaker.operate.members import RELOAD
from tuchanka.stacks.pacemaker.operate.setup import SCRIPT_S, WORK
from tuchanka.stacks.pacemaker.render import helpers, pcs_scripts
from tuchanka.stacks.pacemaker.render.fencing import name_commit_fence
from tuchanka.stacks.pacemaker.render.files import (
    COROSYNC_KEY,
    DIED,
    LINK_MODE,
    QDEVICE_PRIORITY,
    QNETD_PRIORITY,
    QNETD_RESTART,
)
from tuchanka.stacks.pacemaker.render.pairs import PAIR_PATHS, RESTART_KEEPERS
from tuchanka.stacks.pacemaker.render.pcs import scripts
from tuchanka.stacks.pacemaker.render.rejoin import ACTIVATE_REJOIN, REJOIN_PATHS
from tuchanka.stacks.pacemaker.render.role_checks import RESTART_ROLE_CHECKS, ROLE_CHECK_PATHS, list_checked
from tuchanka.stacks.pacemaker.render.start_guard import GUARD_PATHS
from tuchanka.stacks.pacemaker.render.withdrawal import WITHDRAWAL_PATHS
from tuchanka.stacks.pacemaker.timing import between
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.topology.failover import ALL, STOCK
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology

QUERY_S, SETTLE_S = 8, 60
IN_MAINTENANCE = with_variables(
    Path(__file__).with_name("node_maintenance.sh").read_text(encoding="utf-8"), settle_s=SETTLE_S
)
AGENT_BACKUP = Path(__file__).with_name("agent_backup.sh").read_text(encoding="utf-8")
WITHOUT_MONITORS = f"if systemctl is-active --quiet pacemaker; then\n{IN_MAINTENANCE}fi\n" + with_variables(
    AGENT_BACKUP,
    agent_files=f"{helpers.FOLDER} {helpers.POSTGRES_WATCH}",
    backup="/var/lib/tuchanka/agent-before-update.tar",
    record=RECORD,
    drop_in=f"{helpers.UNITS}/pacemaker.service.d/agent-update.conf",
)
"""A monitor that read one half of the agent before an update and the other half after it could fail."""
OF_HELPERS = (
    *(helpers.FOLDER, helpers.WATCH, helpers.POSTGRES_WATCH, helpers.RULES, helpers.INSTANCE_UNIT),
    *(f"{helpers.UNITS}/{name}" for name in (*helpers.SERVICES, "pacemaker.service.d/")),
)
OF_SYSTEMD = ChangeImpact("nothing", activation="systemctl daemon-reload")
RELOAD_HELPERS = ChangeImpact("service", activation=helpers.IN_FORCE, guard=WITHOUT_MONITORS)
RESTART_QNETD = ChangeImpact("qdevice", activation="systemctl daemon-reload; systemctl try-restart corosync-qnetd")
QDEVICE_SCRIPT = Path(__file__).with_name("restart_qdevice.sh").read_text(encoding="utf-8")
RESTART_QDEVICE = ChangeImpact("qdevice", activation=with_variables(QDEVICE_SCRIPT, verb="try-restart"))
USAGES = {
    # Nodes with different tokens lose each other. The device keeps its heartbeat until it is restarted.
    COROSYNC: ChangeImpact(
        "qdevice", together=RELOAD, activation=with_variables(QDEVICE_SCRIPT, verb="restart"), fences=True
    ),
    **dict.fromkeys((*list_environments("corosync-qnetd"), QNETD_PRIORITY), RESTART_QNETD),
    **dict.fromkeys((*list_environments("corosync-qdevice"), QDEVICE_PRIORITY), RESTART_QDEVICE),
    QNETD_RESTART: OF_SYSTEMD,
    LINK_MODE: ChangeImpact("stack", activation="", while_away=True),
    "/etc/corosync/": ChangeImpact("stack"),
    # sbd can't be restarted without corosync.
    **dict.fromkeys(list_environments("sbd"), ChangeImpact("stack", activation="", while_away=True, fences=True)),
    DIED: OF_SYSTEMD,
    f"{helpers.UNITS}/corosync.service.d/{LATE_ADDRESS}": OF_SYSTEMD,
    f"{helpers.UNITS}/corosync.service.d/": ChangeImpact("stack"),
    **dict.fromkeys(REJOIN_PATHS, ChangeImpact("nothing", activation=ACTIVATE_REJOIN)),
    **dict.fromkeys(ROLE_CHECK_PATHS, ChangeImpact("service", activation=RESTART_ROLE_CHECKS)),
    **dict.fromkeys(PAIR_PATHS, ChangeImpact("service", activation=RESTART_KEEPERS, lists_vips=True)),
    **dict.fromkeys((*WITHDRAWAL_PATHS, *GUARD_PATHS), OF_SYSTEMD),
    **dict.fromkeys(OF_HELPERS, RELOAD_HELPERS),
    helpers.SETTINGS: replace(RELOAD_HELPERS, lists_vips=True),
    NONLOCAL_BIND: ChangeImpact("nothing", activation=APPLY_NONLOCAL_BIND),
    node_state.SETTINGS: ChangeImpact("nothing", activation=""),
}
"""By the beginning of a path."""
BAN = re.compile(r"location node=\S+ rsc=(\S+)-clone score=-INFINITY")

IN_A_FOLDER = """\
folder=$(mktemp -d); trap 'rm -rf "$folder"' EXIT
cd "$folder"; tar --extract --touch
"""
RENDER = f"""{IN_A_FOLDER}\
cibadmin --empty > cib.xml
CIB=$folder/cib.xml python3 pcs_scripts.py "$@" >&2
cat cib.xml
"""
HAS_CIB = "systemctl is-active --quiet pacemaker && cibadmin --query --scope resources | grep -q '<primitive'"
SIMULATE = f"{IN_A_FOLDER}crm_simulate --simulate --xml-file new.xml"
# A patch leaves alone what has changed meanwhile, such as promotion scores. crm_diff ends with 1 where there is one.
PATCH_HERE = f"""\
crm_diff --no-version --original old.xml --new new.xml > patch.xml || cibadmin --patch --xml-file patch.xml
crm_resource --wait --timeout={SETTLE_S}s
"""
PATCH = IN_A_FOLDER + PATCH_HERE
DISABLE = """\
for clone; do crm_resource --resource "$clone" --meta --set-parameter target-role --parameter-value Stopped; done
crm_resource --wait --timeout=168h
"""
EXCHANGE = f"unpack() {{\n{IN_A_FOLDER}}}\npatch_cib() {{\n{PATCH_HERE}}}\n" + with_variables(
    Path(__file__).with_name("exchange_agents.sh").read_text(encoding="utf-8"), settle_s=SETTLE_S
)
BOTH_CIBS = "/run/tuchanka-cibs.tar"


class PacemakerConfiguration:
    """The files of Corosync, sbd and the helpers, and the CIB."""

    shared_name = "CIB"
    members: Members = membership
    succession: Succession = node_succession
    roles: Mapping[str, str] = MappingProxyType({})
    move_vote = staticmethod(witness.move_vote)
    dismiss_witness = staticmethod(witness.dismiss_witness)
    needs = staticmethod(membership.needs)
    list_ports = staticmethod(membership.list_ports)
    list_paths = staticmethod(membership.list_paths)
    renew_witness = staticmethod(membership.renew_witness)
    is_witness_trusted = staticmethod(membership.is_witness_trusted)

    def secret_files(self, deployment: Deployment) -> Mapping[str, File]:
        """Return corosync's key."""
        return {COROSYNC_KEY: File(deployment.secrets().corosync_key, mode=0o400)}

    async def take_secrets(self, deployment: Deployment, cluster: Cluster) -> None:
        """Make the running Corosync use the new authkey that all nodes already have, by a reload from one node.

        All nodes add the new key, and then drop the old. Source: corosync.conf(5).
        """
        running = [node.name for node in (await observe_for_decision(deployment, cluster)).nodes if node.online]
        for name in running[:1]:
            await deployment.machine(name).run(RELOAD.split())

    async def take_authority(self, deployment: Deployment, cluster: Cluster) -> None:
        """Restart the role checks, which connect to each other, so that they trust the new CA."""
        for node in (node for node in deployment.nodes(cluster) if list_checked(cluster, node.name)):
            await node.run(["sh", "-ec", RESTART_ROLE_CHECKS, "role-check"])

    async def admit(self, deployment: Deployment, cluster: Cluster, machine: str) -> None:
        """Give a reinstalled machine the certificates for replication and for the quorum device."""
        await replication_tls.admit(deployment, cluster, machine)
        await membership.admit(deployment, cluster, machine)

    def find_file_impact(self, cluster: Cluster, path: str) -> ChangeImpact | None:
        """Return how a change of the file takes effect in a running cluster; ``None`` if it isn't the stack's."""
        if path == COROSYNC and not cluster.witness:
            return ChangeImpact("service", together=RELOAD, activation="", fences=True)
        return next((usage for begin, usage in USAGES.items() if path.startswith(begin)), None)

    def find_key_impact(self, cluster: Cluster, key: str) -> ChangeImpact:
        """Return how disruptive it is to change a CIB entry ``key``, such as "resource NAME parameter pgdata".

        An instance's parameter needs a restart, and another resource agent needs maintenance mode.
        """
        match = re.fullmatch(r"resource (\S+)( parameter .*)?", key)
        if match and any(instance.name == match[1] for instance in cluster.instances):
            return ChangeImpact("restart" if match[2] else "maintenance")
        if any(name_commit_fence(node.name) in key for node in cluster.nodes):
            return ChangeImpact("nothing", of_pairs=True)
        is_vip = match and match[1].endswith("-vip")
        return ChangeImpact("vip" if is_vip else "nothing", fences=key == "property stonith-watchdog-timeout")

    def server_settings(self, cluster: Cluster, instance: Instance) -> Mapping[str, str | None]:
        """Return the PostgreSQL parameters that the cluster software sets at run time, each mapped to ``None``."""
        names = ["primary_conninfo"] if helpers.is_told_primary(cluster, instance) else []
        if instance.is_pair or helpers.needs_failover_quorum(instance):
            names.append("synchronous_standby_names")
        return dict.fromkeys(names)

    def order_parts(self, cluster: str, was: Topology, begun: Sequence[Topology], now: Topology) -> tuple[Part, ...]:
        """Return a safe order in which to change the CIB, Corosync and the nodes' files from ``was`` to ``now``.

        ``begun`` are the topologies of interrupted changes in between. Without a safe order, ``DeploymentError`` is
        raised.
        """
        first, *others, last = (timing_of(topology, topology.cluster(cluster)) for topology in (was, *begun, now))
        return between.order(cluster, first, others, last)

    def list_start_files(self, earlier: Sequence[Cluster], now: Cluster) -> Collection[str]:
        """Return no files: under Pacemaker, no change turns a file's usual reload into a restart of the stack."""
        return ()

    def switchover_s(self, topology: Topology, cluster: Cluster) -> int:
        """Return the seconds of write downtime in a switchover, as measured in benchmarks/results.jsonl."""
        by_nodes = {2: 4, 3: 6} if topology.helpers.stock else {3: 1, 4: 2}
        return by_nodes[min(by_nodes, key=lambda nodes: abs(nodes - len(cluster.nodes)))]

    async def read_shared(self, deployment: Deployment, cluster: Cluster, node: str) -> Mapping[str, str] | None:
        """Return a node's CIB as key → value, from its disk if Pacemaker is stopped; ``None`` if unreadable."""
        query = limited(QUERY_S, "cibadmin --query")
        script = f"if systemctl is-active --quiet pacemaker; then {query}; else cat {CIB}; fi"
        done = await deployment.machine(node).run(["sh", "-c", script, "cibadmin"], check=False)
        return None if done.status else cib.meaning(done.stdout)

    async def render_shared(
        self, deployment: Deployment, topology: Topology, cluster: Cluster, node: str
    ) -> Mapping[str, str]:
        """Return the CIB that the topology wants, as key → value; ``node`` runs pcs on an empty CIB file."""
        return cib.meaning(await _render(deployment, topology, cluster, deployment.machine(node)))

    async def try_shared(self, deployment: Deployment, cluster: Cluster, keys: Collection[str]) -> None:
        """Simulate the change of these CIB keys, and raise ``DeploymentError`` if it causes unplanned actions."""
        node = await _contact(deployment, cluster)
        patch = await _patch(deployment, cluster, node, keys)
        if patch.bans:  # the rest is simulated once the bans are in the CIB
            patch = await _patch(deployment, cluster, node, patch.bans)
        if patch.exchanged:  # crm_simulate would announce a restart that the refresh prevents
            return
        for action, resource in await patch.simulate(node):
            if not is_foreseen(action, resource, cluster, keys):
                what = (
                    f"with the new CIB Pacemaker would {action.lower()} {resource}, which the plan does not include"
                )
                raise DeploymentError(
                    what, where=cluster.name, hint="run 'tuchanka status', and check your own constraints"
                )

    async def write_shared(self, deployment: Deployment, cluster: Cluster, keys: Collection[str]) -> None:
        """Give these ``keys`` of the live CIB the topology's values, and wait until Pacemaker has followed.

        A removed instance is stopped first: Pacemaker would stop it without a demotion, which its agent refuses. So
        is a removed copy: with a lower clone-max, Pacemaker stops the last one that it counts, wherever that is.
        """
        node = await _contact(deployment, cluster)
        patch = await _patch(deployment, cluster, node, keys)
        if patch.bans:
            first = await _patch(deployment, cluster, node, patch.bans)
            await first.apply(node)
            await self.try_shared(deployment, cluster, keys)
            patch = await _patch(deployment, cluster, node, keys)
        if clones := sorted(name for name in patch.gone if name.endswith("-clone")):
            stop = node.run(["sh", "-ec", DISABLE, "crm_resource", *clones], timeout=UNLIMITED_S)
            await watch_servers(deployment, cluster.instances, stop, what="the stop of the removed instances")
            patch = await _patch(deployment, cluster, node, keys)
        await patch.apply(node, patch.exchanged)

    async def raise_limits(
        self, deployment: Deployment, instance: Instance, node: str, limits: Mapping[str, int]
    ) -> None:
        """Append ``limits``, such as max_connections, to a standby's postgresql.auto.conf, and restart it.

        The values are unquoted, like those that the agent writes after a failed start, so that ``apply`` removes them
        later.
        """
        lines = "".join(f"{name} = {value}\n" for name, value in limits.items())
        append = ["sh", "-ec", 'cat >> "$0"; sync "$0"', f"{instance.paths.data}/postgresql.auto.conf"]
        await deployment.machine(node).run(append, stdin=lines.encode(), user="postgres")
        await self.restart_in_place(deployment, deployment.topology.cluster_of(node), instance, node)

    async def restart_in_place(self, deployment: Deployment, cluster: Cluster, instance: Instance, node: str) -> None:
        """Restart one server with pg_ctl while its node is in maintenance, so that the server keeps its role."""
        command = pg_ctl.restart_command(instance.paths, timing_of(deployment.topology, cluster).stop_timeout_s)
        # Pacemaker's own restart of a primary is a failover. The command is no argument: systemd expands "$" there.
        script = f"{IN_MAINTENANCE}{shlex.join(command)}\n"
        work = run_to_its_end(deployment.machine(node), "pg_ctl restart", script, [node], UNLIMITED_S)
        await watch_servers(deployment, [instance], work, what=f"the restart of {instance.name}", still_s=STILL_S)


async def _contact(deployment: Deployment, cluster: Cluster) -> Node:
    """Return a node from which to change the CIB: the last that runs Pacemaker and has resources, else the first.

    A node that is just joining has an empty CIB.
    """
    first, *others = deployment.nodes(cluster)
    for node in reversed(others):
        with suppress(MachineError, DeadlineExceeded):  # the peer of a node that is running alone may be off
            if not (await node.run(["sh", "-c", HAS_CIB, "cibadmin"], check=False)).status:
                return node
    return first


@dataclass(frozen=True, slots=True)
class Patch:
    """The live CIB, and the same with some keys as they are wanted."""

    old: str
    new: str

    @property
    def archive(self) -> bytes:
        """A tar archive with the two CIBs as old.xml and new.xml."""
        return as_tar({"old.xml": File(self.old), "new.xml": File(self.new)})

    @property
    def exchanged(self) -> list[str]:
        """The clones that get another agent."""
        old, new = cib.resources(self.old), cib.resources(self.new)
        return [f"{name}-clone" for name in old if f"{name}-clone" in new and old[name] != new.get(name)]

    @property
    def bans(self) -> list[str]:
        """The keys of the added constraints that ban an existing instance from a node."""
        added, there = cib.meaning(self.new).keys() - cib.meaning(self.old).keys(), cib.resources(self.old)
        return sorted(key for key in added if (ban := BAN.fullmatch(key)) and f"{ban[1]}-clone" in there)

    @property
    def gone(self) -> set[str]:
        """The names of the resources that the patch removes."""
        return cib.resources(self.old).keys() - cib.resources(self.new).keys()

    async def simulate(self, node: Node) -> list[tuple[str, str]]:
        """Return each action that Pacemaker would take with the new CIB, and its resource; nothing is changed."""
        return cib.actions((await node.run(["sh", "-ec", SIMULATE, "crm_simulate"], stdin=self.archive)).stdout)

    async def apply(self, node: Node, exchanged: Sequence[str] = ()) -> None:
        """Patch the live CIB from ``old`` to ``new`` on a node, and wait until Pacemaker has settled.

        ``exchanged`` are the clones that get another resource agent; that change completes even if the caller is
        killed.
        """
        if exchanged:
            await node.run(["sh", "-ec", f"umask 077; cat > {BOTH_CIBS}", "cibadmin"], stdin=self.archive)
            await run_to_its_end(node, "cibadmin", EXCHANGE, [BOTH_CIBS, *exchanged], 5 * SETTLE_S)
        else:
            await node.run(["sh", "-ec", PATCH, "cibadmin"], stdin=self.archive, timeout=2 * SETTLE_S)


async def _patch(deployment: Deployment, cluster: Cluster, node: Node, keys: Collection[str]) -> Patch:
    """Return the live CIB, and a copy in which these ``keys`` have the values that the topology wants.

    Raises:
        DeploymentError: a resource would be replaced that has settings which tuchanka did not make.
    """
    wanted = await _render(deployment, deployment.topology, cluster, node)
    live = (await node.run(["cibadmin", "--query"])).stdout
    patch = Patch(cib.with_keys(live, wanted, ()), cib.with_keys(live, wanted, keys))
    of_gone = tuple(f"resource {name} " for name in patch.gone)
    for key, _ in sorted(cib.meaning(patch.old).items() ^ cib.meaning(patch.new).items()):
        if key not in keys and not key.startswith(of_gone):
            what = f"'{key}' in the CIB was changed by hand, and this change would remove it"
            hint = "remove the setting with pcs, and set it again after apply"
            raise DeploymentError(what, where=cluster.name, hint=hint, code="changed-by-hand")
    return patch


def is_foreseen(action: str, resource: str, cluster: Cluster, keys: Collection[str]) -> bool:
    """Say whether crm_simulate's ``action`` on a ``resource`` is expected when these CIB ``keys`` change. Pure."""
    if f"resource {resource}" in keys:  # it is added or removed
        return True
    if f"resource {resource} parameter ip" in keys:
        return action in {"Restart", "Move"}
    banned = {ban[1] for ban in map(BAN.fullmatch, keys) if ban}
    if resource in banned or f"resource {resource}-clone meta clone-max" in keys:
        return action in {"Start", "Stop"}
    vips = (vip for instance in cluster.instances for vip in (*instance.standby_vips, instance.proxy_vip) if vip)
    fences = (name(node.name) for node in cluster.nodes for name in (device_resource, name_commit_fence))
    return resource in {*(f"{vip.name}-vip" for vip in vips), *fences, "watchdog"}


async def _render(deployment: Deployment, topology: Topology, cluster: Cluster, node: Node) -> str:
    """Return the CIB's XML that the topology wants, by running its pcs scripts on an empty CIB file on ``node``.

    pcs is slow, so the result is cached on disk, and the file from the cluster's setup is reused if it matches.
    """
    texts, agent = scripts(topology, cluster), helpers.name_agent(topology.helpers)
    digest = _digest("".join(texts.values()))
    cache = deployment.path / "cibs" / f"{digest}.xml"
    if not cache.exists():
        of_setup = await node.run(["sh", "-c", f"test -s {WORK}/cib.xml && cat {WORK}/*.sh"], check=False)
        if _digest(of_setup.stdout) == digest:
            text = (await node.get(f"{WORK}/cib.xml")).decode()
        else:
            # pcs asks an agent about itself, and the node may have only the other agent, which answers the same.
            # A fence agent or a failback's agent that it lacks adds nothing to the CIB.
            lacks_ours = (await node.run(["test", "-x", helpers.AGENT], check=False)).status
            present = helpers.name_agent(STOCK if lacks_ours else ALL)
            files = {name: text.replace(agent, present) for name, text in texts.items()}
            files = {
                name: re.sub(r"pcs stonith create | ocf:tuchanka:caught-up ", r"\g<0>--force ", text)
                for name, text in files.items()
            }
            files["pcs_scripts.py"] = Path(pcs_scripts.__file__).read_text(encoding="utf-8")
            archive = as_tar({name: File(content) for name, content in files.items()})
            argv = ["sh", "-ec", RENDER, "pcs", *texts]
            made = await node.run(argv, stdin=archive, timeout=SCRIPT_S * len(texts))
            text = cib.with_provider(made.stdout, agent)
        cache.parent.mkdir(exist_ok=True)
        write_atomically(cache, text)
    return cache.read_text(encoding="utf-8")


def _digest(script: str) -> str:
    """Return the SHA-256 of a shell script without its comments and blank lines."""
    commands = (line for line in script.splitlines() if line and not line.startswith("#"))
    return hashlib.sha256("\n".join(commands).encode()).hexdigest()


CONFIGURATION: Configuration = PacemakerConfiguration()
