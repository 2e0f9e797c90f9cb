"""How ``apply`` writes the nodes' package, and puts a new package in force."""

import asyncio
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tuchanka.base.runner import Completed
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.manage.apply.acting.files import activate_files, write_files
from tuchanka.migrations.servers.old_files import OLD_BUNDLES
from tuchanka.services import monitor
from tuchanka.services.node_package import HOME, LINK
from tuchanka.stacks.pacemaker.render.pairs import RESTART_KEEPERS
from tuchanka.topology.load import load
from tuchanka.topology.monitoring import Metrics

PAIR = load(Path(__file__).parents[3] / "examples/pair.toml")
MODULE, GONE, LAUNCHER = f"{LINK}tuchanka/node/session.py", f"{LINK}tuchanka/gone.py", f"{HOME}/pair/__main__.py"


def make_machine(status: int = 0) -> AsyncMock:
    machine = AsyncMock()
    machine.name, machine.run.return_value = "tuchanka2a", Completed(status, "", "")
    return machine


def test_nothing_is_changed_through_the_link_which_is_switched_before_a_launcher():
    machine = make_machine()
    asyncio.run(write_files(machine, PAIR, [LAUNCHER, MODULE, GONE]))
    assert not [path for call in machine.put.call_args_list for path in call.args[0] if path.startswith(LINK)]
    lines = machine.run.call_args.kwargs["stdin"].decode().splitlines()
    switch, rename = (line for line in lines if line.startswith(("mv ", "rm ")) or line == "switch_package")
    assert (switch, rename.split()[-1]) == ("switch_package", LAUNCHER)


@pytest.mark.parametrize("is_missing", [True, False])
def test_a_launcher_brings_a_missing_package_along(*, is_missing: bool):
    machine = make_machine(int(is_missing))
    asyncio.run(write_files(machine, PAIR, [LAUNCHER]))
    assert (b"switch_package" in machine.run.call_args.kwargs["stdin"]) == is_missing


@pytest.mark.parametrize("paths", [[MODULE], [MODULE, LAUNCHER]])
def test_a_new_package_restarts_a_daemon_once(paths: list[str]):
    machine = make_machine()
    asyncio.run(activate_files(machine, PAIR, paths))
    assert sum(RESTART_KEEPERS in call.args[0] for call in machine.run.call_args_list) == 1


@pytest.mark.parametrize("stack", ["pacemaker", "patroni"])
def test_the_monitor_moves_from_its_bundle_into_the_package(stack: str) -> None:
    example = PAIR if stack == "pacemaker" else load(Path(__file__).parents[3] / "examples/patroni.toml")
    topology, machine = replace(example, metrics=Metrics()), make_machine()
    machine.name = topology.clusters[0].nodes[0].name
    launcher, bundled = f"{monitor.PROGRAM}/__main__.py", f"{monitor.PROGRAM}/tuchanka/cluster/state.py"
    files = machine_files(topology, machine.name)
    assert [path for path in files if path.startswith(f"{monitor.PROGRAM}/")] == [launcher]
    assert files[launcher].content.endswith(f'run_program("{stack}-monitor")\n')
    assert not bundled.startswith(OLD_BUNDLES)  # so the plan has it as a leftover

    asyncio.run(write_files(machine, topology, [MODULE, launcher, bundled]))
    script = machine.run.call_args.kwargs["stdin"].decode()
    assert script.index("\nswitch_package\n") < script.index(f"mv -T {launcher}") < script.index(f"rm -f {bundled}")
    assert monitor.STATE not in script

    asyncio.run(activate_files(machine, topology, [MODULE]))
    assert sum(monitor.RESTART in call.args[0] for call in machine.run.call_args_list) == 1
