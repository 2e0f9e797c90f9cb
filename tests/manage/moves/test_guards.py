"""Which moves and restores exclude each other."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest
import tomlkit

from tests.manage.databases.site import NODES, SERVERS
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.manage.moves.guards import must_not_undo_hand_over, refuse_lockout, rival
from tuchanka.manage.moves.record import Move
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

MOVE = Move("a.shop", "a", "b", ("shop",), serving="a", state="following")
EARLY, CUT, LATE = (datetime(2026, 11, 27, hour, tzinfo=UTC) for hour in (13, 14, 15))
HANDED = replace(MOVE, serving="b", handed_at=CUT.timestamp())


@pytest.mark.parametrize(
    ("source", "target", "database", "refused"),
    [
        ("a", "c", "shop", True),
        ("b", "c", "shop", True),
        ("b@15", "b@17", "other", True),
        ("a", "b", "other", False),
        ("c", "d", "shop", False),
        ("c@15", "c@17", "shop", False),
    ],
)
def test_moves_exclude_each_other_where_they_share_a_database(source: str, target: str, database: str, refused: bool):
    other = Move(source, source, target, (database,), serving=source)
    assert (rival([MOVE], other), rival([other], MOVE)) == ((MOVE, other) if refused else (None, None))


@pytest.mark.parametrize("instance", ["a", "b"])
@pytest.mark.parametrize("at", [EARLY, None])
def test_only_a_restore_that_may_undo_a_cutover_is_refused(instance: str, at: datetime | None):
    must_not_undo_hand_over([MOVE], instance, at)
    must_not_undo_hand_over([HANDED], instance, LATE)
    must_not_undo_hand_over([HANDED], "c", at)
    with raises_code(DeploymentError, "recovery-before-cutover", "2026-11-27 14:00:01 UTC"):
        must_not_undo_hand_over([HANDED], instance, at)
    with raises_code(DeploymentError, "cutover-interrupted"):
        must_not_undo_hand_over([replace(MOVE, state="handing over")], instance, LATE)


DECLARED = {"databases": {"shop": {"owner": "app", "readers": ["reports"], "client_networks": ["10.1.0.0/16"]}}}


def declare_target(keys: dict) -> Topology:
    cluster = {"nodes": NODES, "instances": {"a": DECLARED, "b": {"port": 5433, **keys}}}
    return parse(tomlkit.dumps({**SERVERS, "clusters": {"prod": cluster}}), "/admin/my.toml")


@pytest.mark.parametrize("keys", [DECLARED, {"client_networks": ["10.0.0.0/8"]}])
def test_a_target_may_admit_the_declared_networks_by_any_rule(keys: dict):
    refuse_lockout(declare_target(keys), MOVE)


@pytest.mark.parametrize(
    "keys",
    [
        {},
        {"client_networks": ["10.1.0.0/24"]},
        {"databases": {"shop": {"owner": "app", "client_networks": ["10.1.0.0/16"]}}},
    ],
)
def test_a_cutover_that_would_lock_out_a_declared_role_is_refused(keys: dict):
    refuse_lockout(declare_target(keys), replace(MOVE, databases=("other",)))
    with raises_code(DeploymentError, "cutover-would-lock-out", "to shop from 10.1.0.0/16"):
        refuse_lockout(declare_target(keys), MOVE)
