"""Settings that weaken what trials promise: an error, or accepted in so many words."""

from dataclasses import replace

import pytest

from tuchanka.base.errors import Problem, TopologyError
from tuchanka.manage.lint.topology import lint
from tuchanka.postgres.effective import GUARDED
from tuchanka.topology.load import default_text, load, parse

KEY = "clusters.tuchanka4.instances.krogan4"
USUAL = {str(one) for one in lint(load(None))}


def found(*settings: str, accept: str = "") -> list[Problem]:
    """Return what is found of the default topology with these settings of krogan4."""
    old, table = '# shared_buffers = "256MB"', f"[{KEY}]\n"
    text = default_text()
    assert old in text
    assert table in text
    text = text.replace(old, "\n".join(settings), 1)
    text = text.replace(table, f"{table}accept = {accept}\n" if accept else table, 1)
    return [one for one in lint(parse(text, "default.toml")) if str(one) not in USUAL]


@pytest.mark.parametrize(
    "line",
    [
        *('synchronous_commit = "off"', 'synchronous_commit = "local"', 'synchronous_commit = "REMOTE_WRITE"'),
        *("synchronous_commit = false", "synchronous_commit = 0"),
        *("fsync = false", "fsync = 0", 'fsync = "off"', 'fsync = "OF"', 'fsync = "no"', 'fsync = "f"'),
        *("full_page_writes = false", "data_sync_retry = true", "zero_damaged_pages = 1"),
        *("ignore_checksum_failure = true", "ignore_invalid_pages = true"),
        *('"heartbeat.synchronous_commit" = "off"', '"app.fsync" = false'),
    ],
)
def test_a_weakness_is_an_error_with_its_consequence_unless_accepted(line: str):
    name = line.split(" = ", maxsplit=1)[0].strip('"')
    (error,) = found(line)
    assert (error.severity, error.where) == ("error", f"{KEY}.settings.{name}")
    assert f'accept = ["{name}"]' in error.hint
    (warning,) = found(line, accept=f'["{name}"]')
    assert (warning.severity, warning.where) == ("warning", error.where)
    assert warning.what == f"{error.what}; accepted, so trials don't check this guarantee"


def test_a_limit_of_statements_is_no_error_for_it_ends_before_the_commit():
    (warning,) = found('statement_timeout = "30s"')
    assert (warning.severity, warning.where) == ("warning", f"{KEY}.settings.statement_timeout")
    assert warning.what.startswith("a COMMIT in a procedure or a DO block")
    assert found('statement_timeout = "30s"', accept='["statement_timeout"]') == []


def test_accepting_one_does_not_accept_another():
    findings = found("fsync = false", "full_page_writes = false", accept='["fsync"]')
    assert [one.severity for one in findings] == ["warning", "error"]


@pytest.mark.parametrize("line", ["fsync = true", 'synchronous_commit = "remote_apply"', "statement_timeout = 0"])
def test_what_weakens_nothing_is_no_finding(line: str):
    assert found(line) == []


def test_what_the_server_would_not_start_with():
    (error,) = found('fsync = "maybe"')
    assert (error.severity, error.where) == ("error", f"{KEY}.settings.fsync")
    assert error.what == "'maybe' is not a valid value for fsync: the server would not start"


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ('shared_bufers = "1GB"', "did you mean shared_buffers?"),
        ('shared_buffers = "2gb"', 'write "2GB"'),
        ('lc_time = "de_DE.UTF-8"', "the machines have no locale 'de_DE.UTF-8'"),
        ("max_connections = 3", "3 of 3 connections are reserved"),
    ],
)
def test_what_does_not_exist(line: str, words: str):
    (error,) = found(line)
    assert error.severity == "error"
    assert words in str(error)
    assert "the server would not start" in error.what


def test_ports_that_something_else_may_have():
    text = default_text().replace("port = 5433", "port = 40000", 1)
    (warning,) = [one for one in lint(parse(text, "default.toml")) if str(one) not in USUAL]
    assert (warning.severity, warning.where.endswith(".port")) == ("warning", True)
    with pytest.raises(TopologyError, match="isn't the address of an S3 service"):
        parse(default_text() + '\n[archive]\nendpoint = "s3.example.com:99999"\n', "t")


def test_what_can_not_be_accepted():
    assert not found(accept='["work_mem", "TimeZone", "app.region"]')
    (error,) = found(accept='["wrok_mem"]')
    assert (error.severity, error.where) == ("error", f"{KEY}.accept[0]")
    assert error.hint.endswith(f"choose from: {', '.join(GUARDED)}")
    (warning,) = found(accept='["fsync"]')
    assert (warning.severity, warning.where) == ("warning", f"{KEY}.accept[0]")
    twice = found("fsync = false", accept='["fsync", "fsync"]')
    assert [one.where for one in twice] == [f"{KEY}.settings.fsync", f"{KEY}.accept[1]"]


def test_an_asynchronous_instance_is_told_too():
    topology = load(None)
    one = topology.cluster("tuchanka2")
    weak = replace(one, instances=(replace(one.instances[0], settings={"synchronous_commit": "local"}),))
    findings = lint(replace(topology, clusters=(topology.clusters[0], weak, topology.clusters[2])))
    assert [item.where for item in findings if item.severity == "error"] == [
        "clusters.tuchanka2.instances.krogan2.settings.synchronous_commit"
    ]
