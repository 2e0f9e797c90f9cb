"""Who has changed a file, and what is shown of it."""

import pytest

from tuchanka.base.files import File
from tuchanka.cluster.contract.configuration import ChangeImpact
from tuchanka.cluster.deployment.record import digest
from tuchanka.manage.apply.planning.compare import compare_files, mask_secrets
from tuchanka.manage.apply.planning.model import Difference
from tuchanka.manage.apply.planning.observe import Observed, ObservedFile
from tuchanka.manage.apply.planning.wanted import Wanted


def compare(there: str, recorded: str, *paths: str, rights: str = "644 root:root") -> list[Difference]:
    now, before = dict.fromkeys(paths, File("new")), dict.fromkeys(paths, File("old"))
    wanted = Wanted("a", now, {}, (before,), dict.fromkeys(paths, ChangeImpact("nothing")))
    found = {path: ObservedFile(path, rights, digest(there), text=there) for path in paths}
    return list(compare_files(wanted, Observed(found, dict.fromkeys(paths, digest(recorded)) if recorded else {})))


@pytest.mark.parametrize(
    ("there", "recorded", "origin"),
    [("old", "", "topology"), ("older", "older", "version"), ("mine", "old", "hand"), ("mine", "", "unknown")],
)
def test_the_record_tells_a_hand_from_another_version(there: str, recorded: str, origin: str):
    (found,) = compare(there, recorded, "/etc/x")
    assert (found.origin, found.lines[-2:]) == (origin, (f"-{there}", "+new"))


def test_rights_count():
    assert compare("new", "new", "/etc/x") == []
    (found,) = compare("new", "new", "/etc/x", rights="666 root:root")
    assert (found.origin, found.lines) == ("hand", ("has the permissions 666 root:root, wanted 644 root:root",))


def test_our_programs_are_one_line_unless_somebody_has_changed_them():
    paths = "/usr/lib/tuchanka/a.py", "/usr/local/bin/b"
    assert [(found.kind, found.lines) for found in compare("older", "older", *paths)] == [("programs", ())]
    assert tuple(found.subject for found in compare("mine", "older", *paths)) == paths


@pytest.mark.parametrize(
    "line",
    [
        'host all all all ldap ldapbindpasswd="top hidden"',
        "host all all all radius radiussecrets=hidden",
        "primary_conninfo = 'host=a password=hidden'",
        "primary_conninfo = 'host=a password=''hidden'''",
        "primary_conninfo = 'postgresql://me:hidden@a/'",
        "  password: hidden",
        "-resource fence parameter passwd = hidden",
    ],
)
def test_a_secret_that_somebody_wrote_is_not_shown(line: str):
    assert "hidden" not in mask_secrets(line)


def test_corosyncs_token_is_no_secret():
    assert mask_secrets("+    token: 3000") == "+    token: 3000"
    assert mask_secrets("+    token: 3000a") == "+    token: *"
