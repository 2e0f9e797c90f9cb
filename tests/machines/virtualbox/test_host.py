"""What doctor says of a host for VirtualBox, from what the host says of itself."""

from ipaddress import IPv4Network

import pytest

from tuchanka.machines.providers.virtualbox import provider

LAB = IPv4Network("192.168.89.0/24")


def test_the_version_is_read_and_the_oldest_kept() -> None:
    assert provider.version_in("WARNING: no driver\n7.2.22_Debianr175245\n") == (7, 2, 22)
    assert provider.of_version((7, 1, 0)).ok
    assert not provider.of_version((7, 0, 26)).ok
    assert provider.of_version(()).found == "there is no VBoxManage"


@pytest.mark.parametrize(
    ("version", "loaded", "at_load", "ok"),
    [
        ((7, 2, 8), True, "Y", False),
        ((7, 2, 8), True, "N", True),
        ((7, 2, 8), True, "", True),
        ((7, 2, 8), False, "", True),
        ((7, 2, 10), True, "Y", True),
        ((7, 2, 10), True, "N", False),
        ((7, 2, 10), False, "", True),
    ],
)
def test_kvm_must_keep_off_old_versions_and_be_there_for_new_ones(
    version: tuple[int, ...], loaded: bool, at_load: str, ok: bool
) -> None:
    check = provider.of_kvm(version, loaded=loaded, at_load=at_load)
    assert check.ok == ok
    assert bool(check.remedy) == (not ok)


def test_a_network_has_to_be_allowed_and_the_remedy_keeps_what_was() -> None:
    refused = provider.of_networks("", LAB)
    assert not refused.ok
    assert "* 192.168.56.0/21\\n* 192.168.89.0/24" in refused.remedy
    assert provider.of_networks("* 192.168.56.0/21\n* 192.168.89.0/24\n", LAB).ok
    assert provider.of_networks("* 0.0.0.0/0 ::/0\n", LAB).ok
    assert "56.0" not in provider.of_networks("* 10.0.0.0/8\n", LAB).remedy
    assert provider.of_networks("", IPv4Network("192.168.60.0/24")).ok
