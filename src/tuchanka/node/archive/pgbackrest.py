"""The seam to pgBackRest: its command lines, and what it says of an archive. Pure.

Another tool would have to offer the same: push, fetch, backup, restore, info. Source: pgBackRest 2.55, "Command
Reference"; the fields of ``info --output=json`` are those of its ``src/command/info/info.c``.
"""

import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Literal, TypeAlias

from tuchanka.base.connections import format_patient_environment
from tuchanka.node.archive.paths import FIRST, REPOSITORY_CONF
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.wal import SEGMENT_BYTES, Segment, parse_segment, segment_name

Kind: TypeAlias = Literal["full", "diff", "incr"]
KINDS: dict[str, Kind] = {"full": "full", "diff": "diff", "incr": "incr"}
NO_STANZA = (1, 3)
"""Codes of info: the stanza's path is missing, or its data."""
CHOICE = "tuchanka.timelines"
"""The record of ``timelines.Choice``, beside the histories; fetch.pl reads it, too."""
ABSENT = 1
"""The exit status for a missing file."""
CORRUPT = re.compile(
    r"cipher header (invalid|missing)|unable to flush|unexpected eof in compressed data|unterminated base-128 integer"
    r"|zst error: \[-\d+\] (?!Allocation error)|actual checksum '|invalid checksum, actual '"
    r"|JsonFormatError| at line \d+"
)
"""What pgBackRest says of a file that it has read, and that has other contents than were stored.

Its error codes prove nothing: a rejected certificate is a CryptoError, too, and a bad HTTP response a FormatError.
"""
NO_CATALOGUE = re.compile(r"\.info exists but|director\w+ not empty|missing file '[^']*\.info\.copy'")
TEMPORARY = ".pgbackrest.tmp"
LOCKED = "unable to acquire lock"
OTHER = 99
"""Code of info: the store didn't answer, or not with what is expected."""


@dataclass(frozen=True, slots=True)
class Backup:
    """One backup; ``begun`` and ``ended`` are seconds since 1970, positions are LSNs.

    ``first`` and ``last`` are the names of the first and last WAL segment that it needs. ``failed``: pages with
    wrong checksums were found. Sizes are in bytes: of the database, and of what the backup added to the store.
    ``damaged``: the ``repository`` has recorded damage to its files, or to those of its full backup.
    """

    label: str
    kind: Kind
    begun: int
    ended: int
    first: str
    last: str
    start: str
    stop: str
    size: int
    stored: int
    failed: bool
    repository: str = FIRST.name
    damaged: bool = False


