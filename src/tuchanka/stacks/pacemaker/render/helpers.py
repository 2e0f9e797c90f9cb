"""The files that the helpers of a node are made of: the programs of ``node/agent``, and the settings that they read.

The programs are put on a node as they are; what differs between clusters is in ``/etc/tuchanka/helpers.conf``.
Nothing here knows the stack or its timing: values come as arguments.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from importlib import resources

from tuchanka.base.files import File
from tuchanka.base.instance_paths import RUN_SERVER
from tuchanka.topology.endpoint import can_follow_vip
from tuchanka.topology.failover import Helpers
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

OCF_ROOT = "/usr/lib/ocf"
FOLDER = f"{OCF_ROOT}/resource.d/tuchanka"
AGENT = f"{FOLDER}/pgsqlms"
PARTS = (
    *("Common.pm", "metadata.xml", "validation.pl", "identity.pl", "server.pl", "postmaster.pl", "supervision.pl"),
    *("scores.pl", "election.pl", "switchover.pl", "last_record.pl", "own_unit.pl", "follow_primary.pl"),
    *("first_aid.pl", "storage_progress.pl", "read_wal.pl", "wal_slots.pl", "received_wal.pl"),
)
"""The files beside the agent, which it loads."""
FOLLOWING = "/run/tuchanka-{}.primary.conf"
"""The file in which follow_primary.pl names an instance's primary."""
CAUGHT_UP = f"{FOLDER}/caught-up"
SETTINGS = "/etc/tuchanka/helpers.conf"
WATCH = "/usr/local/sbin/pacemaker-watch"
POSTGRES_WATCH = "/usr/local/sbin/postgres-watch"
RULES = "/etc/tuchanka/vips.nft"
UNITS = "/etc/systemd/system"
INSTANCE_UNIT = f"{UNITS}/postgres-instance@.service"
SBIN = "/usr/sbin"
"""Where Pacemaker looks for fence agents."""
SERVICES = ("pacemaker-watch.service", "postgres-watch.service", "vips-elsewhere.service")
# One whose file has gone is stopped while systemd still knows how; without its settings none runs a command for that.
IN_FORCE = f"""\
for unit in {" ".join(SERVICES)}; do
    test -e {UNITS}/$unit || ! systemctl is-active --quiet $unit || systemctl stop $unit
    ! systemctl is-failed --quiet $unit || systemctl reset-failed $unit
done
test -e {RULES} || nft 'table inet vips-elsewhere; delete table inet vips-elsewhere'
systemctl daemon-reload
for unit in {" ".join(SERVICES)}; do
    test ! -e {UNITS}/$unit || ! systemctl is-active --quiet pacemaker || systemctl reload-or-restart $unit
done"""
"""The script that puts changed files of the helpers in force while Pacemaker runs."""


@dataclass(frozen=True, slots=True)
class Settings:
    """What the helpers of one node are told.

    ``hang_s``, ``storage_s``, ``again_s`` and ``silent_s`` are first aid's, ``still_s`` maps actions to how long
    nothing may move in them, ``stopped_s`` is the patience of the watch over the servers, ``patience_s`` that of the
    watch over Pacemaker, all in seconds. ``primary_addresses`` maps each instance to the address of its primary,
    ``copies`` to its nodes by their numbers in corosync; ``floating_addresses`` are all of the cluster's.
    ``failback`` says whether ``apply`` can turn an automatic failback on; ``fence_agents`` are those that have a
    watchdog behind them. ``slots`` maps each instance to the addresses of its nodes, by their names; ``max_lag`` to
    the bytes that a standby may lack and still be promoted. No VIP follows the primaries of those ``without_vip``.
    ``joining_s`` replaces the time for which a new controller may sleep. ``crash_failover`` names the pairs with
    that key.
    """

    hang_s: int
    storage_s: int
    again_s: int
    silent_s: int
    still_s: Mapping[str, int]
    stopped_s: float
    patience_s: float
    primary_addresses: Mapping[str, str]
    copies: Mapping[str, Mapping[int, str]]
    floating_addresses: Sequence[str]
    failback: bool
    fence_agents: Sequence[str] = ()
    slots: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    max_lag: Mapping[str, int] = field(default_factory=dict)
    without_vip: Sequence[str] = ()
    joining_s: float = 0.0
    crash_failover: Sequence[str] = ()


def name_agent(helpers: Helpers) -> str:
    """Return the resource agent of the instances: tuchanka's agent, or PAF."""
    return "ocf:heartbeat:pgsqlms" if helpers.stock else "ocf:tuchanka:pgsqlms"


