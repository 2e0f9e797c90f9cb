"""Whom Patroni would promote, by what it has in etcd; what it does with slots that aren't its own."""

import json
from dataclasses import replace
from typing import Any

import pytest

from tests.findings import problems
from tests.refusals import raises_code
from tests.stacks.patroni.clusters import example
from tests.stacks.patroni.test_reports import CLUSTER, PRIMARY, STANDBY, A, B, seen
from tuchanka.base.errors import SwitchoverRefused
from tuchanka.cluster.alarms import judge_alarms, measure_cluster
from tuchanka.cluster.promotability import find_promotion_obstacles
from tuchanka.postgres.readiness import Facts
from tuchanka.stacks.common.readiness import Inspected, read_places
from tuchanka.stacks.patroni.names import InstanceNames
from tuchanka.stacks.patroni.planned_work import choose
from tuchanka.stacks.patroni.promotion import Race
from tuchanka.stacks.patroni.reports import EtcdStatus, read_report
from tuchanka.stacks.patroni.state import PatroniState

HERE = "/postgresql-common/17-krogan2"
INSTANCE = example().clusters[0].instances[0]


def with_keys(received: str = "0/301E5F0", **changes: dict[str, Any]) -> PatroniState:
    """What the cluster looks like where these keys have these values as well."""
    keys = dict(PRIMARY.keys or {})
    for name, more in changes.items():
        key = f"{HERE}/{name.replace('__', '/')}"
        keys[key] = json.dumps({**json.loads(keys.get(key, "{}")), **more})
    answers = {"krogan2": {**STANDBY.answers["krogan2"], "received": received}}
    return seen(replace(PRIMARY, keys=keys), replace(STANDBY, keys=keys, answers=answers))


def why_not(state: PatroniState, *, planned: bool = False) -> list[str]:
    """Everything against the standby."""
    copy = state.instance("krogan2").copy(B)
    assert copy is not None
    return [one.says for one in find_promotion_obstacles(state, "krogan2", copy, planned=planned)]


def test_a_standby_that_has_everything_is_ready() -> None:
    assert why_not(with_keys()) == []


@pytest.mark.parametrize(
    ("tags", "named"),
    [
        ({"nofailover": True}, "nofailover"),
        ({"failover_priority": 0}, "failover_priority = 0"),
        ({"failover_priority": "-1"}, "failover_priority = -1"),
        ({"nofailover": False, "failover_priority": 0}, ""),
        ({"failover_priority": 2}, ""),
        ({"nosync": True}, ""),
    ],
)
def test_a_tag_may_keep_a_standby_from_ever_being_promoted(tags: dict[str, Any], named: str) -> None:
    state = with_keys(**{f"members__{B}": {"tags": tags}})
    told = [f"is never promoted: its Patroni has the tag {named}"] if named else []
    assert why_not(state) == why_not(state, planned=True) == told
    assert bool(problems(state, CLUSTER)) == bool(named)
    assert not state.node(B).standby


def test_the_asynchronous_standby_of_a_synchronous_cluster_is_passed_over_and_that_is_healthy() -> None:
    config = {"synchronous_mode": True}
    state = with_keys(config=config, sync={"leader": A, "sync_standby": "other"})
    assert why_not(state) == why_not(state, planned=True) == ["isn't synchronous: Patroni promotes other"]
    assert problems(state, CLUSTER) == ()
    with raises_code(SwitchoverRefused, "no-promotable-standby", "isn't synchronous: Patroni promotes other"):
        choose(state, INSTANCE, B)
    assert why_not(with_keys(config=config, sync={"leader": A, "sync_standby": f"other,{B}"})) == []
    # Those outside of a quorum may take part, too.
    assert why_not(with_keys(config={"synchronous_mode": "quorum"}, sync={"leader": A, "sync_standby": "x"})) == []


