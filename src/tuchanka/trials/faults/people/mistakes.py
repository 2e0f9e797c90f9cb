"""What administrators, jobs and clients do to a cluster that works: alone, or before its primary is lost.

Each is a few shell scripts on the nodes of an instance, and one that takes them back; no machine breaks.

Most mistakes cause no outage, so the trial checks for an alarm. Healing ``settings-unequal`` keeps the higher value
on all nodes, and healing ``second-primary`` discards that server's writes.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from time import monotonic
from typing import Literal

from tuchanka.base.connections import format_environment
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.quoting import with_variables
from tuchanka.base.runner import Runner
from tuchanka.cluster.contract.stack import find_standby_and_primary
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.machines.base import Power
from tuchanka.manage.operations.switchover import switch_over
from tuchanka.manage.operations.up import bring_up
from tuchanka.measure.events.kinds import RestoreStarted
from tuchanka.node.pair.settings import PairFiles
from tuchanka.node.postgres.psql import AS_POSTGRES
from tuchanka.topology.instance import Instance
from tuchanka.topology.traits import StackName
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults.conditions import needs_standby, survives
from tuchanka.trials.faults.fault import Fault, HealRank, Target, comes_back, waits_for_healing
from tuchanka.trials.faults.inside import text_of
from tuchanka.trials.faults.marks import has_mark, mark, unmark
from tuchanka.trials.faults.power import power_off, power_on
from tuchanka.trials.faults.roles import read_known_roles

STEP_S = 150.0
FUNCTIONS = Path(__file__).with_name("mistakes.sh").read_text(encoding="utf-8")
Who = Literal["primary", "standby", "all"]


@dataclass(frozen=True, slots=True)
class Mistake:
    """Something that people do: ``steps`` are scripts, each for the nodes of a role, in order.

    ``undo`` is run on every node that is on, and safe where nothing is left. ``alone`` says what should happen then,
    ``then_primary`` what should if the primary is lost after it (empty: that isn't tried). ``blocks``: no standby can
    take over before it is taken back. ``stale``: until then the standby's readers see old data, or none. ``halts``:
    until then no commit ends. ``told``: an alarm has to be on while it lasts. ``switches``: a switchover follows.
    ``outlasts``: the lost primary is restored before it is taken back. ``stack`` is the one whose commands the
    scripts use. ``needs_command``: the lost primary is too damaged to rejoin by itself. ``restarts_daemon``: a step
    restarts a daemon of the cluster on a node that keeps its power. ``loses_slots``: every logical slot may lose WAL.
    """

    name: str
    does: str
    steps: Sequence[tuple[Who, str]]
    undo: str
    proves: str
    alone: str
    then_primary: str = ""
    blocks: bool = False
    stale: bool = False
    halts: bool = False
    told: bool = True
    switches: bool = False
    outlasts: bool = False
    stack: StackName | None = None
    needs_command: bool = False
    restarts_daemon: bool = False
    loses_slots: bool = False


async def _do(target: Target, cluster: Cluster, instance: Instance, mistake: Mistake) -> float:
    """Run the scripts of an administrator's mistake, each on its role's nodes; return when the last began."""
    roles = await read_known_roles(target.deployment, cluster, instance)
    standby, primary = find_standby_and_primary(cluster, instance, roles)
    nodes = {"primary": (primary,), "standby": (standby,), "all": instance.nodes}
    began = monotonic()
    for who, script in mistake.steps:
        for node in nodes[who]:
            began = monotonic()
            await run_script(target, node, instance, script)
    return began


async def run_script(target: Target, node: str, instance: Instance, script: str) -> None:
    """Run a script on a node, with the functions of ``mistakes.sh`` for the instance."""
    paths = instance.paths
    functions = with_variables(
        FUNCTIONS,
        instance=instance.name,
        port=instance.port,
        config=paths.config,
        data=paths.data,
        programs=paths.programs,
        as_postgres=AS_POSTGRES,
        sockets=PG_SOCKETS,
        database=paths.heartbeat,
        options=format_environment(),
        replicator=paths.replicator,
    )
    # The password comes by standard input, with the script. No command of it reads from there: it is read as a whole.
    secret = f"secret='{target.deployment.secrets().replication}'"
    whole = f"{{\n{functions}{secret}\n{script}\n}} </dev/null\n"
    await target.deployment.machine(node).run(["sh"], stdin=whole.encode(), timeout=STEP_S)


def _instances(target: Target, cluster: Cluster) -> tuple[Instance, ...]:
    if target.instance:
        return (target.instance,)
    return tuple(instance for instance in cluster.instances if len(instance.nodes) > 1)


async def _apply(mistake: Mistake, target: Target, *, lose_primary: bool) -> float:
    """Inject an administrator's mistake, and with ``lose_primary`` then cut the target's power.

    Return the monotonic time of the power cut, else of the switchover if the mistake includes one, else of the
    mistake.
    """
    moments = []
    for cluster in target.clusters:
        mark(target.deployment, mistake.name, cluster.name)
        for instance in _instances(target, cluster):
            moments.append(await _do(target, cluster, instance, mistake))
            if mistake.switches:
                done = await switch_over(target.deployment, cluster, instance, Silent(), measure=False)
                moments.append(done.began)
    return await power_off(target) if lose_primary else moments[-1] if mistake.switches else min(moments)


async def _undo(mistake: Mistake, target: Target) -> None:
    """Run the undo script of an administrator's mistake on all powered nodes of each cluster where it was made."""
    for cluster in target.clusters:
        if not has_mark(target.deployment, mistake.name, cluster.name):
            continue
        for instance in cluster.instances:
            for node in instance.nodes:
                machine = target.deployment.machine(node)
                if await machine.power_state() == "on":
                    await machine.wait_ready()
                    await run_script(target, node, instance, mistake.undo)
        unmark(target.deployment, mistake.name, cluster.name)


async def _restore_and_undo(mistake: Mistake, target: Target) -> None:
    """Power the lost primary on, and undo an administrator's mistake; if it ``outlasts``, first restore the node."""
    await power_on(target)
    if mistake.outlasts:
        for cluster in target.clusters:
            target.record(RestoreStarted(monotonic(), target.trial, target.name))
            await bring_up(target.deployment, cluster, Silent())
    await _undo(mistake, target)


def _alone(mistake: Mistake) -> Fault:
    return Fault(
        name=mistake.name,
        family="people",
        stack=mistake.stack,
        scope="cluster",
        needs=(Runner, Power),
        does=mistake.does,
        expect=mistake.alone,
        proves=mistake.proves,
        apply=partial(_apply, mistake, lose_primary=False),
        heal=partial(_undo, mistake),
        heal_rank=HealRank.CLUSTER,
        returns=waits_for_healing if mistake.stale or mistake.halts else comes_back,
        unfit=needs_standby,
        gives_up="in order",
        promises=("told",) if mistake.told else (),
        exempt=("changes",) if mistake.loses_slots else (),
    )


def _then_primary(mistake: Mistake) -> Fault:
    return Fault(
        name=f"{mistake.name}-then-primary",
        family="people",
        stack=mistake.stack,
        scope="node",
        needs=(Runner, Power),
        does=f"{mistake.does}; then cuts the primary's power",
        expect=mistake.then_primary,
        proves=mistake.proves,
        apply=partial(_apply, mistake, lose_primary=True),
        heal=partial(_restore_and_undo, mistake),
        heal_rank=None,
        returns=waits_for_healing if mistake.blocks else survives,
        unfit=needs_standby,
        role="primary",
        predicts=None if mistake.blocks else "failover",
        needs_command=mistake.needs_command or mistake.outlasts,
        exempt=("daemons",) if mistake.restarts_daemon else (),
    )


def faults_of(mistakes: Sequence[Mistake]) -> tuple[Fault, ...]:
    """Return a fault for each administrator's mistake; with ``then_primary``, another that also loses the primary."""
    return tuple(
        fault
        for mistake in mistakes
        for fault in (_alone(mistake), *((_then_primary(mistake),) if mistake.then_primary else ()))
    )


# What administrators leave behind: paused replay, constraints, slots, files

# A pair runs alone for a moment after each promotion, and cannot fail over meanwhile.
RAISE = f"""\
sql -c "alter system set max_connections = $(($(sql -c 'show max_connections') + 10))"
pcs resource restart "$instance-clone" --wait=100
for _ in $(seq 30); do [ -e "{PairFiles("$instance").sole}" ] || break; sleep 1; done
sleep 1
"""
# A standby needs at least the primary's value, which its control file has from the WAL.
RAISE_THERE = """\
needed=$(LC_ALL=C "$programs/pg_controldata" "$data" | sed -n 's/^max_connections setting: *//p')
[ "$($as_postgres "$programs/postgres" -D "$config" -C max_connections)" -ge "$needed" ] && exit
echo "max_connections = '$needed'" >> "$data/postgresql.auto.conf"
! serves || pcs resource restart "$instance-clone" "$(crm_node -n)" --wait=100
"""

# A consumer of changes that is off keeps WAL until the limit, here a small one, and then loses it.
SLOT = """\
sql -c "alter system set max_slot_wal_keep_size = '32MB'" -c 'alter system set wal_keep_size = 0' \\
    -c 'select pg_reload_conf()' -c "select pg_create_logical_replication_slot('tuchanka_people', 'pgoutput')"
for i in 1 2 3 4 5 6; do
    sql -c "select pg_logical_emit_message(false, 'tuchanka', 'x')" -c 'select pg_switch_wal()'
done
sql -c checkpoint
"""
# All but the newest file: the last checkpoint needs one of them, the standbys don't.
DELETE_WAL = """\
for i in 1 2 3; do
    sql -c "select pg_logical_emit_message(false, 'tuchanka', 'x')" -c 'select pg_switch_wal()'
done
newest=$(sql -c 'select pg_walfile_name(pg_current_wal_lsn())') position=$(sql -c 'select pg_current_wal_lsn()')
for i in $(seq 100); do
    [ "$(sql -c "select count(*) from pg_stat_replication where flush_lsn < '$position'")" != 0 ] || break
    sleep 0.1
done
cd "$data/pg_wal"
ls | grep -xE '[0-9A-F]{24}' | sed "/^$newest$/,\\$ d" | xargs rm && sync .
"""
DROP_SLOT = """\
if ! serves; then
    file=$data/postgresql.auto.conf
    [ ! -e "$file" ] || $as_postgres sed -i -E "/^(max_slot_wal_keep_size = '32MB'|wal_keep_size = '0')/d" "$file"
    exit 0
fi
sql -c 'alter system reset max_slot_wal_keep_size' -c 'alter system reset wal_keep_size' \\
    -c 'select pg_reload_conf()' \\
    -c "select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = 'tuchanka_people'"
"""


# The folder is beside the cluster's own, as that of another disk would be.
MAKE_FOLDER = "install -d -o postgres -g postgres -m 700 /srv/tuchanka-people"
MAKE_TABLESPACE = """\
[ "$(sql -c "select count(*) from pg_tablespace where spcname = 'tuchanka_people'")" = 1 ] ||
    sql -c "create tablespace tuchanka_people location '/srv/tuchanka-people'"
sql -c 'create table if not exists public.tuchanka_outside tablespace tuchanka_people
    as select generate_series(1, 100000) n'
"""
DROP_TABLESPACE = """\
! is_primary || sql -c 'drop table if exists public.tuchanka_outside' -c 'drop tablespace if exists tuchanka_people'
"""

# What applications, reports and backup clients do to a server that works

TABLE = """\
sql -c 'create table if not exists public.tuchanka_people as select generate_series(1, 1000) n'
sleep 1
"""
# The report has read the table when the table changes; the standby can't replay that while the report goes on.
REPORT = """\
begin <<END
\\$PSQL -d $database <<'SQL'
begin isolation level repeatable read;
select count(*) from public.tuchanka_people;
select pg_sleep(900);
SQL
END
sleep 2
"""
ALTER = """\
sql -c 'alter table public.tuchanka_people add column if not exists more int default 1'
sleep 2
"""
CROWD = """\
begin <<'END'
for i in $(seq 130); do $PSQL -d postgres -c 'select pg_sleep(40)' & done
wait
END
sleep 3
"""
# The client has to be there, and to have been sent something, before the primary stops.
STREAM = """\
begin <<'END'
exec python3 - "$PORT" <<'PROGRAM'
@program@
PROGRAM
END
exit_when_streaming
""".replace("@program@", text_of("wal_client"))
KILLER = """\
begin <<'END'
for i in $(seq 6); do
    $PSQL -d postgres -c "copy (select 1) to program 'kill -9 \\$PPID'"
    sleep 2
done
END
"""


# Settings, logins and passwords that an administrator changes on a running cluster

TYPO = """\
edit pg_hba.conf
echo 'host app app 10.0.0.0/33 trust' >> "$config/pg_hba.conf"
reload
"""
HARDEN = """\
edit pg_hba.conf
sed -i '/^local *all *all/s/peer/scram-sha-256/' "$config/pg_hba.conf"
reload
"""
LIBRARY = """\
edit postgresql.conf
echo "shared_preload_libraries = 'my_audit'" >> "$config/postgresql.conf"
reload
"""
# What a restart of the network leaves out, for only the cluster knows of it.
DROP_ADDRESSES = """\
ip -oneline -4 address show secondary | while read -r _ card _ address _; do
    ip address delete "$address" dev "$card"
done
"""
GIVE_BACK = """\
! is_primary || sql -f - <<END
alter role $replicator password '$secret';
END
"""


MISTAKES = (
    Mistake(
        name="replay-paused",
        does="pauses WAL replay on a standby, and leaves it paused",
        steps=(("standby", "sql -c 'select pg_wal_replay_pause()'"),),
        undo="! serves || sql -c 'select pg_wal_replay_resume() where pg_is_in_recovery()'",
        alone="clients of the primary are not affected; an alarm shows since when replay is paused",
        then_primary="the promotion resumes replay, and loses no WAL that the standby had received",
        stale=True,
        proves="A standby with paused replay is reported as unhealthy, and can still be promoted.",
    ),
    Mistake(
        name="constraint-left",
        does="bans the instance from the standby's node (pcs resource ban), and leaves the constraint in place",
        steps=(("standby", 'crm_resource --ban --resource="$instance-clone" --node="$(crm_node -n)" --promoted'),),
        undo='! systemctl --quiet is-active pacemaker || crm_resource --clear --resource="$instance-clone"',
        alone="clients are not affected; an alarm names the constraint",
        then_primary="no standby is promoted until the constraint is removed; an alarm was raised beforehand",
        blocks=True,
        stack="pacemaker",
        proves="A constraint that would prevent a failover is reported before the primary fails.",
    ),
    Mistake(
        name="slot-forgotten",
        does="creates a logical replication slot without a consumer, and writes more WAL than the slot may retain",
        steps=(("primary", SLOT),),
        undo=DROP_SLOT,
        alone="other clients are not affected; an alarm names the slot",
        proves="An abandoned replication slot does not fill the disk, and is reported before it loses WAL.",
        loses_slots=True,
    ),
    Mistake(
        name="foreign-file",
        does="creates a file owned by root in the primary's data directory",
        steps=(("primary", '(umask 077; echo mine > "$data/postgresql.conf.people")'),),
        undo='rm -f "$data/postgresql.conf.people"',
        alone="clients are not affected; an alarm names the file and its node",
        proves="A file that would make pg_basebackup fail is reported before a base backup is needed.",
    ),
    Mistake(
        name="wal-deleted",
        does="deletes old files from the primary's pg_wal by hand, to free disk space",
        # Until a checkpoint, a prepared transaction is only in the WAL. Without that, only a failover would help.
        steps=(("primary", f"sql -c checkpoint\n{DELETE_WAL}"),),
        undo="! is_primary || sql -c checkpoint",
        alone="clients are not affected; an alarm warns that the server could not recover from a crash",
        then_primary="a standby is promoted; the restore replaces the lost node's data with a base backup",
        stack="pacemaker",
        proves="A data directory with missing WAL is reported, and a restore does not reuse it.",
        loses_slots=True,
        needs_command=True,
    ),
    Mistake(
        name="settings-unequal",
        does="raises max_connections only on the primary, and restarts the instance",
        steps=(("primary", RAISE),),
        undo=RAISE_THERE,
        alone="the restart causes an outage; an alarm explains why the standby cannot replay WAL or be promoted",
        then_primary="the standby gets the setting, and is promoted seconds later; an alarm was raised beforehand",
        stale=True,
        stack="pacemaker",
        proves="A standby that cannot replay WAL is reported as unhealthy, and can still be promoted.",
    ),
    Mistake(
        name="report",
        does="runs a long query on a standby, while the queried table is altered on the primary",
        steps=(("primary", TABLE), ("standby", REPORT), ("primary", ALTER)),
        undo="end; ! is_primary || sql -c 'drop table if exists public.tuchanka_people'",
        alone="clients of the primary are not affected; reads on the standby are stale",
        then_primary="the query does not delay the promotion",
        told=False,
        proves="A promotion ends a query that blocks WAL replay.",
    ),
    Mistake(
        name="connections-taken",
        does="occupies all connection slots of the primary for 40 s, including the superusers' slots",
        steps=(("primary", CROWD),),
        undo="end",
        alone="existing sessions keep working, and no node is fenced",
        proves='A server that answers "too many clients" counts as running.',
        told=False,
    ),
    Mistake(
        name="backend-killed",
        does="kills a backend of the primary six times in 12 s, like the OOM killer or a bug",
        steps=(("primary", KILLER),),
        undo="end",
        alone="PostgreSQL recovers each time, and no node is fenced",
        proves="A repeated query that crashes its backend does not take the cluster down.",
        told=False,
    ),
    Mistake(
        name="wal-client-behind",
        does="connects a backup client that confirms only complete WAL segments, and switches over",
        steps=(("primary", STREAM),),
        undo="end",
        alone="the switchover disconnects the client, and is not delayed",
        proves="A replication client that never confirms the last WAL does not delay the primary's shutdown.",
        told=False,
        switches=True,
    ),
    Mistake(
        name="tablespace-outside",
        does="creates a tablespace outside the data directory, with one table",
        steps=(("all", MAKE_FOLDER), ("primary", MAKE_TABLESPACE)),
        undo=DROP_TABLESPACE,
        alone="clients are not affected",
        then_primary="a standby that has the table is promoted; the lost node is restored with its tablespace",
        proves="A restore includes tablespaces outside the data directory.",
        told=False,
        outlasts=True,
    ),
    Mistake(
        name="hba-typo",
        does="adds an invalid line to the primary's pg_hba.conf, and reloads PostgreSQL",
        steps=(("primary", TYPO),),
        undo="put_back pg_hba.conf",
        alone="clients are not affected; an alarm names the file, the line and the node",
        proves="An invalid pg_hba.conf is reported while the server is still running.",
    ),
    Mistake(
        name="settings-contradict",
        does="sets wal_level = minimal on the primary, which conflicts with max_wal_senders at the next restart",
        steps=(("primary", "sql -c 'alter system set wal_level = minimal'; reload"),),
        undo="! serves || sql -c 'alter system reset wal_level'; reload",
        alone="clients are not affected; an alarm quotes the error that PostgreSQL would report at startup",
        stack="pacemaker",
        proves="Conflicting settings are reported before a restart or a switchover would fail.",
    ),
    Mistake(
        name="addresses-removed",
        does="removes the VIPs from the primary's node, like a restart of the network service",
        steps=(("primary", DROP_ADDRESSES),),
        undo="true",
        alone="clients cannot connect until the cluster has restored the VIPs",
        told=False,
        proves="A removed virtual IP address is restored without restarting PostgreSQL.",
    ),
    Mistake(
        name="commits-wait",
        does="sets synchronous_standby_names to a standby that does not exist",
        steps=(("primary", "sql -c \"alter system set synchronous_standby_names = 'nobody'\"; reload"),),
        undo="! is_primary || sql -c 'alter system reset synchronous_standby_names'; reload",
        alone="commits block until the setting is reverted; an alarm names the setting",
        halts=True,
        proves="A primary that answers queries but blocks all commits is reported as unhealthy.",
    ),
    Mistake(
        name="login-hardened",
        does="requires a password on the Unix socket of all nodes, as the CIS benchmark advises",
        steps=(("all", HARDEN),),
        undo="put_back pg_hba.conf",
        alone="clients are not affected, and no node is fenced, because a server that rejects a login is running",
        proves="The cluster does not depend on the peer entry in pg_hba.conf that administrators often remove.",
        told=False,
    ),
    Mistake(
        name="password-changed",
        does="changes the password of the replication role",
        steps=(("primary", "sql -c \"alter role $replicator password 'rotated'\""),),
        undo=GIVE_BACK,
        alone="clients are not affected; an alarm warns that the standbys could not reconnect",
        proves="A wrong replication password is reported before a standby has to reconnect.",
    ),
    Mistake(
        name="library-missing",
        does="adds a missing library to shared_preload_libraries, without restarting PostgreSQL",
        steps=(("all", LIBRARY),),
        undo="put_back postgresql.conf",
        alone="clients are not affected; an alarm names the library",
        proves="A missing preload library is reported before the server's next start.",
    ),
)

FAULTS = faults_of(MISTAKES)