def at_once(fence_agent: str) -> str:
    """Return the name of the wrapper that lets the wait for the watchdog begin when ``fence_agent`` is called."""
    return f"{fence_agent}_at_once"


def slot_name(node: str) -> str:
    """Return the name that wal_slots.pl gives the replication slot for a node."""
    return f"copy_on_{node.replace('-', '_')}"[:63]


def is_told_primary(cluster: Cluster, instance: Instance) -> bool:
    """Say whether follow_primary.pl tells the instance's standbys where the primary is."""
    return not can_follow_vip(cluster, instance) and len(instance.nodes) > 2


def render_files(settings: Settings) -> dict[str, File]:
    """Return path → file of the resource agent, the watch services and helpers.conf; the same on every node."""
    files = {AGENT: _program("pgsqlms.pl"), RUN_SERVER: _program("run_server.pl")}
    files |= _as_they_are(*(f"{FOLDER}/{name}" for name in PARTS), INSTANCE_UNIT)
    files[POSTGRES_WATCH] = _program("postgres_watch.pl")
    files |= _unit("postgres-watch.service", drop_in="postgres-watch.conf")
    if settings.failback:
        files[CAUGHT_UP] = _program("caught_up.py")
    files[WATCH] = _program("pacemaker_watch.pl")
    files |= _unit("pacemaker-watch.service", drop_in="tuchanka.conf", service="RestartSec=10ms\n")
    if settings.floating_addresses:
        files[RULES] = File(text("vips.nft"))
        files |= _unit("vips-elsewhere.service", drop_in="vips.conf")
    files |= {f"{SBIN}/{at_once(agent)}": _program("fence_at_once.pl") for agent in settings.fence_agents}
    files[SETTINGS] = File("".join(f"{line}\n" for line in _format_settings(settings)))
    return files


def _format_settings(settings: Settings) -> Iterator[str]:
    """Yield the lines of helpers.conf; node/agent/README.md describes them."""
    yield "# Settings of the helpers on this node, NAME=value: see docs/reference/failover.md of tuchanka."
    yield from (f"MAX_LAG_{name}={most}" for name, most in sorted(settings.max_lag.items()))
    yield f"FIRST_AID_HANG_S={settings.hang_s}"
    yield f"FIRST_AID_STORAGE_S={settings.storage_s}"
    yield f"FIRST_AID_SILENT_S={settings.silent_s}"
    yield f"FIRST_AID_AGAIN_S={settings.again_s}"
    yield from (f"NO_VIP_{name}=yes" for name in sorted(settings.without_vip))
    yield from (f"{action.upper()}_STILL_S={seconds}" for action, seconds in settings.still_s.items())
    for name, nodes in sorted(settings.copies.items()):
        yield f"COPIES_{name}={','.join(f'{number}:{node}' for number, node in nodes.items())}"
    for name, addresses in sorted(settings.slots.items()):
        yield f"SLOTS_{name}={','.join(f'{node}:{address}' for node, address in addresses.items())}"
    yield f"WATCH_STOPPED_S={settings.stopped_s:.2f}"
    if settings.crash_failover:
        yield f"CRASH_FAILOVER={','.join(settings.crash_failover)}"
    yield from (f"PRIMARY_ADDRESS_{name}={address}" for name, address in sorted(settings.primary_addresses.items()))
    yield f"WATCH_PATIENCE_S={settings.patience_s:.2f}"
    if settings.joining_s:
        yield f"WATCH_JOINING_S={settings.joining_s}"
    if settings.floating_addresses:
        yield f"FLOATING_ADDRESSES={','.join(settings.floating_addresses)}"


def text(name: str) -> str:
    """Return the text of a file in the package ``tuchanka.node.agent``."""
    return resources.files("tuchanka.node.agent").joinpath(name).read_text(encoding="utf-8")


def _as_they_are(*paths: str) -> dict[str, File]:
    return {path: File(text(path.rpartition("/")[2])) for path in paths}


def _program(name: str) -> File:
    return File(text(name), mode=0o755)


def _unit(name: str, *, drop_in: str, service: str = "") -> dict[str, File]:
    """Return path → file of a unit, and of the drop-in by which Pacemaker starts it, but does not stop it.

    By default systemd waits a second before it starts pacemakerd again, and sbd doesn't wait as long.
    """
    drop_in_text = f"[Unit]\nWants={name}\n" + (f"\n[Service]\n{service}" if service else "")
    return {
        f"{UNITS}/{name}": File(text(name)),
        f"{UNITS}/pacemaker.service.d/{drop_in}": File(drop_in_text),
    }
