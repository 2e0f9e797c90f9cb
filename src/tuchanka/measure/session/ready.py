"""Whether each standby would take over now, by what the servers told: ready, not ready, or unknown. Pure.

A standby is ready if what its primary writes gets to it and is replayed, and nothing is known that would keep it from
serving as a primary. What couldn't be seen is said, with the grant that shows it.

If a managed service hides LSNs, the standby's snapshot shows whether the transaction has arrived. A standby with
``hot_standby = off`` is judged by the primary's view of it. Under Patroni, only the topology reveals a pair.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from ipaddress import ip_address
from typing import Any

from psycopg import OperationalError, pq

from tuchanka.base.findings import Finding
from tuchanka.base.sizes import size
from tuchanka.measure.client.identity import rivals, servers
from tuchanka.measure.session.facts import MONITOR, ONE_STORAGE, Seen
from tuchanka.postgres.crash_recovery import CrashRecovery, predict_recoveries
from tuchanka.postgres.dependencies import Dependency, Inventory, compare_inventories, report_lack
from tuchanka.postgres.durability import find_unsafe_settings
from tuchanka.postgres.readiness import (
    check_primary,
    check_standby,
    check_startup,
    count_sync_standbys,
    named,
    report_read_only,
)
from tuchanka.topology.instance import Instance

# An archive that failed just now may work the next time.
FAILS_S = 60
# What may be put right while one waits.
ON_THE_WAY = {"not-streaming", "behind"}

UNSEEN_DEPENDENCIES = "the extensions of other databases, and the libraries and files that the databases need"
UNSEEN = (
    UNSEEN_DEPENDENCIES,
    "free disk space",
    "the cluster software: its votes, scores and constraints, and whether it would fence the old primary",
    "whether clients are routed to the new primary",
)
"""What SQL doesn't tell."""
UNSEEN_FILES = "whether a server would start again: errors in its files are shown to superusers only"


@dataclass(frozen=True, slots=True)
class Standby:
    """One standby: ``reasons`` say why it would not take over, ``behind`` is how many bytes of the WAL it lacks.

    ``unknown`` is what SQL can't determine. ``sync`` is how the primary waits for it. ``asked``: it was asked
    itself; else only its primary was.
    """

    name: str
    reasons: tuple[Finding, ...]
    behind: int | None = None
    sync: str = ""
    asked: bool = True
    unknown: tuple[Finding, ...] = ()


@dataclass(frozen=True, slots=True)
class Readiness:
    """All of it: the primaries (there should be one), their standbys, and what can't be seen from outside.

    ``problems`` are those of the whole, ``primary_reasons`` what is wrong with the only primary, ``primary_unknown``
    what SQL can't determine. ``also`` has the other names of a server. ``warnings`` may be intended.
    """

    primaries: tuple[str, ...]
    standbys: tuple[Standby, ...]
    unseen: tuple[str, ...]
    problems: tuple[Finding, ...] = ()
    primary_reasons: tuple[Finding, ...] = ()
    primary_unknown: tuple[Finding, ...] = ()
    also: Mapping[str, Sequence[str]] = field(default_factory=dict)
    warnings: tuple[Finding, ...] = ()
    crash_recovery: tuple[CrashRecovery, ...] = ()

    @property
    def holds(self) -> bool:
        """Whether there is one primary, and a standby, and nothing is wrong or unknown with any of them."""
        findings = self.problems or self.primary_reasons or self.primary_unknown
        return not findings and not any(standby.reasons or standby.unknown for standby in self.standbys)

    @property
    def waits(self) -> bool:
        """Whether a standby may only need more time to receive or replay WAL."""
        codes = {reason.code for standby in self.standbys for reason in standby.reasons}
        return not self.problems and not codes.isdisjoint(ON_THE_WAY)


@dataclass(frozen=True, slots=True)
class Fed:
    """A standby as the server sees it that feeds it; ``source`` is that server."""

    source: Seen
    row: Mapping[str, Any]

    @property
    def name(self) -> str:
        """The standby's application_name in pg_stat_replication, or a placeholder."""
        return self.row["name"] or "a standby without a name"


