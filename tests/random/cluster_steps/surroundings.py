"""What a takeover needs beside the data is taken away. Either ``status`` says so, or the takeover works; or both."""

from tests.random.cluster import AS_POSTGRES, DATABASE, INSTANCE, Cluster
from tests.random.steps import Which, step
from tuchanka.trials.faults.people.surroundings import FILL, GIVE_BACK_HOSTS, HOSTS

# A container can't remount its root, so each folder becomes a read-only mount of itself. Twice: a service with mounts
# of its own gets a copy of what is there when a mount is made.
READ_ONLY = """
for folder in /etc /usr /var /root /srv /opt /etc /usr /var /root /srv /opt; do
    mount --rbind $folder $folder
    mount -o remount,bind,ro $folder
done
"""
# In a container a file of a lower layer takes an inode when it is first written to, so all are written to before.
SMALL_FILES = """
find /var/lib/postgresql/[0-9]* -type f -exec chown --quiet postgres: {} +
mkdir /var/lib/postgresql/exports && cd /var/lib/postgresql/exports &&
    perl -e 'my $n; 1 while open my $file, ">", $n++'
"""
JOB = """
do $$ begin
    for i in 1..500 loop
        begin insert into {} values (-i); exception when unique_violation then null; end;
    end loop;
    perform pg_sleep(3600);
end $$
"""
SLEEPS = "select pid from pg_stat_activity where wait_event = 'PgSleep'"


@step
def rewrite_hosts(world: Cluster) -> str:
    """The standby's /etc/hosts is written anew, as cloud-init does; then the primary is lost."""
    node = world.standby
    world.lab.execute(node, "sh", "-ec", HOSTS)
    world.heal()
    world.lose("primary")
    world.lab.execute(node, "sh", "-ec", f"{GIVE_BACK_HOSTS}; sync /etc")
    return f"{node} knows no names, and takes over"


@step
def read_only_root(world: Cluster, on_primary: Which) -> str:
    """A system disk takes no writes after an I/O error; the other node is lost. A reboot repairs the disk."""
    role, other = ("primary", "standby") if on_primary % 2 else ("standby", "primary")
    node = world.in_role(role)
    world.lab.execute(node, "sh", "-ec", READ_ONLY)
    world.wait_for_problem("system disk that is no longer writable")
    if world.is_pair:  # the keeper can't record that the copy is sole, so the node doesn't serve alone
        world.command("power-off", world.in_role(other))
    else:
        world.lose(other)
    world.command("power-off", node)
    return f"the system disk of {node} is read-only, and the {other} is lost"


@step
def fill_shared_memory(world: Cluster, on_primary: Which) -> str:
    """Another program fills /dev/shm of a node; the other node is lost."""
    role, other = ("primary", "standby") if on_primary % 2 else ("standby", "primary")
    node = world.in_role(role)
    world.lab.execute(node, "sh", "-ec", FILL)
    world.wait_for_problem("free on /dev/shm")
    world.lose(other)
    world.lab.execute(node, "sh", "-c", "rm /dev/shm/tuchanka-people")
    return f"{node} has a full /dev/shm, and the {other} is lost"


@step
def remove_shared_memory(world: Cluster) -> str:
    """What the primary's server has in /dev/shm is removed, as logind does with RemoveIPC."""
    world.streamed()
    node = world.primary
    world.lab.execute(node, "sh", "-c", "rm /dev/shm/PostgreSQL.*")
    world.wait_for_writes()
    return f"the shared memory of PostgreSQL is removed on {node}"


@step
def use_up_inodes(world: Cluster) -> str:
    """Small files take every inode beside the standby's data, until somebody is told and deletes them."""
    node = world.standby
    world.lab.execute(node, "sh", "-c", SMALL_FILES, seconds=600)
    world.wait_for_problem("running out of inodes")
    world.lab.execute(node, "rm", "-r", "/var/lib/postgresql/exports", seconds=600)
    return f"{node} has no inodes for a while"


@step
def restart_during_job(world: Cluster) -> str | None:
    """The standby restarts while a job with many savepoints runs, so it lets nobody in; the primary is lost."""
    if world.stack != "pacemaker":
        return None
    primary, standby = world.primary, world.standby
    job = ("psql", "-X", "-d", DATABASE, "-c", JOB.format(world.table))
    world.lab.execute(primary, "systemd-run", "--quiet", "--collect", "--expand-environment=no", *AS_POSTGRES, *job)
    world.wait(lambda: world.lab.sql(primary, SLEEPS), "the job has its savepoints")
    # A standby starts at its last restartpoint, which has to be of the job's time.
    world.lab.sql(primary, "checkpoint")
    world.streamed()
    world.lab.execute(standby, "pcs", "resource", "restart", f"{INSTANCE}-clone", standby, seconds=600)
    world.wait_for_problem("many savepoints")
    world.lose("primary")
    return f"{standby} restarts during a job with savepoints, and takes over"
