"""The default pair gets its third node by one line and one ``apply``."""

from dataclasses import replace

import pytest

from tests.manage.apply.test_host_moves import decide, plan_move
from tests.manage.apply.test_reshape import actions
from tests.topologies import add_keys, render_addresses
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.deployment.model import needed_by
from tuchanka.manage.apply.planning.model import Difference
from tuchanka.topology.load import parse

ARCHIVE = '[archive]\nhost = "qw"\npassphrase_file = "passphrase"\n'
TWO, THREE = render_addresses("ab") + ARCHIVE, render_addresses("abc") + ARCHIVE
FENCE, CLONE = "resource commit-fence-pg1", "resource shop-clone meta clone-max"


def test_the_commit_fence_leaves_the_cib_before_the_nodes_lose_its_agent():
    plan = plan_move(TWO, THREE)
    keys = (Difference("prod", "shared", key, "topology", "nothing", asked=True) for key in (CLONE, FENCE))
    steps = decide(TWO, THREE, replace(plan, differences=(*plan.differences, *keys)), prune=False)
    of_cluster = [step for step in steps if step.name.endswith(("prod", "pg1", "pg2", "pg3"))]
    assert actions(tuple(of_cluster)) == [
        *("InstallMachines", "ChangeSharedConfiguration"),
        *("CopyInstance", "ChangeVoters", "ChangeSharedConfiguration"),
    ]
    assert (of_cluster[1].keys, of_cluster[-1].keys) == ((FENCE,), (CLONE,))


def test_the_witness_stays_for_its_archive():
    three = parse(THREE, "my.toml")
    assert "qw" in needed_by(three, three.clusters)


def test_three_nodes_become_a_pair_only_by_a_separate_change():
    with pytest.raises(DeploymentError, match="synchronous = false"):
        decide(THREE, TWO)
    assert decide(THREE, add_keys(TWO, instance="synchronous = false\n"))
