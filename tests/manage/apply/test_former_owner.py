"""When a witness may be taken from another deployment, and what the takeover does to that machine."""

import asyncio
import os
import re
import subprocess
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.conftest import ROOT
from tests.fake_machines import FakeProvider
from tests.manage.apply.test_servers import FIT
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, Problem
from tuchanka.base.runner import Completed
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.bare import find_obstacles, inspect_bare_server, list_checks
from tuchanka.manage.apply.planning.former_owner import judge_former_owner, omit_owned, release_machine, render_script
from tuchanka.manage.apply.planning.model import FormerOwner, Plan
from tuchanka.manage.apply.words import describe_plan
from tuchanka.manage.install.inventory import list_installed_files
from tuchanka.services.observer import SERVED_NODES
from tuchanka.topology.load import parse

TEXT = (ROOT / "tests/servers.toml").read_text().partition("standby_vips")[0]
TEXT += '[archive]\nhost = "qw"\npassphrase_file = "passphrase"\n[metrics]\n'
PROD = parse(TEXT, "my.toml")
PATRONI = parse(TEXT.replace("witness = true", 'witness = true\nstack = "patroni"'), "my.toml")
VOTING = parse(TEXT.partition("[archive]")[0], "my.toml")
QNETD = "/etc/default/corosync-qnetd"
SAME = ("node prod pg1 10.77.0.11", "node prod pg2 10.77.0.12")
OTHER = ("node prod pg1 10.77.0.11", "node prod pg9 10.77.0.99")


def judge(*lines: str) -> FormerOwner | Problem | None:
    return judge_former_owner(PROD, "qw", "\n".join((*lines, "archive /archive", "end of report")))


def test_a_machine_without_a_deployment_needs_no_takeover():
    assert judge_former_owner(PROD, "qw", "") is None


def test_a_report_that_breaks_off_permits_nothing():
    assert isinstance(judge_former_owner(PROD, "qw", "\n".join(SAME)), Problem)


@pytest.mark.parametrize(
    ("lines", "doubt"),
    [
        ((*SAME, "written /archive/a", "peer 10.77.0.11"), ""),
        (OTHER, "no answer comes from pg9 (10.77.0.99)"),
        ((), "its nodes are unknown"),
    ],
)
def test_a_deployment_is_known_to_be_lost_only_if_all_its_nodes_are_replaced(lines: tuple[str, ...], doubt: str):
    assert judge(*lines) == FormerOwner("qw", doubt, "/archive")


@pytest.mark.parametrize(
    ("lines", "words"),
    [
        ((*SAME, "life its etcd has quorum"), "its etcd has quorum"),
        ((*SAME, "peer 192.0.2.1"), "192.0.2.1 is connected"),
        ((*OTHER, "answers 10.77.0.99"), "pg9 (10.77.0.99) answers"),
        ((*OTHER, "written /archive/a"), "its archive was written"),
        (("written /archive/a",), "its archive was written"),
        (("role replica",), "is a replica of another deployment"),
        ((*SAME, "role node"), "is a node of another deployment"),
    ],
)
def test_a_machine_that_is_in_use_or_has_data_is_never_taken(lines: tuple[str, ...], words: str):
    found = judge(*lines)
    assert isinstance(found, Problem)
    assert words in found.what


def test_only_the_former_deployments_ports_and_files_are_no_obstacles():
    owner = FormerOwner(
        "qw", paths=("/etc/tuchanka/tls.pem", "/usr/lib/tuchanka"), ports=(2379, 9751), has_voter=True
    )
    shown = FIT | {
        "addresses": "10.77.0.13",
        "listening": "10.77.0.13:9751\n*:2379\n[::]:8432",
        "files": "/etc/tuchanka/tls.pem\n/usr/lib/tuchanka/observer\n/etc/default/etcd",
        "taken": "it has the data of an etcd",
    }
    found = [obstacle.what for obstacle in find_obstacles(PATRONI, "qw", omit_owned(shown, owner), ours=False)]
    assert found == [
        "the port 8432 is in use",
        "/etc/default/etcd was not written by tuchanka, and would be replaced",
    ]
    assert omit_owned(shown, replace(owner, has_voter=False))["taken"] == shown["taken"]


@pytest.mark.parametrize(
    ("connected", "recorded", "obstacles"),
    [
        ("other", QNETD, []),
        ("prod", QNETD, ["already votes for another cluster named prod"]),
        ("other", "", [f"{QNETD} was not written by tuchanka, and would be replaced"]),
    ],
)
def test_a_witness_that_only_votes_is_shared_unless_a_cluster_has_the_same_name(
    connected: str, recorded: str, obstacles: list[str]
):
    shown = dict.fromkeys(list_checks(VOTING, "qw", ()), "")
    shown |= {"system": "systemd", "addresses": "10.77.0.13", "files": QNETD, "recorded": recorded}
    report = "".join(f"@@{name}\n{text}\n" for name, text in shown.items())
    listed = f'Cluster "{connected}":\n'
    provider = FakeProvider(lambda step: Completed(0, listed if "qnetd-tool" in step.what else report, ""))
    asyncio.run(provider.machine("qw").power_on())
    deployment = SimpleNamespace(topology=VOTING, machine=provider.machine)
    found, owner = asyncio.run(inspect_bare_server(deployment, "qw", (), ours=False, known=False))  # type: ignore[arg-type]
    assert ([obstacle.what for obstacle in found], owner) == (obstacles, None)


