"""Faults of a machine's own kernel, clock and disk: what is asked of it, and what puts it right."""

import asyncio
from pathlib import Path

import pytest

from tests.fake_machines import FakeProvider
from tests.trials.faults.described import target_of
from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.runner import Completed
from tuchanka.machines.base import DiskFaults, OwnClock, Panic
from tuchanka.trials.faults import storage
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.fault import Target
from tuchanka.trials.faults.machine import boot, correct_clocks, panic

NODE = "tuchanka2a"


@pytest.fixture
def provider() -> FakeProvider:
    provider = FakeProvider()
    provider.machine(NODE).on = True
    return provider


@pytest.fixture
def target(tmp_path: Path, provider: FakeProvider) -> Target:
    return target_of(tmp_path, provider, "tuchanka2", NODE, "krogan2")


def verbs(provider: FakeProvider) -> list[str]:
    return [f"{step.verb} {step.what}".strip() for step in provider.steps]


@pytest.mark.parametrize(
    ("fault", "asked"),
    [
        ("clock-jump", "step_clock 3600"),
        ("clock-jump-back", "step_clock -3600"),
        ("clock-skew", "skew_clock 83300"),
        ("clock-skew-slow", "skew_clock -83300"),
        ("disk-errors", "fail_disk"),
        ("disk-slow", "slow_disk 100"),
    ],
)
def test_what_is_asked_of_the_machine(fault: str, asked: str, target: Target, provider: FakeProvider):
    asyncio.run(CATALOGUE[fault].apply(target))
    assert verbs(provider) == [asked]


def test_a_clock_before_all_certificates_is_followed_by_a_new_connection(target: Target, provider: FakeProvider):
    asyncio.run(CATALOGUE["clock-before-certificates"].apply(target))
    assert verbs(provider) == ["step_clock -6.31152e+08", "run systemctl try-restart corosync-qdevice"]


def test_a_machine_that_no_watchdog_has_reset_is(target: Target, provider: FakeProvider):
    asyncio.run(panic(target))
    with pytest.raises(DeadlineExceeded):
        asyncio.run(provider.machine(NODE).wait_ready())
    asyncio.run(boot(target))
    asyncio.run(boot(target))
    assert verbs(provider) == ["panic", "reset"]


@pytest.mark.parametrize(("status", "resets"), [(0, 0), (1, 1)])
def test_a_file_system_that_has_given_up_takes_a_reset(
    status: int, resets: int, target: Target, provider: FakeProvider
):
    provider.script = [("touch", Completed(status, "", "Input/output error"))]
    asyncio.run(storage.heal_disks(target))
    assert verbs(provider).count("reset") == resets


class Container:
    """Has no kernel of its own, and would fail at anything."""


def test_containers_have_nothing_to_heal(target: Target):
    containers = Target(target.deployment, NODE, (Container(),))  # type: ignore[arg-type]
    assert not isinstance(Container(), Panic | OwnClock | DiskFaults)
    for heal in (correct_clocks, boot, storage.heal_disks):
        asyncio.run(heal(containers))
