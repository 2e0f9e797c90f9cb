import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentBusy, DeploymentError, InputError
from tuchanka.cluster.deployment import folder as module
from tuchanka.cluster.deployment.folder import (
    StateFolder,
    keep_topology,
    lock_file,
    recall_topology,
    with_version,
)
from tuchanka.cluster.state_store.record import FORMAT
from tuchanka.machines.providers.nspawn.provider import NspawnProvider
from tuchanka.topology.instance import Instance
from tuchanka.topology.load import default_text, load, parse

HOLDER = """
import sys
from pathlib import Path
from tuchanka.cluster.deployment import folder
folder.lock_file = lambda _: Path(sys.argv[2])
with folder.StateFolder(Path(sys.argv[1])).locked("up"):
    print("held", flush=True)
    sys.stdin.read()
"""


@pytest.fixture
def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StateFolder:
    monkeypatch.setattr(module, "lock_file", lambda _: tmp_path / "locks" / "lab")
    return StateFolder(tmp_path / "lab")


def names(folder: Path) -> set[str]:
    return {path.name for path in folder.iterdir()}


def test_a_lab_is_founded_once_and_keeps_its_first_topology(lab: StateFolder):
    assert not lab.exists
    lab.create("first", "nspawn")
    lab.create("second", "nspawn")
    assert lab.exists
    assert lab.topology_file.read_text() == "first"
    assert lab.read_marker().format == FORMAT


def test_a_founding_that_was_killed_is_completed(lab: StateFolder):
    lab.path.mkdir()
    lab.create("text", "nspawn", Path("/first"))
    lab.topology_file.unlink()
    lab.create("again", "nspawn", Path("/second"))
    assert lab.topology_file.read_text() == "again"
    assert lab.topology_folder == Path("/second")


def test_a_lab_remembers_where_the_paths_in_its_topology_begin(lab: StateFolder):
    assert lab.topology_folder is None
    lab.create("text", "nspawn", Path("here"))
    lab.create("text", "nspawn", Path("/elsewhere"))
    assert lab.topology_folder == Path("here").absolute()


def test_a_founding_that_was_killed_while_it_wrote_its_first_file_is_completed(lab: StateFolder):
    lab.path.mkdir()
    (lab.path / ".lab.json.x7_3k2").write_text('{"ver')
    lab.create("text", "nspawn")
    assert lab.exists


@pytest.mark.parametrize(
    "foreign", ["file", "folder with a file", "folder with a folder", "folder with a hidden file"]
)
def test_what_belongs_to_someone_else_is_refused_and_not_touched(lab: StateFolder, foreign: str):
    match foreign:
        case "file":
            lab.path.write_text("mine")
        case "folder with a folder":
            (lab.path / "mine").mkdir(parents=True)
        case "folder with a hidden file":
            lab.path.mkdir()
            (lab.path / ".profile").touch()
        case _:
            lab.path.mkdir()
            (lab.path / "mine").touch()
    before = set(lab.path.rglob("*"))
    with raises_code(InputError, "not-a-lab", "--lab"):
        lab.create("text", "nspawn")
    assert set(lab.path.rglob("*")) == before


def test_a_killed_check_of_the_host_does_not_spoil_a_new_folder(lab: StateFolder):
    (lab.path / ".tuchanka-probe-x/upper").mkdir(parents=True)
    lab.create("text", "nspawn")
    assert lab.exists


def test_a_folder_without_a_lab_says_how_to_make_one(lab: StateFolder):
    with raises_code(DeploymentError, "no-lab", "'tuchanka up'"):
        lab.read_marker()


@pytest.mark.parametrize("text", ["", "{", "[]", "{}", "null", '"text"'])
def test_a_marker_that_can_not_be_read_is_one_line(lab: StateFolder, text: str):
    lab.create("text", "nspawn")
    lab.marker.write_text(text)
    with raises_code(DeploymentError, "state-unreadable"):
        lab.read_marker()


def test_the_second_command_is_told_at_once_who_holds_the_lab(lab: StateFolder):
    with (
        lab.locked("up"),
        raises_code(DeploymentBusy, "busy", rf"'tuchanka up' \(PID {os.getpid()}\)"),
        lab.locked("destroy"),
    ):
        pass
    with lab.locked("status"):
        assert not lab.free()
    assert lab.free()


def test_the_lock_is_free_after_a_command_that_failed(lab: StateFolder):
    with pytest.raises(DeploymentError), lab.locked("up"):
        raise DeploymentError("failed")
    with lab.locked("up"):
        pass


