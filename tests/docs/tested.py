"""The table of tested systems and versions, and the long test behind each claim."""

TESTED_COLUMNS = ("system", "PostgreSQL", "stack", "tested")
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
    "Debian 12 | 15 | Pacemaker | [upgrade to Debian 13](../upgrade.md#upgrade-the-operating-system)": (
        "test_deploy_release.py::test_a_pair_reaches_the_next_release_with_one_switchover_and_valid_indexes"
    ),
    "simulated Ubuntu 24.04 | 17 | Patroni | deployment, failover, update": f"{SYSTEM}[ubuntu24-patroni]",
    "simulated Ubuntu 26.04 | 17 | Pacemaker | deployment, failover, update": f"{SYSTEM}[ubuntu26-pacemaker]",
    "simulated Rocky Linux 9 | 17 | Pacemaker | deployment, failover, update": f"{SYSTEM}[el9-pacemaker]",
    "simulated Rocky Linux 9 | 17 | Patroni | takeover": f"{SINGLE_EL}[patroni]",
}
"""A system, a version, a stack and a scenario → its test below tests/real."""


def list_tested() -> list[list[str]]:
    """Return a row for each system, PostgreSQL version and stack, with all its scenarios."""
    scenarios: dict[str, list[str]] = {}
    for cells in TESTED:
        setup, _, scenario = cells.rpartition(" | ")
        scenarios.setdefault(setup, []).append(scenario)
    return [[setup, ", ".join(names)] for setup, names in scenarios.items()]
