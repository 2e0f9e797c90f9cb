"""How nodes are fenced: the devices as Pacemaker's resources, its levels, and what the agents need on the nodes.

Sources: pcs(8), stonith; Pacemaker Explained, "Fencing"; the FenceAgentAPI of fence-agents; sbd(8).
"""

import math
from collections.abc import Mapping

from tuchanka.base.files import File
from tuchanka.node import crm
from tuchanka.stacks.pacemaker.render.helpers import at_once, fill_template
from tuchanka.stacks.pacemaker.timing.timeouts import Timing
from tuchanka.topology.failover import IPMI_AGENTS, FencingDevice
from tuchanka.topology.types import Cluster

PROGRAMS = "/usr/lib/tuchanka/fencing"
SECRETS = "/etc/tuchanka/fencing"
AT_ONCE_SLACK_S = 5
"""How much longer than the watchdog's time Pacemaker lets an agent run that waits for it."""


def agent(device: FencingDevice, timing: Timing) -> str:
    """Return the device's fence agent, or its wrapper if the wait for the watchdog starts with the agent's call."""
    return at_once(device.agent) if timing.counts_at_once else device.agent


def parameters(device: FencingDevice, cluster: Cluster, timing: Timing) -> dict[str, str]:
    """Return name → value of the parameters of the device's Pacemaker fencing resource, in their order."""
    values = dict(device.parameters)
    if device.bmc or device.password_file is not None:
        values |= _password(device)
    if timing.counts_at_once:
        values["watchdog_timeout"] = f"{timing.stonith_watchdog_timeout_ms / 1000:g}"
    values["pcmk_host_list"] = device.node
    if not cluster.heals_itself:  # the node would only wait for an administrator
        values["pcmk_reboot_action"] = "off"
    # By default a device does one thing at a time: a fencing waits for a monitor that a dead device does not answer.
    values.setdefault("pcmk_action_limit", "-1")
    if cluster.fencing.watchdog:
        least_s = math.ceil(timing.stonith_watchdog_timeout_ms / 1000) + AT_ONCE_SLACK_S
        limit_s = least_s if timing.counts_at_once else timing.device_timeout_s
        values |= {"pcmk_reboot_timeout": f"{limit_s}s", "pcmk_off_timeout": f"{limit_s}s"}
    if len(cluster.nodes) == 2 and not cluster.witness and device is cluster.fencing.devices[0]:
        # Two nodes that each have the quorum: the first is shot later, so it is the one that survives.
        values.setdefault("pcmk_delay_base", f"{timing.device_delay_s}s")
    return values


def agent_input(device: FencingDevice, cluster: Cluster, timing: Timing, action: str) -> str:
    """Return the ``name=value`` lines that Pacemaker would write to the fence agent's stdin for ``action``."""
    for_agent = {
        name: value for name, value in parameters(device, cluster, timing).items() if not name.startswith("pcmk_")
    }
    for_agent.pop("watchdog_timeout", None)
    options = {"action": action, "nodename": device.node, **for_agent}
    return "".join(f"{name}={value}\n" for name, value in options.items())


def _password(device: FencingDevice) -> dict[str, str]:
    """Return the fence agent's parameter that names a script which supplies the device's password.

    fence_ipmilan would put the password into ipmitool's arguments, so for it the script wraps ipmitool.
    """
    if device.agent in IPMI_AGENTS:
        return {"ipmitool_path": f"{PROGRAMS}/ipmitool-{device.node}"}
    return {"password_script": f"{PROGRAMS}/password-{device.node}"}


def name_commit_fence(node: str) -> str:
    """Return the name of the fencing resource that keeps the node from getting commits acknowledged."""
    return f"commit-fence-{node}"


def script(cluster: Cluster, timing: Timing) -> str:
    """Return the pcs script that creates the cluster's fencing resources and fencing levels."""
    devices = [
        {
            "node": device.node,
            "resource": crm.device_resource(device.node),
            "agent": agent(device, timing),
            "parameters": parameters(device, cluster, timing),
        }
        for device in cluster.fencing.devices
    ]
    return fill_template(
        "pcs_fencing.sh.j2",
        cluster=cluster,
        devices=devices,
        timing=timing,
        at_once=timing.counts_at_once,
        commits={node.name: name_commit_fence(node.name) for node in cluster.nodes if cluster.fencing.commit_fence},
        commit_agent=crm.COMMIT_AGENT,
    )


def agent_names(cluster: Cluster) -> tuple[str, ...]:
    """Return the names under which the wrappers of the cluster's fence agents write to the journal."""
    return tuple(sorted({at_once(device.agent) for device in cluster.fencing.devices}))


def fencing_files(cluster: Cluster, node: str) -> dict[str, File]:
    """Return path → script by which a fence agent on ``node`` reads the password of another node's device."""
    files: dict[str, File] = {}
    for device in _with_password(cluster, node):
        ((parameter, path),) = _password(device).items()
        template = "fencing_ipmitool.sh.j2" if parameter == "ipmitool_path" else "fencing_password.sh.j2"
        files[path] = File(fill_template(template, node=device.node, file=_secret(device)), mode=0o755)
    return files


def password_files(cluster: Cluster, node: str, passwords: Mapping[str, str]) -> dict[str, File]:
    """Return path → password file on ``node``; ``passwords`` maps each node to its fencing device's password."""
    return {
        _secret(device): File(f"{passwords[device.node]}\n", mode=0o600) for device in _with_password(cluster, node)
    }


def _with_password(cluster: Cluster, node: str) -> tuple[FencingDevice, ...]:
    """Return the devices with a password that the node may have to use: no node switches itself."""
    return tuple(
        device
        for device in cluster.fencing.devices
        if device.node != node and (device.bmc or device.password_file is not None)
    )


def _secret(device: FencingDevice) -> str:
    return f"{SECRETS}/{device.node}.password"
