"""What could not be compared never ends as a success."""

import pytest

from tests.conftest import ROOT
from tests.ui.cli.conftest import Tuchanka
from tuchanka.api.applying import ApplyResult
from tuchanka.api.planning import Proposal
from tuchanka.machines.servers import login_error
from tuchanka.manage.apply.apply import Outcome
from tuchanka.manage.apply.planning.model import Plan, Unseen
from tuchanka.topology.load import load

FILE = ROOT / "tests/servers.toml"
SILENT, REPLICA = Plan(silent={"pg2": "no answer"}), Plan(silent_replicas={"far": "no answer"})
CHANGED = """\
@    WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED!     @\r
The fingerprint for the ED25519 key sent by the remote host is
SHA256:n3w/K+ey.\r
Offending ED25519 key in /home/a b/known_hosts:3\r
Host key for [gate]:2222 has changed and you have requested strict checking.\r
Host key verification failed."""


@pytest.mark.parametrize(
    ("before", "after", "status"),
    [
        (Plan(), None, 0),
        (SILENT, None, 3),
        (Plan(unseen=(Unseen("prod", "the CIB of prod: no answer", is_shared=True),)), None, 3),
        (REPLICA, None, 3),
        (REPLICA, Plan(), 3),
        (Plan(), SILENT, 3),
        (SILENT, Plan(), 0),
    ],
)
def test_apply_succeeds_only_if_it_has_compared_everything_in_the_end(
    tuchanka: Tuchanka, monkeypatch: pytest.MonkeyPatch, before: Plan, after: Plan | None, status: int
):
    done = ApplyResult(Proposal(load(FILE), before), (), after and Outcome(after, {}))
    monkeypatch.setattr("tuchanka.api.deployment.apply_changes", lambda *_: done)
    result = tuchanka("--topology", str(FILE), "--json", "apply")
    assert (result.status, '"not-compared"' in result.err, "no answer" in result.out) == (status, *[bool(status)] * 2)


def test_plan_does_not_pass_over_a_silent_replica(tuchanka: Tuchanka, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("tuchanka.api.deployment.plan_changes", lambda _: Proposal(load(FILE), REPLICA))
    assert tuchanka("--topology", str(FILE), "plan").status == 3


def test_a_changed_host_key_is_named_with_the_command_that_forgets_the_old_key():
    error = login_error("pg1", "ssh pg1", CHANGED)
    assert "the host key of [gate]:2222 has changed to SHA256:n3w/K+ey)" in error.what
    assert "ssh-keygen -f '/home/a b/known_hosts' -R '[gate]:2222'" in error.hint
