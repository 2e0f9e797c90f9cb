from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.stacks.patroni.clusters import VIP, changed, example
from tuchanka.manage.lint.topology import lint
from tuchanka.stacks.patroni.settings import PROFILES, Settings, margin_s, predict, rules, settings_of
from tuchanka.topology.prediction import Reaction
from tuchanka.trials.faults.conditions import serves


def test_both_profiles_keep_every_rule() -> None:
    assert all(rule.holds for settings in PROFILES.values() for rule in rules(settings))


def test_single_keys_differ_from_the_profile() -> None:
    topology = changed(('profile = "default"', 'profile = "tight"\nttl = 25\nfailsafe_mode = true'))
    assert settings_of(topology.clusters[0]) == Settings("tight", 25, 1, 3, failsafe_mode=True)
    assert settings_of(example().clusters[0]) == Settings()


@given(st.integers(20, 100), st.integers(1, 50), st.integers(3, 50))
def test_what_patroni_would_change_by_itself_breaks_a_rule(ttl: int, loop_wait: int, retry: int) -> None:
    found = {rule.name: rule for rule in rules(Settings(ttl=ttl, loop_wait=loop_wait, retry_timeout=retry))}
    assert found["lease over two tries"].holds == (loop_wait + 2 * retry <= ttl)
    if all(rule.holds for rule in found.values()):
        assert margin_s(Settings(ttl=ttl, loop_wait=loop_wait, retry_timeout=retry)) > 0


@pytest.mark.parametrize(("profile", "least", "most"), [("default", 22, 37), ("tight", 20, 27)])
def test_a_silent_primary_is_replaced_when_its_lease_is_over(profile: str, least: float, most: float) -> None:
    prediction = predict(PROFILES[profile], "failover")
    assert prediction is not None
    assert least < prediction.seconds < most


@pytest.mark.parametrize("reaction", ["move", "failed stop"])
def test_a_primary_that_cannot_write_or_fork_is_replaced_before_its_lease_ends(reaction: Reaction) -> None:
    prediction = predict(PROFILES["default"], reaction)
    assert prediction is not None
    assert PROFILES["default"].retry_timeout < prediction.seconds < PROFILES["default"].ttl / 2


def said(*changes: tuple[str, str]) -> dict[str, str]:
    """Key → what is wrong with it."""
    return {one.where.rpartition(".")[2]: one.what for one in lint(changed(*changes)) if one.severity == "error"}


@pytest.mark.parametrize(
    ("old", "new", "key"),
    [
        (VIP, f'{VIP}\nstandby_vips = [{{ name = "r", address = "192.168.98.104" }}]', "standby_vips"),
        (VIP, f'{VIP}\nfailback = "automatic"', "failback"),
        (VIP, f"{VIP}\nsynchronous = {{ other_site_first = true }}", "other_site_first"),
        (VIP, f"{VIP}\nsynchronous = {{ count = 2 }}", "count"),
        ('profile = "default"', "loop_wait = 11", "ttl"),
        ('stack = "patroni"\nwitness = true', 'stack = "patroni"\nwitness = false', "witness"),
    ],
)
def test_what_patroni_can_not_do_is_one_error(old: str, new: str, key: str) -> None:
    assert said() == {}
    assert list(said((old, new))) == [key]


@pytest.mark.parametrize(("asked", "told"), [(20, True), (25, False)])
def test_a_value_that_patroni_would_not_take_is_named(asked: int, told: bool) -> None:
    found = lint(changed((VIP, f"{VIP}\nsettings = {{ max_connections = {asked} }}")))
    assert [one.severity for one in found if one.where.endswith("max_connections")] == (["warning"] if told else [])


def test_two_nodes_can_be_synchronous() -> None:
    assert said((VIP, f"{VIP}\nsynchronous = {{}}")) == {}


def test_a_synchronous_primary_goes_on_alone_unless_it_is_strict() -> None:
    synchronous = (VIP, f"{VIP}\nsynchronous = {{}}")
    (cluster,) = changed(synchronous).clusters
    assert serves(cluster, cluster.instances[0], ["tuchanka2b"])
    (cluster,) = changed(synchronous, ('profile = "default"', "synchronous_mode_strict = true")).clusters
    assert not serves(cluster, cluster.instances[0], ["tuchanka2b"])


def test_a_primary_has_time_to_stop_before_its_watchdog_fires() -> None:
    tight = Settings(ttl=28, loop_wait=10, retry_timeout=9)
    assert [rule.name for rule in rules(tight) if not rule.holds] == ["cut-off primary stops first"]
    assert all(rule.holds for rule in rules(replace(tight, watchdog="off")))


@pytest.mark.parametrize(("mode", "severity"), [("off", None), ("automatic", "warning"), ("required", "error")])
def test_two_primaries_on_a_node_share_no_watchdog(mode: str, severity: str | None) -> None:
    second = f"{VIP}\n[clusters.tuchanka2.instances.second]\nport = 5433\nhome = 'tuchanka2b'\n"
    second += 'primary_vip = { name = "second", address = "192.168.98.104" }'
    found = lint(changed((VIP, second), ('profile = "default"', f'watchdog = "{mode}"')))
    assert next((one.severity for one in found if one.where.endswith("patroni.watchdog")), None) == severity
