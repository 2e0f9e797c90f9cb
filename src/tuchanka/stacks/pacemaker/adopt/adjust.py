"""Brings a managed Pacemaker cluster to the timeouts and helpers of its topology: see ``contract.adopted``.

No server is restarted. The helpers are installed before the CIB names their agent, and removed after it no longer
does. A longer wait for the watchdog comes before Corosync's timeouts, and a shorter wait after them, so that the
safety margin in between is never smaller than at both ends.

The first node keeps the earlier CIB in /var/lib/tuchanka/replaced. An adopted cluster gets neither ``caught_up`` nor
``fencing_at_once``, and its agent flushes no ARP entries.
"""

import difflib
import hashlib
import re
import shlex
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from xml.etree.ElementTree import fromstring, tostring

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import File
from tuchanka.base.quoting import literal
from tuchanka.base.sections import limited, read_sections, side_by_side
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.contract.adopted import Adjustment, Comparison, describe_change
from tuchanka.cluster.contract.configuration import name_files
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.node.postgres.psql import psql
from tuchanka.node.slots.timeouts import DEFAULT_MS, SERVER_TIMEOUT_MS, SET_ROLE_DEFAULT
from tuchanka.stacks.common.replacing import keep_file_of_postgres, keep_output, replace_files
from tuchanka.stacks.common.survey import ASK_S
from tuchanka.stacks.pacemaker import cib, configuration
from tuchanka.stacks.pacemaker.adopt import editing, installed
from tuchanka.stacks.pacemaker.adopt.cib import read_cib
from tuchanka.stacks.pacemaker.adopt.corosync import read_corosync
from tuchanka.stacks.pacemaker.adopt.tools import Tools, clone_of
from tuchanka.stacks.pacemaker.configuration import SETTLE_S, Patch
from tuchanka.stacks.pacemaker.observe.readiness import COROSYNC
from tuchanka.stacks.pacemaker.operate import control
from tuchanka.stacks.pacemaker.operate.members import RELOAD
from tuchanka.stacks.pacemaker.reader import WITHOUT_SECRETS
from tuchanka.stacks.pacemaker.render import helpers
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.stacks.pacemaker.timing.timeouts import Timing
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology

OF_POSTGRES = ("wal_receiver_timeout", "wal_retrieve_retry_interval", "wal_sender_timeout")
READ_TIMEOUTS = f"""select name, case name when 'wal_sender_timeout' then {SERVER_TIMEOUT_MS}::text else reset_val end
 from pg_settings where name in {OF_POSTGRES};"""  # noqa: S608 - constants
NEEDED = ("/usr/sbin/nft", "/usr/lib/pacemaker/pacemaker-controld")
"""The programs that the helpers expect in these places."""
OF_DEVICE = {"qdevice_timeout_ms": "HB interval", "qdevice_sync_timeout_ms": "Sync HB interval"}


@dataclass(frozen=True, slots=True)
class NodeView:
    """A node's corosync.conf, the timeouts with which Corosync and its quorum device run, and its helpers.

    ``digests`` maps each helper's path that exists to its SHA-256, and ``settings`` is the text of helpers.conf.
    """

    corosync: str
    running: Mapping[str, int]
    digests: Mapping[str, str]
    settings: str
    lacking: tuple[str, ...]

    @property
    def has_our_helpers(self) -> bool:
        """Whether ``apply`` installed tuchanka's agent and add-ons here; ones installed by hand are not removed."""
        return installed.MARK in self.settings.splitlines()


async def _inspect_node(machine: Node, cluster: Cluster, timing: Timing) -> NodeView:
    sections = installed.SECTIONS | {
        "cmap": limited(ASK_S, "corosync-cmapctl runtime.config.totem."),
        "device": limited(ASK_S, "corosync-qdevice-tool -sv"),
        "digests": shlex.join(["sha256sum", *editing.list_helper_paths(cluster, timing)]),
        "programs": shlex.join(["ls", *NEEDED]),
    }
    shown = read_sections((await machine.run(["sh"], stdin=side_by_side(sections).encode())).stdout)
    running = dict(read_corosync("", shown["cmap"]).timeouts)
    for key, label in OF_DEVICE.items():
        if cluster.witness and (match := re.search(rf"^{label}:\s+(\d+)ms", shown["device"], re.MULTILINE)):
            running[key] = int(match[1])
    digests = {path: digest for digest, path in map(str.split, shown["digests"].splitlines())}
    lacking = tuple(path for path in NEEDED if path not in shown["programs"].split())
    return NodeView((await machine.get(COROSYNC)).decode(), running, digests, shown["helpers"], lacking)


