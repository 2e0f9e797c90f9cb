"""Whether each standby would take over now, by what the servers told: ready, not ready, or unknown. Pure.

A standby is ready if what its primary writes gets to it and is replayed, and nothing is known that would keep it from
serving as a primary. What couldn't be seen is said, with the grant that shows it.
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
from tuchanka.postgres.readiness import awaited, named, of_any, of_primary, of_standby, refuses_writes
from tuchanka.topology.types import Instance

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
    problems: tuple[Finding, ...] = field(default=())
    primary_reasons: tuple[Finding, ...] = field(default=())
    primary_unknown: tuple[Finding, ...] = field(default=())
    also: Mapping[str, Sequence[str]] = field(default_factory=dict)
    warnings: tuple[Finding, ...] = ()
    crash_recovery: tuple[CrashRecovery, ...] = ()

    @property
    def holds(self) -> bool:
        """Whether there is one primary, and a standby, and nothing is wrong or unknown with any of them."""
        against = self.problems or self.primary_reasons or self.primary_unknown
        return not against and not any(one.reasons or one.unknown for one in self.standbys)

    @property
    def waits(self) -> bool:
        """Whether something may just be on its way to a standby."""
        kinds = {reason.code for one in self.standbys for reason in one.reasons}
        return not self.problems and not kinds.isdisjoint(ON_THE_WAY)


@dataclass(frozen=True, slots=True)
class Fed:
    """A standby as the server sees it that feeds it; ``source`` is that server."""

    source: Seen
    row: Mapping[str, Any]

    @property
    def name(self) -> str:
        """What it calls itself there."""
        return self.row["name"] or "a standby without a name"


def judge(seen: Sequence[Seen], instance: Instance | None = None) -> Readiness:
    """Judge what the servers told; ``instance`` is their description in a topology, if there is one."""
    known, also = _named(seen)
    primaries = [one for one in known if one.identity and not one.identity.in_recovery and not one.several]
    primary = primaries[0] if len(primaries) == 1 else None
    others = [one for one in known if one not in primaries]
    fed = _fed(known)
    left = _without(fed, others)
    is_pair = instance.is_pair if instance else any(server.facts.get("pair_keeper") for server in known)
    standbys = []
    for one in others:
        # One that runs and refuses questions may be known to its primary; without an address it is on the same host.
        at = one.address if one.refused else None
        row = next((row for row in left if at and at == (row.row["address"] or row.source.address)), None)
        if row:
            left.remove(row)
            standbys.append(replace(_told_of(row, primary), name=one.name))
        else:
            standbys.append(
                _standby(one, _primary_of(one, primaries), fed, alone=len(primaries) == 1, is_pair=is_pair)
            )
    standbys += [_told_of(one, primary) for one in left if one.source.monitor or not others]
    risks = _find_risks(known, instance)
    found = Readiness(
        tuple(one.name for one in primaries),
        tuple(standbys),
        tuple(_unseen(known, standbys)),
        tuple(_problems(primaries, standbys)),
        tuple(_against(primary)) if primary else (),
        tuple(_unknown(primary, standbys)) if primary else (),
        also,
        crash_recovery=predict_recoveries(
            {one.name: one.facts for one in known if one.facts.get("service") not in ONE_STORAGE}
        ),
    )
    # Only a topology says which settings are intended.
    return replace(found, problems=(*found.problems, *risks)) if instance else replace(found, warnings=risks)


def add_dependencies(found: Readiness, primary: str | None, inventories: Mapping[str, Inventory]) -> Readiness:
    """Return the verdict with the comparison of the nodes' inventories in place of what SQL has shown of that."""

    def merge(node: str, reasons: tuple[Finding, ...]) -> tuple[Finding, ...]:
        if compared := tuple(compare_inventories(node, primary, inventories)):
            return (*(reason for reason in reasons if reason.code != "dependency"), *compared)
        return reasons

    standbys = []
    for standby in found.standbys:
        why = inventories.get(standby.name, Inventory()).unknown
        doubts = (Finding("unknown", f"has unknown dependencies: {why}", "repeat the command"),) if why else ()
        reasons = merge(standby.name, standby.reasons)
        standbys.append(replace(standby, reasons=reasons, unknown=(*standby.unknown, *doubts)))
    return replace(
        found,
        standbys=tuple(standbys),
        primary_reasons=merge(primary or "", found.primary_reasons),
        unseen=tuple(line for line in found.unseen if line != UNSEEN_DEPENDENCIES),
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


def _named(seen: Sequence[Seen]) -> tuple[list[Seen], dict[str, list[str]]]:
    """Return each server once, as people call it, and the other names that lead there."""
    answered = {str(number): one.identity for number, one in enumerate(seen) if one.identity}
    groups = [[seen[int(number)] for number in group] for group in servers(answered)]
    places = Counter(name for group in groups for name in {one.name for one in group})

    def called(one: Seen) -> str:
        return f"{one.name} ({one.address})" if one.apart and places[one.name] != 1 else one.name

    known, also = [], {}
    for group in groups:
        first, *more = dict.fromkeys(map(called, group))
        known.append(replace(group[0], name=first))
        if more:
            also[first] = more
    silent = [one for one in seen if one.identity is None and not (places[one.name] and _is_only_one(one, seen))]
    known += [replace(one, name=f"{one.name} ({one.address})" if one.apart else one.name) for one in silent]
    order = {one.name: number for number, one in reversed(list(enumerate(seen)))}
    return sorted(known, key=lambda one: order.get(one.name.partition(" (")[0], 0)), also


def _is_only_one(silent: Seen, seen: Sequence[Seen]) -> bool:
    """Whether it is a name's only address of its family: a server needn't listen on both."""
    family = [ip_address(one.address).version for one in seen if one.name == silent.name and one.apart]
    return silent.apart and family.count(ip_address(silent.address).version) == 1


def _fed(known: Sequence[Seen]) -> list[Fed]:
    """Return the standbys that the servers feed: no subscribers, no backups, and nothing that only stores WAL."""
    every = [Fed(one, row) for one in known for row in one.facts.get("fed", ())]
    return [
        one
        for one in every
        if not one.row["logical"]
        and (not one.source.monitor or (one.row["state"] != "backup" and one.row["replayed"] is not None))
    ]


def _without(fed: Sequence[Fed], asked: Sequence[Seen]) -> list[Fed]:
    """Return the standbys that weren't asked themselves."""
    names = Counter(_called(one) for one in asked if one.identity)
    left = []
    for one in fed:
        known = one.row["name"] if names[one.row["name"]] else ""  # one that doesn't tell its name may be any
        if names[known]:
            names[known] -= 1
        else:
            left.append(one)
    return left


def _called(standby: Seen) -> str:
    """Return the name that a standby has at its primary, if it tells."""
    receiver = standby.facts.get("receiver") or {}
    try:
        options = {one.keyword: one.val for one in pq.Conninfo.parse((receiver.get("conninfo") or "").encode())}
    except OperationalError:
        return ""
    return (options[b"application_name"] or options[b"fallback_application_name"] or b"").decode()


def _primary_of(standby: Seen, primaries: Sequence[Seen]) -> Seen | None:
    """Return the primary of the same cluster."""
    own = standby.identity
    return next((one for one in primaries if own and one.identity and own.is_cluster(one.identity)), None)


def _told_of(fed: Fed, primary: Seen | None) -> Standby:
    """Judge a standby by what is seen of it at the server that feeds it."""
    state, replayed = fed.row["state"], fed.row["replayed"]
    if not fed.source.monitor:
        what = Finding(
            "not-streaming",
            "only the primary was queried, and it does not show this standby's state",
            fed.source.granted(),
        )
        return Standby(fed.name, (), asked=False, unknown=(what,))
    marked = primary.marked if primary else None
    reasons = []
    if state != "streaming":
        reasons.append(
            Finding(
                "not-streaming", f"is in state {state!r} according to the primary", "wait, or check the standby's log"
            )
        )
    elif marked is not None and replayed <= marked:
        reasons.append(_late(marked - replayed))
    behind = None if marked is None else max(0, marked - replayed)
    unknown = (_no_position(primary),) if primary and marked is None else ()
    return Standby(fed.name, tuple(reasons), behind, fed.row["sync"] or "", asked=False, unknown=unknown)


def _late(lacks: int, more: str = "") -> Finding:
    return Finding(
        "behind", f"has {size(lacks)} of the primary's WAL left to replay", f"wait, or find the cause{more}"
    )


def _judge_unqueried(seen: Seen) -> Standby:
    """Judge a server that told nothing; only a refused connection shows that it is stopped."""
    told = f"can't be queried: {seen.error}"
    if seen.refused:  # it runs, and more isn't known
        hint = "allow this account to connect, or use another account; the primary may show more"
        return Standby(seen.name, (), unknown=(Finding("refused", told, hint),))
    if seen.silent:
        hint = "check the host, its load and the network, then try again"
        return Standby(seen.name, (), unknown=(Finding("unknown", told, hint),))
    return Standby(seen.name, (Finding("stopped", told, "start the server, or check why it refuses connections"),))


def _standby(one: Seen, primary: Seen | None, fed: Sequence[Fed], *, alone: bool, is_pair: bool) -> Standby:
    """Judge a standby that was asked; ``alone``: there is a primary that it should follow."""
    if one.identity is None:
        return _judge_unqueried(one)
    if one.several:
        what = Finding("cluster", "connects to a different server each time", "list each server separately")
        return Standby(one.name, (), unknown=(what,))
    if alone and primary is None:
        other = Finding(
            "cluster", "belongs to a different cluster than the primary", "list the hosts of a single cluster"
        )
        return Standby(one.name, (other,))
    if one.facts.get("service") in ONE_STORAGE:
        what = Finding(
            "service",
            f"is promoted by {one.facts['service']} itself, which can't be checked with SQL",
            "test a failover",
        )
        return Standby(one.name, (), unknown=(what,))
    server = one.server
    found = [*of_standby(server, primary.server if primary else None)]
    reasons = [*_arrives(one, primary, held=bool(found)), *found, *of_any(server), *_as_primary(one, primary)]
    reasons += _check_pair(primary) if is_pair else _check_standbys_left(one, fed)
    got, own = _got(one), _called(one)
    behind = max(0, primary.marked - got) if primary and primary.marked is not None and got is not None else None
    sync = next((row.row["sync"] for row in fed if own and row.row["name"] == own), None)
    return Standby(one.name, tuple(reasons), behind, sync or "", unknown=tuple(_unsure(one, primary)))


def _got(one: Seen) -> int | None:
    """Return how far the WAL is that a standby has."""
    return max((one.facts[key] for key in ("received", "replayed") if one.facts.get(key) is not None), default=None)


def _arrives(one: Seen, primary: Seen | None, *, held: bool) -> Iterator[Finding]:
    """Yield why a standby doesn't get what its primary writes, or doesn't replay it; ``held``: it is known why."""
    receiver, got = one.facts.get("receiver"), _got(one)
    marked = primary.marked if primary else None
    if primary is None:
        return  # it has nothing to follow, and may be the one to promote
    if receiver is None and "receiver" in one.facts and (marked is None or got is None or got <= marked):
        hint = "check its log for a wrong primary address, a wrong password or removed WAL"
        yield Finding("not-streaming", "receives no WAL from any primary", hint)
    elif primary.identity and got is not None and marked is not None:
        at = f" {receiver['host']}:{receiver['port']}" if receiver and receiver["host"] else ""
        follows, writes = (receiver or {}).get("timeline"), primary.identity.timeline
        if (follows and writes and follows != writes) or got > (primary.written or got):
            line = f", on timeline {follows}, not {writes}" if follows and follows != writes else ""
            yield Finding(
                "not-streaming",
                f"follows a server other than {primary.name}{at and ':'}{at}{line}",
                f"point primary_conninfo at {primary.name}, or rebuild the standby",
            )
        elif got <= marked:
            to = f"; it is connected to{at}" if at else ""
            yield Finding(
                "not-streaming",
                f"does not receive WAL from {primary.name}, and is {size(marked - got)} behind{to}",
                "check the network between the two servers, and primary_conninfo",
            )
        elif not held and (one.facts.get("replayed") or got) <= marked:
            yield _late(got - one.facts["replayed"], "" if one.monitor else f": {one.granted()}")
    elif not held and _has_commit(one, primary) is False:
        yield Finding(
            "not-streaming",
            f"does not show the commits of {primary.name}",
            "check the network between the two servers, and primary_conninfo",
        )


def _has_commit(standby: Seen, primary: Seen) -> bool | None:
    """Whether a standby has come as far as our transaction, if both tell: that needs no position in the WAL."""
    xmax = standby.facts.get("xmax")
    return None if xmax is None or primary.xid is None else xmax > primary.xid


def _check_pair(primary: Seen | None) -> Iterator[Finding]:
    """Yield why the standby of a synchronous pair would not be promoted; once promoted, it needs no standby."""
    if primary and primary.facts.get("standby_names") == "":
        says = f"would not be promoted: {primary.name} is running alone"
        yield Finding("alone", says, "wait until the standby has caught up; 'tuchanka status' shows the cause")


def _check_standbys_left(one: Seen, fed: Sequence[Fed]) -> Iterator[Finding]:
    """Yield a reason if a standby would have too few synchronous standbys after its promotion."""
    names = one.facts.get("sync_names") or ""
    listed, own = named(names), _called(one)
    there = [row.name for row in fed if "*" in listed or row.name.lower() in listed]
    left, wanted = max(0, len(there) - (not own or own in there)), awaited(names)
    if wanted > left:
        yield Finding(
            "commits",
            (
                f"as a primary it would block all commits: synchronous_standby_names = '{names}' requires {wanted} "
                f"of these standbys, and would have {left}"
            ),
            "add a standby, or make sure that the failover itself changes that setting",
        )


def _list_lacks(server: Seen) -> Iterator[Finding]:
    """Yield the missing dependencies that one connection shows."""
    if locale := server.facts.get("lacks_locale"):
        yield report_lack(Dependency("locale", locale, "a database"))
    for name in server.facts.get("lacks_extensions", ()):
        yield report_lack(Dependency("extension", name, "this database"))


def _as_primary(one: Seen, primary: Seen | None) -> Iterator[Finding]:
    """Yield what would keep a standby from serving once it is the primary, or from starting again before."""
    yield from _list_lacks(one)
    if one.server.read_only:
        wrong = refuses_writes(one.server)
        yield replace(wrong, says=f"as a primary it {wrong.says}")
    coming = one.facts.get("next") or {}
    lower = [
        f"{name} = {coming[name]}, the primary has {needed}"
        for name, needed in (primary.server.settings if primary else {}).items()
        if name in coming and int(coming[name]) < needed
    ]
    if lower:
        yield Finding(
            "settings",
            f"would not start again as a standby: {'; '.join(lower)}",
            "set at least the primary's value ('alter system set …' works on a standby)",
        )


def _unsure(one: Seen, primary: Seen | None) -> Iterator[Finding]:
    """Yield what a standby doesn't tell this account, and what may keep it from taking over."""
    if primary is None:
        last = f"of {one.facts['replayed_at']} UTC" if one.facts.get("replayed_at") else "not known"
        yield Finding(
            "alone",
            f"its lag is unknown without a primary: its last commit is {last}",
            "check the primary first: a primary that does not answer may still accept writes",
        )
    needed = set(primary.server.settings) if primary else set()
    if waits := needed & set(one.facts.get("pending", ())) if "next" in one.hidden else set():
        yield Finding(
            "settings",
            (
                f"would restart with a different {', '.join(sorted(waits))}: only superusers can see whether the "
                "value is sufficient"
            ),
            "compare the value with the primary's, or connect as a superuser",
        )
    if "receiver" in one.hidden and _got(one) is None:
        yield Finding("not-streaming", "does not show whether it receives WAL", one.granted())
    elif primary and None in {primary.marked, _got(one)} and _has_commit(one, primary) is None:
        yield _no_position(primary)


def _no_position(primary: Seen) -> Finding:
    return Finding(
        "behind",
        f"may not be receiving WAL from {primary.name}: the WAL positions are not visible",
        f"list every host, or {primary.granted('EXECUTE ON FUNCTION pg_current_wal_lsn()')}",
    )


def _against(primary: Seen) -> Iterator[Finding]:
    """Yield what is wrong with a primary."""
    yield from of_any(primary.server)
    yield from _list_lacks(primary)
    yield from of_primary(primary.server)
    archive = primary.facts.get("archive")
    if archive and archive["fails_s"] >= FAILS_S:
        last = f"since {archive['last']} UTC" if archive["last"] else "at all"
        yield Finding(
            "archive",
            f"has archived nothing {last}: {archive['file']} fails",
            "check its log; until archiving works, WAL accumulates and fills the disk",
        )


def _unknown(primary: Seen, standbys: Sequence[Standby]) -> Iterator[Finding]:
    """Yield what a primary doesn't tell this account."""
    names = primary.facts.get("sync_names")
    if names and not primary.monitor:
        yield Finding(
            "commits",
            f"doesn't show whether commits wait: synchronous_standby_names = '{names}'",
            primary.granted(),
        )
    if not standbys and (service := primary.facts.get("service")):
        yield Finding(
            "service",
            f"may have a standby that {service} doesn't show to SQL",
            "check the service's console, and test a failover",
        )


def _problems(primaries: Sequence[Seen], standbys: Sequence[Standby]) -> Iterator[Finding]:
    names = " and ".join(one.name for one in primaries)
    if len(primaries) > 1:
        if rivals({one.name: one.identity for one in primaries if one.identity}):
            hint = "stop the wrong primary before clients write to it"
            yield Finding("stopped", f"{names} are both primaries", hint)
        else:
            yield Finding("cluster", f"{names} are primaries of different clusters", "check one cluster at a time")
    elif not primaries:
        yield Finding("stopped", "no primary answers", "list every host: host=pg1,pg2,pg3")
    elif not standbys and not primaries[0].facts.get("service"):
        others = ", ".join(row["name"] for row in primaries[0].facts.get("fed", ()) if row["name"])
        feeds = f"; {others} can't take over" if others else ""
        yield Finding("stopped", f"{names} has no standby to fail over to{feeds}", "list the hosts of its standbys")


def _unseen(seen: Sequence[Seen], standbys: Sequence[Standby]) -> list[str]:
    blind = [one for one in seen if one.identity and not one.monitor]
    names = " and ".join(one.name for one in blind)
    told = [f"what {names} show only to members of {MONITOR}: {blind[0].granted()}"] if blind else []
    only = [one.name for one in standbys if not one.asked]
    told += [f"{', '.join(only)} itself: only the primary was queried; list every host"] if only else []
    files = any("wrong" in one.hidden for one in seen)
    return [*told, *([UNSEEN_FILES] if files else []), *UNSEEN]
