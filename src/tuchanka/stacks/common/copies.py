"""What PostgreSQL itself says of each copy of an instance: the question, and its answers. Pure."""

import contextlib
import json
import re
import shlex
from collections.abc import Iterable, Mapping
from itertools import permutations
from typing import Any, TypeAlias

from tuchanka.base.queries import TIMELINE
from tuchanka.base.sections import MARK_TIMEOUT, TIMED_OUT, limited
from tuchanka.base.sizes import size
from tuchanka.cluster import open_changes
from tuchanka.node.links.settings import REPORT
from tuchanka.node.postgres import work_state
from tuchanka.node.postgres.controldata import lsn, parse_history
from tuchanka.node.postgres.discarded_wal import HISTORY
from tuchanka.node.postgres.identity import advise_on_other_server, describe_other_server, other_server_command
from tuchanka.node.postgres.pg_ctl import runs
from tuchanka.node.postgres.psql import as_owner, command, skip_to_json
from tuchanka.node.postgres.work_state import WorkState
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.types import Cluster

# pg_current_wal_lsn() is an error on a standby, so each use of it stands behind pg_is_in_recovery(). The control file
# learns of a promotion's timeline only with a checkpoint, the names of the log's files at once. A WAL receiver is
# "streaming" before the primary has accepted its position; until the first message, both of its times are equal.
# "received" is read before "wal_timeline", so that a position on a new timeline never counts for the old timeline.
SQL = """
select json_build_object(
 'in_recovery', pg_is_in_recovery(),
 'timeline', case when pg_is_in_recovery() then (select timeline_id from pg_control_checkpoint())
    else TIMELINE end,
 'received_timeline', (select received_tli from pg_stat_wal_receiver),
 'system', (select system_identifier::text from pg_control_system()),
 'history', case when not pg_is_in_recovery() then HISTORY end,
 'received', case when pg_is_in_recovery() then greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) end,
 'wal_timeline', case when pg_is_in_recovery()
      and not exists (select from pg_stat_wal_receiver
        where status = 'streaming' and last_msg_send_time <> last_msg_receipt_time)
    then (select ('x' || max(left(name, 8)))::bit(32)::int from pg_ls_waldir() where name ~ '^[0-9A-F]{24}$') end,
 'receives', (select status from pg_stat_wal_receiver),
 'lsn', case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_lsn() end,
 'waiting', (select count(*) from pg_ls_archive_statusdir() where name like '%.ready')
    * (select setting::bigint from pg_settings where name = 'wal_segment_size'),
 'standbys', (select coalesce(json_object_agg(application_name, json_build_object(
    'state', state, 'sync_state', sync_state, 'late', extract(epoch from replay_lag),
    'lag', case when pg_is_in_recovery() then null else pg_wal_lsn_diff(pg_current_wal_lsn(), replay_lsn) end
  )), '{}') from pg_stat_replication where application_name <> 'pg_basebackup'))
""".replace("HISTORY", HISTORY).replace("TIMELINE", TIMELINE)
# Only for our own servers: an adopted server may be older than PostgreSQL 13, which has the view.
BASE_BACKUPS = """\
 'base_backups', (select json_agg(json_build_object('address', host(client_addr), 'done', backup_streamed,
    'total', backup_total, 'elapsed', extract(epoch from now() - backend_start)::int))
    from pg_stat_progress_basebackup join pg_stat_activity using (pid)),
"""
OWN_SQL = SQL.replace(" 'standbys',", f"{BASE_BACKUPS} 'standbys',")
# A server that starts, stops or recovers says so, and isn't meant.
REFUSAL = re.compile(r"(?:FATAL|ERROR): ++(?!the database system is )(.+)|(no password supplied)")

# What a standby says that replays, and waits for the end of a transaction of its primary before it accepts clients.
NOT_YET = "the database system is not yet accepting connections"
REPLAYS = re.compile(r"startup +recovering ([0-9A-F]{24})")
# What is shown beside a refusal where the standby streams all the same.
STREAMS = "streams"

Answer: TypeAlias = Mapping[str, Any]
"""What a server said; where it gave no connection only ``refused``, why not in its own words, and ``receives``.

``closed``: a standby that streams, but accepts no connections yet. ``silent``: the probe timed out.
"""