def _diff(old: str, new: str) -> tuple[str, ...]:
    lines = difflib.unified_diff(old.splitlines(), new.splitlines(), n=0, lineterm="")
    return tuple(line for line in lines if not line.startswith(("---", "+++", "@@")))


def find_helper_changes(view: NodeView, wanted: Mapping[str, File]) -> dict[str, File | None]:
    """Return path → new content for each of tuchanka's Pacemaker add-ons that differs on a node from ``wanted``.

    A file that is to be removed maps to ``None``. Pure.
    """
    changes: dict[str, File | None] = {
        path: file
        for path, file in wanted.items()
        if view.digests.get(path) != hashlib.sha256(file.content.encode()).hexdigest()
    }
    return changes | dict.fromkeys(sorted(view.digests.keys() - wanted.keys()) if view.has_our_helpers else ())


def _adjust_helpers(
    tools: Tools, view: NodeView, wanted: Mapping[str, File], *, is_in_use: bool
) -> Iterator[Adjustment]:
    """Yield the step that updates tuchanka's resource agent and add-ons on a node, if they differ from ``wanted``.

    If the agent ``is_in_use``, the node is in maintenance meanwhile.
    """
    if not (changes := find_helper_changes(view, wanted)):
        return
    lines = [
        f"{'remove' if file is None else 'replace' if path in view.digests else 'add'} {path}"
        for path, file in changes.items()
    ]
    if view.settings and (settings := changes.get(helpers.SETTINGS)):
        lines += _diff(view.settings, settings.content)
    node = tools.machine.name
    before = f"set -- {shlex.quote(tools.name(node))}\n{configuration.WITHOUT_MONITORS}" if is_in_use else ""
    run = partial(replace_files, tools.machine, changes, before=before, after=helpers.IN_FORCE)
    yield Adjustment("write", node, "the helpers", "service", tuple(lines), run, f"write {name_files(changes)}")


def _list_stale(view: NodeView, timing: Timing) -> list[str]:
    return [key for key, value in view.running.items() if value != getattr(timing, key)]


def _adjust_corosync(
    deployment: Deployment, cluster: Cluster, timing: Timing, views: Mapping[str, NodeView]
) -> Iterator[Adjustment]:
    """Yield the step that edits and reloads corosync.conf, and restarts the quorum devices if they need that."""
    texts = {node: editing.edit_corosync(view.corosync, timing) for node, view in views.items()}
    lines = [
        describe_change(key, view.running[key], getattr(timing, key))
        for view in views.values()
        for key in _list_stale(view, timing)
    ]
    lines += (line for node, view in views.items() for line in _diff(view.corosync, texts[node]))
    restarting = [node for node, view in views.items() if OF_DEVICE.keys() & {*_list_stale(view, timing)}]

    async def run(backup_directory: str) -> None:
        changed = (node for node, view in views.items() if texts[node] != view.corosync)
        await together(
            *(replace_files(deployment.machine(n), {COROSYNC: File(texts[n])}, backup_directory) for n in changed)
        )
        await deployment.nodes(cluster)[0].run(RELOAD.split())
        for node in restarting:
            await control.wait_healthy(deployment, cluster)
            await deployment.machine(node).run(["systemctl", "restart", "corosync-qdevice"], timeout=control.START_S)
        await wait_until(is_in_force, deadline_s=SETTLE_S, interval_s=1, what="Corosync's new timeouts on all nodes")
        await control.wait_healthy(deployment, cluster)

    async def is_in_force() -> bool:
        latest = await together(*(_inspect_node(machine, cluster, timing) for machine in deployment.nodes(cluster)))
        return not any(_list_stale(view, timing) for view in latest)

    if lines:
        shown = tuple(dict.fromkeys(lines))
        summary = "write corosync.conf, and reload it on all nodes at once"
        yield Adjustment(
            "reload stack", cluster.name, COROSYNC, "qdevice" if restarting else "service", shown, run, summary
        )