def judge(seen: Sequence[Seen], instance: Instance | None = None) -> Readiness:
    """Return whether each queried standby could take over now; ``instance`` describes them, if a topology does."""
    unique, aliases = _merge_duplicates(seen)
    primaries = [
        server for server in unique if server.identity and not server.identity.in_recovery and not server.several
    ]
    primary = primaries[0] if len(primaries) == 1 else None
    others = [server for server in unique if server not in primaries]
    fed = _list_fed_standbys(unique)
    unqueried = _list_unqueried(fed, others)
    is_pair = instance.is_pair if instance else any(server.facts.get("pair_keeper") for server in unique)
    standbys = []
    for server in others:
        # One that runs and refuses questions may be known to its primary; without an address it is on the same host.
        address = server.address if server.refused else None
        row = next(
            (row for row in unqueried if address and address == (row.row["address"] or row.source.address)), None
        )
        if row:
            unqueried.remove(row)
            standbys.append(replace(_judge_by_sender(row, primary), name=server.name))
        else:
            own_primary = _find_primary(server, primaries)
            standbys.append(_judge_standby(server, own_primary, fed, alone=primary is not None, is_pair=is_pair))
    standbys += [_judge_by_sender(server, primary) for server in unqueried if server.source.monitor or not others]
    risks = _find_risks(unique, instance)
    readiness = Readiness(
        tuple(server.name for server in primaries),
        tuple(standbys),
        tuple(_list_unchecked(unique, standbys)),
        tuple(_check_roles(primaries, standbys)),
        tuple(_judge_primary(primary)) if primary else (),
        tuple(_list_primary_doubts(primary, standbys)) if primary else (),
        aliases,
        crash_recovery=predict_recoveries(
            {server.name: server.facts for server in unique if server.facts.get("service") not in ONE_STORAGE}
        ),
    )
    # Only a topology says which settings are intended.
    return (
        replace(readiness, problems=(*readiness.problems, *risks)) if instance else replace(readiness, warnings=risks)
    )


def add_dependencies(readiness: Readiness, primary: str | None, inventories: Mapping[str, Inventory]) -> Readiness:
    """Return the readiness with findings from comparing each node's extensions, libraries and locales.

    ``inventories`` has those by node; they replace what SQL alone has shown.
    """

    def merge(node: str, reasons: tuple[Finding, ...]) -> tuple[Finding, ...]:
        if compared := tuple(compare_inventories(node, primary, inventories)):
            return (*(reason for reason in reasons if reason.code != "dependency"), *compared)
        return reasons

    standbys = []
    for standby in readiness.standbys:
        why = inventories.get(standby.name, Inventory()).unknown
        doubts = (Finding("unknown", f"has unknown dependencies: {why}", "repeat the command"),) if why else ()
        reasons = merge(standby.name, standby.reasons)
        standbys.append(replace(standby, reasons=reasons, unknown=(*standby.unknown, *doubts)))
    return replace(
        readiness,
        standbys=tuple(standbys),
        primary_reasons=merge(primary or "", readiness.primary_reasons),
        unseen=tuple(line for line in readiness.unseen if line != UNSEEN_DEPENDENCIES),
    )


def _find_risks(known: Sequence[Seen], instance: Instance | None) -> tuple[Finding, ...]:
    """Return the settings that defeat synchronous replication, if the servers use it."""
    has_names = any(seen.facts.get("standby_names") for seen in known)
    if not has_names and not (instance and instance.synchronous):
        return ()
    return tuple(
        replace(reason, says=f"{seen.name} {reason.says}")
        for seen in known
        for reason in find_unsafe_settings(seen.server, instance.accept if instance else ())
    )


