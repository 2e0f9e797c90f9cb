"""The timers of the quorum device tolerate what is promised, and give a lost node's vote away in time."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tuchanka.cluster.contract.blueprint import profile_timeouts
from tuchanka.stacks.pacemaker.timing import qdevice
from tuchanka.stacks.pacemaker.timing.derive import derive
from tuchanka.stacks.pacemaker.timing.predict import fenced_when_paused_s
from tuchanka.stacks.pacemaker.timing.rules import quorum_device_decides_in_time, stale_vote_expires_in_time
from tuchanka.stacks.pacemaker.timing.timeouts import FAST, PROFILES
from tuchanka.topology.failover import ALL, STOCK, Helpers
from tuchanka.topology.load import load

DEFAULT = load(None)
STEADY = derive(replace(DEFAULT, profile="steady"), needs_witness=True)


def test_a_lone_primary_survives_the_pause_that_a_pair_survives():
    assert qdevice.tolerated_pause_ms(STEADY) == 1000 * fenced_when_paused_s(STEADY) == 4000
    assert qdevice.tolerated_cut_ms(STEADY) == 3280


def test_the_default_options_tolerate_half_a_heartbeat():
    assert qdevice.tolerated_pause_ms(replace(STEADY, qdevice_timeout_ms=2000, stock_qdevice=True)) == 800


@pytest.mark.parametrize("profile", PROFILES)
def test_the_profiles_list_the_timeout_that_is_derived(profile: str):
    assert derive(replace(DEFAULT, profile=profile)) == PROFILES[profile]


def test_an_existing_deployment_gets_the_longer_timeout_unless_its_topology_sets_another():
    steady = replace(DEFAULT, profile="steady")
    existing = replace(steady, profile_was=profile_timeouts(steady) | {"qdevice_timeout_ms": 2000})
    assert derive(existing, needs_witness=True).qdevice_timeout_ms == 8000
    assert derive(replace(existing, overrides={"qdevice_timeout_ms": 3000})).qdevice_timeout_ms == 3000


@given(st.integers(200, 20000), st.integers(200, 30000), st.sampled_from([ALL, STOCK]), st.booleans())
def test_the_rules_hold_for_a_derived_timeout_and_for_any_that_stock_options_allow(
    token: int, sync: int, helpers: Helpers, is_set: bool
):
    overrides = {"token_ms": token, "consensus_ms": token * 6 // 5, "qdevice_sync_timeout_ms": sync}
    if is_set:
        overrides["qdevice_timeout_ms"] = sync * 5 // 6
    timing = derive(replace(DEFAULT, overrides=overrides, helpers=helpers))
    assert quorum_device_decides_in_time(timing).holds
    assert stale_vote_expires_in_time(timing).holds


@pytest.mark.parametrize(("timeout", "heartbeat"), [(100, 100), (125, 100), (600, 480), (10**6, 640)])
def test_the_heartbeat_has_bounds(timeout: int, heartbeat: float):
    assert qdevice.heartbeat_ms(replace(FAST, qdevice_timeout_ms=timeout)) == heartbeat


def test_a_failover_waits_little_for_the_vote():
    assert qdevice.mean_vote_delay_ms(STEADY) == 245
    assert qdevice.mean_vote_delay_ms(replace(STEADY, qdevice_timeout_ms=2000)) == 0
