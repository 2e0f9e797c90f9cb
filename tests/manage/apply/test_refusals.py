"""What ``apply`` refuses before it changes anything: other data in a copy's place, and an unknown PAF."""

import asyncio
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from unittest.mock import patch

import pytest

from tests import fake_machines
from tests.made import make
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.base.findings import Finding
from tuchanka.base.runner import Completed
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.apply.acting.copies import refuse_foreign_data
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.rehearsal import rehearse_work
from tuchanka.manage.apply.steps.base import Work
from tuchanka.manage.apply.steps.members import CopyInstance
from tuchanka.manage.apply.steps.updates import MigrateCluster
from tuchanka.manage.apply.transition import Transition
from tuchanka.node.data_directory import CONTROL
from tuchanka.postgres.dependencies import PROBE
from tuchanka.stacks.common.replication_tls import NO_ROOT
from tuchanka.topology.load import default_text, load, parse
from tuchanka.topology.types import Topology

TOPOLOGY = load(None)
A, B = "tuchanka2a", "tuchanka2b"


def make_lab(script: fake_machines.Script, topology: Topology = TOPOLOGY) -> Lab:
    provider = fake_machines.FakeProvider(script)
    make(provider, A, B)
    return Lab(StateFolder(Path("/nowhere")), topology, provider)


def dump_control(system: int) -> str:
    return f"\n {CONTROL.pack(system, 1, 1).hex(' ')}\n"


def copy_onto(identifier: str) -> None:
    lab = make_lab(
        [(f"^{node} .*od -An", Completed(0, text, "")) for node, text in ((A, dump_control(7)), (B, identifier))]
    )
    asyncio.run(refuse_foreign_data(lab, TOPOLOGY.cluster_of(B).instances[0], B, (A,)))


@pytest.mark.parametrize("identifier", ["", dump_control(7)], ids=["empty", "a copy"])
def test_an_empty_directory_and_a_copy_are_accepted(identifier: str):
    copy_onto(identifier)


@pytest.mark.parametrize("identifier", [dump_control(8), "\n"], ids=["another database", "other files"])
def test_other_data_is_not_taken_for_a_copy(identifier: str):
    with raises_code(DeploymentError, "foreign-data"):
        copy_onto(identifier)


def test_a_lagging_standby_is_waited_for_and_any_other_problem_is_refused():
    def rehearse_with(*problems: Finding) -> list[str]:
        with patch.object(Transition, "find_problems", return_value=problems):
            return asyncio.run(rehearse_work(Transition(lab, {"": lab}), Plan(), work, Silent()))

    lab, work = make_lab(lambda _: None), replace(Work((), (), (), ()), serving=("tuchanka2",))
    lag = Finding("behind", "is catching up").locate_on_copy("krogan2", B)
    assert (rehearse_with(), rehearse_with(lag)) == ([], ["tuchanka2"])
    with pytest.raises(DeploymentError, match="witness is off"):
        rehearse_with(lag, Finding("node-off", "witness is off", subject="witness"))


@pytest.mark.parametrize("trusting", [(A,), ()])
def test_a_certificate_is_refused_unless_one_node_trusts_its_authority(trusting: tuple[str, ...]):
    root = "-----BEGIN CERTIFICATE-----\nroot\n-----END CERTIFICATE-----\n"

    def verify(step: fake_machines.Step) -> Completed | None:
        if "/srv/db.crt" not in step.what:
            return None
        return Completed(0, root, "") if step.machine in trusting or root in step.what else Completed(NO_ROOT, "", "")

    header = "[clusters.tuchanka2.instances.krogan2]\n"
    text = default_text().replace(header, f'{header}settings.ssl_cert_file = "/srv/db.crt"\n')
    lab = make_lab(verify, parse(text, "my.toml"))
    work = Work((MigrateCluster("tuchanka2", "use TLS"),), (), (), ("tuchanka2",))
    with nullcontext() if trusting else pytest.raises(DeploymentError, match="could not verify"):
        asyncio.run(rehearse_work(Transition(lab, {"": lab}), Plan(), work, Silent()))


@pytest.mark.parametrize(
    ("kind", "package", "is_refused"), [("library", "", True), ("library", "some", False), ("dictionary", "", False)]
)
def test_a_joining_node_is_refused_for_what_it_cannot_be_given(kind: str, package: str, *, is_refused: bool):
    def answer(step: fake_machines.Step) -> Completed | None:
        if "packages" in step.what:
            return Completed(0, f"{package}\n", "")
        if PROBE not in step.stdin:
            return None
        return Completed(0, (f"{kind} x shop /x " if step.machine == A else "file /x   ") + "\nunread 0 \n", "")

    lab, work = make_lab(answer), Work((CopyInstance(B, "krogan2"),), (), (), ())
    with raises_code(DeploymentError, "dependency-missing") if is_refused else nullcontext():
        asyncio.run(rehearse_work(Transition(lab, {"": lab}), Plan(), work, Silent()))
