"""The files of the synchronous pairs on a node: the keeper, its settings and unit, and the agents' parts. Pure."""

import math

from tuchanka.base.files import File
from tuchanka.node.crm import COMMIT_AGENT
from tuchanka.node.pair.lease import TABLE, derive_lease_ms
from tuchanka.node.pair.own_vote import STEP_ASIDE
from tuchanka.node.pair.settings import KEPT, PROGRAM, RUN, SETTINGS, Settings, find_settings_file, write_settings
from tuchanka.postgres.config import synchronous_standby_names
from tuchanka.services.node_package import read_node_file, render_program, render_restart
from tuchanka.stacks.pacemaker.render.helpers import FOLDER, SBIN, UNITS, text
from tuchanka.stacks.pacemaker.timing.timeouts import Timing
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

UNIT = "pair-keeper@.service"
DROP_IN = f"{UNITS}/pacemaker.service.d/pairs.conf"
QDEVICE_DROP_IN = f"{UNITS}/corosync-qdevice.service.d/pairs.conf"
STEPS_ASIDE = f"""\
# pair-keeper ends the daemon with this signal, and votes in its place, while this node is running alone.
[Service]
SuccessExitStatus={STEP_ASIDE.name}
"""
ADMIT_CLIENTS = """\
# No fencing follows an orderly stop, so a primary that Pacemaker has left running needs no lease.
[Service]
ExecStopPost=-/bin/sh -c '[ "$$EXIT_STATUS" = 0 ] && timeout 5 corosync-quorumtool -s | grep -q "^Quorate: *Yes" && \\
    for table in {tables}; do nft flush set inet $$table vip_gated; nft flush set inet $$table gated; done'
"""
AGENT_PARTS = ("pair.pl", "crash_failover.pl")
PAIR_PATHS = (
    QDEVICE_DROP_IN,
    f"{PROGRAM}/",
    f"{SETTINGS}/",
    f"{UNITS}/{UNIT}",
    DROP_IN,
    *(f"{FOLDER}/{name}" for name in AGENT_PARTS),
    f"{SBIN}/{COMMIT_AGENT}",
)
"""How the paths of all these files begin."""
REMOVE_MARKS = f"""\
for mark in {RUN}/*.preferred {RUN}/*.conf {KEPT}/*.*; do
    name=${{mark##*/}}
    [ ! -e "$mark" ] || [ -e "{SETTINGS}/${{name%%.*}}.json" ] || {{ rm "$mark"; sync "${{mark%/*}}"; }}
done
for folder in {RUN}/*/; do [ -e "{SETTINGS}/$(basename "$folder").json" ] || rm -rf "$folder"; done
for name in $(nft list tables inet | sed -n 's/^table inet {TABLE.format(instance="")}//p'); do
    [ -e "{SETTINGS}/$name.json" ] || nft delete table inet "{TABLE.format(instance="$name")}"
done
"""
"""The marks of an instance that is no longer a pair would be out of date when it becomes a pair again.

systemd leaves the keeper's runtime directory if it was reloaded between the removal of the unit's file and the stop.
"""
RESTART_KEEPERS = render_restart("pair-keeper", SETTINGS, "corosync") + REMOVE_MARKS


def render_pair_files(cluster: Cluster, node: str, timing: Timing) -> dict[str, File]:
    """Return path → file of a node's pair-keeper, the daemon that lets one of two synchronous copies commit alone.

    The result is empty if the node has no copy of such a pair.
    """
    pairs = [instance for instance in cluster.instances if instance.is_pair and node in instance.nodes]
    if not pairs:
        return {}
    wants = "".join(f"Wants={UNIT.replace('@', f'@{instance.name}')}\n" for instance in pairs)
    tables = " ".join(TABLE.format(instance=instance.name) for instance in pairs)
    admit = ADMIT_CLIENTS.format(tables=tables) if timing.fencing.commit_fence else ""
    return {
        **render_program("pair"),
        **{find_settings_file(pair.name): File(_render_settings(cluster, pair, node, timing)) for pair in pairs},
        f"{UNITS}/{UNIT}": File(read_node_file(f"pair/{UNIT}")),
        DROP_IN: File(f"[Unit]\n{wants}{admit}"),
        QDEVICE_DROP_IN: File(STEPS_ASIDE),
        **{f"{FOLDER}/{name}": File(text(name)) for name in AGENT_PARTS},
        f"{SBIN}/{COMMIT_AGENT}": File(text(f"{COMMIT_AGENT}.pl"), mode=0o755),
    }


def _render_settings(cluster: Cluster, instance: Instance, node: str, timing: Timing) -> str:
    peer = cluster.node(next((name for name in instance.nodes if name != node), node))
    settings = Settings(
        instance=instance.name,
        peer=peer.name,
        peer_address=str(peer.address),
        data=instance.paths.data,
        port=instance.port,
        sockets=instance.paths.sockets,
        standby_names=synchronous_standby_names(cluster, instance, node),
        patience_s=timing.standby_patience_s,
        reset_s=math.ceil(timing.stonith_watchdog_timeout_ms / 1000),
        all_instances=tuple(other.name for other in cluster.instances) if timing.only_pairs else (),
        failover_slots=instance.failover_slots,
        max_wait_s=(instance.synchronous and instance.synchronous.max_wait_s) or 0,
        lease_ms=derive_lease_ms(timing.token_ms + timing.consensus_ms) if timing.fencing.commit_fence else 0,
        proxy_vips=tuple(map(str, instance.proxy.vip_addresses)) if instance.proxy else (),
    )
    return write_settings(settings)
