"""How errors are worded."""

import pytest

from tuchanka.base.errors import CommandFailed, in_words

SECRET = "host=10.0.0.1 port=5432 user=replicator passfile=/var/lib/postgresql/.pgpass"


@pytest.mark.parametrize(
    ("argv", "words"),
    [
        (["/usr/lib/postgresql/17/bin/pg_basebackup", "-d", SECRET, "-D", "/data", "--no-sync"], "pg_basebackup"),
        (["/usr/lib/postgresql/17/bin/pg_ctl", "start", "-D", "/data", "-w", "-o", "-c a=b"], "pg_ctl start"),
        (["env", "ARCHIVE_FETCH=patient", "/bin/pg_rewind", "--source-server", SECRET], "pg_rewind"),
        (["pgbackrest", "--stanza=krogan2", "restore"], "pgbackrest restore"),
        (["systemctl", "stop", "pacemaker"], "systemctl stop pacemaker"),
        (["sh", "-c", f"psql '{SECRET}'", "swap", "/data"], "sh swap"),
        (["sh", "-c", f"psql '{SECRET}'"], "sh"),
        (["sh", "-s", "take-place", "/data"], "sh take-place"),
        (["psql", SECRET], "psql"),
        (["A=b"], "A=b"),
    ],
)
def test_a_command_is_named_without_its_options(argv: list[str], words: str):
    assert in_words(argv) == words


def test_an_error_says_which_program_failed_where_and_its_own_words():
    output = "pg_basebackup: error: connection failed: FATAL:  password authentication failed\nbye\n"
    said = str(CommandFailed("tuchanka2a", in_words(["pg_basebackup", "-d", SECRET]), 1, output))
    assert said == (
        "tuchanka2a: 'pg_basebackup' ended with status 1: pg_basebackup: error: connection failed: FATAL: password "
        "authentication failed"
    )
