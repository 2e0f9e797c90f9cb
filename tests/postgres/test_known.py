"""Whether a server starts with a line of its configuration, said without one.

The answers are those of PostgreSQL 15, 17 and 18, asked with ALTER SYSTEM.
"""

import pytest

from tuchanka.machines.systems.debian_image import POSTGRESQL
from tuchanka.postgres.known import objection, parameters


@pytest.mark.parametrize("version", POSTGRESQL)
def test_every_version_that_an_image_can_have_is_known(version: int):
    assert len(parameters(version)) > 350
    assert {"cron.database_name", "pgaudit.log", "pg_stat_statements.max"} <= parameters(version).keys()


@pytest.mark.parametrize(
    ("name", "value"),
    [
        *(("shared_buffers", value) for value in ("128kB", "2GB", " 2 GB ", "16", "0x10", "1.5GB", "020", "1e3")),
        *(("statement_timeout", value) for value in ("0", "30s", "5min", "100us", "1d")),
        *(("jit", value) for value in ("on", "OF", "t", "0", "yes")),
        *(("wal_compression", value) for value in ("lz4", "ON", "true")),
        *(("ssl_min_protocol_version", value) for value in ("TLSv1.3", "tlsv1.2")),
        *(("random_page_cost", value) for value in ("1.1", "1", ".5")),
        ("application.tenant", "anything"),
        ("shared_preload_libraries", "timescaledb, pg_stat_statements"),
        ("log_line_prefix", "%m [%p] "),
    ],
)
def test_what_a_server_takes(name: str, value: str):
    assert objection(17, name, value) is None


@pytest.mark.parametrize(
    ("name", "value", "instead"),
    [
        ("shared_bufers", "1GB", "did you mean shared_buffers?"),
        ("shared_buffers", "2gb", 'write "2GB"'),
        ("shared_buffers", "2G", 'write "2GB"'),
        ("shared_buffers", "2GiB", 'write "2GB"'),
        ("shared_buffers", "64kB", "write 128kB to "),
        ("shared_buffers", "08", "write 128kB to "),
        ("shared_buffers", "a lot", "write 128kB to "),
        ("statement_timeout", "5 minutes", 'write "5min"'),
        ("statement_timeout", "30S", 'write "30s"'),
        ("max_connections", "100s", "write 1 to 262143"),
        ("max_connections", "0", "write 1 to 262143"),
        ("random_page_cost", "1,1", "write 0 to "),
        ("max_wal_size", "16MB", "write 32MB to "),
        ("wal_compression", "gzip", "choose from: pglz, lz4, zstd, on, off"),
        ("jit", "maybe", "set on or off"),
        ("bonjour", "on", "set off"),
        ("block_size", "8192", "remove it"),
        ("pg_stat_statements.maxx", "100", "did you mean pg_stat_statements.max?"),
    ],
)
def test_what_a_server_does_not_start_with(name: str, value: str, instead: str):
    found = objection(17, name, value)
    assert found
    assert instead in found[1]


def test_a_parameter_belongs_to_versions():
    assert objection(18, "io_method", "worker") is None
    assert objection(15, "io_method", "worker") == ("PostgreSQL 15 has no such parameter, only 18", "remove it")
    assert objection(18, "old_snapshot_threshold", "1h") == (
        "PostgreSQL 18 has no such parameter, only 15",
        "remove it",
    )
    assert objection(14, "anything", "1") is None
