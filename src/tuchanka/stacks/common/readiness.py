"""Whether a copy would take over now, or start again, whatever its stack: what a thorough look finds. Pure.

What SQL tells is judged by ``postgres.readiness``; here is what its machine tells. What only one stack knows is added
by it.
"""

import json
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from tuchanka.base.advice import advise
from tuchanka.base.findings import Finding
from tuchanka.base.sections import MARK_TIMEOUT, TIMED_OUT, limited
from tuchanka.base.sizes import size
from tuchanka.base.waiting import paced
from tuchanka.cluster.state import Copy, VipState
from tuchanka.node.postgres.complaints import complaints
from tuchanka.node.postgres.psql import as_owner, command, skip_to_json
from tuchanka.node.postgres.trial_start import glance, read_glance
from tuchanka.postgres.dependencies import Inventory, compare_inventories, parse_inventory, render_probe
from tuchanka.postgres.drift import find_drift
from tuchanka.postgres.durability import find_unsafe_settings
from tuchanka.postgres.logical_slots import SlotState, judge_slots
from tuchanka.postgres.readiness import (
    FACTS,
    FILES,
    LATE_S,
    Facts,
    check_primary,
    check_standby,
    check_startup,
    read_facts,
    report_closed_standby,
)
from tuchanka.services.base import TLS_CERTIFICATE
from tuchanka.stacks.common.copies import Answer, streams
from tuchanka.stacks.common.hazards import Hazards, read_hazards, render_hazards_probe
from tuchanka.stacks.common.port_claims import PortClaim, claims_command, read_claims
from tuchanka.stacks.common.slot_guard import RESERVE_PERCENT
from tuchanka.topology.instance import Instance

# With less of its disk free a server soon stops; so much is a matter of minutes for a busy one.
ROOM = 0.05
# So few more files are a matter of minutes, too; a promotion makes some.
FILES_LEFT = 1000
EXPIRES_S = 7 * 24 * 3600
LAST_WORDS = 30
# Nothing that a server does can hold this up; on a busy machine it has to come to its end, too.
GLANCE_S = 6
# PostgreSQL refuses to start where its group may write, or others may anything, in the data directory.
OTHERS = "027"
# What ends a try to stream doesn't end the server.
STREAMING = "could not connect to the primary"

# Where a takeover writes beside the data, and what has to be left there: each question to Corosync or Pacemaker has
# buffers of its own in /dev/shm, and etcd makes its log in files of 64 MB.
PLACES = {"/dev/shm": 16 << 20, "/run": 4 << 20, "/": 16 << 20, "/var/lib/etcd": 128 << 20}  # noqa: S108


REACH_S = 2.5
# A refusal proves nothing: the server may be restarting. The line "connecting" shows that the node had time to try.
REACH = (
    "LC_ALL=C timeout {2:g} bash -c 'echo connecting; : < /dev/tcp/{0}/{1} && echo reached' 2>&1; echo \"status $?\""
)


@dataclass(frozen=True, slots=True)
class Inspected:
    """What a thorough look at one copy found.

    ``free`` and ``disk`` are bytes of the fullest disk that the server writes to, ``mount`` is where that is, if it
    isn't the data directory's; ``no_files`` is a disk of them that takes hardly any more files. ``foreign`` is a file
    of another user in the data directory, ``mode`` that directory's where it is too open to start, ``gone`` the
    directory where nothing is in it. ``last_words`` is what a server that is stopped said last, ``certificate`` when
    one ends that ends soon, ``refusal`` why the server would not start. ``claims`` are the programs that
    would take a port of the cluster at the next boot. ``wal_room`` is the number of bytes that the WAL disk can take
    before the slot guard drops a slot. ``timed_out``: the server did not tell its ``facts`` in time.
    ``inventory`` is what its databases need outside the data directory. ``reaches`` says for the name of a VIP
    whether this node can connect to it, if that is known.
    """

    facts: Facts | None = None
    free: int = 0
    disk: int = 0
    mount: str = ""
    foreign: str = ""
    mode: str = ""
    last_words: str = ""
    certificate: str = ""
    gone: str = ""
    refusal: str = ""
    no_files: str = ""
    hazards: Hazards = field(default_factory=Hazards)
    claims: tuple[PortClaim, ...] = ()
    wal_room: int | None = None
    timed_out: bool = False
    inventory: Inventory | None = None
    reaches: Mapping[str, bool] = field(default_factory=dict)


