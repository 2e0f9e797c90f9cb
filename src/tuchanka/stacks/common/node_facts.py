"""What one node shows in an audit, whatever its stack: its boot, its daemons, crashes, and its copies. Pure."""

import json
import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, replace

from tuchanka.base.queries import TIMELINE
from tuchanka.base.sections import limited
from tuchanka.base.waiting import paced
from tuchanka.measure.events.facts import ArchiveFacts, CopyFacts, NodeFacts
from tuchanka.node.archive.paths import SETTINGS, keeper_unit
from tuchanka.node.postgres.controldata import lsn, parse_history
from tuchanka.node.postgres.psql import AS_POSTGRES, command
from tuchanka.postgres.waiting import COUNT, read_count
from tuchanka.topology.types import Cluster

COREDUMPS = "/var/lib/systemd/coredump"
CRASHES = r"core dumped|code=dumped|terminated (by|with) signal (4|6|7|8|11)\b"
SQL = """
select json_build_object(
 'in_recovery', pg_is_in_recovery(),
 'timeline', case when pg_is_in_recovery()
    then coalesce((select received_tli from pg_stat_wal_receiver), (select timeline_id from pg_control_checkpoint()))
    else TIMELINE end,
 'lsn', (case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_lsn() end
    - '0/0'::pg_lsn)::bigint,
 'streaming', array(select application_name from pg_stat_replication where state = 'streaming'),
 'checksum_failures', (select coalesce(sum(checksum_failures), 0) from pg_stat_database),
 'rows', (select json_build_array(count(*), coalesce(sum(hashtextextended(beat::text, 0)), 0)::text)
    from public.beat where written_at <= to_timestamp(%(cut).3f)));
""".replace("TIMELINE", TIMELINE)

