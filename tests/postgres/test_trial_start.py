"""What a server's log says of why it ended."""

import pytest

from tuchanka.node.postgres.complaints import last_complaint
from tuchanka.node.postgres.trial_start import NOT_THE_DATA, read_glance

START = 'LOG:  starting PostgreSQL 17\nLOG:  listening on Unix socket "/tmp/.s.PGSQL.5432"\n'
HBA = (
    START
    + """LOG:  invalid CIDR mask in address "192.168.89.0/33"
CONTEXT:  line 21 of configuration file "/etc/postgresql/17/krogan2/pg_hba.conf"
FATAL:  could not load /etc/postgresql/17/krogan2/pg_hba.conf
LOG:  database system is shut down
"""
)
TYPO = """LOG:  unrecognized configuration parameter "max_conections" in file "/etc/x/postgresql.conf" line 10
FATAL:  configuration file "/etc/x/postgresql.conf" contains errors
pg_ctl: could not determine the data directory
"""
JOURNAL = """[3-1] 2026-12-20 20:25:18.786 UTC [88] LOG:  database system was shut down at 2026-12-20 20:20:00 UTC
[4-1] 2026-12-20 20:25:18.790 UTC [88] FATAL:  recovery aborted because of insufficient parameter settings
[4-2] 2026-12-20 20:25:18.790 UTC [88] DETAIL:  max_connections = 100 is a lower setting than on the primary.
"""


@pytest.mark.parametrize(
    ("text", "said"),
    [
        (START + "LOG:  database system is ready to accept connections\n", ""),
        (
            HBA,
            (
                "could not load /etc/postgresql/17/krogan2/pg_hba.conf: invalid CIDR mask in address "
                '"192.168.89.0/33": line 21 of configuration file "/etc/postgresql/17/krogan2/pg_hba.conf"'
            ),
        ),
        (
            TYPO,
            (
                'configuration file "/etc/x/postgresql.conf" contains errors: unrecognized configuration parameter '
                '"max_conections" in file "/etc/x/postgresql.conf" line 10'
            ),
        ),
        (
            'FATAL:  could not access file "my_audit": No such file or directory\nLOG:  aborting startup\n',
            'could not access file "my_audit": No such file or directory',
        ),
        (
            JOURNAL,
            (
                "recovery aborted because of insufficient parameter settings: max_connections = 100 is a lower "
                "setting than on the primary."
            ),
        ),
    ],
)
def test_a_server_is_quoted(text: str, said: str):
    assert last_complaint(text) == said
    assert not said or NOT_THE_DATA.search(said)


def test_what_a_copy_cures_is_told_apart():
    text = "FATAL:  could not locate a valid checkpoint record\n"
    assert last_complaint(text) == "could not locate a valid checkpoint record"
    assert not NOT_THE_DATA.search(last_complaint(text))


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("77\n23900\n", ""),
        ("", ""),
        ("938741\n23900\n", "the server needs 916.7 GiB of shared memory, but the node has 23.3 GiB"),
        (
            '2026-12-21 19:25:15 UTC [9] FATAL:  WAL streaming requires "wal_level"\n23900\n',
            'WAL streaming requires "wal_level"',
        ),
        ('postgres: "max_connections" is too low\n23900\n', '"max_connections" is too low'),
    ],
)
def test_a_glance_says_why_a_server_would_not_start(text: str, why: str):
    assert read_glance(text) == why