def sections(instance: Instance, stack_ports: Iterable[int] = ()) -> dict[str, str]:
    """Return name → shell command for checking whether a server could restart or be promoted: SQL, disks and files.

    ``stack_ports`` are those that the failover manager needs on the node. No other program may claim them or the
    server's port, except in an adopted cluster, which may share its ports with a proxy.
    """
    data = shlex.quote(instance.paths.data)
    psql = shlex.join(command(instance.port, programs=instance.paths.programs, sockets=instance.paths.sockets))
    # The server logs the whole query three times if an included file is missing, as in a synchronous pair.
    quiet = "" if instance.found else "\nset log_min_messages = fatal;"
    # Every test of a file that has just vanished is false, so "! -user" would print that file.
    has_other_owner = rf"\( -uid -$(id -u {instance.paths.user}) -o -uid +$(id -u {instance.paths.user}) \)"
    return {
        f"facts {instance.name}": limited(
            3, f"{as_owner(instance.paths)} {psql} <<'END'{quiet}{FACTS};{FILES}END\n{MARK_TIMEOUT}"
        ),
        **{
            f"reach {instance.name} {vip.name}": REACH.format(vip.address, instance.port, paced(REACH_S))
            for vip in instance.vips
        },
        f"start {instance.name}": limited(GLANCE_S, glance(instance.paths)),
        f"dependencies {instance.name}": limited(GLANCE_S, render_probe(instance)),
        f"claims {instance.name}": "true"
        if instance.found
        else claims_command((instance.port, *stack_ports), instance.paths.config),
        f"gone {instance.name}": f"test -e {data}/PG_VERSION || echo {data}",
        f"hazards {instance.name}": render_hazards_probe(instance),
        f"disk {instance.name}": limited(
            2, f"df --block-size=1 --output=avail,size,itotal,iavail,target {data} {data}/pg_wal/ {data}/pg_tblspc/*/"
        )
        + " | tail -n +2",
        f"foreign {instance.name}": limited(
            2, f"find {data} -maxdepth 2 ! -type l {has_other_owner} ! -name 'pgsql_tmp*' -print -quit"
        ),
        f"open {instance.name}": limited(2, f"find {data} -maxdepth 0 -perm /{OTHERS} -printf %m"),
        # Of a server that is stopped, or a standby that streams nothing; without what clients were told meanwhile.
        f"last {instance.name}": f"test -e {data}/postmaster.pid && {{ test ! -e {data}/standby.signal || "
        f"{streams(instance)}; }} || "
        + limited(
            3, f"journalctl --quiet --output=cat --identifier=postgres-{instance.name} --lines={10 * LAST_WORDS}"
        )
        + f" | grep -v 'the database system is' | tail -n {LAST_WORDS}",
        f"certificate {instance.name}": f"test ! -e {TLS_CERTIFICATE} || "
        + limited(2, f"openssl x509 -checkend {EXPIRES_S} -enddate -noout -in {TLS_CERTIFICATE}"),
    }


def places(written: Iterable[str], needing: Iterable[str]) -> str:
    """Return a shell command that lists unwritable ``written`` directories, and the free space in ``needing``."""
    show_free = limited(2, f"df --block-size=1 --output=avail,file {' '.join(needing)}")
    check = "if [ ! -e $one ]; then echo missing $one; elif [ ! -w $one ]; then echo $one; fi"
    return f"for one in {' '.join(written)}; do {check}; done; {show_free} | tail -n +2"


