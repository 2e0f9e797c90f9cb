"""The steps for unmet requirements, lost data and a witness without certificates."""

from dataclasses import replace

import pytest

from tests.conftest import ROOT
from tuchanka.base.errors import TopologyError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.lacks import list_lost_data
from tuchanka.manage.apply.planning.model import Difference, Plan, Unseen
from tuchanka.manage.apply.planning.observe import Observed
from tuchanka.manage.apply.planning.wanted import parse_settings
from tuchanka.manage.apply.steps.machines import RejoinMachine
from tuchanka.manage.apply.steps.updates import InstallRequirements
from tuchanka.manage.install.own_files import findings
from tuchanka.manage.install.supplies import Supplies, list_required
from tuchanka.topology.load import parse

TEXT = (ROOT / "tests/servers.toml").read_text()
TOPOLOGY = parse(TEXT, "/etc/my.toml")
SERVING = Plan(primaries={"shop": "pg1"})
REQUIRES = """\
requires.packages = ["postgresql-{version}-pgvector"]
requires.locales = ["de_DE.UTF-8"]
requires.files."/srv/{version}/shop.syn" = "absent.syn"
"""


def test_requirements_are_met_without_a_healthy_cluster():
    now = parse(TEXT + REQUIRES, "/etc/my.toml")
    files = {"/srv/17/shop.syn": "/etc/absent.syn"}
    assert list_required(now, "pg2") == Supplies(("postgresql-17-pgvector",), ("de_DE.UTF-8",), files)
    assert list_required(now, "qw") == Supplies()
    assert len(findings(now)) == 1
    unmet = Difference("pg2", "requirement", "the locale de_DE.UTF-8", "required", "nothing", asked=True)
    work = decide_steps(replace(SERVING, differences=(unmet,)), TOPOLOGY, now)
    assert (work.steps, work.serving) == ((InstallRequirements("pg2", (unmet.subject,)),), ())


@pytest.mark.parametrize(
    "line",
    [
        'requires.packages = ["pacemaker-"]',
        'requires.packages = ["--purge"]',
        'requires.packages = ["a{0}"]',
        'requires.files."/srv/../x" = "x"',
        'requires.files.relative = "x"',
        'extensions = ["a b"]',
    ],
)
def test_invalid_requirements_are_refused(line: str):
    with pytest.raises(TopologyError):
        parse(TEXT + line, "my.toml")


def test_an_extension_is_not_taken_for_a_library_to_preload():
    topology = parse(f'{TEXT}extensions = ["postgis", "pg_cron"]', "my.toml")
    settings = parse_settings(machine_files(topology, "pg1"), topology.clusters[0].instances[0])
    assert settings["shared_preload_libraries"] == "pg_cron"


def test_a_node_without_data_rejoins_if_there_is_a_primary():
    seen = {"pg1": Observed({}), "pg2": Observed({}, without_data=("shop",))}
    plan = replace(SERVING, differences=tuple(list_lost_data(TOPOLOGY.clusters[0], seen)))
    assert decide_steps(plan, TOPOLOGY, TOPOLOGY).steps == (RejoinMachine("pg2", "prod"),)
    work = decide_steps(replace(plan, primaries={}), TOPOLOGY, TOPOLOGY)
    assert (work.steps, work.left) == ((), plan.differences)


def test_the_witness_gets_new_certificates_only_while_no_cluster_needs_its_vote():
    plan = replace(SERVING, differences=(Difference("prod", "trust", "the certificates of qw", "lost", "qdevice"),))
    assert decide_steps(plan, TOPOLOGY, TOPOLOGY).steps == (RejoinMachine("qw", "prod"),)
    for degraded in (
        replace(plan, alone=("prod",)),
        replace(plan, silent={"pg2": "is off"}),
        replace(plan, unseen=(Unseen("prod", "no server answers on pg2"),)),
    ):
        work = decide_steps(degraded, TOPOLOGY, TOPOLOGY)
        assert (work.steps, work.left) == ((), plan.differences)
