"""Patroni's part in ``plan`` and ``apply``: see ``contract.configuration``.

A key of the shared configuration is the instance, a space, and the path that ``patronictl edit-config --set`` takes.
"""

import json
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType
from typing import Any

from tuchanka.base.files import File
from tuchanka.base.instance_paths import REWINDER
from tuchanka.base.system_paths import PATHS
from tuchanka.cluster.contract.configuration import ChangeImpact, Configuration, Members, Needs, Part, Succession
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.record import REPLACED
from tuchanka.machines.systems import system_of
from tuchanka.node.slots.rules import REPLICA_PREFIX
from tuchanka.postgres.config import APPLY_NONLOCAL_BIND, NONLOCAL_BIND
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.stacks.common import replication_tls
from tuchanka.stacks.patroni import etcd_restart, lease, operate, planned_work, render, revocation
from tuchanka.stacks.patroni import members as membership
from tuchanka.stacks.patroni import succession as node_succession
from tuchanka.stacks.patroni.guard_files import RESTART_GUARDS, is_guard_file
from tuchanka.stacks.patroni.names import (
    CLIENT_PORT,
    ETCD_CONFIG,
    ETCD_DATA,
    ETCDCTL,
    ETCDCTL_ENV,
    NAMESPACE,
    PEER_PORT,
    SECRETS,
    InstanceNames,
    endpoints,
    instances_on,
    members,
)
from tuchanka.stacks.patroni.operate import observe, patronictl
from tuchanka.stacks.patroni.reports import ETCD_S, read_keys
from tuchanka.topology.endpoint import list_callers
from tuchanka.topology.instance import Instance
from tuchanka.topology.remarks import instance_key
from tuchanka.topology.types import Cluster, Topology

IGNORED = "ignore_slots"
PARAMETER = "postgresql.parameters."
DEFAULTS = {
    "max_locks_per_transaction": "64",
    "max_prepared_transactions": "0",
    "track_commit_timestamp": "off",
    "wal_log_hints": "on",
}
"""What Patroni gives a server where the DCS says nothing. Source: Patroni, "Patroni configuration"."""
AT_WILL = (
    *("cluster_name", "primary_conninfo", "primary_slot_name", "synchronous_standby_names"),
    *("recovery_target", "recovery_target_lsn", "recovery_target_name", "recovery_target_time"),
    *("recovery_target_xid", "synchronized_standby_slots"),
)
TAKEN = f"""\
ls {ETCD_DATA}/member/wal/*.wal > /dev/null 2>&1 && echo "it has the data of an etcd in {ETCD_DATA}"
pgrep -x patroni > /dev/null && echo "a Patroni runs there"
"""
OF_VIP = ChangeImpact("service", own_lines=("VIP_INTERFACE=",))
ACTIVATE_VIP = Path(__file__).with_name("activate_vip.sh").read_text(encoding="utf-8")
# The relay takes the port when Patroni has left it, and has to leave it before Patroni takes it.
RELOAD_PATRONI = """\
systemctl daemon-reload
[ -e {relay_config} ] || systemctl stop {relay}
systemctl is-active --quiet {unit} || exit 0
systemctl reload {unit}
systemctl start {relay}
"""
# Only a newer version restarts a member: for members that come and go, ``regroup`` puts the file in force.
RESTART_ETCD_AFTERWARDS = f"""\
{etcd_restart.restart_functions()}
if systemctl is-active --quiet etcd; then hand_over_lead; trap restart_etcd EXIT; fi
"""
READ_AT_EACH_USE = ChangeImpact("nothing", activation="")
OF_SYSTEMD = ChangeImpact("nothing", activation="systemctl daemon-reload")
OF_RELAY = ChangeImpact(
    "service", activation="systemctl daemon-reload; systemctl try-restart 'patroni-http@*.service'"
)
USAGES = {
    ETCD_CONFIG: ChangeImpact("service", of_voters=True, guard=RESTART_ETCD_AFTERWARDS),
    SECRETS: ChangeImpact("stack"),
    NONLOCAL_BIND: ChangeImpact("nothing", activation=APPLY_NONLOCAL_BIND),
    **dict.fromkeys((ETCDCTL_ENV, render.VIP_CHECK, render.COPY_CHECK), READ_AT_EACH_USE),
    **dict.fromkeys((render.HTTP_RELAY, render.HTTP_UNIT), OF_RELAY),
    **{f"{render.UNITS}/{unit}": OF_SYSTEMD for unit in ("etcd.service", "patroni@", "vip-manager@", "vip-check@")},
}
"""By the beginning of a path. What units and drop-ins say of a start holds from the next start on."""