def read_places(text: str) -> Iterator[Finding]:
    """Yield a finding for each directory that is missing, read-only or nearly full, from the output of ``places``."""
    for free, _, place in (line.strip().partition(" ") for line in text.splitlines()):
        if free == "missing":
            hint = "if the node was reinstalled, run 'tuchanka apply'; otherwise check its disks and mounts"
            yield Finding("disk", f"lacks the directory {place}", hint)
        elif not free.isdecimal():
            hint = "check 'dmesg' on the node, repair the disk, and reboot the node"
            yield Finding("disk", f"has a system disk that is no longer writable ({free})", hint)
        elif int(free) < PLACES.get(place, 0):
            yield Finding(
                "room",
                f"has only {size(int(free))} free on {place}, where the cluster needs disk space",
                "free disk space on that node",
            )


def read_inspected(shown: Mapping[str, str]) -> dict[str, Inspected]:
    """Parse the output of ``sections``: return instance → its inspection, for each instance that was inspected."""
    inspected = {}
    for heading, text in shown.items():
        kind, _, name = heading.partition(" ")
        if kind == "disk" and name:
            free, disk, mount = _find_fullest_disk(text)
            inodes = (line.split(maxsplit=4) for line in text.splitlines())
            inspected[name] = Inspected(
                facts=_parse_facts(shown.get(f"facts {name}", "")),
                timed_out=TIMED_OUT in shown.get(f"facts {name}", ""),
                inventory=parse_inventory(shown.get(f"dependencies {name}", "")),
                reaches=dict(_read_reaches(shown, name)),
                free=free,
                disk=disk,
                mount=mount,
                wal_room=_read_wal_room(text),
                foreign=shown.get(f"foreign {name}", ""),
                mode=shown.get(f"open {name}", ""),
                last_words=last_words(shown.get(f"last {name}", "")),
                certificate=_read_expiry(shown.get(f"certificate {name}", "")),
                claims=read_claims(shown.get(f"claims {name}", "")),
                hazards=read_hazards(name, shown.get(f"hazards {name}", ""), has_failed=_has_failed(shown, name)),
                gone=shown.get(f"gone {name}", ""),
                refusal=read_glance(shown.get(f"start {name}", "")),
                no_files=next((row[4] for row in inodes if len(row) == 5 and _lacks_inodes(row[2], row[3])), ""),
            )
    return inspected


def _has_failed(shown: Mapping[str, str], instance: str) -> bool:
    """Say whether a server has answered the status query, but not all readiness queries, in the output ``shown``."""
    facts, hazards = _parse_facts(shown.get(f"facts {instance}", "")), shown.get(f"hazards {instance}")
    is_checked = facts and facts.files is not None and (hazards is None or "\nserver {" in hazards)
    return bool(skip_to_json(shown.get(f"sql {instance}", ""))) and not is_checked


def _read_reaches(shown: Mapping[str, str], instance: str) -> Iterator[tuple[str, bool]]:
    for heading, text in shown.items():
        if heading.startswith(f"reach {instance} ") and re.search(r"reached|No route|connecting\s+status 124", text):
            yield heading.split()[-1], "reached" in text


def with_reachability(vip: VipState, inspected: Mapping[str, Mapping[str, Inspected]]) -> VipState:
    """Return the VIP with the nodes that failed to connect to it, unless another node than its holder succeeded."""
    peers = {node: inspection[vip.instance] for node, inspection in inspected.items() if vip.instance in inspection}
    results = {node: inspection.reaches.get(vip.name) for node, inspection in peers.items() if node not in vip.nodes}
    failed = tuple(node for node, result in results.items() if result is False)
    return replace(vip, unreachable_from=failed) if vip.nodes and not any(results.values()) else vip


def pending(inspection: Inspected | None) -> tuple[str, ...]:
    """Return the names of the settings whose new values wait for a restart of the copy's server."""
    return tuple(inspection.facts.pending) if inspection and inspection.facts else ()


def _find_fullest_disk(text: str) -> tuple[int, int, str]:
    """Return the free bytes, the size and the mount point of the fullest disk in the output of ``df``.

    The mount point is empty for the first disk, which has the data directory.
    """
    disks = [line.split(maxsplit=4) for line in text.splitlines()]
    sizes = [(int(row[0]), int(row[1]), row[4]) for row in disks if len(row) == 5 and row[0].isdecimal()]
    if not sizes:
        return 0, 0, ""
    free, size, mount = min(sizes, key=lambda row: row[0] / max(row[1], 1))
    return free, size, "" if mount == sizes[0][2] else mount


