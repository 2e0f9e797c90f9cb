"""Steps by tuchanka's own commands, which may refuse, and power losses."""

from tests.random.busy import BusyCluster
from tests.random.cluster import CLUSTER, INSTANCE
from tests.random.cluster_steps.changes import apply, topology_of
from tests.random.steps import Killed, Which, step
from tests.random.world import pick


@step
def switchover(world: BusyCluster, lag: Which, killed: Killed) -> str:
    world.lag_behind(lag)
    world.command("switchover", INSTANCE, moments=killed)
    return "switchover"


@step
def standby_and_back(world: BusyCluster, lag: Which, node: Which, killed: Killed) -> str:
    name = pick(world.lag_behind(lag), node)
    world.command("standby", name, moments=killed)
    world.command("unstandby", name)
    return f"tuchanka puts {name} in standby"


@step
def apply_restart(world: BusyCluster, lag: Which, killed: Killed) -> str:
    """``apply`` changes a setting that needs a restart, and has to wait for the standby."""
    world.lag_behind(lag)
    text = topology_of(world)
    old, new = (100, 120) if "max_connections = 100" in text else (120, 100)
    apply(world, text.replace(f"max_connections = {old}", f"max_connections = {new}"), killed)
    return f"apply sets max_connections to {new}"


@step
def shut_down(world: BusyCluster, lag: Which, node: Which) -> str:
    name = pick(world.lag_behind(lag), node)
    world.command("shut-down", name)
    return f"{name} is shut down"


@step
def stop_and_start(world: BusyCluster, lag: Which) -> str:
    world.lag_behind(lag)
    world.command("cluster", "stop", CLUSTER)
    world.command("cluster", "start", CLUSTER, "--yes")
    return "the cluster is stopped and started"


@step
def lose_power(world: BusyCluster, lag: Which, node: Which) -> str:
    """A failover to a lagging standby loses commits, but the old primary must return by pg_rewind."""
    nodes = world.lag_behind(lag)
    name = pick(nodes, node)
    world.may_lose = name == nodes[0]
    world.command("power-off", name)
    world.wait_for_writes()
    return f"{name} loses its power"
