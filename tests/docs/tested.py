"""The table of tested systems and versions, from the record of the long tests."""

import re
from collections.abc import Iterator

from tests.conftest import ROOT
from tests.golden import updating
from tests.long.record import Outcome, Result, read_record

TESTED_COLUMNS = ("system", "PostgreSQL", "stack", "scenario", "result")
DEPLOY = "test_deploy.py::test_bare_servers_get_a_cluster_and_keep_what_is_their_owners"
LIFE = "test_life_story.py::test_what_worked_on_the_old_server_works_after_each_chapter"
SYSTEM = "test_systems.py::test_a_pair_is_deployed_heals_and_is_updated"
SINGLE = "test_single_server.py::test_a_single_server_becomes_a_pair_and_is_handed_back"
SINGLE_EL = "test_systems.py::test_a_single_server_of_red_hats_family_is_taken_over_and_handed_back"
TESTED = {
    "Debian 13 | 17 | Pacemaker | deployment": f"{DEPLOY}[lived-in-pacemaker]",
    "Debian 13 | 17 | Patroni | deployment": f"{DEPLOY}[lived-in-patroni]",
    "Debian 13 | 17 | Pacemaker | takeover, failover": f"{LIFE}[pacemaker]",
    "Debian 13 | 17 | Patroni | takeover, failover": f"{LIFE}[patroni]",
    "Debian 13 | 14 to 19 | Pacemaker | failover, rejoin": (
        "test_deploy_versions.py::test_each_version_keeps_every_commit_and_rejoins_after_a_power_loss"
    ),
    "Debian 12 | 15 | Pacemaker | deployment": f"{DEPLOY}[older]",
    "Debian 12 | 15 | Pacemaker | takeover, failover": f"{SINGLE}[pacemaker]",
    "Debian 12 | 15 | Pacemaker | [upgrade to Debian 13](../how-to/system-upgrade.md)": (
        "test_deploy_release.py::test_a_pair_reaches_the_next_release_with_one_switchover_and_valid_indexes"
    ),
    "simulated Ubuntu 24.04 | 17 | Patroni | deployment, failover, update": f"{SYSTEM}[ubuntu24-patroni]",
    "simulated Ubuntu 26.04 | 17 | Pacemaker | deployment, failover, update": f"{SYSTEM}[ubuntu26-pacemaker]",
    "simulated Rocky Linux 9 | 17 | Pacemaker | deployment, failover, update": f"{SYSTEM}[el9-pacemaker]",
    "simulated Rocky Linux 9 | 17 | Patroni | takeover": f"{SINGLE_EL}[patroni]",
}
"""The first cells of each row, and its test below tests/real."""


def describe_result(result: Result | None, printed: str = "") -> str:
    """Return a row's last cell. The printed cell stays if the record is as new, so that a run outdates no page."""
    if result is None or printed == "not run":
        return "not run"
    day = result.ended.partition("T")[0]
    if (dated := re.fullmatch(r"\w+ on (\d{4}-\d\d-\d\d)", printed)) and dated[1] <= day:
        return printed
    outcome = {Outcome.UNSAFE: Outcome.FAILED}.get(result.outcome, result.outcome)
    return f"{outcome} on {day}"


def list_tested() -> Iterator[list[str]]:
    record, page = read_record(ROOT), (ROOT / "docs/reference/support.md").read_text(encoding="utf-8")
    printed = {} if updating() else dict(re.findall(r"(?m)^\| (.*) \| (.*) \|$", page))
    for cells, test in TESTED.items():
        yield [cells, describe_result(record.get(f"tests/real/{test}"), printed.get(cells, ""))]