def _read_wal_room(text: str) -> int | None:
    """Return the bytes that pg_wal's disk can take before slot-guard drops a slot; ``None`` if unknown.

    ``text`` is the output of ``df``, whose second line is that disk.
    """
    words = "".join(text.splitlines()[1:2]).split()
    if not words[1:] or not words[0].isdecimal():
        return None
    return max(int(words[0]) - int(words[1]) * RESERVE_PERCENT // 100, 0)


def _lacks_inodes(total: str, free: str) -> bool:
    """Say whether a file system has hardly any free inodes; some file systems report no number of inodes."""
    return total.isdecimal() and free.isdecimal() and int(total) > 0 and int(free) < FILES_LEFT


def _parse_facts(text: str) -> Facts | None:
    """Parse a server's answers to ``FACTS`` and ``FILES``; ``None`` if they are missing or cut short."""
    answers = [line for line in text.splitlines() if line.startswith("{")]
    try:
        return read_facts(*answers[:2]) if answers else None
    except json.JSONDecodeError:
        return None


def _read_expiry(text: str) -> str:
    """Return a certificate's last day if ``openssl x509 -checkend`` says that it will expire; else nothing."""
    date = next((line.partition("=")[2] for line in text.splitlines() if line.startswith("notAfter=")), "")
    return date if "will expire" in text else ""


def last_words(journal: str) -> str:
    """Return the last fatal message in a server's log, except those about streaming; empty if there is none."""
    fatal = [complaint for complaint in complaints(journal) if not complaint.words.startswith(STREAMING)]
    return f"{fatal[-1].level}: {fatal[-1].words}" if fatal else ""


def check_server(copy: Copy, facts: Facts | None, primary: Facts | None) -> Iterator[Finding]:
    """Yield the findings that a copy's answers to SQL show; ``primary`` has the answers of the primary."""
    if copy.closed:
        yield report_closed_standby(primary)
    if facts and copy.role == "standby":
        yield from check_standby(facts, primary)
    if facts:
        yield from check_startup(facts)
    if facts and copy.role == "primary":
        yield from check_primary(facts)
    if copy.role == "standby" and (copy.lag_s or 0) > LATE_S and not (facts and facts.paused):
        yield Finding(
            "behind",
            f"has a replay lag of {copy.lag_s:.0f} s",
            "check the link to the standby, its disk I/O, and its long-running queries",
        )


def has_late_server(answers: Mapping[str, Answer], inspected: Mapping[str, Inspected]) -> bool:
    """Say whether a query has timed out on one of a node's servers; both arguments are by instance."""
    return any(answer.get("silent") for answer in answers.values()) or any(
        inspection.timed_out for inspection in inspected.values()
    )


def list_unchecked(inspected: Mapping[str, Inspected]) -> tuple[Finding, ...]:
    """Return a finding for each node whose running server could not be checked completely."""
    doubts = []
    for node, inspection in inspected.items():
        if inspection.timed_out:
            doubts.append(f"was not checked on {node}: the server did not answer in time")
        elif inspection.facts and inspection.inventory and inspection.inventory.unknown:
            doubts.append(f"has unknown dependencies on {node}: {inspection.inventory.unknown}")
    return tuple(Finding("unknown", doubt, "repeat the command") for doubt in doubts)


def check_dependencies(node: str, primary: str | None, inspected: Mapping[str, Inspected]) -> Iterator[Finding]:
    """Yield the extensions, libraries, locales and files that the databases need and the node lacks."""
    inventories = {name: inspection.inventory for name, inspection in inspected.items() if inspection.inventory}
    return compare_inventories(node, primary, inventories)


def list_slots(instance: Instance, primary: str | None, inspected: Mapping[str, Inspected]) -> tuple[SlotState, ...]:
    """Return whether each logical slot of the primary would survive a failover to the standbys that have answered."""
    facts = {node: inspection.facts for node, inspection in inspected.items() if inspection.facts}
    if primary is None or primary not in facts:
        return ()
    standbys = {node: server.slots for node, server in facts.items() if server.in_recovery and node != primary}
    return judge_slots(instance, facts[primary].slots, standbys)


def check_durability(instance: Instance, inspection: Inspected | None) -> Iterator[Finding]:
    """Yield the settings of a copy that defeat synchronous replication, unless the topology accepts them."""
    if instance.synchronous and inspection and inspection.facts:
        yield from find_unsafe_settings(inspection.facts, instance.accept)


def check_drift(
    instance: Instance, copy: Copy, primary: str | None, inspected: Mapping[str, Inspected]
) -> Iterator[Finding]:
    """Yield the settings that a failover to a standby would change, unless the topology accepts them."""
    standby_facts, primary_facts = (inspected.get(node or "", Inspected()).facts for node in (copy.node, primary))
    if copy.role == "standby" and standby_facts and primary_facts:
        yield from find_drift(standby_facts, primary_facts, instance.accept)


def check_machine(inspection: Inspected, node: str) -> Iterator[Finding]:
    """Yield the findings about a copy's node: its files, ports, disks, certificates and long-term hazards."""
    if (
        inspection.refusal
        and inspection.refusal not in inspection.last_words
        and not (inspection.facts and any(check_startup(inspection.facts)))
    ):
        yield Finding(
            "configuration", f"would not start again: {inspection.refusal}", "correct the cause on that node"
        )
    for claim in inspection.claims:
        yield Finding("boot", f"would not start after a reboot: {claim.problem}", claim.remedy)
    if inspection.gone:
        yield Finding(
            "data",
            f"has no data: {inspection.gone} is empty or missing",
            *advise("run {} to copy the data to the node", "tuchanka", "restore", node),
        )
    if inspection.mode:
        yield Finding(
            "configuration",
            f"would not start again: its data directory has mode {inspection.mode}, which is too permissive",
            "run 'chmod 700' on the directory",
        )
    if inspection.disk and inspection.free < ROOM * inspection.disk:
        yield Finding(
            "room",
            f"has only {size(inspection.free)} free on {inspection.mount or 'its disk'}",
            "free disk space on that node",
        )
    yield from _check_slot_space(inspection)
    yield from inspection.hazards.reasons
    if inspection.no_files:
        hint = "find the many small files with 'du --inodes', and delete them unless they are PostgreSQL's"
        yield Finding("room", f"is running out of inodes on {inspection.no_files}", hint)
    if inspection.foreign:
        yield Finding(
            "file",
            f"can't be copied: {inspection.foreign} belongs to another user",
            "make postgres its owner with 'chown'",
        )
    if inspection.certificate:
        yield Finding("certificate", f"has a certificate that expires on {inspection.certificate}", "renew it")


def _check_slot_space(inspection: Inspected) -> Iterator[Finding]:
    """Yield the slots that have used half of the disk's space for WAL, where that ends before their own limit."""
    if inspection.facts is None or inspection.wal_room is None:
        return
    for slot in inspection.facts.slots:
        is_limit_later = slot["safe"] is None or slot["safe"] > inspection.wal_room
        if slot["status"] == "extended" and is_limit_later and (slot["kept"] or 0) > inspection.wal_room:
            yield Finding(
                "slot",
                f"retains {size(slot['kept'])} of WAL in the slot {slot['name']}, and its disk has space for only "
                f"{size(inspection.wal_room)} more",
                "bring the slot's node or client back, or enlarge the disk",
            )


def quote_last_error(copy: Copy, inspection: Inspected, primary: str | None) -> Iterator[Finding]:
    """Yield why a copy is stopped or receives no WAL, with the last error in its server's log."""
    if copy.role == "standby" and primary and copy.state != "streaming" and "ERROR:" in inspection.last_words:
        advice = advise("run {} to resynchronize the standby", "tuchanka", "restore", copy.node)
        yield Finding(
            "not-streaming", f'receives no WAL: "{inspection.last_words}"', *advice, quote=inspection.last_words
        )
    if copy.role == "stopped" and inspection.last_words:
        advice = advise("correct the cause, then run {}", "tuchanka", "restore", copy.node)
        yield Finding("stopped", f'stopped with "{inspection.last_words}"', *advice, quote=inspection.last_words)