def _merge_duplicates(seen: Sequence[Seen]) -> tuple[list[Seen], dict[str, list[str]]]:
    """Return each server once, in the given order, and name → the other names that lead to the same server."""
    answered = {str(number): server.identity for number, server in enumerate(seen) if server.identity}
    groups = [[seen[int(number)] for number in group] for group in servers(answered)]
    servers_by_name = Counter(name for group in groups for name in {server.name for server in group})

    def called(server: Seen) -> str:
        """Return a server's name, with its address if the name leads to several servers."""
        return (
            f"{server.name} ({server.address})" if server.apart and servers_by_name[server.name] != 1 else server.name
        )

    merged, aliases = [], {}
    for group in groups:
        first, *other_names = dict.fromkeys(map(called, group))
        merged.append(replace(group[0], name=first))
        if other_names:
            aliases[first] = other_names
    silent = [
        server
        for server in seen
        if server.identity is None and not (servers_by_name[server.name] and _is_only_address_of_family(server, seen))
    ]
    merged += [
        replace(server, name=f"{server.name} ({server.address})" if server.apart else server.name)
        for server in silent
    ]
    order = {server.name: number for number, server in reversed(list(enumerate(seen)))}
    return sorted(merged, key=lambda server: order.get(server.name.partition(" (")[0], 0)), aliases


def _is_only_address_of_family(silent: Seen, seen: Sequence[Seen]) -> bool:
    """Say whether a silent address is its name's only IPv4 or IPv6 address; a server need not listen on both."""
    families = [ip_address(server.address).version for server in seen if server.name == silent.name and server.apart]
    return silent.apart and families.count(ip_address(silent.address).version) == 1


def _list_fed_standbys(senders: Sequence[Seen]) -> list[Fed]:
    """Return the standbys in the servers' pg_stat_replication: no subscribers, backups or mere receivers of WAL."""
    entries = [Fed(entry, row) for entry in senders for row in entry.facts.get("fed", ())]
    return [
        entry
        for entry in entries
        if not entry.row["logical"]
        and (not entry.source.monitor or (entry.row["state"] != "backup" and entry.row["replayed"] is not None))
    ]


def _list_unqueried(fed: Sequence[Fed], asked: Sequence[Seen]) -> list[Fed]:
    """Return the rows of pg_stat_replication (``fed``) that match none of the ``asked`` standbys by name."""
    names = Counter(_get_application_name(standby) for standby in asked if standby.identity)
    unqueried = []
    for standby in fed:
        name = standby.row["name"] if names[standby.row["name"]] else ""  # one that doesn't tell its name may be any
        if names[name]:
            names[name] -= 1
        else:
            unqueried.append(standby)
    return unqueried


def _get_application_name(standby: Seen) -> str:
    """Return the name under which a standby streams; empty if its connection string is not visible."""
    receiver = standby.facts.get("receiver") or {}
    try:
        options = {
            option.keyword: option.val for option in pq.Conninfo.parse((receiver.get("conninfo") or "").encode())
        }
    except OperationalError:
        return ""
    return (options[b"application_name"] or options[b"fallback_application_name"] or b"").decode()


def _find_primary(standby: Seen, primaries: Sequence[Seen]) -> Seen | None:
    identity = standby.identity
    return next(
        (primary for primary in primaries if identity and primary.identity and identity.is_cluster(primary.identity)),
        None,
    )


def _judge_by_sender(fed: Fed, primary: Seen | None) -> Standby:
    """Judge a standby that was not queried itself, by its row in its sender's pg_stat_replication."""
    state, replayed = fed.row["state"], fed.row["replayed"]
    if not fed.source.monitor:
        says = "only the primary was queried, and it does not show this standby's state"
        return Standby(fed.name, (), asked=False, unknown=(Finding("not-streaming", says, fed.source.granted()),))
    marked = primary.marked if primary else None
    reasons = []
    if state != "streaming":
        says = f"is in state {state!r} according to the primary"
        reasons.append(Finding("not-streaming", says, "wait, or check the standby's log"))
    elif marked is not None and replayed <= marked:
        reasons.append(_report_replay_lag(marked - replayed))
    behind = None if marked is None else max(0, marked - replayed)
    unknown = (_report_hidden_position(primary),) if primary and marked is None else ()
    return Standby(fed.name, tuple(reasons), behind, fed.row["sync"] or "", asked=False, unknown=unknown)