async def _adjust_server(machine: Node, instance: Instance, timing: Timing) -> list[Adjustment]:
    """Return the step that sets a server's replication timeouts with ALTER SYSTEM; none if they are as wanted."""
    paths = instance.paths
    ask = partial(psql, machine, instance.port, programs=paths.programs, sockets=paths.sockets)
    running = dict(line.split("|") for line in (await ask(READ_TIMEOUTS)).stdout.split())
    wanted = {name: value for name in OF_POSTGRES if running[name] != (value := str(getattr(timing, f"{name}_ms")))}
    system = f"{paths.data}/postgresql.auto.conf"
    # With the stock agent, a hung consumer with a long timeout would make a stop fail.
    spares_consumers = not timing.helpers.stock and int(wanted.get("wal_sender_timeout", DEFAULT_MS)) < DEFAULT_MS

    async def run(backup_directory: str) -> None:
        await keep_file_of_postgres(machine, backup_directory, system)
        if spares_consumers:
            await ask(f"select {literal(SET_ROLE_DEFAULT)} where not pg_is_in_recovery() \\gexec\n")
        statements = "".join(f"alter system set {name} = '{value}ms';\n" for name, value in wanted.items())
        await ask(f"{statements}select pg_reload_conf();")

    lines = tuple(describe_change(name, f"{running[name]} ms", f"{value} ms") for name, value in wanted.items())
    lines += ("logical consumers get 60 s by ALTER ROLE ALL",) if spares_consumers else ()
    subject, summary = "the replication timeouts", f"write postgresql.auto.conf, reload {instance.name}"
    adjustment = Adjustment(
        "configure", machine.name, subject, "reload", lines, run, summary, "setting", instance.name
    )
    return [adjustment] if wanted else []


@dataclass(frozen=True, slots=True)
class CibChange:
    """The live CIB, the same with the wanted ``timeouts``, and with the wanted ``agents`` too; all without secrets.

    ``exchanged`` are the clones that get another agent.
    """

    old: str
    timeouts: str
    agents: str
    exchanged: tuple[str, ...]

    @property
    def lines(self) -> tuple[str, ...]:
        """A line for the plan about each CIB value that changes."""
        old, new = cib.meaning(self.old), cib.meaning(self.agents)
        return tuple(describe_change(key, old.get(key), value) for key, value in new.items() if old.get(key) != value)


def change_cib(live: str, cluster: Cluster, timing: Timing, found_wait_ms: float | None) -> CibChange:
    """Return the ``live`` CIB's XML, a version with the wanted timeouts, and one with the wanted agents too. Pure.

    ``found_wait_ms`` is the live stonith-watchdog-timeout; with ``None`` that is left alone.
    """
    tree = fromstring(live)  # noqa: S314 - Pacemaker wrote it, on the user's own server
    section, old = next(tree.iter("configuration")), tostring(tree, encoding="unicode")
    editing.edit_timeouts(section, cluster, timing)
    if found_wait_ms is not None:
        editing.edit_fencing_wait(section, found_wait_ms, timing.stonith_watchdog_timeout_ms)
    timeouts, changed = tostring(tree, encoding="unicode"), editing.edit_agents(section, cluster, timing)
    clones = tuple(clone_of(instance) for instance in cluster.instances if instance.resource in changed)
    return CibChange(old, timeouts, tostring(tree, encoding="unicode"), clones)


async def _read_cib(machine: Node) -> str:
    """Return the live CIB's XML, with the values of secrets blanked."""
    script = f'cib=$({limited(ASK_S, "cibadmin --query")}); printf "%s\\n" "$cib" | {WITHOUT_SECRETS}'
    return (await machine.run(["sh", "-ec", script, "cibadmin"])).stdout


