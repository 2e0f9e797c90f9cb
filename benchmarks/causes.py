"""Whether errors name their causes: ``sudo .venv/bin/python benchmarks/causes.py LAB [NUMBER ...]``.

Provokes failures, takes each back, and looks for the words of the program that failed: in the message, or else in the
log that the message names. LAB is the folder of a spare lab, of examples/archive.toml with ``postgresql = 15``,
in which tuchanka2 is healthy and has its primary at home. The standby's data is deleted, and restored at the end.
"""

import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from measure import COMMAND, tuchanka
from tuchanka.ui.cli.main import main as run_command

PRIMARY, STANDBY = "tuchanka2a", "tuchanka2b"
WORDS = """
cd /; config=/etc/postgresql/15/krogan2 secrets=/etc/pgbackrest/conf.d/secrets.conf
undo() { echo "$*" >> /run/undo; }
hide() { mv "$1" "$1.kept"; undo mv "$1.kept" "$1"; }
keep() { cp -p "$1" "$1.kept"; undo mv "$1.kept" "$1"; }
append() { keep "$1"; echo "$2" >> "$1"; }
sql() { runuser -u postgres -- psql -Xqc "$1"; }
"""
UNDO = "[ ! -e /run/undo ] || { . /run/undo; rm /run/undo; }"
BACKUP, RESTORE = "archive backup krogan2", f"restore {STANDBY}"
UPDATE, UPGRADE = "update tuchanka2 --dry-run", "upgrade krogan2 --to 17 --method link --dry-run"


class Failure(NamedTuple):
    name: str
    node: str
    script: str
    command: str
    words: str


WHILE_HEALTHY = (
    Failure(
        "pgBackRest lacks a library", PRIMARY, "hide /usr/lib/*/libssh2.so.1", BACKUP, "libssh2.so.1: cannot open"
    ),
    Failure(
        "a wrong key of the store",
        PRIMARY,
        "keep $secrets; sed -i s/secret=/secret=x/ $secrets",
        BACKUP,
        "403 .Forbidden",
    ),
    Failure("unreadable secrets", PRIMARY, "keep $secrets; chmod 0 $secrets", BACKUP, "Permission denied"),
    Failure(
        "a wrong passphrase",
        PRIMARY,
        "keep $secrets; sed -i s/pass=/pass=x/ $secrets",
        BACKUP,
        "CryptoError|FormatError",
    ),
    Failure(
        "pcs lacks a module", "", "hide /usr/lib/python3/dist-packages/lxml", f"standby {STANDBY}", "No module named"
    ),
    Failure("a broken list of sources", "", "append /etc/apt/sources.list deb", UPDATE, "Malformed"),
    Failure(
        "a full disk",
        PRIMARY,
        "new=/var/lib/postgresql/17; mkdir -p $new; mount -t tmpfs -o size=1M full $new; undo umount $new",
        UPGRADE,
        "No space left",
    ),
    Failure(
        "initdb lacks a file", PRIMARY, "hide /usr/share/postgresql/17/postgres.bki", UPGRADE, 'bki" does not exist'
    ),
    Failure(
        "a column that pg_upgrade refuses",
        PRIMARY,
        """sql 'create table odd (p regproc)'; undo "sql 'drop table odd'" """,
        UPGRADE,
        r"contains one of the reg\*",
    ),
    Failure(
        "a port in use",
        PRIMARY,
        "systemd-run -qG -u taken python3 -m http.server -b :: -d /nowhere 15432; undo systemctl stop taken",
        "upgrade krogan2 --to 17 --dry-run",
        "Address already in use",
    ),
    Failure(
        "the heartbeat may not log in",
        PRIMARY,
        """sql 'alter role heartbeat nologin'; undo "sql 'alter role heartbeat login'" """,
        "switchover krogan2",
        "not permitted to log in",
    ),
)
WHILE_STOPPED = (
    Failure(
        "a broken corosync.conf",
        STANDBY,
        "append /etc/corosync/corosync.conf 'totem {'",
        RESTORE,
        "Missing closing brace",
    ),
    Failure("Corosync lacks its key", STANDBY, "hide /etc/corosync/authkey", RESTORE, "authkey: No such file"),
    Failure(
        "Corosync lacks a library", STANDBY, "hide /usr/lib/*/libknet.so.1", RESTORE, "libknet.so.1: cannot open"
    ),
    Failure(
        "a refused login",
        PRIMARY,
        """sql 'alter role replicator nologin'; undo "sql 'alter role replicator login'" """,
        RESTORE,
        "not permitted to log in",
    ),
)
WITHOUT_DATA = (
    Failure(
        "a missing library",
        STANDBY,
        "append $config/postgresql.conf shared_preload_libraries=my_audit",
        RESTORE,
        'could not access file "my_audit"',
    ),
    Failure(
        "an unreadable certificate",
        STANDBY,
        """append $config/postgresql.conf "ssl=on\nssl_cert_file='/root/server.crt'" """,
        RESTORE,
        'server.crt": Permission denied',
    ),
    Failure(
        "a misspelt setting", STANDBY, "append $config/postgresql.conf wrok_mem=1", RESTORE, 'parameter "wrok_mem"'
    ),
    Failure(
        "a broken pg_hba.conf", STANDBY, "append $config/pg_hba.conf 'local all all turst'", RESTORE, 'method "turst"'
    ),
    Failure(
        "a missing locale", STANDBY, "append $config/postgresql.conf lc_time=xx_XX", RESTORE, 'parameter "lc_time"'
    ),
)
PHASES = (
    ("true", WHILE_HEALTHY),
    ("systemctl stop pacemaker; systemctl stop corosync", WHILE_STOPPED),
    ("rm -rf /var/lib/postgresql/15/krogan2", WITHOUT_DATA),
)


def run_on(lab: Path, node: str, script: str) -> None:
    """Run a script on a node, or without a name on both."""
    for name in [node] if node else [PRIMARY, STANDBY]:
        assert run_command(["--lab", str(lab), "exec", name, "--", "sh", "-ec", WORDS + script]) == 0


def provoke(lab: Path, failure: Failure) -> tuple[str, str]:
    """Return where the cause is named, and the message."""
    try:
        run_on(lab, failure.node, failure.script)
        command = [str(COMMAND), "--lab", str(lab), *failure.command.split()]
        done = subprocess.run(command, capture_output=True, text=True, timeout=600, check=False)
    finally:
        run_on(lab, failure.node, UNDO)
    message, _, log = done.stderr.partition("tuchanka: error: ")[2].strip().partition("; the command's log is in ")
    if re.search(failure.words, message):
        return "message", message
    return "log" if log and re.search(failure.words, Path(log).read_text()) else "nowhere", message


def main() -> None:
    lab, chosen, number, places = Path(sys.argv[1]), sys.argv[2:], 0, []
    for script, failures in PHASES:
        run_on(lab, STANDBY, script)
        for failure in failures:
            number += 1
            if not chosen or str(number) in chosen:
                place, message = provoke(lab, failure)
                places.append(place)
                print(f"{number:2} {failure.name}: {place}\n   {message}", flush=True)
    tuchanka(lab, *RESTORE.split())
    sys.exit("nowhere" in places)


if __name__ == "__main__":
    main()
