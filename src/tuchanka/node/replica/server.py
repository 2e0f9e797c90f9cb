"""Starts, stops and observes the server of a replica, on its machine or by SSH."""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.runner import Runner
from tuchanka.node.postgres.controldata import least_settings
from tuchanka.node.postgres.long_work import wait_for_servers
from tuchanka.node.postgres.psql import psql, skip_to_json
from tuchanka.node.postgres.streaming import STREAMS
from tuchanka.node.proxy.names import READ_PROXIES, READ_VALID_S, REPLICA_DRAIN
from tuchanka.node.replica import files
from tuchanka.node.restore.node_state import TITLE, KeptInstance

STATE = f"""
select json_build_object(
 'in_recovery', pg_is_in_recovery(), 'streams', {STREAMS},
 'replayed', coalesce(pg_last_wal_replay_lsn(), '0/0'),
 'received', greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn(), '0/0'),
 'committed_at', extract(epoch from pg_last_xact_replay_timestamp()),
 'lacks_wal', exists (select from pg_stat_activity where backend_type = 'startup'
   and wait_event in ('RecoveryRetrieveRetryInterval', 'RecoveryWalStream', 'RestoreCommand')),
 'limits', (select json_object_agg(name, setting::int) from pg_settings where name ~ '^max_' and vartype = 'integer'),
 'needs_restart', exists (select from pg_settings where pending_restart and source <> 'command line'))
"""  # noqa: S608 - constants
DRAIN_S = 60
DIVERT_READERS = f"""
set application_name = '{REPLICA_DRAIN}';
do $divert$ begin
 while current_setting('{READ_PROXIES}', true) <> ''
  and clock_timestamp() < statement_timestamp() + interval '{READ_VALID_S + 1} s' loop
  commit;
  perform pg_sleep(0.05);
 end loop;
end $divert$;
"""
"""Waits until no proxy's read port leads new connections to this server."""
# A smart shutdown refuses new logins, and waits for the sessions. It goes on if the caller is killed.
# Each commit releases the snapshot, which would be in conflict with the replay, and renews pg_stat_activity.
DRAIN = """
set client_connection_check_interval = 0;
do $drain$ begin
 copy (select where false) to program 'read -r pid < postmaster.pid; kill -TERM $pid
  (timeout {seconds} tail -s 0.2 --pid=$pid -f /dev/null || kill -INT $pid) < /dev/null > /dev/null 2>&1 &';
 loop
  commit;
  perform case when state = 'idle' then pg_terminate_backend(pid) end from pg_stat_activity
   where backend_type = 'client backend' and pid <> pg_backend_pid();
  exit when not found;
  perform pg_sleep(0.05);
 end loop;
end $drain$;
"""
RUNNING, STOPPED = frozenset({"active", "activating", "deactivating", "reloading"}), frozenset({"inactive", "failed"})


@dataclass(frozen=True, slots=True)
class ReplicaSeen:
    """``in_recovery`` is ``None`` without an answer. ``lacks_wal``: no query or pause holds up the replay."""

    runs: bool
    in_recovery: bool | None = None
    streams: bool = False
    replayed: str = "0/0"
    received: str = "0/0"
    committed_at: float | None = None
    lacks_wal: bool = False
    limits: dict[str, int] = field(default_factory=dict)
    needs_restart: bool = False


async def observe_server(machine: Runner, kept: KeptInstance) -> ReplicaSeen:
    """Ask the server, and if it gives no answer, systemd. Raise ``DeploymentError`` if neither answers."""
    with suppress(DeadlineExceeded):
        done = await psql(machine, kept.port, STATE, programs=kept.paths.programs, check=False)
        if not done.status and (answer := skip_to_json(done.stdout)):
            return ReplicaSeen(runs=True, **json.loads(answer))
    units = _list_units(kept)
    states = (await machine.run(["systemctl", "is-active", *units], check=False)).stdout.split()
    if len(states) != len(units) or not {*states} <= RUNNING | STOPPED:
        what, hint = f"systemd does not tell whether {kept.name} runs", f"check 'systemctl status {units[0]}'"
        raise DeploymentError(what, where=machine.name, hint=hint, code="state-unknown")
    if STOPPED.issuperset(states):
        return ReplicaSeen(runs=False)
    title = await machine.run(["sh", "-c", TITLE.format(data=kept.paths.data)], user="postgres", check=False)
    return ReplicaSeen(runs=True, streams=not title.status)


async def read_control_file(machine: Runner, kept: KeptInstance) -> str:
    """Return the output of pg_controldata."""
    argv = ["env", "LC_ALL=C", f"{kept.paths.programs}/pg_controldata", kept.paths.data]
    return (await machine.run(argv, user="postgres")).stdout


def list_outdated_limits(seen: ReplicaSeen, of_primary: Mapping[str, int], own: Mapping[str, int]) -> list[str]:
    """Return the limits that a restart would change: each becomes the primary's, or a higher ``own`` value."""
    wanted = {name: max(value, own.get(name, 0)) for name, value in of_primary.items()}
    return [name for name, value in wanted.items() if seen.limits.get(name, value) != value]


def is_outdated(seen: ReplicaSeen, control: str, own: Mapping[str, int]) -> bool:
    """Say whether the server needs a restart: for a new setting, or because the primary has changed a limit.

    ``control`` is the output of pg_controldata, and ``own`` are the replica's least values of the limits.
    """
    return seen.needs_restart or bool(list_outdated_limits(seen, least_settings(control), own))


async def start_server(machine: Runner, kept: KeptInstance, unit: str = files.SERVER) -> None:
    """Start the server without waiting for its recovery."""
    await machine.run(["systemctl", "start", unit.format(kept.name)])


async def drain_server(machine: Runner, kept: KeptInstance, seconds: int = DRAIN_S) -> None:
    """Begin a shutdown: divert new readers, then refuse logins, and end each session after its transaction.

    Transactions get ``seconds``. A server that gives no answer has no clients to spare. Call ``stop_server``
    afterwards in either case.
    """
    paths, statements = kept.paths, DIVERT_READERS + DRAIN.format(seconds=seconds)
    await psql(
        machine,
        kept.port,
        statements,
        programs=paths.programs,
        sockets=paths.sockets,
        timeout=2 * DRAIN_S,
        check=False,
    )


async def stop_server(machine: Runner, kept: KeptInstance) -> None:
    """Stop the server, for as long as its shutdown makes progress."""
    stop = ["systemctl", "stop", *_list_units(kept)]
    await wait_for_servers(machine, stop, [kept.paths.data], what=f"the stop of {kept.name}")


def _list_units(kept: KeptInstance) -> list[str]:
    return [unit.format(kept.name) for unit in (files.SERVER, files.RESCUED)]
