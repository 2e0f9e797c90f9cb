"""Which state counts, how many locks a command needs, and what a node's state may put into the local copy."""

import asyncio
import io
import re
import subprocess
import tarfile
from itertools import combinations
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.patience import HANGS_S
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.majority import Version, deployment_of, may_continue, may_start, to_fetch, version_in
from tuchanka.cluster.deployment.secrets import ensure_secrets
from tuchanka.cluster.deployment.shared_state import STATE, read_files
from tuchanka.cluster.deployment.state_copy import (
    AUTHORITY_KEYS,
    SECRET_FILES,
    pack,
    read_version,
    replace_copy,
    replace_public_files,
    reserve,
    unpack,
)
from tuchanka.services.archive.service import PASSPHRASE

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


def read_state_on_node(tmp_path: Path, packed: bytes, withheld: re.Pattern[str]) -> dict[str, tuple[bytes, int]]:
    (tmp_path / "state.tar").write_bytes(packed)

    async def execute(argv: list[str], *_: object) -> tuple[int, bytes, bytes]:
        argv = [word.replace(STATE, str(tmp_path / "state.tar")) for word in argv]
        done = await asyncio.to_thread(subprocess.run, argv, capture_output=True, timeout=HANGS_S)
        return done.returncode, done.stdout, done.stderr

    return asyncio.run(read_files(SimpleNamespace(name="pg1", execute=execute), withheld))


def test_withheld_secrets_do_not_leave_the_node(tmp_path: Path):
    public = {
        "secrets/ca.pem": (b"a\n\nb", 0o644),
        "secrets/owed-keys/pg1": (b"", 0o644),
        "a b" * 40: (b"\xff", 0o600),
    }
    of_machines = {f"secrets/{name}": (b"1", 0o600) for name in ("secrets.json", "pg1.key", "patroni_a_for_pg1.key")}
    of_authorities = {f"secrets/{name}.key": (b"2", 0o600) for name in ("ca", "next_ca", "patroni_a")}
    packed, version = pack(of_authorities | public | of_machines, OWN), {"version": (b"5 d b", 0o644)}
    assert read_state_on_node(tmp_path, packed, SECRET_FILES) == public | version
    assert read_state_on_node(tmp_path, packed, AUTHORITY_KEYS) == public | of_machines | version
    assert read_state_on_node(tmp_path, pack(public, OWN), SECRET_FILES) == public | version
    with raises_code(DeploymentError, "state-damaged", "pg1: .*damaged"):
        read_state_on_node(tmp_path, packed[:1000], SECRET_FILES)
    with raises_code(DeploymentError, "state-damaged", "pg1"):
        read_state_on_node(tmp_path, pack({"../up": (b"", 0o600)}, OWN), SECRET_FILES)


def test_a_copy_without_secrets_has_no_version_and_replaces_no_busy_copy(tmp_path: Path):
    folder, files = StateFolder(tmp_path), {"lab.json": (b"old", 0o644), "secrets/secrets.json": (b"{}", 0o600)}
    replace_copy(folder, unpack(pack(files, OWN), "pg1"))
    newer = unpack(
        pack({"lab.json": (b"new", 0o644), "secrets/pg1.key": (b"key", 0o600)}, Version(6, "d", "c")), "pg1"
    )
    with reserve(folder, "apply"):
        replace_public_files(folder, newer)
    assert (read_version(folder), folder.marker.read_text()) == (OWN, "old")
    assert replace_public_files(folder, newer) == {"secrets/pg1.key": "key"}
    assert (read_version(folder), folder.marker.read_text()) == (Version(), "new")
    assert [file.name for file in folder.secrets.iterdir()] == ["secrets.json"]


def test_a_copy_without_secrets_makes_and_stores_none(tmp_path: Path):
    with pytest.raises(DeploymentError, match="has not fetched"):
        ensure_secrets(StateFolder(tmp_path, in_memory={}), ())
    folder = StateFolder(tmp_path, in_memory={"secrets/secrets.json": '{"replication": "fetched"}'})
    assert ensure_secrets(folder, [PASSPHRASE]).replication == "fetched"
    assert [*tmp_path.iterdir()] == []


def test_a_damaged_state_is_named():
    with raises_code(DeploymentError, "state-damaged", "pg1: .*damaged"):
        unpack(pack({"file": (b"x" * 2000, 0o600)}, OWN)[:1000], "pg1")