@dataclass(frozen=True, slots=True)
class Info:
    """What the archive has of an instance; ``archive_id`` is the folder of its WAL, like ``17-1``.

    ``exists``: there is a stanza. ``version`` is the major version of PostgreSQL that it is for. ``former`` has the
    same for each version before an upgrade. ``identifier`` is the system identifier of the database cluster.
    ``damaged`` has the names in the record of damage, if that was read.
    """

    exists: bool
    archive_id: str
    newest: str
    backups: tuple[Backup, ...]
    version: str = ""
    identifier: str = ""
    former: tuple["Info", ...] = ()
    damaged: frozenset[str] = frozenset()

    @property
    def pre_upgrade_backups(self) -> tuple[Backup, ...]:
        """The backups that were made before the last major upgrade."""
        return tuple(backup for version in self.former for backup in version.backups)

    def without_damaged(self) -> "Info":
        """Return this catalogue without the backups that are flagged as damaged."""
        return replace(self, backups=tuple(backup for backup in self.backups if not backup.damaged))

    @property
    def last(self) -> Backup | None:
        """The newest backup."""
        return self.backups[-1] if self.backups else None

    @property
    def last_full(self) -> Backup | None:
        """The newest full backup."""
        return next((backup for backup in reversed(self.backups) if backup.kind == "full"), None)

    @property
    def segment_bytes(self) -> int:
        """The size of a WAL segment, as the backups' first LSNs and file names imply it."""
        begins = [(backup.first, lsn(backup.start)) for backup in self.backups if backup.start]
        for size in (SEGMENT_BYTES, *(1 << power for power in range(20, 31))):
            if all(name[8:] == segment_name(Segment(1, start // size), size)[8:] for name, start in begins):
                return size
        return SEGMENT_BYTES


NOTHING = Info(exists=False, archive_id="", newest="", backups=())


def history_command(stanza: str, archive_id: str, timeline: int) -> list[str]:
    """Return the command that shows the history of a timeline."""
    return command(stanza, "--ignore-missing", "repo-get", f"archive/{stanza}/{archive_id}/{timeline:08X}.history")


def choice_command(stanza: str, archive_id: str) -> list[str]:
    """Return the command that prints the archive's record of which timeline a recovery follows."""
    return command(stanza, "repo-get", f"archive/{stanza}/{archive_id}/{CHOICE}")


def segment_command(stanza: str, archive_id: str, name: str) -> list[str]:
    """Return the command that prints a WAL segment, decrypted but still compressed; ``name`` is as in a listing."""
    return command(stanza, "repo-get", f"archive/{stanza}/{archive_id}/{name[:16]}/{name}")


ANSWERS = {
    "NoSuchBucket": "the S3 bucket does not exist",
    "SignatureDoesNotMatch": "the S3 service rejects the access key",
    "InvalidAccessKeyId": "the S3 service rejects the access key",
    "AccessDenied": "the S3 service rejects the access key",
    "RequestTimeTooSkewed": "the clocks of the S3 service and the node differ too much",
}
"""What an S3 service answers, in words."""


class Unavailable(Exception):
    """The store can't be asked; the text says why, in one line."""


def command(stanza: str, *words: str) -> list[str]:
    """Return a command line of pgBackRest; a repository host refuses a command that names no stanza."""
    return ["pgbackrest", f"--stanza={stanza}", *words]


def info_command(stanza: str) -> list[str]:
    """Return the command that says what the archive has."""
    return command(stanza, "--output=json", "info")


def backup_command(stanza: str, kind: Kind, *options: str, version: int = 0) -> list[str]:
    """Return the command that backs up PostgreSQL ``version``; the expiry is left to the program archive-keeper."""
    backup = command(stanza, *options, "--no-expire-auto", f"--type={kind}", "backup")
    return ["env", format_patient_environment(version), *backup]


STANDBY_LATE, FROM_PRIMARY = "timeout before standby", "--backup-standby=n"
"""A backup that fails with these words is repeated with this option.

pgBackRest asks the standby for one restartpoint, which comes too early if that standby is replaying a batch job.
"""

BEFORE = "checkpoint;\n"
"""What the primary is told before a backup: until then its control file may say the timeline before a promotion."""


def upgrade_command(stanza: str) -> list[str]:
    """Return the command that makes the archive take the WAL of a newer major version."""
    return command(stanza, "stanza-upgrade")


def push_command(stanza: str, *path: str) -> list[str]:
    """Return the command that pushes a WAL file beside ``archive_command``; a file that is there is compared.

    On a repository host it takes another lock than ``archive_command``. Other archives ignore the variable.
    """
    return ["env", f"PGBACKREST_REPO1_HOST_CONFIG={REPOSITORY_CONF}", *command(stanza, "archive-push", *path)]


def parse_info(text: str, repository: str = FIRST.name) -> Info:
    """Return the catalogue of backups and WAL in the JSON output of ``pgbackrest info``.

    Raises:
        Unavailable: the store can't be asked.
        ValueError, KeyError, TypeError: it isn't what pgBackRest writes.
    """
    # With a wrong passphrase its message quotes random bytes as they are.
    stanzas = json.loads(text, strict=False)
    if not stanzas:
        return NOTHING
    stanza = stanzas[0]
    if stanza["status"]["code"] == OTHER:
        raise Unavailable(reason(stanza["repo"][0]["status"]["message"]))
    if stanza["status"]["code"] in NO_STANZA:
        return NOTHING
    # The newest database comes last: an upgrade begins a new one.
    *former, current = [_parse_version(stanza, database, repository) for database in stanza["db"]] or [NOTHING]
    return replace(current, former=tuple(former))


def _parse_version(stanza: dict[str, Any], database: dict[str, Any], repository: str) -> Info:
    """Return the catalogue of one ``db`` entry of ``pgbackrest info``; each major upgrade adds such an entry."""
    archives, backups = (
        [entry for entry in stanza[key] if entry["database"]["id"] == database["id"]] for key in ("archive", "backup")
    )
    return Info(
        exists=True,
        archive_id=archives[-1]["id"] if archives else "",
        newest=(archives[-1]["max"] or "") if archives else "",
        backups=tuple(_parse_backup(entry, repository) for entry in backups),
        version=str(database.get("version", "")),
        identifier=str(database.get("system-id", "")),
    )


def _parse_backup(entry: dict[str, Any], repository: str) -> Backup:
    return Backup(
        label=entry["label"],
        kind=KINDS[entry["type"]],
        begun=int(entry["timestamp"]["start"]),
        ended=int(entry["timestamp"]["stop"]),
        first=entry["archive"]["start"],
        last=entry["archive"]["stop"],
        start=entry.get("lsn", {}).get("start") or "",
        stop=entry.get("lsn", {}).get("stop") or "",
        size=int(entry["info"]["size"]),
        stored=int(entry["info"]["repository"]["delta"]),
        failed=bool(entry.get("error")),
        repository=repository,
    )


def reason(text: str) -> str:
    """Return a one-line cause from pgBackRest's error output: the S3 answer or the ERROR line, and any hint."""
    if code := re.search(r"<Code>(\w+)</Code>", text):
        message = re.search(r"<Message>([^<]*)</Message>", text)
        return f"{ANSWERS.get(code[1]) or (message and message[1]) or 'the store refuses it'} ({code[1]})"
    if versions := re.search(r"expected value '(.*?)' for greeting key 'version' but got '(.*?)'", text):
        return (
            f"pgBackRest is {versions[1]} here and {versions[2]} on the other machine; "
            "install the same version on both, and restart its server"
        )
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    first = next((at for at, line in enumerate(lines) if "ERROR:" in line), 0)
    # What ends with a colon says why in the next line.
    words = " ".join(lines[first : first + 2] if lines and lines[first].endswith(":") else lines[first : first + 1])
    cause = re.sub(r"^(.*?ERROR: *)?(\[\d+\]: *)?(\[\w+\] *)?", "", words) or "it says nothing"
    cause = re.sub(r"raised from \w+-\d+ (tls )?protocol( on '.*?')?: ", "", cause)
    if warned := "valid repository" in cause and re.findall(r"WARN: (.*)", text):
        cause = f"{cause}: {warned[0]}"
    if NO_CATALOGUE.search(text):
        return f"{cause}; if both copies of that catalogue are lost, run 'tuchanka archive begin INSTANCE'"
    if garbled := re.match(r"unable to load info file .*FormatError: .*?at line \d+", cause):
        return f"{garbled[0]}: is the passphrase right?"
    return f"{cause}: check the node's clock" if re.search(r"not yet valid|has expired", cause) else cause


def complete_files(listed: Mapping[str, Any], segment_bytes: int) -> dict[Segment, Any]:
    """Return the WAL files of a listing, which are named ``SEGMENT-HASH.COMPRESSION``, with entries and names.

    In a file system, a push that is under way or was killed has a temporary file, whose name begins alike.
    """
    return {
        segment: {**entry, "name": name}
        for name, entry in listed.items()
        if not name.endswith(TEMPORARY) and (segment := parse_segment(name.partition("-")[0], segment_bytes))
    }


def folders(segments: Iterable[str]) -> tuple[str, ...]:
    """Return the sorted archive directories that hold these WAL segments, named by their first 16 digits."""
    return tuple(sorted({name[:16] for name in segments}))
