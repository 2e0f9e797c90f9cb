"""What a plan says about a refusal."""

from tuchanka.api.planning import add_missing_dependency
from tuchanka.base.errors import DeploymentError, Problem
from tuchanka.manage.apply.planning.model import Plan, Takeover


def test_a_missing_file_is_an_obstacle_to_a_takeover():
    plan = Plan(takeovers=(Takeover("shop", "pg1", "17/main", (), ()),))
    missing = DeploymentError("lacks the file /a", where="pg2", hint="copy it", code="dependency-missing")
    assert add_missing_dependency(plan, missing).obstacles == (Problem("pg2", "lacks the file /a", "copy it"),)
    assert add_missing_dependency(plan, DeploymentError("is not healthy")) == plan
