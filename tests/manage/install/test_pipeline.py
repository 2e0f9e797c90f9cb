"""The stages on machines that exist in memory, which remember every command as a change of their disk."""

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.fake_machines import FakeMachine, FakeProvider, Step, use_stack
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, InputError, UnknownName
from tuchanka.base.files import File
from tuchanka.base.runner import Completed
from tuchanka.cluster.deployment.folder import COMPLETED_STAGES, StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.machines.systems.system import PAF, PAF_PACKAGE
from tuchanka.manage.install import pipeline
from tuchanka.manage.install.needs import needs_of
from tuchanka.manage.install.supplies import find_unmet
from tuchanka.stacks.pacemaker.render.helpers import AGENT
from tuchanka.topology.failover import ALL, STOCK, Helpers
from tuchanka.topology.load import default_text, load

DEFAULT = load(None)
TOPOLOGY = replace(DEFAULT, clusters=(DEFAULT.cluster("tuchanka2"),))
TWO = replace(DEFAULT, clusters=(DEFAULT.cluster("tuchanka1"), DEFAULT.cluster("tuchanka2")))
NODES = ("tuchanka2a", "tuchanka2b")
WITNESS = "witness"
Stage = Callable[[Lab, tuple[Any, ...], Any], Coroutine[Any, Any, None]]


class Killed(Exception):
    """The command line's end, at one step."""


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> StateFolder:
    """One folder for all: its keys and secrets are made once."""
    return StateFolder(tmp_path_factory.mktemp("lab"))


def new_lab(folder: StateFolder, topology: Any = TOPOLOGY) -> tuple[Lab, FakeProvider]:
    provider = FakeProvider()

    def remember(step: Step) -> Completed:
        files = provider.machine(step.machine).files
        if step.verb == "run":
            times = int(files[key].content) if (key := f"/ran/{step.what}") in files else 0
            files[key] = File(str(times + 1))
        if "dpkg-query" in step.what:  # no package is missing
            return Completed(0, "", "")
        return Completed(0, f"what {step.what.removeprefix('cat -- ')} holds", "")

    provider.script = remember
    COMPLETED_STAGES.delete(folder.path)
    return Lab(folder, topology, provider), provider


def run(stage: Stage, lab: Lab) -> None:
    asyncio.run(stage(lab, lab.topology.clusters, Silent()))


def roll_back(lab: Lab, name: str) -> None:
    asyncio.run(pipeline.roll_back(lab, pipeline.rollback_targets(lab, name), Silent()))


def snapshots(provider: FakeProvider) -> dict[str, tuple[str, ...]]:
    return {name: machine.snapshots() for name, machine in provider.machines.items()}


def disks(provider: FakeProvider) -> dict[str, list[tuple[str, dict[str, File]]]]:
    return {name: machine.kept for name, machine in provider.machines.items()}


def test_each_stage_ends_in_a_snapshot_of_every_machine(folder: StateFolder):
    lab, provider = new_lab(folder)
    run(pipeline.create, lab)
    assert (provider.has_image, provider.has_network) == (True, True)
    assert snapshots(provider) == dict.fromkeys((*NODES, WITNESS), ("create",))
    run(pipeline.install, lab)
    assert snapshots(provider) == dict.fromkeys((*NODES, WITNESS), ("create", "install"))
    run(pipeline.setup, lab)
    assert snapshots(provider) == {
        **dict.fromkeys(NODES, ("create", "install", "setup")),
        WITNESS: ("create", "install"),
    }
    assert [lab.stages(name)[-1] for name in (*NODES, WITNESS)] == ["setup", "setup", "install"]
    assert lab.stages("never made") == ()


def test_setup_makes_the_stages_before_it(folder: StateFolder):
    stepwise = new_lab(folder)
    for stage in (pipeline.create, pipeline.install, pipeline.setup):
        run(stage, stepwise[0])
    whole = new_lab(folder)
    run(pipeline.setup, whole[0])
    assert disks(whole[1]) == disks(stepwise[1])


def test_the_nodes_are_off_at_the_end_and_nothing_of_the_cluster_was_started(folder: StateFolder):
    lab, provider = new_lab(folder)
    run(pipeline.setup, lab)
    assert not any(provider.machine(name).on for name in NODES)
    started = [command for node in NODES for command in provider.commands(node) if "systemctl start" in command]
    assert started == []


