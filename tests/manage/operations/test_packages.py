from tuchanka.machines.systems.apt import parse_changes
from tuchanka.machines.systems.system import Change

SIMULATED = """\
NOTE: This is only a simulation!
Inst libpq5 [17.9-0+deb13u1] (17.12-0+deb13u1 Debian-Security:13/stable-security [amd64])
Inst linux-image-6.12.90 (6.12.90-1 Debian:13.6/stable [amd64])
Conf libpq5 (17.12-0+deb13u1 Debian-Security:13/stable-security [amd64])
"""


def test_what_apt_would_install_is_read_with_both_versions():
    assert parse_changes(SIMULATED) == (
        Change("libpq5", "17.9-0+deb13u1", "17.12-0+deb13u1"),
        Change("linux-image-6.12.90", "", "6.12.90-1"),
    )
    assert parse_changes("0 upgraded, 0 newly installed, 0 to remove and 0 not upgraded.\n") == ()
