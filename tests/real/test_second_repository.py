"""The recommended pair gets a second repository in S3, loses either repository, and rotates a passphrase."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, INSTANCE, NODES, UP_S, RealLab, wait_for
from tests.real.pairs import EXAMPLE, run_with, start_pair
from tests.real.test_recovery import REPOSITORY, RESTORE, assert_recovered, have_accident
from tuchanka.services.base import TLS_KEY

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

MACHINES = EXAMPLE + '[services.depot]\naddress = "192.168.89.250"\nsite = "dc3"\nruns = ["store"]\n'
ONE = MACHINES + '[archive]\nblock_incremental = true\nhost = "witness"\n'
TWO = ONE + 'second.store = "depot"\n'
APPLY = ("apply", "--yes", CLUSTER)
WAITING = "select count(*) from pg_ls_archive_statusdir() where name like '%.ready'"


@pytest.fixture(scope="module")
def pair(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    with start_pair(ONE, tmp_path_factory.mktemp("second")) as lab:
        run_with(lab, TWO, *APPLY)
        wait_for_whole(lab)
        yield lab


def wait_for_whole(lab: RealLab) -> list[list[str]]:
    """Return the labels of each repository's backups."""
    wait_for(lambda: not lab.run("archive", "status", status=None).returncode, "whole repositories", every=5)
    statuses = json.loads(lab.run("--json", "archive", "status").stdout)
    return [[backup["label"] for backup in status["backups"]] for status in statuses]


def test_the_repository_server_sees_no_other_file_of_its_user(pair: RealLab) -> None:
    others = ("/var/lib/postgresql/private", "/usr/local/private", "/run/private", "/tmp/private")  # noqa: S108
    for path in others:
        pair.execute("witness", "install", "--owner=postgres", "/etc/hostname", path)
    pid = pair.execute("witness", "systemctl", "show", "--value", "--property=MainPID", "archive-repository")
    paths = [f"/proc/{pid}/root{path}" for path in (REPOSITORY, *others, TLS_KEY, "/proc/self")]
    assert pair.execute("witness", "sh", "-c", 'ls -d "$@" 2>&-; true', "ls", *paths).split() == paths[:1]


def test_a_repository_that_hangs_holds_nothing_up_and_catches_up_from_the_other(pair: RealLab) -> None:
    before, primary = wait_for_whole(pair), pair.primary
    pair.execute("witness", "systemctl", "kill", "--signal=STOP", "archive-repository")
    try:
        switch = "select pg_walfile_name(pg_switch_wal() - 1) from pg_logical_emit_message(false, '', '')"
        missed = [pair.sql(primary, switch) for _ in range(4)]
        wait_for(lambda: pair.sql(primary, WAITING) == "0", "the archiving", every=2)
        pair.sql(primary, "checkpoint")
        pair.execute(primary, "find", "/var/lib/postgresql", "-name", missed[1], "-delete")
    finally:
        pair.execute("witness", "systemctl", "kill", "--signal=CONT", "archive-repository")
    assert wait_for_whole(pair) == before
    assert pair.execute("witness", "find", REPOSITORY, "-name", f"{missed[1]}-*")


@pytest.mark.parametrize(("lost", "used"), [("witness", "second"), ("depot", "first")])
def test_either_repository_is_enough_for_a_recovery(pair: RealLab, lost: str, used: str) -> None:
    pair.execute(lost, "sync")
    pair.run("power-off", lost)
    try:
        steps = json.loads(pair.run("--json", *RESTORE, have_accident(pair), seconds=UP_S).stdout)
        assert [step["repository"] for step in steps if step["action"] == "refill"] == [used]
        assert_recovered(pair)
    finally:
        pair.run("power-on", lost)
    wait_for_whole(pair)
    wait_for(pair.is_healthy, "health", every=3)


def test_a_passphrase_is_rotated_by_a_new_repository_and_the_second_can_become_the_only(
    pair: RealLab, tmp_path: Path
) -> None:
    (tmp_path / "new").write_text("another passphrase\n")
    file, before = tmp_path / "my.toml", wait_for_whole(pair)
    text = TWO + f'passphrase_file = "{tmp_path}/new"\n'
    for line, code in (("", "wrong-passphrase"), (f'directory = "{REPOSITORY}2"\n', "needs-prune")):
        file.write_text(text + line)
        pair.refuse("--topology", str(file), *APPLY, code=code)
    run_with(pair, file.read_text(), *APPLY, "--prune")
    after = wait_for_whole(pair)
    assert (len(after[0]), after[0][0] in before[0], after[1]) == (1, False, before[1])
    target = have_accident(pair)
    run_with(pair, MACHINES + '[archive]\nblock_incremental = true\nstore = "depot"\n', *APPLY, "--prune")
    assert wait_for_whole(pair) == [before[1]]
    assert (
        pair.execute(
            NODES[0], "sh", "-c", "grep -rl 'another passphrase' /etc; find /etc -path '*second[./]*' -type f"
        )
        == ""
    )
    pair.run(*RESTORE, target, "--aside", f"{NODES[1]}:5499", seconds=UP_S)
    pair.run("archive", "discard", INSTANCE, NODES[1])