@pytest.mark.parametrize(("helpers", "status", "lacks"), [(STOCK, 1, True), (STOCK, 0, False), (ALL, 1, False)])
def test_a_change_to_stock_requires_paf_where_it_is_missing(helpers: Helpers, status: int, lacks: bool):
    answers = [(f"test -e {PAF}", Completed(status, "", "")), (PAF_PACKAGE, Completed(0, PAF_PACKAGE, ""))]
    machine = FakeProvider(answers).machine(NODES[0])
    machine.on = True
    assert asyncio.run(find_unmet(replace(TOPOLOGY, helpers=helpers), machine)).packages == (PAF_PACKAGE,) * lacks


@pytest.mark.parametrize("helpers", [ALL, STOCK], ids=["helpers", "stock"])
def test_a_node_gets_either_our_agent_or_paf(folder: StateFolder, helpers: Helpers):
    lab, provider = new_lab(folder, replace(TOPOLOGY, helpers=helpers))
    run(pipeline.install, lab)
    assert ("-paf" in " ".join(needs_of(lab.topology, NODES[0]).packages)) is helpers.stock
    assert (AGENT in provider.machine(NODES[0]).files) is not helpers.stock


@pytest.mark.parametrize("stage", [pipeline.create, pipeline.install, pipeline.setup])
def test_a_stage_that_is_done_is_not_done_again(folder: StateFolder, stage: Stage):
    lab, provider = new_lab(folder)
    run(stage, lab)
    before = list(provider.steps)
    run(stage, lab)
    assert provider.steps == before


@pytest.mark.slow
def test_a_stage_that_was_interrupted_anywhere_is_redone_from_the_last_snapshot(folder: StateFolder):
    lab, clean = new_lab(folder)
    run(pipeline.setup, lab)
    total = len(clean.steps)
    assert total > 60
    for fatal in range(total):
        lab, provider = new_lab(folder)
        taken = 0

        def before(_: Step, fatal: int = fatal) -> None:
            nonlocal taken
            taken += 1
            if taken > fatal:  # whatever comes after it doesn't happen either
                raise Killed

        provider.before = before
        with pytest.raises(Killed):
            run(pipeline.setup, lab)
        assert len(provider.steps) == fatal
        provider.before = lambda _: None
        run(pipeline.setup, lab)
        assert disks(provider) == disks(clean), f"after a kill at step {fatal}, {clean.steps[fatal]}"


def test_a_stage_whose_end_was_not_written_down_is_done_again(folder: StateFolder, monkeypatch: pytest.MonkeyPatch):
    lab, clean = new_lab(folder)
    run(pipeline.setup, lab)
    writes = 3 + 3 + 2 + 3 + 3  # the end of each stage of each machine, and the beginnings of the first two
    write_record, left = StateFolder.record_stages, 0

    def write(*arguments: Any) -> None:
        nonlocal left
        if left == 0:
            raise Killed
        left -= 1
        write_record(*arguments)

    for fatal in range(writes):
        lab, provider = new_lab(folder)
        left = fatal
        with monkeypatch.context() as patched:
            patched.setattr(StateFolder, "record_stages", write)
            with pytest.raises(Killed):
                run(pipeline.setup, lab)
        run(pipeline.setup, lab)
        assert disks(provider) == disks(clean), f"after a kill at write {fatal}"


def test_a_rollback_that_was_killed_before_the_disk_changed_is_not_taken_for_a_stage(folder: StateFolder):
    lab, provider = new_lab(folder)
    run(pipeline.setup, lab)
    expected = disks(provider)

    def before(step: Step) -> None:
        if step.verb == "rollback":
            raise Killed

    provider.before = before
    with pytest.raises(Killed):
        roll_back(lab, "install")
    assert "install" in {lab.stages(name)[-1] for name in NODES}
    provider.before = lambda _: None
    run(pipeline.setup, lab)
    assert disks(provider) == expected


def test_a_rollback_to_a_snapshot_of_ones_own_keeps_the_stages_before_it(folder: StateFolder):
    lab, _ = new_lab(folder)
    run(pipeline.setup, lab)
    asyncio.run(pipeline.take_snapshot(lab, "mine", Silent()))
    roll_back(lab, "mine")
    assert [lab.stages(name)[-1] for name in (*NODES, WITNESS)] == ["setup", "setup", "install"]


def test_a_record_that_can_not_be_read_is_one_line(folder: StateFolder):
    lab, _ = new_lab(folder)
    for text in ("", "[]", '{"a": 1}'):
        folder.stages_file.write_text(text)
        with raises_code(DeploymentError, "state-unreadable", r"stages\.json: .*remove"):
            lab.made("tuchanka2a")