def streams(instance: Instance) -> str:
    """Return a shell command that succeeds if a standby streams, judged by its process title, without a login.

    Patroni puts the version before the name. Others' servers have any title, and are known by their parent.
    """
    if instance.found:
        return f'pgrep -P "$(head -n 1 {instance.paths.data}/postmaster.pid)" -f "walreceiver +streaming" >/dev/null'
    return f"pgrep -f '^postgres: ([0-9]+-)?{instance.name}: walreceiver streaming' >/dev/null"


def replays(instance: Instance) -> str:
    """Return the shell command that shows the WAL segment that a server replays, also before it takes connections."""
    return f'pgrep -aP "$(head -n 1 {instance.paths.data}/postmaster.pid)" -f "startup +recovering"'


def sections(cluster: Cluster, node: str) -> dict[str, str]:
    """Return section name → shell command that probes a node: each copy's server, its links and running jobs."""
    probes = {} if cluster.found else {"work": work_state.SHOW, "changes": open_changes.SHOW}
    if has_two_networks(cluster):
        probes["links"] = f"cat {REPORT}"
    for instance in cluster.instances:
        if node in instance.nodes:
            psql = shlex.join(
                command(instance.port, programs=instance.paths.programs, sockets=instance.paths.sockets)
            )
            by_titles = f"{replays(instance)}; {streams(instance)} && echo {STREAMS}"
            question = SQL if instance.found else OWN_SQL
            asked = (
                f"{as_owner(instance.paths)} {psql} 2>&1 <<'END' || {{ {MARK_TIMEOUT}; {by_titles}; }}{question}END"
            )
            probes[f"sql {instance.name}"] = limited(3, asked)
            probes[f"other {instance.name}"] = other_server_command(instance.paths, instance.port)
            probes[f"socket {instance.name}"] = _render_socket_probe(instance)
    return probes


def _render_socket_probe(instance: Instance) -> str:
    """Return the shell command that prints the path of a running server's Unix socket if that socket was removed.

    A server has no socket while it starts, ends, or recovers for pg_rewind. A server that was suspended after a loss
    of quorum has its socket renamed to ``*.sealed``.
    """
    data, socket = instance.paths.data, f"{instance.paths.sockets}/.s.PGSQL.{instance.port}"
    is_missing = f"[ ! -e {socket} ] && [ ! -e {socket}.sealed ]"
    is_open = f"grep -qE '^(ready|standby) *$' {data}/postmaster.pid && {runs(data)}"
    return f"{is_missing} && {is_open} && {is_missing} && echo {socket}"


def read_answers(shown: Mapping[str, str]) -> dict[str, Answer]:
    """Return instance → its server's state, or why it gave none, from a node's probes; truncated JSON is left out.

    ``shown`` maps "sql INSTANCE" to psql's output, "other INSTANCE" to the data directory of a foreign server on the
    port, and "socket INSTANCE" to a removed socket. A ``closed`` standby streams, but accepts no connections yet.
    """
    answers: dict[str, Answer] = {}
    for heading, text in shown.items():
        kind, _, name = heading.partition(" ")
        if kind != "sql":
            continue
        if directory := shown.get(f"other {name}"):
            refused = f"{describe_other_server(directory)}: {advise_on_other_server(name, directory)}"
            answers[name] = {"refused": refused, "other_server": directory}
            continue
        if socket := shown.get(f"socket {name}"):
            why = (
                f"is running but can't be queried: its socket {socket} was removed; restart the server to "
                "recreate the socket"
            )
            answers[name] = {"refused": why}
            continue
        if answer := skip_to_json(text):
            with contextlib.suppress(ValueError):
                answers[name] = json.loads(answer)
        elif NOT_YET in text and text.endswith(STREAMS):
            answers[name] = {"in_recovery": True, "receives": "streaming", "closed": True}
        elif refusal := REFUSAL.search(text):
            receives = "streaming" if text.endswith(STREAMS) else None
            answers[name] = {
                "refused": f"refuses the superuser's connection: {refusal[1] or refusal[2]}",
                "receives": receives,
            }
        elif segment := REPLAYS.search(text):
            answers[name] = {"replaying": segment[1]}
        if TIMED_OUT in text:
            answers[name] = {**answers.get(name, {}), "silent": True}
    return answers


