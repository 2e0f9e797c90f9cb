"""Dangers that a failover would not cure: damaged pages and backups, certificates, slots, old rows, stalls. Pure."""

import json
import math
import re
import shlex
import ssl
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from tuchanka.base.advice import Advice, advise
from tuchanka.base.findings import Finding
from tuchanka.base.sections import MARK_TIMEOUT, TIMED_OUT, limited
from tuchanka.node.archive.paths import CHECKER, FIRST, SECOND, STORE_CA, Repository
from tuchanka.node.postgres.psql import as_owner, command
from tuchanka.postgres import stalls
from tuchanka.services.base import DIRECTORY_CA, EXPIRY_S, TLS_CERTIFICATE
from tuchanka.topology.databases import format_marker
from tuchanka.topology.instance import Instance

SCRIPT = Path(__file__).with_name("hazards.sh").read_text(encoding="utf-8")
HOUR_S = 3600
INACTIVE_AGE, ACTIVE_AGE = 1_000_000, 50_000_000
"""The age in transactions from which a slot is reported."""
FREEZE_MARGIN = 300_000_000
"""A database is reported so many transactions after autovacuum should have begun to freeze it."""
UNUSED_S, UNARCHIVED_S = 15, 300
# Only PostgreSQL 17 and later know since when a slot is inactive. The primary reports the original of a synced slot.
# A certificate that was replaced after the last reload is not the certificate that the server presents.
QUERIES = f"""
select 'server ' || jsonb_build_object(
 'stalls', {stalls.render_query()},
 'damaged', (select coalesce(jsonb_agg(coalesce(datname, 'the shared catalogs')), '[]') from pg_stat_database
   where checksum_last_failure > now() - interval '28 days'),
 'unfrozen', (select jsonb_object_agg(datname, greatest(xids, mxids))
   from pg_database, age(datfrozenxid) xids, mxid_age(datminmxid) mxids where not pg_is_in_recovery()
     and (xids - {FREEZE_MARGIN} > current_setting('autovacuum_freeze_max_age')::int
       or mxids - {FREEZE_MARGIN} > current_setting('autovacuum_multixact_freeze_max_age')::int)),
 'slots', (select coalesce(jsonb_agg(jsonb_build_object('name', slot_name, 'active', active,
     'age', greatest(age(xmin), age(catalog_xmin)), 'idle_s', extract(epoch from now() - since),
     'left', pg_is_in_recovery() and slot_type = 'logical' and since < pg_postmaster_start_time() + '5 s')), '[]')
   from pg_replication_slots slot, to_jsonb(slot) more, cast(more ->> 'inactive_since' as timestamptz) since
   where coalesce(xmin, catalog_xmin) is not null and more ->> 'invalidation_reason' is null
     and (not pg_is_in_recovery() or current_setting('hot_standby_feedback')::bool
       and (more ->> 'synced' = 'true' and current_setting('sync_replication_slots', true) = 'on') is not true))
)::text;
select 'unarchived ' || coalesce(extract(epoch from now() - min(modification)), 0)
  from pg_ls_archive_statusdir() where name like '%.ready'
  having not pg_is_in_recovery() and current_setting('archive_mode') <> 'off';
select unnest(array['chain ' || current_setting('ssl_cert_file'), 'authority ' || current_setting('ssl_ca_file')])
  where current_setting('ssl')::bool
  union values ('chain {TLS_CERTIFICATE}'), ('authority {STORE_CA}'), ('authority {DIRECTORY_CA}'),
    ('authority {SECOND.locate(STORE_CA)}');
select 'served ' || file from current_setting('ssl_cert_file') file
  where current_setting('ssl')::bool and (pg_stat_file(file, true)).change > pg_conf_load_time();
"""  # noqa: S608
VANISHED = """\
select 'server ' || jsonb_build_object('vanished', jsonb_agg(name))::text
  from pg_shdescription, substr(description, length('{marker}') + 1) name
  where classoid = 'pg_authid'::regclass and starts_with(description, '{marker}') and not pg_is_in_recovery()
    and name not in (select datname from pg_database);
"""
TITLES = {"verify": "verification", "restore": "test restore"}