def test_a_machine_that_lacks_a_stage_is_brought_there_alone(folder: StateFolder):
    lab, provider = new_lab(folder)
    run(pipeline.install, lab)
    asyncio.run(pipeline.go_back(lab, provider.machine("tuchanka2b"), "create"))
    del provider.steps[:]
    run(pipeline.install, lab)
    assert {step.machine for step in provider.steps} == {"tuchanka2b"}
    assert provider.machine("tuchanka2b").snapshots() == ("create", "install")


def test_a_cluster_with_one_node_set_up_is_set_up_as_a_whole(folder: StateFolder):
    lab, provider = new_lab(folder)
    run(pipeline.setup, lab)
    expected = {name: list(provider.machine(name).kept) for name in NODES}
    asyncio.run(pipeline.go_back(lab, provider.machine("tuchanka2a"), "install"))
    run(pipeline.setup, lab)
    assert {name: provider.machine(name).kept for name in NODES} == expected


def test_only_the_clusters_asked_for_are_made(folder: StateFolder):
    lab, provider = new_lab(folder, TWO)
    asyncio.run(pipeline.install(lab, (TWO.cluster("tuchanka2"),), Silent()))
    assert set(snapshots(provider)) == {*NODES, WITNESS}
    del provider.steps[:]
    asyncio.run(pipeline.install(lab, TWO.clusters, Silent()))
    assert {step.machine for step in provider.steps} == {"tuchanka1a", "tuchanka1b"}


def test_a_rollback_goes_back_on_every_machine_and_switches_it_off(folder: StateFolder):
    lab, provider = new_lab(folder)
    run(pipeline.setup, lab)
    asyncio.run(provider.machine("tuchanka2a").power_on())
    roll_back(lab, "install")
    assert set(snapshots(provider).values()) == {("create", "install")}
    assert not any(machine.on for machine in provider.machines.values())
    run(pipeline.setup, lab)
    assert provider.machine("tuchanka2a").snapshots()[-1] == "setup"


def test_a_rollback_to_setup_takes_the_witness_to_the_last_stage_it_has(folder: StateFolder):
    lab, provider = new_lab(folder)
    run(pipeline.setup, lab)
    assert provider.machine(WITNESS).files != provider.machine(WITNESS).kept[-1][1]
    assert pipeline.rollback_targets(lab, "setup") == {**dict.fromkeys(NODES, "setup"), WITNESS: "install"}
    roll_back(lab, "setup")
    assert provider.machine(WITNESS).files == provider.machine(WITNESS).kept[-1][1]
    assert provider.machine(WITNESS).snapshots() == ("create", "install")


def test_a_rollback_leaves_machines_alone_that_are_not_made(folder: StateFolder):
    lab, _ = new_lab(folder, TWO)
    asyncio.run(pipeline.setup(lab, (TWO.cluster("tuchanka2"),), Silent()))
    assert set(pipeline.rollback_targets(lab, "install")) == {*NODES, WITNESS}


@pytest.mark.parametrize("name", ["gone", "setup", "of-one", ""])
def test_a_snapshot_that_not_every_machine_could_go_back_to_changes_nothing(folder: StateFolder, name: str):
    lab, provider = new_lab(folder)
    run(pipeline.install, lab)
    asyncio.run(provider.machine("tuchanka2a").snapshot("of-one"))
    before = list(provider.steps), disks(provider)
    with raises_code(UnknownName, "unknown-name", r"choose from: create, install$"):
        roll_back(lab, name)
    assert (list(provider.steps), disks(provider)) == before


def test_a_rollback_in_an_empty_lab_says_that_there_is_nothing(folder: StateFolder):
    lab, _ = new_lab(folder)
    with raises_code(UnknownName, "unknown-name", "choose from: none"):
        roll_back(lab, "create")


def test_a_snapshot_of_the_whole_lab_can_be_gone_back_to(folder: StateFolder):
    lab, provider = new_lab(folder)
    run(pipeline.setup, lab)
    asyncio.run(pipeline.take_snapshot(lab, "mine", Silent()))
    assert all(machine.snapshots()[-1] == "mine" for machine in provider.machines.values())
    assert provider.machine(WITNESS).on  # as it was before
    assert not provider.machine("tuchanka2a").on
    provider.machine("tuchanka2a").files["/later"] = File("")
    roll_back(lab, "mine")
    assert "/later" not in provider.machine("tuchanka2a").files


