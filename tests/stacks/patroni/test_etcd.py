"""What is done with an etcd that takes no writes, or has lost members."""

import asyncio
import json
from pathlib import Path

import pytest

from tests.fake_machines import FakeProvider, Step
from tests.refusals import raises_code
from tests.stacks.patroni.clusters import example
from tests.stacks.patroni.test_reports import PRIMARY, STANDBY, A, B, seen
from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.runner import Completed
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.stacks.patroni import operate
from tuchanka.stacks.patroni.etcd import in_turn, make_room
from tuchanka.stacks.patroni.state import PatroniState

TOPOLOGY = example()
(CLUSTER,) = TOPOLOGY.clusters
ADDRESSES = {A: "192.168.98.11", B: "192.168.98.12", "witness": "192.168.98.251"}


def status(size: int, *members: int, leader: int = 11) -> str:
    """What etcdctl says of these members, whose ids are the ends of their addresses."""
    return json.dumps(
        [
            {
                "Endpoint": f"192.168.98.{one}:2379",
                "Status": {"header": {"member_id": one}, "leader": leader, "dbSize": size},
            }
            for one in members
        ]
    )


def test_a_member_hands_over_before_its_store_is_rewritten() -> None:
    assert in_turn(json.loads(status(1, 11, 12, 251))) == [
        ("192.168.98.12:2379", ""),
        ("192.168.98.251:2379", ""),
        ("192.168.98.11:2379", "c"),
    ]
    assert in_turn(json.loads(status(1, 11))) == [("192.168.98.11:2379", "")]
    assert in_turn(json.loads(status(1, 12, leader=0))) == [("192.168.98.12:2379", "")]


def room(tmp_path: Path, size: int, quota: str) -> FakeProvider:
    """Make room in the etcd of a cluster whose store still has this size then."""
    script = [
        ("endpoint status", Completed(0, status(size, 11, 12, 251), "")),
        ("QUOTA.*tail", Completed(0, quota, "")),
    ]
    provider = FakeProvider(script)
    for name in ADDRESSES:
        provider.machine(name).on = True
    lab = Lab(StateFolder(tmp_path), TOPOLOGY, provider)
    asyncio.run(make_room(lab, CLUSTER, lab.machine(B), lambda _: None))
    return provider


def test_a_store_that_is_full_of_old_revisions_stays_as_it_may_be(tmp_path: Path) -> None:
    commands = room(tmp_path, 1 << 20, "").commands()
    assert not any("restart etcd" in one for one in commands)
    assert commands[-1].endswith("etcdctl alarm disarm")


def test_a_store_that_is_full_of_keys_may_grow_and_no_further_than_etcd_can(tmp_path: Path) -> None:
    commands = room(tmp_path, 16 << 20, str(16 << 20)).commands()
    assert sum("restart etcd" in one and one.endswith(str(2 << 30)) for one in commands) == 3
    with pytest.raises(DeploymentError, match=r"etcd has 7\.0 GiB of keys"):
        room(tmp_path, 7 << 30, str(8 << 30))


@pytest.mark.parametrize(("lost", "alone"), [((B,), False), ((B, "witness"), True)])
def test_members_without_data_are_replaced_and_the_last_one_goes_on_alone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lost: tuple[str, ...], alone: bool
) -> None:
    async def observe(*_: object, **__: object) -> PatroniState:
        return seen(PRIMARY, STANDBY)

    def answer(step: Step) -> Completed | None:
        if "member/wal" in step.what:
            return Completed(int(step.machine in lost), "", "")
        return Completed(0, "added\na=http://1:2380,b=http://2:2380\n", "") if "member add" in step.what else None

    monkeypatch.setattr(operate, "observe", observe)
    provider = FakeProvider(answer)
    lab: Deployment = Lab(StateFolder(tmp_path), TOPOLOGY, provider)
    asyncio.run(operate.start_etcd(lab, CLUSTER))
    forced = [step.machine for step in provider.steps if "--force-new-cluster" in step.what]
    assert forced == ([A] if alone else [])
    for name in ADDRESSES:
        begins = [
            step.what.split()[-1] for step in provider.steps if step.machine == name and " begins " in step.what
        ]
        # One that loses its data later must not come back as the member that it was.
        assert begins == (["new", "existing", "new"] if name in lost else ["new"])
        assert any("rm -rf /var/lib/etcd/default/member" in one for one in provider.commands(name)) == (name in lost)


def test_without_a_quorum_no_member_is_replaced(tmp_path: Path) -> None:
    """A busy machine may not start etcd in time: its data may be all that is left."""
    provider = FakeProvider([(f"({A}|{B}) .*enable", DeadlineExceeded("had not ended"))])
    lab = Lab(StateFolder(tmp_path), TOPOLOGY, provider)
    with raises_code(DeploymentError, "no-etcd-quorum", "on witness,"):
        asyncio.run(operate.start_etcd(lab, CLUSTER))
    assert not any("rm -rf" in one or "member add" in one for one in provider.commands())