def _report_replay_lag(lag_bytes: int, hint_suffix: str = "") -> Finding:
    says = f"has {size(lag_bytes)} of the primary's WAL left to replay"
    return Finding("behind", says, f"wait, or find the cause{hint_suffix}")


def _judge_unqueried(seen: Seen) -> Standby:
    """Judge a server that could not be queried; only a refused connection shows that it is stopped."""
    says = f"can't be queried: {seen.error}"
    if seen.refused:  # it runs, and more isn't known
        hint = "allow this account to connect, or use another account; the primary may show more"
        return Standby(seen.name, (), unknown=(Finding("refused", says, hint),))
    if seen.silent:
        hint = "check the host, its load and the network, then try again"
        return Standby(seen.name, (), unknown=(Finding("unknown", says, hint),))
    return Standby(seen.name, (Finding("stopped", says, "start the server, or check why it refuses connections"),))


def _judge_standby(standby: Seen, primary: Seen | None, fed: Sequence[Fed], *, alone: bool, is_pair: bool) -> Standby:
    """Return why a standby could not take over, by its own answers and the pg_stat_replication rows ``fed``.

    ``alone``: exactly one primary answers, which the standby should follow. ``is_pair``: it is one of two synchronous
    copies, either of which can run without the other.
    """
    if standby.identity is None:
        return _judge_unqueried(standby)
    if standby.several:
        doubt = Finding("cluster", "connects to a different server each time", "list each server separately")
        return Standby(standby.name, (), unknown=(doubt,))
    if alone and primary is None:
        says = "belongs to a different cluster than the primary"
        return Standby(standby.name, (Finding("cluster", says, "list the hosts of a single cluster"),))
    if standby.facts.get("service") in ONE_STORAGE:
        says = f"is promoted by {standby.facts['service']} itself, which can't be checked with SQL"
        return Standby(standby.name, (), unknown=(Finding("service", says, "test a failover"),))
    server = standby.server
    holds = [*check_standby(server, primary.server if primary else None)]
    reasons = [
        *_check_streaming(standby, primary, held=bool(holds)),
        *holds,
        *check_startup(server),
        *_check_as_primary(standby, primary),
    ]
    reasons += _check_pair(primary) if is_pair else _check_standbys_left(standby, fed)
    end_lsn, name = _get_end_of_wal(standby), _get_application_name(standby)
    behind = (
        max(0, primary.marked - end_lsn) if primary and primary.marked is not None and end_lsn is not None else None
    )
    sync = next((row.row["sync"] for row in fed if name and row.row["name"] == name), None)
    return Standby(
        standby.name, tuple(reasons), behind, sync or "", unknown=tuple(_list_standby_doubts(standby, primary))
    )


def _get_end_of_wal(standby: Seen) -> int | None:
    """Return the position up to which a standby has received or replayed WAL; ``None`` if that is not visible."""
    return max(
        (standby.facts[key] for key in ("received", "replayed") if standby.facts.get(key) is not None), default=None
    )