@dataclass(frozen=True, slots=True)
class Hazards:
    """What was found on one copy; ``gauges`` are those of ``Copy``."""

    reasons: tuple[Finding, ...] = ()
    gauges: Mapping[str, float] = field(default_factory=dict)


def render_hazards_probe(instance: Instance) -> str:
    """Return the shell command that checks a server for bad checksums, old XIDs, slots, certificates and backups.

    ``read_hazards`` parses its output.
    """
    paths = instance.paths
    psql = command(instance.port, programs=paths.programs, sockets=paths.sockets)
    arguments = [paths.data, str(instance.port), f"{paths.sockets}/{instance.name}.archive", *psql]
    script = shlex.join(["sh", "-c", SCRIPT, "hazards", *arguments])
    queries = QUERIES + (VANISHED.format(marker=format_marker(instance.name, "")) if instance.databases else "")
    return limited(3, f"{as_owner(paths)} {script} <<'END'{queries}END\n{MARK_TIMEOUT}")


def read_hazards(instance: str, output: str, *, has_failed: bool = False) -> Hazards:
    """Return the findings and gauges in the probe's output; ``has_failed``: another check of the copy has failed."""
    reasons, gauges, now = list[Finding](), dict[str, float](), 0
    samples = "".join(re.findall(r"(?m)^link ([01]+)$", output))
    for keyword, _, text in (line.partition(" ") for line in output.removesuffix(TIMED_OUT).splitlines()):
        if keyword == "now" and text.isdecimal():
            now = int(text)
        elif keyword == "server" and text.endswith("}"):
            reasons += _judge_server(json.loads(text), samples)
        elif keyword in {"chain", "authority", "served"}:
            reasons += _judge_certificates(keyword, text, now)
        elif keyword == "unarchived":
            age_s, _, failure = text.partition(" ")
            gauges["archive_waiting_seconds"] = float(age_s)
            reasons += _judge_backlog(float(age_s), failure.strip())
        elif keyword in {"replica", "unwatched"}:
            reasons.append(_describe_replica(text))
        else:
            repository, _, report = keyword.rpartition(".")
            reasons += _judge_archive(instance, Repository(repository or FIRST.name), report, text)
            if keyword in TITLES and text.endswith("}") and (outcome := json.loads(text))["passed"]:
                gauges[f"archive_{keyword}_duration_seconds"] = outcome["seconds"]
                gauges[f"archive_{keyword}_passed_seconds"] = outcome["passed"]
            if ended := _read_success(report, text):  # the newer of two repositories counts
                name = f"archive_{report}_age_seconds"
                gauges[name] = max(min(now - ended, gauges.get(name, math.inf)), 0)
    gauges |= {"instance_checks_late": 1} if has_failed or output.endswith(TIMED_OUT) else {}
    return Hazards(tuple(reasons), gauges)


def _read_success(report: str, text: str) -> float:
    """Return when the last backup or test restore has succeeded, in seconds since 1970; 0 for another report."""
    if report == "restore" and text.endswith("}"):
        return float(json.loads(text)["passed"])
    return int(text) if report == "backup" and text.isdecimal() else 0


def _judge_archive(instance: str, repository: Repository, report: str, text: str) -> Iterator[Finding]:
    where, option = ("", []) if repository == FIRST else (f" in {repository}", ["--repository", repository.name])
    if report == "faulty":
        backup = ("tuchanka", "archive", "backup", instance, "--full", *option)
        advice = advise("repair the data, then run {}; good backups are kept", *backup)
        yield Finding("backup", f"has pages with wrong checksums in the backup {text}{where}", *advice)
    elif report == "failed":
        advice = advise("run {}", "tuchanka", "archive", "status")
        yield Finding("backup", f"has a failing archive{where} ({text})", *advice, quote=text)
    elif report in TITLES and text.endswith("}") and (problem := json.loads(text)["problem"]):
        check = (CHECKER, repository.qualify(instance), "--now")
        advice = advise("correct the cause or take a full backup, then run {} on that node", *check)
        says = f"has an archive whose {TITLES[report]} has failed{where} ({problem})"
        yield Finding("backup", says, *advice, quote=problem)


