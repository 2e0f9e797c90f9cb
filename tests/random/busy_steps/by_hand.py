"""Planned steps by pcs, systemctl and reboot: only the cluster's own rules protect the commits."""

from tests.random.busy import BusyCluster
from tests.random.cluster import INSTANCE
from tests.random.mortal import Wrong
from tests.random.steps import Which, step
from tests.random.world import pick

CLONE = f"{INSTANCE}-clone"


@step
def pcs_standby(world: BusyCluster, lag: Which, node: Which) -> str:
    name = pick(world.lag_behind(lag), node)
    world.type_on(name, f"pcs node standby {name} --wait=120")
    world.type_on(name, f"pcs node unstandby {name}")
    return f"pcs puts {name} in standby"


@step
def pcs_ban(world: BusyCluster, lag: Which, promoted: Which) -> str:
    primary, _ = world.lag_behind(lag)
    world.type_on(primary, f"pcs resource ban {CLONE} {primary} {'' if promoted % 2 else '--promoted'} --wait=120")
    world.type_on(primary, f"pcs resource clear {CLONE}")
    return f"pcs bans the instance from {primary}"


@step
def pcs_restart(world: BusyCluster, lag: Which, node: Which) -> str:
    name = pick(world.lag_behind(lag), node)
    world.type_on(name, f"pcs resource restart {CLONE} {name}")
    return f"pcs restarts the instance on {name}"


@step
def pcs_disable(world: BusyCluster, lag: Which) -> str:
    primary, _ = world.lag_behind(lag)
    world.type_on(primary, f"pcs resource disable {CLONE} --wait=120")
    world.type_on(primary, f"pcs resource enable {CLONE}")
    return "pcs disables and enables the instance"


@step
def restart_pacemaker(world: BusyCluster, lag: Which, node: Which) -> str:
    name = pick(world.lag_behind(lag), node)
    world.type_on(name, "systemctl restart pacemaker")
    return f"systemctl restarts Pacemaker on {name}"


@step
def reboot(world: BusyCluster, lag: Which, node: Which) -> str:
    name = pick(world.lag_behind(lag), node)
    before = world.lab.leaders(name)
    world.lab.execute(name, "reboot", status=None)
    world.wait(lambda: world.lab.leaders(name) not in ([], before) and world.lab.is_booted(name), "the reboot")
    if why := world.command("restore", name, "--yes"):
        raise Wrong(f"{name} does not return: {why}")
    return f"{name} reboots"