def _check_streaming(standby: Seen, primary: Seen | None, *, held: bool) -> Iterator[Finding]:
    """Yield why a standby does not receive or replay its primary's WAL.

    ``held``: another finding already explains why the replay is held up.
    """
    receiver, end_lsn = standby.facts.get("receiver"), _get_end_of_wal(standby)
    if primary is None:
        return  # it has nothing to follow, and may be the one to promote
    marked, check_link = primary.marked, "check the network between the two servers, and primary_conninfo"
    if receiver is None and "receiver" in standby.facts and (marked is None or end_lsn is None or end_lsn <= marked):
        hint = "check its log for a wrong primary address, a wrong password or removed WAL"
        yield Finding("not-streaming", "receives no WAL from any primary", hint)
    elif primary.identity and end_lsn is not None and marked is not None:
        sender = f" {receiver['host']}:{receiver['port']}" if receiver and receiver["host"] else ""
        follows, writes = (receiver or {}).get("timeline"), primary.identity.timeline
        if (follows and writes and follows != writes) or end_lsn > (primary.written or end_lsn):
            timelines = f", on timeline {follows}, not {writes}" if follows and follows != writes else ""
            yield Finding(
                "not-streaming",
                f"follows a server other than {primary.name}{sender and ':'}{sender}{timelines}",
                f"point primary_conninfo at {primary.name}, or rebuild the standby",
            )
        elif end_lsn <= marked:
            connection = f"; it is connected to{sender}" if sender else ""
            says = f"does not receive WAL from {primary.name}, and is {size(marked - end_lsn)} behind{connection}"
            yield Finding("not-streaming", says, check_link)
        elif not held and (standby.facts.get("replayed") or end_lsn) <= marked:
            grant = "" if standby.monitor else f": {standby.granted()}"
            yield _report_replay_lag(end_lsn - standby.facts["replayed"], grant)
    elif not held and _has_commit(standby, primary) is False:
        yield Finding("not-streaming", f"does not show the commits of {primary.name}", check_link)


def _has_commit(standby: Seen, primary: Seen) -> bool | None:
    """Say whether a standby has replayed our transaction on the primary; ``None`` if either does not show that."""
    xmax = standby.facts.get("xmax")
    return None if xmax is None or primary.xid is None else xmax > primary.xid


def _check_pair(primary: Seen | None) -> Iterator[Finding]:
    """Yield a finding if a pair's primary runs without synchronous replication: its standby would not be promoted."""
    if primary and primary.facts.get("standby_names") == "":
        says = f"would not be promoted: {primary.name} is running alone"
        yield Finding("alone", says, "wait until the standby has caught up; 'tuchanka status' shows the cause")


def _check_standbys_left(standby: Seen, fed: Sequence[Fed]) -> Iterator[Finding]:
    """Yield a finding if a standby, once promoted, would have too few synchronous standbys among those in ``fed``."""
    names = standby.facts.get("sync_names") or ""
    listed, name = named(names), _get_application_name(standby)
    synchronous = [row.name for row in fed if "*" in listed or row.name.lower() in listed]
    remaining, required = max(0, len(synchronous) - (not name or name in synchronous)), count_sync_standbys(names)
    if required > remaining:
        yield Finding(
            "commits",
            (
                f"as a primary it would block all commits: synchronous_standby_names = '{names}' requires {required} "
                f"of these standbys, and would have {remaining}"
            ),
            "add a standby, or make sure that the failover itself changes that setting",
        )


def _list_lacks(server: Seen) -> Iterator[Finding]:
    if locale := server.facts.get("lacks_locale"):
        yield report_lack(Dependency("locale", locale, "a database"))
    for name in server.facts.get("lacks_extensions", ()):
        yield report_lack(Dependency("extension", name, "this database"))


def _check_as_primary(standby: Seen, primary: Seen | None) -> Iterator[Finding]:
    """Yield what would keep a standby from serving once it is the primary, or from starting again before."""
    yield from _list_lacks(standby)
    if standby.server.read_only:
        refusal = report_read_only(standby.server)
        yield replace(refusal, says=f"as a primary it {refusal.says}")
    next_settings = standby.facts.get("next") or {}
    too_low = [
        f"{name} = {next_settings[name]}, the primary has {needed}"
        for name, needed in (primary.server.settings if primary else {}).items()
        if name in next_settings and int(next_settings[name]) < needed
    ]
    if too_low:
        yield Finding(
            "settings",
            f"would not start again as a standby: {'; '.join(too_low)}",
            "set at least the primary's value ('alter system set …' works on a standby)",
        )