def _describe_replica(line: str) -> Finding:
    """Return the finding for a line of the node's replica watch; the line is empty if that watch has stopped."""
    if not line:
        return Finding(
            "replica",
            "has replicas that are not watched",
            *advise("run {} there", "systemctl", "status", "replica-watch"),
        )
    name, _, problem = line.partition(" ")
    return Finding(
        "replica", f"has the replica {name}, which {problem}", *advise("run {} for the cause", "tuchanka", "replicas")
    )


def _judge_backlog(age_s: float, failure: str) -> Iterator[Finding]:
    """Yield a finding if a WAL segment has waited too long for the archive; an idle server has no such segment."""
    if age_s > UNARCHIVED_S:
        says = f"has WAL that has waited {age_s / 60:.0f} min for the archive{failure and f' ({failure})'}"
        advice = advise("check the repository's free space and link, then run {}", "tuchanka", "archive", "status")
        yield Finding("archive", says, *advice, quote=failure)


def _judge_server(server: Mapping[str, Any], link_samples: str) -> Iterator[Finding]:
    found = server.get("stalls", {})
    if link_samples and "commits" in found:
        found = found | {"commits": found["commits"] | {"in_flight": link_samples.count("1") / len(link_samples)}}
    yield from stalls.judge_stalls(found)
    for database in server.get("vanished") or ():
        hint = "recover it from the archive; if it was moved or is not needed, remove its table, and apply"
        yield Finding("vanished", f"has lost the declared database {database}", hint)
    for database in server.get("damaged", ()):
        hint = "check the disk, and replace this copy; the server's log names the file"
        yield Finding("checksum", f"has read pages with wrong checksums in {database}", hint)
    for database, age in (server.get("unfrozen") or {}).items():
        says = f"has not frozen the database {database} for {age // 10**6:,} million transactions"
        yield Finding("freeze", says, "end old transactions and drop unused slots, then run VACUUM (FREEZE) there")
    for slot in server.get("slots", ()):
        is_abandoned = (slot["idle_s"] or 0) >= (UNUSED_S if slot["left"] else HOUR_S) and slot["age"] > 0
        if is_abandoned or slot["age"] >= (ACTIVE_AGE if slot["active"] else INACTIVE_AGE):
            says = f"has the slot {slot['name']}, which holds back VACUUM by {slot['age']:,} transactions"
            hint = f"let the slot's client catch up, or run 'select pg_drop_replication_slot('{slot['name']}')' there"
            yield Finding("vacuum", says, hint)


def _judge_certificates(keyword: str, text: str, now: int) -> Iterator[Finding]:
    """Yield a finding if a file's certificates expire soon; ``text`` is their start and end dates, and the file.

    A chain ends with its first certificate to expire, and a file of authorities with its last. A short-lived
    certificate is reported only in the last quarter of its life, when its renewal is overdue.
    """
    dates, _, file = text.partition("|")
    times = [ssl.cert_time_to_seconds(date) for date in dates.split(",") if date.endswith(" GMT")]
    periods = [*zip(times[::2], times[1::2], strict=False)]
    ends = [end for begin, end in periods if end - now < min(EXPIRY_S, max(HOUR_S, (end - begin) / 4))]
    if not ends or (keyword == "authority" and len(ends) < len(periods)):
        return
    end = max(ends) if keyword == "authority" else min(ends)
    when = f"{'expires' if end > now else 'expired'} at {datetime.fromtimestamp(end, UTC):%Y-%m-%d %H:%M} UTC"
    if keyword == "served":
        yield Finding("expiry", f"still presents a certificate that {when}", f"reload the server to use {file}")
        return
    advice = Advice("renew it, and reload the server")
    if file == TLS_CERTIFICATE:
        advice = advise("run {}", "tuchanka", "apply", "--renew", "certificates")
    yield Finding("expiry", f"has a certificate in {file} that {when}", *advice)