def copies(
    cluster: Cluster, instance: Instance, answers: Mapping[str, Answer], primary: str | None = None
) -> dict[str, dict[str, Any]]:
    """Return node → its server's replication state (LSN, timeline, lag and so on), as arguments for ``Copy``.

    ``answers`` maps each node to its server's query result. The standbys' states come from pg_stat_replication on the
    node ``primary`` if that has answered, else on the first server that takes writes. The role is left to the caller.
    """
    answered = {node: answer for node, answer in answers.items() if "in_recovery" in answer}
    writable = (answer for answer in answered.values() if not answer["in_recovery"])
    source = answered.get(primary or "") or next(writable, {})
    # In an adopted cluster a standby may stream from another standby.
    relays = [answer for answer in answered.values() if answer["in_recovery"] and instance.found and source]
    standbys = {
        cluster.node_names.get(name, name): row
        for sender in (*relays, source)
        for name, row in sender.get("standbys", {}).items()
    }
    # A primary that refuses connections says nothing of its standbys, so they speak for themselves.
    refuses = not source and any("refused" in answer for answer in answers.values())
    fields = {}
    for node in instance.nodes:
        said, answer = answers.get(node, {}), answered.get(node, {})
        # The primary goes on naming a standby that is gone until its own wal_sender_timeout. A server that
        # doesn't let us in may well stream.
        row = standbys.get(node, {}) if said.keys() - {"replaying", "silent"} or instance.found else {}
        if "receives" in answer and answer["receives"] is None:
            row = {}  # the copy has no WAL receiver, so the row is stale, or belongs to a replica of the same name
        fields[node] = {
            "node": node,
            "in_recovery": answer.get("in_recovery"),
            "timeline": answer.get("received_timeline") or answer.get("timeline"),
            "lsn": answer.get("lsn"),
            "state": said.get("receives") if refuses else row.get("state"),
            "sync_state": row.get("sync_state"),
            "lag_bytes": int(row["lag"]) if row.get("lag") is not None else None,
            "waiting_bytes": answer.get("waiting"),
            "lag_s": row.get("late"),
            "refused": said.get("refused", ""),
            "silent": said.get("silent", False),
            "closed": answer.get("closed", False),
            "received": answer.get("received"),
            "replaying": said.get("replaying", ""),
            "other_server": said.get("other_server", ""),
            "diverged": (diverged := describe_divergence(answer, source)),
            "is_ahead": bool(diverged) and answer["system"] == source["system"],
        }
    return fields


def find_base_backups(answers: Iterable[Mapping[str, Answer]], address: str) -> tuple[WorkState, ...]:
    """Return the base backups that servers are sending to this address; ``answers`` has those of each node."""
    return tuple(
        work_state.make_state(
            {"kind": "copy", "instance": instance, "rate": str(backup["done"] // max(backup["elapsed"], 1))}
            | {key: str(backup[key] or 0) for key in ("done", "total", "elapsed")}
        )
        for of_node in answers
        for instance, answer in of_node.items()
        for backup in answer.get("base_backups") or ()
        if backup["address"] == address
    )


def find_overtaken_primaries(answers: Mapping[str, Mapping[str, Answer]]) -> set[str]:
    """Return the nodes whose primary is behind a standby that is on the same timeline, and does not stream.

    ``answers`` maps each node and instance to its server's answer. Such a primary may only have answered sooner, so
    the standby is known to be ahead only after that primary has been asked again.
    """
    servers = [(node, instance, answer) for node in answers for instance, answer in answers[node].items()]
    return {
        node
        for (node, instance, primary), (_, standby_instance, standby) in permutations(servers, 2)
        if instance == standby_instance
        and standby.get("wal_timeline") == primary.get("timeline")
        and describe_divergence(standby, primary)
    }


def describe_divergence(standby: Answer, primary: Answer) -> str:
    """Say what a standby has that its primary has not; empty if nothing.

    A standby that streams has no ``wal_timeline``, and is not judged: the two servers answer at different moments.
    """
    timeline, received = standby.get("wal_timeline"), standby.get("received")
    if not (timeline and received and primary.get("lsn")) or primary["in_recovery"]:
        return ""
    if standby["system"] != primary["system"]:
        return f"has the system identifier {standby['system']}, but the primary has {primary['system']}"
    ends = parse_history(primary["history"] or "") | {primary["timeline"]: primary["lsn"]}
    if timeline not in ends:
        return f"is ahead of the primary: it is on timeline {timeline}, and the primary on {primary['timeline']}"
    ahead = lsn(received) - lsn(ends[timeline])
    return f"is ahead of the primary: it has {size(ahead)} of WAL after {ends[timeline]}" if ahead > 0 else ""