def test_the_clusters_are_stopped_before_their_machines_are_kept(
    folder: StateFolder, monkeypatch: pytest.MonkeyPatch
):
    """A lab makes a new object of a machine each time, so none is the same as another."""
    lab, provider = new_lab(folder)
    run(pipeline.setup, lab)
    for name in NODES:
        asyncio.run(provider.machine(name).power_on())
    monkeypatch.setattr(provider, "machine", lambda name: alias(provider.machines[name]))
    stopped: list[list[str]] = []
    use_stack(StoppedStack(stopped))
    asyncio.run(pipeline.take_snapshot(lab, "mine", Silent()))
    assert stopped == [[*NODES]]


def alias(machine: FakeMachine) -> FakeMachine:
    """Return one more object for the same machine."""
    another = object.__new__(type(machine))
    another.__dict__ = machine.__dict__
    return another


class StoppedStack:
    """One whose cluster runs, and that notes which nodes it was to stop."""

    def __init__(self, stopped: list[list[str]]) -> None:
        self.stopped = stopped

    async def observe(self, _lab: Lab, cluster: Any) -> Any:
        return SimpleNamespace(name=cluster.name, running=True)

    async def stop(self, _lab: Lab, _cluster: Any, nodes: list[Any]) -> None:
        self.stopped.append([node.name for node in nodes])

    async def start(self, *_: object) -> None:
        """It runs again."""


def test_a_cluster_that_was_made_after_a_snapshot_stays_when_the_others_go_back(folder: StateFolder):
    lab, provider = new_lab(folder, TWO)
    asyncio.run(pipeline.setup(lab, (TWO.cluster("tuchanka2"),), Silent()))
    asyncio.run(pipeline.take_snapshot(lab, "mine", Silent()))
    run(pipeline.setup, lab)
    assert [one.name for one in pipeline.made_later(lab, "mine")] == ["tuchanka1"]
    provider.machine("tuchanka2a").files["/later"] = provider.machine("tuchanka1a").files["/later"] = File("")
    roll_back(lab, "mine")
    assert "/later" not in provider.machine("tuchanka2a").files
    assert "/later" in provider.machine("tuchanka1a").files


def test_a_cluster_that_was_upgraded_since_can_not_stay(folder: StateFolder):
    lab, _ = new_lab(folder, TWO)
    asyncio.run(pipeline.setup(lab, (TWO.cluster("tuchanka2"),), Silent()))
    asyncio.run(pipeline.take_snapshot(lab, "mine", Silent()))
    run(pipeline.setup, lab)
    kept = folder.path / "topologies/mine.toml"
    kept.parent.mkdir()
    kept.write_text(default_text().replace('"192.168.89.1"', '"192.168.89.99"'))
    try:
        with raises_code(DeploymentError, "snapshot-too-old", "tuchanka1 .*'mine'.*upgraded"):
            roll_back(lab, "mine")
    finally:
        kept.unlink()
        kept.parent.rmdir()


@pytest.mark.parametrize("name", ["mine", "setup", "create"])
def test_a_snapshot_with_a_name_that_is_taken_is_refused_before_anything_stops(folder: StateFolder, name: str):
    lab, provider = new_lab(folder)
    run(pipeline.setup, lab)
    asyncio.run(provider.machine("tuchanka2b").snapshot("mine"))
    before = list(provider.steps)
    with raises_code(InputError, "snapshot-exists"):
        asyncio.run(pipeline.take_snapshot(lab, name, Silent()))
    assert provider.steps == before


def test_a_snapshot_of_nothing_is_refused(folder: StateFolder):
    lab, _ = new_lab(folder)
    with raises_code(DeploymentError, "not-created"):
        asyncio.run(pipeline.take_snapshot(lab, "mine", Silent()))


def test_no_secret_is_in_a_command_line_or_on_the_witness(folder: StateFolder):
    lab, provider = new_lab(folder)
    run(pipeline.setup, lab)
    secrets = lab.secrets()
    values = [secrets.replication, secrets.corosync_key, *secrets.services.values()]
    private = Path(folder.ssh / "id_ed25519").read_text()
    for step in provider.steps:
        assert not any(value in step.what for value in values), step.what[:40]
    for name, machine in provider.machines.items():
        for path, file in machine.files.items():
            assert private not in file.content
            if any(value in file.content for value in values):
                assert name != WITNESS
                assert path in {"/etc/corosync/authkey", "/var/lib/postgresql/.pgpass", "/etc/tuchanka/pgpass"}
                assert file.mode & 0o077 == 0