def test_a_doubt_needs_the_option_take_over():
    certain = Plan(bare=("pg1", "pg2", "qw"), new=("prod",), former_owners=(FormerOwner("qw", archive="/archive"),))
    assert decide_steps(certain, PROD, PROD).clusters == ("prod",)
    assert "  its backups and WAL in /archive stay as they are" in describe_plan(certain, PROD)
    doubtful = replace(certain, former_owners=(FormerOwner("qw", "its nodes are unknown"),))
    with raises_code(DeploymentError, "other-deployment", "--take-over"):
        decide_steps(doubtful, PROD, PROD)
    assert decide_steps(doubtful, PROD, PROD, take_over=True).steps


def test_a_blank_node_is_not_installed_while_the_only_other_node_is_unknown():
    plan = Plan(bare=("pg1",), silent={"pg2": "the host key of pg2 has changed"})
    with raises_code(DeploymentError, "node-unavailable", "the host key of pg2 has changed"):
        decide_steps(plan, PROD, PROD)


@pytest.mark.parametrize("lines", [(*SAME, "life its etcd has quorum"), OTHER])
def test_a_deployment_that_has_changed_since_the_plan_keeps_its_machine(lines: tuple[str, ...]):
    provider = FakeProvider(lambda _: Completed(0, "\n".join((*lines, "end of report")), ""))
    asyncio.run(provider.machine("qw").power_on())
    deployment = SimpleNamespace(topology=PROD, machine=provider.machine)
    with pytest.raises(DeploymentError):
        asyncio.run(release_machine(deployment, FormerOwner("qw")))  # type: ignore[arg-type]
    assert not [step for step in provider.steps if "set -- release" in step.what]


def test_only_the_machines_of_one_deployment_record_its_nodes():
    assert machine_files(PROD, "qw")[SERVED_NODES].content == "prod pg1 10.77.0.11\nprod pg2 10.77.0.12\n"
    assert SERVED_NODES not in machine_files(VOTING, "qw")


def run_below(root: Path, action: str) -> str:
    """Run the script on a tree of files, with programs that only record their calls."""
    script = render_script(PATRONI, action).replace("cd /\n", "")
    script = re.sub(r"(?<![\w/])/(etc|usr/lib|var/lib|run)\b", rf"{root}\g<0>", script)
    for program in ("systemctl", "ss", "nft", "etcdctl", "certutil", "sync", "timeout"):
        fails = program == "etcdctl"
        (root / program).write_text(
            f'#!/bin/sh\necho {program} "$@" >> {root}/calls\n[ $1 != is-active ] && exit {fails:d}'
        )
        (root / program).chmod(0o755)
    environment = {"PATH": f"{root}:{os.environ['PATH']}"}
    shell = ["sh", "-ec" if action == "release" else "-c", script]
    return subprocess.run(shell, env=environment, capture_output=True, text=True, check=True).stdout


def test_the_release_moves_the_installation_aside_and_leaves_the_rest(tmp_path: Path):
    rendered = machine_files(PATRONI, "qw")
    others = ["/etc/systemd/system/proxy-of-the-owner.service", "/var/lib/postgresql/archive/deployments/a/backup"]
    others += (path for path in rendered if path.startswith(("/etc/apt", "/etc/needrestart")))
    paths = [*list_installed_files(PATRONI, "qw"), "/var/lib/etcd/default/member/wal/0.wal", *others]
    for path in paths:
        (tmp_path / path[1:]).parent.mkdir(parents=True, exist_ok=True)
        text = rendered[path].content if path in rendered else ""
        (tmp_path / path[1:]).write_text(text.replace("repo1-path=", f"repo1-path={tmp_path}"))
    owner = judge_former_owner(PATRONI, "qw", run_below(tmp_path, "show"))
    assert isinstance(owner, FormerOwner)
    assert (owner.doubt, owner.has_voter) == ("", True)

    run_below(tmp_path, "release")
    assert {path for path in paths if (tmp_path / path[1:]).exists()} == {*others}
    assert len([file for file in (tmp_path / "var/lib/tuchanka/former").rglob("*") if file.is_file()]) == len(
        {*paths} - {*others}
    )
    calls = (tmp_path / "calls").read_text().splitlines()
    assert {call.split()[-1] for call in calls if call.startswith(("systemctl stop", "systemctl disable"))} == {
        *(
            "archive-repository.service",
            "etcd.service",
            "tuchanka-observer.service",
            "tuchanka-observer-answer.socket",
        )
    }
    assert run_below(tmp_path, "show") == ""