# Files that wait, their bytes; the settings; the disk; what was dropped; what the keeper did. A line each, or more.
ARCHIVE = """\
set -- {wal}
{count}
stat -f -c 'disk %b %S' {wal}
grep -E '^(LIMIT|WHEN_STUCK)=' {settings}
timeout {patience:g} journalctl --quiet --output=cat --since=@{since:.0f} -t archive-{instance} \\
    | grep '^dropped ' | tail -n 100
timeout {patience:g} journalctl --quiet --output=cat --since=@{since:.0f} -u {keeper} -t python3 \\
    | grep -E 'the archive lacked|the archive lacks' | tail -n 5
"""
DISK = re.compile(r"^disk (\d+) (\d+)$", re.MULTILINE)
LIMIT = re.compile(r"^LIMIT=(\d+)(%?)$", re.MULTILINE)
DROPPED = re.compile(r"^dropped \w+: (\d+) bytes", re.MULTILINE)
NOTE = re.compile(r"^.*the archive lack(?:s|ed) .*$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Moment:
    """What is asked about, in seconds of the wall clock.

    Crashes count from ``since``, the heartbeat's rows up to ``cut``, because a writer may still be writing.
    ``archived``: the topology has an archive.
    """

    since: float
    cut: float
    archived: bool = False


def sections(cluster: Cluster, node: str, moment: Moment, daemons: str, cores: tuple[str, ...]) -> dict[str, str]:
    """Return name → shell command for checking a node around a fault test: its boot, daemons, crashes and servers.

    ``moment`` bounds the period. ``daemons`` is a regular expression for the failover manager's process names, and
    ``cores`` are the directories of their core dumps.
    """
    probes = {
        "boot": "cat /proc/sys/kernel/random/boot_id",
        "daemons": f"ps -eo comm=,pid= | grep -E '^({daemons}) '",
        "cores": f"find {' '.join((*cores, COREDUMPS))} -xdev -type f -name 'core*' -size +0",
        "crashes": limited(8, f"journalctl --quiet --output=short-monotonic --since=@{moment.since:.0f}")
        + f" | grep -E '{CRASHES}' | tail -n 5",
    }
    for instance in cluster.instances:
        if node in instance.nodes:
            psql = shlex.join(command(instance.port, instance.paths.heartbeat))
            probes[f"sql {instance.name}"] = limited(8, f"{AS_POSTGRES} {psql} <<'END'{SQL % {'cut': moment.cut}}END")
            files = f"{instance.paths.data}/pg_wal"
            if moment.archived and instance.archive:
                probes[f"archive {instance.name}"] = ARCHIVE.format(
                    wal=files,
                    count=COUNT,
                    settings=SETTINGS,
                    since=moment.since,
                    instance=instance.name,
                    keeper=keeper_unit(instance.name),
                    patience=paced(8),
                )
            probes[f"history {instance.name}"] = (
                f'for file in {files}/*.history; do echo "== $(basename "$file")"; cat "$file"; done'
            )
    return probes


def read(cluster: Cluster, shown: Mapping[str, str]) -> NodeFacts:
    """Parse the output of an audit's ``sections`` into a node's facts; a copy without an answer is left out."""
    return NodeFacts(
        boot=shown.get("boot", ""),
        cores=_lines(shown.get("cores", "")),
        crashes=_lines(shown.get("crashes", "")),
        daemons=_daemons(shown.get("daemons", "")),
        instances={instance.name: copy for instance in cluster.instances if (copy := _copy(shown, instance.name))},
    )


def differing(found: NodeFacts, before: NodeFacts) -> tuple[NodeFacts, NodeFacts]:
    """Return a node's new and earlier facts, each without the many settings that are equal in both."""
    current, earlier = found.settings or {}, before.settings or {}
    same = {name for name in current if earlier.get(name) == current[name]}

    def rest(facts: NodeFacts) -> NodeFacts:
        if facts.settings is None:
            return facts
        return replace(facts, settings={name: value for name, value in facts.settings.items() if name not in same})

    return rest(found), rest(before)


def _lines(text: str) -> tuple[str, ...]:
    return tuple(line.strip() for line in text.splitlines() if line.strip())


def _daemons(text: str) -> dict[str, tuple[int, ...]]:
    by_name: dict[str, list[int]] = {}
    for name, pid in (line.split() for line in text.splitlines() if len(line.split()) == 2):
        by_name.setdefault(name, []).append(int(pid))
    return {name: tuple(sorted(pids)) for name, pids in sorted(by_name.items())}


def _copy(sections: Mapping[str, str], instance: str) -> CopyFacts | None:
    """Parse an instance's audit sections into its copy's facts; ``None`` if the server gave no valid answer."""
    answer, histories = sections.get(f"sql {instance}", ""), sections.get(f"history {instance}", "")
    if not answer.startswith("{"):
        return None
    try:
        shown = json.loads(answer)
    except ValueError:
        return None
    parents: dict[int, int] = {}
    for part in re.split(r"^== ", histories, flags=re.MULTILINE)[1:]:
        name, _, text = part.partition("\n")
        if name == f"{shown['timeline']:08X}.history":
            parents = {timeline: lsn(position) for timeline, position in parse_history(text).items()}
    archive = _archive(sections.get(f"archive {instance}", ""))
    tuples = {name: tuple(shown[name]) for name in ("streaming", "rows")}
    return CopyFacts(**(shown | tuples), parents=parents, archive=archive)


def _archive(text: str) -> ArchiveFacts | None:
    """Parse the audit's section on the archiving backlog and its limit; ``None`` if it is incomplete."""
    waiting, disk, limit = read_count(text), DISK.search(text), LIMIT.search(text)
    if not (waiting and disk and "WHEN_STUCK=" in text):
        return None
    amount = int(limit[1]) if limit else 0
    if limit and limit[2]:
        amount = amount * int(disk[1]) * int(disk[2]) // 100
    return ArchiveFacts(
        waiting=waiting[0],
        waiting_bytes=waiting[1],
        limit_bytes=None if "WHEN_STUCK=wait" in text or not amount else amount,
        most_bytes=max(map(int, DROPPED.findall(text)), default=0),
        notes=tuple(dict.fromkeys(NOTE.findall(text))),
    )
