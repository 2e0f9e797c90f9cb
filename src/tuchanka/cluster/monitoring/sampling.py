"""Asks a local server for its state, on a connection that stays open."""

import re
import socket
from pathlib import Path

from tuchanka.cluster.incidents.news import CopyNews
from tuchanka.cluster.monitoring.copy_watch import Sample
from tuchanka.node.common.files import SEALED
from tuchanka.node.data_directory import PID_FILE, is_working_in, parse_postmaster_pid, read_data_file
from tuchanka.node.guard.node import has_address
from tuchanka.node.pair.settings import PairFiles
from tuchanka.node.session import Session
from tuchanka.postgres import stalls
from tuchanka.topology.instance import Instance

ANSWER_S, CONNECT_S = 15.0, 2.0

# A WAL receiver is "streaming" before the primary has accepted it; until the first message its two times are equal.
SAMPLE = """select extract(epoch from pg_postmaster_start_time()),
 case when pg_is_in_recovery() then '0' else left(pg_walfile_name(pg_current_wal_lsn()), 8) end,
 (select pid from pg_stat_wal_receiver where status = 'streaming' and last_msg_send_time <> last_msg_receipt_time),
 count(*), count(*) filter (where sync_state in ('sync', 'quorum')), string_agg(application_name, ' '),
 current_setting('synchronous_standby_names'), extract(epoch from pg_last_xact_replay_timestamp()),
 case when pg_is_in_recovery() then pg_is_wal_replay_paused() end
 from pg_stat_replication where state = 'streaming'"""
STALLS = f"select string_agg(kind, ' ') from jsonb_object_keys({stalls.render_query()}) kind"  # noqa: S608


def take_sample(session: Session, instance: Instance) -> tuple[Sample | None, CopyNews]:
    """Query the local server; return its sample (``None`` without an answer), and its status for the other nodes.

    A silent server's role is ``unknown`` if it may still serve as a primary, and otherwise ``down``, as when it is
    sealed: frozen, so that it admits no client.
    """
    if not (row := session.ask(SAMPLE, prepare=True, seconds=ANSWER_S)):
        may_serve = not Path(SEALED + instance.name).exists() and _may_be_primary(instance.paths.data)
        return None, CopyNews("unknown" if may_serve else "down")
    started, timeline, receiver, senders, confirming, standbys, standby_names, last_commit, paused = row
    if timeline == "0":
        sample = Sample(started, receiver=int(receiver or 0), is_paused=paused == "t")
        return sample, CopyNews("standby", streams=bool(receiver))
    files = PairFiles(instance.name)
    is_alone = instance.is_pair and (not standby_names or Path(files.sole).exists())
    needed = re.search(r"(\d+) *\(", standby_names)
    news = CopyNews(
        "primary",
        standbys=[node for node in instance.nodes if node in standbys.split()],
        is_synchronous=bool(standby_names) and not is_alone,
        is_blocked=bool(standby_names) and int(confirming) < (int(needed[1]) if needed else 1),
        has_vip=not instance.has_vip or has_address(str(instance.primary_vip.address)),
    )
    return Sample(started, int(timeline, 16), 0, int(senders), is_alone, float(last_commit or 0)), news


def list_stalls(session: Session) -> list[str]:
    """Return the kinds of stalls that the local server has; none without an answer."""
    row = session.ask(STALLS, seconds=ANSWER_S)
    return row[0].split() if row else []


def _may_be_primary(data: str) -> bool:
    """Say whether the data directory shows a running server that is no standby; also true if it can't be read."""
    try:
        head = read_data_file(f"{data}/{PID_FILE}", 4096)
        is_open = b"\nready" in head and is_working_in(parse_postmaster_pid(head), data)
        return is_open and not Path(data, "standby.signal").exists()
    except OSError:  # the storage has failed
        return True


def can_reach_vip(instance: Instance) -> bool:
    """Say whether the primary's VIP accepts a connection; nothing is sent."""
    with socket.socket() as probe:
        probe.settimeout(CONNECT_S)
        return probe.connect_ex((str(instance.primary_vip.address), instance.port)) == 0
