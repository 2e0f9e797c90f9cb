"""Which state counts, how many locks a command needs, and what a node's state may put into the local copy."""

import io
import tarfile
from itertools import combinations

import pytest

from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.deployment.majority import Version, deployment_of, may_continue, may_start, to_fetch, version_in
from tuchanka.cluster.deployment.state_copy import pack, unpack

OLD, OWN, RIVAL, NEW = Version(4, "d", "a"), Version(5, "d", "b"), Version(5, "d", "c"), Version(6, "d", "e")


@pytest.mark.parametrize(
    ("first", "second", "witnessed", "fetched"),
    [
        (OWN, OWN, [OWN], None),
        (OLD, Version(), [], None),
        (OWN, NEW, [OWN], "pg2"),
        (RIVAL, RIVAL, [], "pg1"),
        (OWN, RIVAL, [RIVAL], "pg2"),
        (RIVAL, OWN, [OWN], None),
        (RIVAL, OLD, [OWN], None),
        (OLD, OLD, [NEW], None),
    ],
)
def test_the_newest_state_counts(first: Version, second: Version, witnessed: list[Version], fetched: str | None):
    assert to_fetch(OWN, {"pg1": first, "pg2": second}, witnessed) == fetched


def test_a_version_is_read_as_it_was_written():
    assert [version_in(text) for text in (str(OWN), "", "Good morning", "5 ../d b")] == [OWN, *[Version()] * 3]


def test_the_nodes_of_two_deployments_are_not_mixed():
    assert deployment_of({"pg1": OWN, "pg2": Version()}) == "d"
    with raises_code(DeploymentError, "other-deployment"):
        deployment_of({"pg1": OWN, "pg2": Version(1, "another", "b")})


@pytest.mark.parametrize("count", range(1, 7))
def test_no_command_starts_beside_a_command_that_continues(count: int):
    voters = {*"abcdef"[:count]}
    for locked in ({*some} for size in range(count + 1) for some in combinations(voters, size)):
        assert may_continue(voters, locked) != may_start(voters, voters - locked)


def test_a_state_keeps_its_files_and_their_modes():
    files = {"secrets/secrets.json": (b"{}", 0o600)}
    assert unpack(pack(files, OWN), "pg1") == files | {"version": (b"5 d b", 0o644)}


@pytest.mark.parametrize(
    ("name", "kind"), [("../up", tarfile.REGTYPE), ("/top", tarfile.REGTYPE), ("link", tarfile.SYMTYPE)]
)
def test_a_state_cannot_write_outside_of_the_copy(name: str, kind: bytes):
    packed, entry = io.BytesIO(), tarfile.TarInfo(name)
    entry.type = kind
    with tarfile.open(fileobj=packed, mode="w") as archive:
        archive.addfile(entry)
    with raises_code(DeploymentError, "state-damaged", "unexpected entry"):
        unpack(packed.getvalue(), "pg1")


def test_a_damaged_state_is_named():
    with raises_code(DeploymentError, "state-damaged", "pg1: .*damaged"):
        unpack(pack({"file": (b"x" * 2000, 0o600)}, OWN)[:1000], "pg1")