def _list_standby_doubts(standby: Seen, primary: Seen | None) -> Iterator[Finding]:
    """Yield what may keep a standby from taking over, but is hidden from this account or needs a primary."""
    if primary is None:
        last = f"of {standby.facts['replayed_at']} UTC" if standby.facts.get("replayed_at") else "not known"
        yield Finding(
            "alone",
            f"its lag is unknown without a primary: its last commit is {last}",
            "check the primary first: a primary that does not answer may still accept writes",
        )
    needed = set(primary.server.settings) if primary else set()
    if pending := needed & set(standby.facts.get("pending", ())) if "next" in standby.hidden else set():
        yield Finding(
            "settings",
            (
                f"would restart with a different {', '.join(sorted(pending))}: only superusers can see whether the "
                "value is sufficient"
            ),
            "compare the value with the primary's, or connect as a superuser",
        )
    if "receiver" in standby.hidden and _get_end_of_wal(standby) is None:
        yield Finding("not-streaming", "does not show whether it receives WAL", standby.granted())
    elif primary and None in {primary.marked, _get_end_of_wal(standby)} and _has_commit(standby, primary) is None:
        yield _report_hidden_position(primary)


def _report_hidden_position(primary: Seen) -> Finding:
    """Return the doubt about a standby whose WAL position, or that of its primary, this account cannot read."""
    return Finding(
        "behind",
        f"may not be receiving WAL from {primary.name}: the WAL positions are not visible",
        f"list every host, or {primary.granted('EXECUTE ON FUNCTION pg_current_wal_lsn()')}",
    )


def _judge_primary(primary: Seen) -> Iterator[Finding]:
    yield from check_startup(primary.server)
    yield from _list_lacks(primary)
    yield from check_primary(primary.server)
    archive = primary.facts.get("archive")
    if archive and archive["fails_s"] >= FAILS_S:
        last = f"since {archive['last']} UTC" if archive["last"] else "at all"
        yield Finding(
            "archive",
            f"has archived nothing {last}: {archive['file']} fails",
            "check its log; until archiving works, WAL accumulates and fills the disk",
        )


def _list_primary_doubts(primary: Seen, standbys: Sequence[Standby]) -> Iterator[Finding]:
    """Yield what may be wrong with a primary, but is hidden from this account or by a managed service."""
    names = primary.facts.get("sync_names")
    if names and not primary.monitor:
        says = f"doesn't show whether commits wait: synchronous_standby_names = '{names}'"
        yield Finding("commits", says, primary.granted())
    if not standbys and (service := primary.facts.get("service")):
        says = f"may have a standby that {service} doesn't show to SQL"
        yield Finding("service", says, "check the service's console, and test a failover")


def _check_roles(primaries: Sequence[Seen], standbys: Sequence[Standby]) -> Iterator[Finding]:
    """Yield a finding unless there is exactly one primary, with at least one standby."""
    names = " and ".join(primary.name for primary in primaries)
    if len(primaries) > 1:
        if rivals({primary.name: primary.identity for primary in primaries if primary.identity}):
            hint = "stop the wrong primary before clients write to it"
            yield Finding("stopped", f"{names} are both primaries", hint)
        else:
            yield Finding("cluster", f"{names} are primaries of different clusters", "check one cluster at a time")
    elif not primaries:
        yield Finding("stopped", "no primary answers", "list every host: host=pg1,pg2")
    elif not standbys and not primaries[0].facts.get("service"):
        others = ", ".join(row["name"] for row in primaries[0].facts.get("fed", ()) if row["name"])
        feeds = f"; {others} can't take over" if others else ""
        yield Finding("stopped", f"{names} has no standby to fail over to{feeds}", "list the hosts of its standbys")


def _list_unchecked(seen: Sequence[Seen], standbys: Sequence[Standby]) -> list[str]:
    """Return a line for each thing that the check could not see, with the grant that shows it where there is one."""
    blind = [server for server in seen if server.identity and not server.monitor]
    names = " and ".join(server.name for server in blind)
    lines = [f"what {names} show only to members of {MONITOR}: {blind[0].granted()}"] if blind else []
    unqueried = [server.name for server in standbys if not server.asked]
    lines += [f"{', '.join(unqueried)} itself: only the primary was queried; list every host"] if unqueried else []
    are_files_hidden = any("wrong" in server.hidden for server in seen)
    return [*lines, *([UNSEEN_FILES] if are_files_hidden else []), *UNSEEN]