class PatroniConfiguration:
    """The files of Patroni, etcd and vip-manager, and the dynamic configuration in etcd."""

    shared_name = "DCS"
    members: Members = membership
    succession: Succession = node_succession
    roles: Mapping[str, str] = MappingProxyType({REWINDER: render.REWIND})
    move_vote = staticmethod(membership.move_vote)
    dismiss_witness = staticmethod(membership.dismiss_witness)
    take_secrets = staticmethod(planned_work.start_anew)
    take_authority = staticmethod(etcd_restart.take_authority)
    restart_in_place = staticmethod(planned_work.restart)

    async def renew_witness(self, deployment: Deployment, cluster: Cluster, *, is_shared: bool) -> None:
        """Do nothing: an etcd witness generates no keys of its own that would need replacing."""

    def needs(self, topology: Topology, cluster: Cluster, machine: str) -> Needs:
        """Return the packages and watchdog that a machine needs, and a script that detects another cluster on it."""
        packages = system_of(topology).packages.stacks["patroni"]
        if all(node.name != machine for node in cluster.nodes):
            return Needs(packages.witness, TAKEN)
        return Needs(packages.node, TAKEN, watchdog=cluster.patroni.watchdog == "required")

    def list_ports(self, topology: Topology, cluster: Cluster, machine: str) -> Iterator[Port]:
        """Yield etcd's ports on its members, and the port of each instance's REST API."""
        voters = tuple(member.name for member in members(topology, cluster))
        if machine in voters:
            yield Port(CLIENT_PORT, "etcd", tuple(node.name for node in cluster.nodes))
            yield Port(PEER_PORT, "etcd", voters)
        for instance in instances_on(cluster, machine):
            number, key = InstanceNames(instance).api_port, f"{instance_key(cluster, instance)}.port"
            yield Port(number, "Patroni's REST API", list_callers(instance), (), key, instance.name)

    def list_paths(self, topology: Topology, cluster: Cluster, machine: str) -> Iterator[OwnedPath]:
        """Yield etcd's data, Patroni's passwords, and the files that Patroni writes for each instance."""
        yield OwnedPath(ETCD_DATA, "etcd's data")
        yield OwnedPath(ETCDCTL_ENV, "the settings of etcdctl")
        for path in (revocation.DROP_IN, revocation.LIST):
            yield OwnedPath(path, "the revocation of replaced nodes")
        if any(node.name == machine for node in cluster.nodes):
            yield OwnedPath(SECRETS, "the file with Patroni's passwords", "installed")
        for instance in instances_on(cluster, machine):
            yield OwnedPath(f"{PATHS.home}/{InstanceNames(instance).scope}.pgpass", "Patroni's password file")
            for name in ("postgresql.base.conf", "*.conf.backup", ".private"):
                yield OwnedPath(f"{instance.paths.config}/{name}", "a file that Patroni writes")

    async def admit(self, deployment: Deployment, cluster: Cluster, machine: str) -> None:
        """Install the replication certificates and etcd's revocation list for a reinstalled machine."""
        await replication_tls.admit(deployment, cluster, machine)
        await revocation.give_revocations(deployment, cluster, deployment.machine(machine))

    def secret_files(self, deployment: Deployment) -> Mapping[str, File]:
        """Return path → the environment file with the passwords for Patroni's units."""
        secrets = deployment.secrets()
        return render.secret_files(secrets.replication, secrets.services)

    async def is_witness_trusted(self, deployment: Deployment, cluster: Cluster) -> bool:
        """Return true: an etcd witness makes no certificates of its own that the nodes could distrust."""
        return True

    def find_file_impact(self, cluster: Cluster, path: str) -> ChangeImpact | None:
        """Return how a change of the file takes effect in a running cluster; ``None`` if it isn't the stack's.

        Patroni writes its own postgresql.conf, which includes ours as postgresql.base.conf.
        """
        if is_guard_file(path):
            return ChangeImpact("nothing", activation=RESTART_GUARDS)
        for instance in cluster.instances:
            names = InstanceNames(instance)
            relay = {"relay": names.http_relay, "relay_config": names.http_config}
            reload = RELOAD_PATRONI.format(unit=names.patroni, **relay)
            usages = {
                f"{instance.paths.config}/postgresql.conf": ChangeImpact(
                    "reload", instance.name, new_path=_base(path)
                ),
                names.config: ChangeImpact("service", activation=reload),
                names.http_config: ChangeImpact(
                    "service", activation=f"{reload}systemctl try-restart {names.http_relay}\n"
                ),
                names.vip_config: replace(OF_VIP, activation=_activate_vip(names)),
            }
            if path in usages:
                return usages[path]
        if path.endswith((".vip", "/postgresql.conf")):  # of an instance that goes
            return OF_VIP if path.endswith(".vip") else ChangeImpact("service", new_path=_base(path))
        if path.endswith((".http", ".pg_isready", ".pg_rewind", "/rewind-check", ".pg_basebackup", ".own-files")):
            return READ_AT_EACH_USE
        return next((usage for begin, usage in USAGES.items() if path.startswith(begin)), None)

    def find_key_impact(self, cluster: Cluster, key: str) -> ChangeImpact:
        """Return the effect of changing ``key`` ("INSTANCE PATH") in the DCS: a parameter needs a reload.

        If it needs a restart too, the servers report that afterwards.
        """
        instance, _, path = key.partition(" ")
        return ChangeImpact("reload", instance) if path.startswith(PARAMETER) else ChangeImpact("nothing")

    def server_settings(self, cluster: Cluster, instance: Instance) -> Mapping[str, str | None]:
        """Return the PostgreSQL parameters that Patroni sets; ``None`` for those that it varies at run time."""
        listen = {"listen_addresses": instance.settings.get("listen_addresses", "*")}
        return {**DEFAULTS, **listen, **render.dcs_parameters(instance), **dict.fromkeys(AT_WILL)}

    def order_parts(self, cluster: str, was: Topology, begun: Sequence[Topology], now: Topology) -> tuple[Part, ...]:
        """Return the order of DCS and file changes that never shortens the watchdog's timeout on the way.

        The topology changes from ``was`` to ``now``; ``begun`` are the targets of unfinished changes.
        """
        earlier = [version for topology in (was, *begun) for version in topology.clusters if version.name == cluster]
        return lease.order_parts(earlier, now.cluster(cluster))

    def list_start_files(self, earlier: Sequence[Cluster], now: Cluster) -> Collection[str]:
        """Return the files whose change needs a restart instead of a reload, because the watchdog mode changes.

        ``earlier`` are the cluster's previous definitions, and ``now`` the new one.

        A Patroni that has gone without a watchdog does not look for the device at a reload. With ``required`` it
        would demote the primary, and promote no standby. Source: ``Watchdog`` in patroni/watchdog/base.py.
        """
        if all(cluster.patroni.watchdog == now.patroni.watchdog for cluster in earlier):
            return ()
        return [path for names in map(InstanceNames, now.instances) for path in (names.config, names.vip_config)]

    def switchover_s(self, topology: Topology, cluster: Cluster) -> int:
        """Return the seconds of write downtime in a switchover, as measured in benchmarks/results.jsonl."""
        return 2

    async def read_shared(self, deployment: Deployment, cluster: Cluster, node: str) -> Mapping[str, str] | None:
        """Return the dynamic configuration in etcd as key → value, without ``pause``; ``None`` if unreadable."""
        etcdctl = [*ETCDCTL, f"--endpoints={endpoints(deployment.topology, cluster)}", f"--command-timeout={ETCD_S}s"]
        done = await deployment.machine(node).run(
            [*etcdctl, "--write-out=json", "get", "--prefix", NAMESPACE], check=False
        )
        keys, shared = read_keys(done.stdout) or {}, dict[str, str]()
        for instance in cluster.instances:
            try:
                config = json.loads(keys[f"{NAMESPACE}{InstanceNames(instance).scope}/config"])
            except (KeyError, ValueError):
                return None
            shared |= {f"{instance.name} {path}": value for path, value in flatten(config) if path != "pause"}
        return shared

    async def render_shared(
        self, deployment: Deployment, topology: Topology, cluster: Cluster, node: str
    ) -> Mapping[str, str]:
        """Return the dynamic configuration that the topology wants (``bootstrap.dcs``), as key → value."""
        return {
            f"{instance.name} {path}": value
            for instance in cluster.instances
            for files in [render.node_files(topology, cluster, instance.home)]
            for path, value in read_bootstrap(files[InstanceNames(instance).config].content)
        }

    async def try_shared(self, deployment: Deployment, cluster: Cluster, keys: Collection[str]) -> None:
        """Do nothing: a DCS change needs no dry run, since Patroni restarts no server unless it is told to."""

    async def write_shared(self, deployment: Deployment, cluster: Cluster, keys: Collection[str]) -> None:
        """Set these keys of the dynamic configuration to the topology's values, with ``patronictl edit-config``."""
        wanted = await self.render_shared(deployment, deployment.topology, cluster, "")
        for instance in cluster.instances:
            instance_keys = [key for key in keys if key.startswith(f"{instance.name} ")]
            if not instance_keys:
                continue
            live = await self.read_shared(deployment, replace(cluster, instances=(instance,)), instance.home)
            if live is None and (await observe(deployment, cluster)).quorum.quorate:
                continue  # a new one: its first Patroni writes it
            plain = [key for key in instance_keys if f" {IGNORED}." not in key]
            words = [f"--set={key.partition(' ')[2]}={_as_yaml(key, wanted.get(key))}" for key in plain]
            if plain != instance_keys:  # patronictl can only replace a whole list
                words.append(f"--set={IGNORED}={json.dumps(merge_ignored_slots(instance.name, wanted, live or {}))}")
            await patronictl(deployment.machine(instance.home), instance, "edit-config", *words, "--force", "--quiet")
            if f"{instance.name} ttl" in instance_keys:
                await lease.wait_for_lease(deployment, cluster, instance)

    async def raise_limits(
        self, deployment: Deployment, instance: Instance, node: str, limits: Mapping[str, int]
    ) -> None:
        """Do nothing: Patroni itself resumes a standby's replay, and restarts it with pg_control's limits."""


