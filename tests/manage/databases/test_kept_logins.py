"""Which passwords and logins outlast a PITR."""

import pytest

from tuchanka.manage.databases.catalog import ExistingRole
from tuchanka.manage.databases.kept_logins import decide_logins
from tuchanka.services.scram import verifier

RETIRED, CURRENT, INTRUDERS = (ExistingRole(verifier=verifier(word, b"salt")) for word in ("old", "new", "bad"))
OTHERS = {"postgres": ExistingRole()}


@pytest.mark.parametrize(
    ("before", "password", "statement", "is_named"),
    [
        (CURRENT, "new", CURRENT.verifier, False),
        (RETIRED, "old", "", False),
        (RETIRED, None, "", False),
        (INTRUDERS, "old", "", False),
        (INTRUDERS, "new", "", True),
        (CURRENT, None, "", True),
        (ExistingRole(can_log_in=False), None, "nologin", False),
        (None, None, "", True),
    ],
)
def test_only_a_confirmed_password_and_a_revoked_login_are_kept(before, password, statement, is_named):
    old = OTHERS | ({"app": before} if before else {})
    kept = decide_logins(old, OTHERS | {"app": RETIRED}, {"app": password} if password else {})
    assert [statement in made for made in kept.statements] == [True] * bool(statement)
    assert kept.reverted == ["app"] * is_named


def test_without_the_old_primary_only_the_files_tell_of_a_change():
    assert decide_logins({}, {"app": RETIRED, "other": RETIRED}, {"app": "new"}) == ([], ["app"])
