"""An instance may write log files, and logs to the journal as well."""

import pytest

from tests.conftest import ROOT
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.manage.apply.planning.wanted import parse_settings
from tuchanka.postgres.log_files import find_problem
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology


def topology(settings: str) -> Topology:
    return parse(f"{(ROOT / 'examples/servers.toml').read_text()}settings = {{ {settings} }}\n", "servers.toml")


def rendered(settings: str) -> dict[str, str]:
    servers = topology(settings)
    return parse_settings(machine_files(servers, "pg1"), servers.clusters[0].instances[0])


def test_the_collector_overwrites_a_file_for_each_weekday_outside_of_the_data_directory() -> None:
    wanted = {
        "log_destination": "stderr,syslog",
        "log_directory": "/var/log/postgresql/17-shop",
        "log_filename": "postgresql-%a.log",
        "log_truncate_on_rotation": "on",
        "log_rotation_size": "0",
    }
    assert wanted.items() <= rendered("logging_collector = true").items()


def test_files_that_the_instance_names_are_never_overwritten() -> None:
    settings = rendered('logging_collector = true, log_filename = "%F.log", log_destination = "csvlog, SYSLOG"')
    assert (settings["log_destination"], settings["log_filename"]) == ("csvlog,syslog", "%F.log")
    assert "log_truncate_on_rotation" not in settings


@pytest.mark.parametrize("settings", ["", "logging_collector = false", 'log_destination = ""'])
def test_without_the_collector_the_journal_is_the_only_destination(settings: str) -> None:
    assert rendered(settings)["log_destination"] == "syslog"


@pytest.mark.parametrize(
    ("settings", "remedy"),
    [
        ('log_destination = "csvlog"', "set logging_collector"),
        ('logging_collector = true, log_destination = "eventlog"', "choose from"),
    ],
)
def test_a_destination_that_would_get_no_line_is_an_error(settings: str, remedy: str) -> None:
    problem = find_problem(topology(settings).clusters[0].instances[0])
    assert problem is not None
    assert remedy in problem[1]