async def _find_side_effects(machine: Node, change: CibChange) -> list[tuple[str, str]]:
    """Return a refusal for each action that the new timeouts would cause, according to crm_simulate.

    The actions for the old CIB are subtracted, because its missing secrets alone cause restarts. The exchange of
    agents is not simulated, because the scheduler would announce a restart that does not happen.
    """
    with_new = await Patch(change.old, change.timeouts).simulate(machine)
    with_old = await Patch(change.old, change.old).simulate(machine)
    return [
        (f"with the new CIB Pacemaker would {action.lower()} {resource}", "check your own constraints")
        for action, resource in sorted({*with_new} - {*with_old})
    ]


async def _write_cib(
    deployment: Deployment, cluster: Cluster, timing: Timing, found_wait_ms: float | None, backup_directory: str
) -> None:
    """Patch the CIB in one step. The node completes an exchange of agents even if the caller is killed.

    Raises:
        DeploymentError: Pacemaker would start, stop or move a resource.
    """
    machine = deployment.nodes(cluster)[0]
    change = change_cib(await _read_cib(machine), cluster, timing, found_wait_ms)
    for what, hint in await _find_side_effects(machine, change):
        raise DeploymentError(what, where=cluster.name, hint=hint)
    await keep_output(machine, backup_directory, "cib.xml", "cibadmin", "--query")
    await Patch(change.old, change.agents).apply(machine, change.exchanged)
    await control.wait_healthy(deployment, cluster)


async def compare(deployment: Deployment, cluster: Cluster, found: Topology) -> Comparison:
    """Return the ordered steps that give an adopted cluster the wanted timeouts and add-ons, and reasons to refuse.

    ``found`` is the topology that was read from the running cluster. Nothing is changed. The "helpers" are tuchanka's
    resource agent and its other additions to Pacemaker.
    """
    timing, machines = timing_of(deployment.topology, cluster), deployment.nodes(cluster)
    inspections = await together(*(_inspect_node(machine, cluster, timing) for machine in machines))
    views = {machine.name: view for machine, view in zip(machines, inspections, strict=True)}
    live = await _read_cib(machines[0])
    written = next(fromstring(live).iter("configuration"))  # noqa: S314 - Pacemaker wrote it
    live_cib, wanted = read_cib(written), editing.render_helpers(cluster, timing)
    refusals = [
        *editing.find_refusals(cluster, timing, live_cib, found=found.overrides, asked=deployment.topology.overrides)
    ]
    for node, view in views.items():
        hint = "install Debian's packages nftables and pacemaker, or set helpers.stock = true"
        refusals += ((f"the helpers need {path} on {node}", hint) for path in view.lacking if wanted)

    wait_ms = found.overrides.get(editing.WAIT) if cluster.fencing.watchdog else None
    change, of_cib = change_cib(live, cluster, timing, wait_ms), list[Adjustment]()
    if change.lines:
        refusals += [*editing.find_shared_definitions(written, cluster)] or await _find_side_effects(
            machines[0], change
        )
        run = partial(_write_cib, deployment, cluster, timing, wait_ms)
        step = Adjustment("share", cluster.name, "CIB", "nothing", change.lines, run, "change the CIB", "shared")
        of_cib.append(replace(step, consequence="maintenance") if change.exchanged else step)

    is_in_use = any(database.primitive.get("provider") == "tuchanka" for database in live_cib.databases)
    of_helpers = [
        adjustment
        for machine in machines
        for adjustment in _adjust_helpers(
            Tools(machine, cluster), views[machine.name], wanted, is_in_use=is_in_use and not timing.helpers.stock
        )
    ]
    servers = ((deployment.machine(node), instance) for instance in cluster.instances for node in instance.nodes)
    of_servers = await together(*(_adjust_server(machine, instance, timing) for machine, instance in servers))
    of_corosync = [*_adjust_corosync(deployment, cluster, timing, views)]
    waits_longer = wait_ms is not None and timing.stonith_watchdog_timeout_ms > wait_ms
    steps = [step for of_server in of_servers for step in of_server]
    steps += [*of_cib, *of_corosync] if waits_longer else [*of_corosync, *of_cib]
    return Comparison((*steps, *of_helpers) if timing.helpers.stock else (*of_helpers, *steps), tuple(refusals))
