"""What people change on the nodes."""

from tests.random.cluster import AS_POSTGRES, INSTANCE, Cluster
from tests.random.steps import Killed, Which, step
from tests.random.world import pick

# Arguments: PostgreSQL's programs, the data directory, the primary's address, and this node's name.
REBUILD = """
"$1/pg_ctl" stop -D "$2" -m immediate -s
rm -rf "$2" && "$1/pg_basebackup" -R -X stream -c fast -D "$2" \
  -d "host=$3 user=replicator passfile=/var/lib/postgresql/.pgpass application_name=$4"
"""


@step
def rebuild_standby(world: Cluster, lose: Which) -> str:
    """Somebody makes the standby anew as the manual of PostgreSQL says; then the old primary may be lost."""
    node, primary = world.standby, world.primary
    address = world.lab.execute(primary, "hostname", "-I").split()[0]
    arguments = (world.paths.programs, world.paths.data, address, node)
    world.command("standby", node)
    world.lab.execute(node, *AS_POSTGRES, "sh", "-c", REBUILD, "rebuild", *arguments, seconds=300)
    world.command("unstandby", node)
    world.heal()
    if lose % 2:
        world.lose("primary")
        # Its data has to be copied then, with what pg_basebackup has written into postgresql.auto.conf.
        world.command("power-on", primary)
        world.lab.execute(primary, "rm", "-rf", world.paths.data)
    return f"somebody makes {node} anew with pg_basebackup -R{f', and {primary} is lost' if lose % 2 else ''}"


@step
def fill_disk(world: Cluster, node: Which) -> str:
    """Something else takes all the room beside the data, and is removed again."""
    name = pick(world.nodes, node)
    file = "/var/lib/postgresql/somebody-s"
    world.lab.execute(name, "sh", "-c", f"cat /dev/zero > {file}", status=None, seconds=300)
    # One transaction: a second might find the disk full, and leave the row.
    done, said = world.client(f"insert into {world.table} values (-1); delete from {world.table} where n = -1")
    world.lab.execute(name, "rm", file)
    return f"the disk of {name} is full for a while{f', and nobody writes: {said[-80:]}' if done else ''}"


@step
def new_setting(world: Cluster, value: Which, killed: Killed) -> str:
    """The administrator changes a setting on the primary, which is another one soon."""
    world.lab.sql(world.primary, f"alter system set work_mem = '{value + 1}MB'")
    world.lab.sql(world.primary, "select pg_reload_conf()")
    world.lab.sql(world.primary, "alter system reset work_mem")  # or status would report the difference
    why = world.command("switchover", INSTANCE, moments=killed)
    return f"work_mem is {value + 1}MB, and the roles change places{f': {why}' if why else ''}"
