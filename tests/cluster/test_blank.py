"""What ``status`` says about servers that have none of tuchanka's files."""

import asyncio
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from tests.cluster.monitoring.test_alarms import HEALTHY
from tests.manage.apply.test_former_owner import PROD
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, MachineError
from tuchanka.base.findings import Finding
from tuchanka.base.runner import Completed
from tuchanka.cluster import blank
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.state import PairState
from tuchanka.stacks.common.readiness import places, read_places

CLUSTER, APPLY = PROD.clusters[0], ("tuchanka", "apply")
RESTORE = ("run 'tuchanka restore pg2'", ("tuchanka", "restore", "pg2"))
FINDINGS = (
    Finding("writes-down", "writes to shop are DOWN", *RESTORE, subject="shop"),
    Finding("node-stopped", "pg2 does not run the cluster", *RESTORE, subject="pg2"),
    Finding("disk", "lacks a directory").attribute_to_copy("shop", "pg2"),
    Finding("pair-waiting", "shop is waiting for pg2").locate_on_copy("shop", "pg2"),
    Finding("service", "qw: the repository is full", subject="qw"),
)


def correct(*names: str) -> list[tuple[str, str, tuple[str, ...]]]:
    return [(own.code, own.subject, own.remedy) for own in blank.correct_findings(FINDINGS, PROD, CLUSTER, names)]


def test_without_a_blank_machine_the_findings_stay():
    assert blank.correct_findings(FINDINGS, PROD, CLUSTER, ()) == [*FINDINGS]


def test_a_blank_node_needs_apply_and_its_effect_on_the_service_is_still_told():
    assert correct("pg2") == [
        ("writes-down", "shop", APPLY),
        ("machine-blank", "pg2", APPLY),
        ("pair-waiting", "shop on pg2", ()),
        ("service", "qw", ()),
    ]
    assert "restore" not in blank.correct_findings(FINDINGS, PROD, CLUSTER, ["pg2"])[0].text


def test_a_blank_witness_has_no_problems_of_services():
    assert [found for found in correct("qw") if found[1] == "qw"] == [("machine-blank", "qw", APPLY)]
    problems = blank.replace_service_problems({"qw": ("mount it",), "pg1": ("late",)}, ["qw"])
    assert problems == {"qw": (f"qw: {blank.IS_BLANK}",), "pg1": ("late",)}


def test_the_loss_of_all_nodes_names_the_recovery_but_does_not_make_it_the_remedy():
    assert correct("pg1", "pg2") == [
        ("writes-down", "shop", APPLY),
        ("cluster-blank", "prod", APPLY),
        ("service", "qw", ()),
    ]
    assert "--from-archive" in blank.correct_findings(FINDINGS, PROD, CLUSTER, ["pg1", "pg2"])[1].text


def test_a_pair_of_blank_nodes_waits_for_neither():
    pair = PairState("waiting", "pg1", "is waiting for pg1")
    state = replace(HEALTHY, instances=(replace(HEALTHY.instances[0], pair=pair),))
    names = [node.name for node in state.nodes]
    assert [blank.correct_state(state, own).instances[0].pair for own in (names[:1], names)] == [pair, None]


@dataclass
class Answering:
    name: str

    async def run(self, argv: Sequence[str]) -> Completed:
        if self.name == "hung":
            await asyncio.Event().wait()
        if self.name == "off":
            raise MachineError("can't be reached by SSH")
        return Completed(0, "blank\n" * (self.name == "pg2"), "")


def test_only_an_answer_makes_a_server_blank(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(Servers, "machine", lambda _, name: Answering(name))
    monkeypatch.setattr(blank, "ANSWER_S", 0.05)
    assert asyncio.run(blank.find_blank(Servers(PROD), ["pg1", "pg2", "hung", "off"])) == {"pg2"}
    with raises_code(DeploymentError, "installation-lost", "tuchanka apply"):
        asyncio.run(blank.refuse_blank(Servers(PROD), "pg2"))


def test_a_missing_directory_is_no_damaged_disk(tmp_path: Path):
    script = places([str(tmp_path), str(tmp_path / "gone")], [str(tmp_path)])
    shown = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=True).stdout
    assert [reason.says for reason in read_places(shown)] == [f"lacks the directory {tmp_path}/gone"]