def _activate_vip(names: InstanceNames) -> str:
    arguments = shlex.join([names.vip_config, REPLACED + names.vip_config, names.vip_manager, names.patroni])
    return f"set -- {arguments}\nname_card() {{{operate.CARD}}}\nrelease() {{{operate.RELEASE}}}\n{ACTIVATE_VIP}"


def _base(path: str) -> str:
    """Return the path under which Patroni keeps the original of a configuration file: ``NAME.base.conf``."""
    return path.removesuffix(".conf") + ".base.conf"


def _as_yaml(key: str, value: str | None) -> str:
    """Return a value for ``edit-config --set``: quoted for a PostgreSQL parameter, ``null`` to remove the key."""
    return json.dumps(value) if value is None or f" {PARAMETER}" in key else value


def merge_ignored_slots(instance: str, wanted: Mapping[str, str], live: Mapping[str, str]) -> list[dict[str, str]]:
    """Return the wanted ``ignore_slots``, followed by the items that an administrator has added. Pure."""

    def list_items(keys: Mapping[str, str]) -> list[dict[str, str]]:
        items: dict[str, dict[str, str]] = {}
        for key in (key for key in keys if key.startswith(f"{instance} {IGNORED}.")):
            item, _, name = key.rpartition(".")
            items.setdefault(item, {})[name] = keys[key]
        return [*items.values()]

    ours = list_items(wanted)
    others = (item for item in list_items(live) if not item.get("name", "").startswith(REPLICA_PREFIX))
    return [*ours, *(item for item in others if item not in ours)]


def flatten(value: Any, path: str = "") -> Iterator[tuple[str, str]]:
    """Yield the dotted path and text of each scalar in a JSON value; list items are named by index. Pure."""
    if isinstance(value, dict | list):
        for name, inner in value.items() if isinstance(value, dict) else enumerate(value):
            yield from flatten(inner, f"{path}.{name}" if path else str(name))
    else:
        yield path, value if isinstance(value, str) else json.dumps(value)


def read_bootstrap(rendered: str) -> Iterator[tuple[str, str]]:
    """Yield the dotted path and value of each ``bootstrap.dcs`` key in our patroni.yml (one-line list items)."""
    path, item = list[str](), -1
    for line in rendered.partition("\n  dcs:\n")[2].partition("\n\n")[0].splitlines():
        item = item + 1 if line.lstrip().startswith("- ") else -1
        indented, _, value = line.replace("- ", f"  {item}.", int(item >= 0)).partition(":")
        name = indented.lstrip()
        if not name.startswith("#"):
            path[(len(indented) - len(name)) // 2 - 2 :] = [name]
            if value:
                yield ".".join(path), value.strip(' "')


CONFIGURATION: Configuration = PatroniConfiguration()
