"""What a server's log says of why it ended, and the trial server that tests a configuration."""

from pathlib import Path

import pytest

from tests import clock
from tests.postgres.recording import RecordingNode
from tests.postgres.shell import run_script
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Completed
from tuchanka.node.postgres.complaints import last_complaint
from tuchanka.node.postgres.trial_start import NOT_THE_DATA, TRIAL_SERVER, read_glance, refusal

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


@pytest.mark.parametrize(
    ("status", "log", "why"),
    [(1, "no my_audit", "no my_audit"), (0, "no my_audit", ""), (1, 'could not load certificate file "a.crt"', "")],
)
def test_only_a_failed_trial_that_no_copy_cures_is_a_refusal(status: int, log: str, why: str):
    node = RecordingNode({"": Completed(status, f"FATAL:  {log}\n", "")})
    assert clock.run(refusal(node, InstancePaths(17, "shop"))) == why


@pytest.mark.parametrize(("directory", "lines"), [("trial", ["stop"]), ("elsewhere", [])])
def test_a_left_trial_server_is_stopped_only_if_the_process_is_that_server(
    tmp_path: Path, directory: str, lines: list[str]
):
    (tmp_path / "trial").mkdir()
    (tmp_path / "pg_ctl").write_text('#!/bin/sh\necho "$1"')
    (tmp_path / "pg_ctl").chmod(0o755)
    functions = f'readlink() {{ [ "$1" = -m ] && echo "$2" || echo {directory}; }}'
    assert run_script(tmp_path, functions, f"{TRIAL_SERVER}remove_trial_directory . trial") == (0, lines)
    assert not (tmp_path / "trial").exists()


@pytest.mark.parametrize(("free_mib", "status"), [(100, 0), (99, 1)])
def test_a_trial_needs_free_space(tmp_path: Path, free_mib: int, status: int):
    functions = f"find() {{ :; }}; mktemp() {{ :; }}; df() {{ echo {free_mib}; }}"
    assert run_script(tmp_path, functions, f"{TRIAL_SERVER}make_trial_directory . name")[0] == status