@contextmanager
def holder(lab: StateFolder) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-c", HOLDER, str(lab.path), str(module.lock_file(lab.path))]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    assert process.stdin is not None
    assert process.stdout is not None
    with process:
        try:
            assert process.stdout.readline() == "held\n"
            yield process
        finally:
            process.kill()


@pytest.mark.slow
def test_another_process_is_refused_and_a_killed_holder_frees_the_lab(lab: StateFolder):
    with holder(lab) as process:
        with pytest.raises(DeploymentBusy, match=rf"\(PID {process.pid}\)"), lab.locked("up"):
            pass
        process.send_signal(signal.SIGKILL)
        process.wait(HANGS_S)
        with lab.locked("destroy"):
            assert str(os.getpid()) in module.lock_file(lab.path).read_text()
            assert str(process.pid) not in module.lock_file(lab.path).read_text()


def test_what_is_removed_is_gone_with_its_lock(lab: StateFolder):
    lab.create("text", "nspawn")
    (lab.path / "machines" / "a").mkdir(parents=True)
    (lab.path / "link").symlink_to(lab.path.parent)
    with lab.locked("destroy"):
        lab.remove()
    assert not lab.path.exists()
    assert not module.lock_file(lab.path).exists()
    lab.remove()


def test_a_removal_that_was_killed_can_be_done_again(lab: StateFolder, monkeypatch: pytest.MonkeyPatch):
    lab.create("text", "nspawn")
    for name in ("one", "two"):
        (lab.path / name).mkdir()

    def killed(_: Path) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(module.shutil, "rmtree", killed)
        with pytest.raises(KeyboardInterrupt):
            lab.remove()
    assert lab.exists
    lab.remove()
    assert not lab.path.exists()


def test_each_lab_has_a_lock_of_its_own_outside_its_folder():
    paths = [Path("/var/lib/tuchanka/a_b"), Path("/var/lib/tuchanka/a/b"), Path("/var/lib/tuchanka/a")]
    assert len({lock_file(path) for path in paths}) == 3
    assert not any(lock_file(path).is_relative_to(path) for path in paths)
    assert len(lock_file(Path("/srv") / ("x" * 200) / ("y" * 200)).name) <= 255


def test_a_lab_has_one_lock_whatever_path_leads_to_it(tmp_path: Path):
    (tmp_path / "real").mkdir()
    (tmp_path / "link").symlink_to(tmp_path / "real")
    assert lock_file(tmp_path / "link" / "lab") == lock_file(tmp_path / "real" / "lab")


TEXT = default_text()
CLUSTERS = parse(TEXT, "t").clusters
OLD = TEXT.replace("postgresql = 17", "postgresql = 15")


@pytest.mark.parametrize(
    ("cluster", "instance"), [(cluster.name, one) for cluster in CLUSTERS for one in cluster.instances]
)
def test_one_line_of_the_topology_changes_and_one_instance(cluster: str, instance: Instance):
    text = with_version(TEXT, cluster, replace(instance, postgresql=15))
    assert set(text.splitlines()) - set(TEXT.splitlines()) == {"postgresql = 15"}
    found = {one.name: one.postgresql for each in parse(text, "t").clusters for one in each.instances}
    assert [name for name, version in found.items() if version == 15] == [instance.name]
    assert with_version(text, cluster, replace(instance, postgresql=16)).count("postgresql = ") == 2


def test_a_lab_that_goes_back_before_an_upgrade_has_the_older_version_again_and_always_its_image(tmp_path: Path):
    folder = StateFolder(tmp_path / "lab")
    folder.create(OLD, "nspawn")

    def version() -> int:
        return load(folder.topology_file).cluster("tuchanka2").instances[0].postgresql

    def image() -> str:
        return NspawnProvider(folder.path, load(folder.topology_file), 3).recipe.name

    made_from = image()
    everywhere = OLD
    for cluster in CLUSTERS:
        for one in cluster.instances:
            everywhere = with_version(everywhere, cluster.name, one)
            keep_topology(folder, everywhere, ("create", "setup"))
    assert (version(), folder.topology_file.read_text()) == (17, everywhere)
    assert image() == made_from
    assert not recall_topology(folder, "later", ("create", "setup", "later"))
    assert version() == 17
    assert recall_topology(folder, "setup", ("create", "setup"))
    assert (version(), image()) == (15, made_from)
    assert folder.topology_file.read_text() == OLD


def test_the_record_has_the_stages_that_there_are_in_their_order(tmp_path: Path):
    file = tmp_path / "stages.json"
    file.write_text('{"a": ["setup", "create", "of another version"]}')
    assert StateFolder(tmp_path).read_stages() == {"a": ("create", "setup")}