def test_a_standby_that_lacks_more_than_patroni_accepts_is_not_ready() -> None:
    # etcd last heard of 0/301E878.
    assert why_not(with_keys("0/2F20000")) == []
    late = with_keys("0/2F10000")
    assert why_not(late) == ["lacks 1.1 MiB of WAL, more than Patroni's maximum_lag_on_failover of 1.0 MiB"]
    # A switchover waits for it.
    assert why_not(late, planned=True) == []
    assert why_not(with_keys("0/2F10000", config={"maximum_lag_on_failover": 2 << 20})) == []


def test_an_etcd_that_takes_no_writes_is_seen_before_the_primary_is_lost() -> None:
    def state(status: EtcdStatus) -> PatroniState:
        return seen(*(replace(one, etcds={**one.etcds, "192.168.98.11": status}) for one in (PRIMARY, STANDBY)))

    full = state(EtcdStatus(leads=True, size=2 << 30, alarms=frozenset({"NOSPACE"})))
    told = (
        "etcd rejects writes (alarm NOSPACE), so Patroni cannot promote a standby: "
        "run 'tuchanka restore tuchanka2' to free space"
    )
    assert problems(full, CLUSTER) == (told,)
    assert why_not(full) == why_not(full, planned=True) == ["can't be promoted: etcd rejects writes"]
    assert {one.alarm.name for one in judge_alarms(measure_cluster(CLUSTER, full, {})) if one.on} >= {"EtcdFull"}
    filling = state(EtcdStatus(leads=True, size=7 << 28))
    assert problems(filling, CLUSTER)[0].startswith("etcd uses 1.8 GiB of its quota of 2.0 GiB")
    assert why_not(filling) == []
    assert problems(state(EtcdStatus(leads=True, size=3 << 29)), CLUSTER) == ()


def test_slots_that_patroni_would_drop_are_named() -> None:
    slots = [
        {"name": name, "type": kind} for name, kind in ((B, "physical"), ("barman", "physical"), ("cdc", "logical"))
    ]

    def dropped(**config: Any) -> list[str]:
        return [reason.says.split()[3] for reason in Race(InstanceNames(INSTANCE), config).dropped(slots)]

    assert dropped() == ["barman,", "cdc,"]
    assert dropped(ignore_slots=[{"type": "logical"}]) == ["barman,"]
    assert dropped(ignore_slots=[{"name": "cdc", "database": "shop"}], slots={"barman": {"type": "physical"}}) == []
    looked = Inspected(Facts(170000, in_recovery=False, slots=[{**slots[2], "status": "reserved", "active": True}]))
    state = seen(replace(PRIMARY, inspected={"krogan2": looked}))
    assert any("has the slot cdc, which Patroni drops at the next restart" in one for one in problems(state, CLUSTER))


def test_where_etcd_and_patroni_write_there_has_to_be_room() -> None:
    places = tuple(read_places("/etc/postgresql\n99 /var/lib/etcd\n999999999 /run\n"))
    state = seen(standby=replace(STANDBY, places=places))
    assert [one.split(" (")[0] for one in why_not(state)] == [
        "has a system disk that is no longer writable",
        "has only 99 B free on /var/lib/etcd, where the cluster needs disk space",
    ]


def test_a_required_watchdog_that_can_not_be_opened_keeps_a_standby_from_being_promoted() -> None:
    unwatched = read_report("@@units\nId=x\n\n@@watchdog krogan2\nnone\n").unwatched
    assert unwatched == {"krogan2"}
    state = seen(standby=replace(STANDBY, unwatched=unwatched))
    told = ["can't be promoted: Patroni requires a watchdog, and can't open it"]
    assert why_not(state) == why_not(state, planned=True) == told


@pytest.mark.parametrize(("mode", "awaited"), [(True, ("b",)), ("quorum", ("b",)), ("off", ())])
def test_the_synchronous_standbys_are_read_in_either_mode(mode: object, awaited: tuple[str, ...]):
    race = Race(InstanceNames(INSTANCE), {"synchronous_mode": mode}, {"leader": "a", "sync_standby": "b"})
    assert race.awaits == awaited
