"""A machine that is reached by SSH alone: in the lab's network, behind a bastion, and as a user who needs sudo."""

import asyncio
import pickle
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tests.real.lab import ProcessWatch, RealLab, wait_for
from tuchanka.base.errors import CommandFailed, DeadlineExceeded, MachineError
from tuchanka.base.files import File
from tuchanka.base.waiting import together, truth, wait_until
from tuchanka.machines import keeper, ssh
from tuchanka.machines.providers.registry import make
from tuchanka.machines.ssh import Destination, SshNode
from tuchanka.topology.load import load

pytestmark = pytest.mark.lab

NAME = "witness"
BASTION = "tuchanka2b"
USER = "admin1"
# What is put in front of the lab's own ssh_config, which has another way in: a program in the lab's network.
WAYS = {"inside": "ProxyCommand none", "behind a bastion": f"ProxyJump {BASTION}", "by sudo": f"User {USER}"}
# Two processes, of which one has left the other's session and group.
FOREVER = "setsid sleep 4321 & exec sleep 4321"


@pytest.fixture(scope="module")
def user(lab: RealLab) -> Iterator[None]:
    """A user on the machine who logs in with the lab's key and may become root."""
    home = f"/home/{USER}"
    script = f"""
        useradd --create-home --shell /bin/bash {USER}
        install -d -m 700 -o {USER} {home}/.ssh
        install -m 600 -o {USER} /root/.ssh/authorized_keys {home}/.ssh
        echo '{USER} ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/{USER}"""
    lab.execute(NAME, "sh", "-ec", script)
    yield
    lab.execute(NAME, "sh", "-c", f"pkill -KILL -u {USER}; userdel --remove {USER}; rm /etc/sudoers.d/{USER}")


@pytest.fixture(scope="module")
def labs_config(lab: RealLab) -> str:
    return lab.run("ssh-config").stdout


def destination(lab: RealLab, labs_config: str, folder: Path, way: str) -> Destination:
    config = folder / "ssh_config"
    config.write_text(f"Host {NAME}\n    {WAYS[way]}\n{labs_config}")
    enter = ("nsenter", f"--net={lab.paths.namespace_file}", "--") if way == "inside" else ()
    become = ("sudo", "-n") if way == "by sudo" else ()
    # A lab's ConnectTimeout suits a direct link. It would also cover the bastion's login, so servers have none.
    limits = (f"ServerAliveCountMax={HANGS_S:.0f}",) if way == "behind a bastion" else ()
    return Destination(NAME, config, lab.paths.machine(NAME).run / "ssh", enter, become, limits=limits)


@pytest.fixture(params=WAYS)
def node(
    request: pytest.FixtureRequest, lab: RealLab, labs_config: str, user: None, tmp_path: Path
) -> Iterator[SshNode]:
    assert user is None
    made = SshNode(destination(lab, labs_config, tmp_path, request.param))
    yield made
    asyncio.run(made.disconnect())


def sleepers(lab: RealLab) -> str:
    return lab.execute(NAME, "pgrep", "--full", "^sleep 4321", status=None)


def test_commands_run_as_root_or_another_user_with_nothing_of_the_hosts(node: SshNode) -> None:
    async def work() -> None:
        await node.wait_ready()
        seen = await node.run(["sh", "-c", "id -un; pwd; env | cut -d= -f1 | sort | xargs"])
        assert seen.stdout.splitlines() == ["root", "/", "LANG PATH PWD TUCHANKA_RUN"]
        assert (await node.run(["id", "-un"], user="postgres")).stdout == "postgres\n"
        with pytest.raises(CommandFailed, match=r"witness: 'sh' ended with status 3: no"):
            await node.run(["sh", "-c", "echo no >&2; exit 3"])
        # ssh's own status for a connection that was lost, and it has none for a signal.
        assert (await node.run(["sh", "-c", "exit 255"], check=False)).status == 255
        assert (await node.run(["sh", "-c", "kill -TERM $$"], check=False)).status == 128 + signal.SIGTERM

    asyncio.run(work())


def test_files_and_secrets_go_through_standard_input(node: SshNode, lab: RealLab) -> None:
    async def work() -> None:
        await node.put({"/run/by-ssh/one": File("a secret ü\n", mode=0o640, group="postgres")})
        assert await node.get("/run/by-ssh/one") == "a secret ü\n".encode()
        much = b"0123456789" * 500_000
        assert (await node.run(["wc", "--bytes"], stdin=much)).stdout == f"{len(much)}\n"

    with ProcessWatch() as processes:
        asyncio.run(work())
    assert not [seen for seen in processes.seen if b"a secret" in seen]
    assert lab.execute(NAME, "stat", "--format=%a %U %G", "/run/by-ssh/one") == "640 root postgres"
    lab.execute(NAME, "rm", "-r", "/run/by-ssh")


async def twenty(node: SshNode) -> list[str]:
    """Run twenty commands at once, each of which says its number."""
    done = await together(*(node.run(["sh", "-c", f"sleep 0.1; echo {n}"]) for n in range(20)))
    return [one.stdout.strip() for one in done]


def test_more_commands_run_at_once_than_sshd_has_sessions(node: SshNode) -> None:
    assert asyncio.run(twenty(node)) == [str(n) for n in range(20)]


def test_a_command_is_killed_at_its_deadline_with_all_that_it_started(node: SshNode, lab: RealLab) -> None:
    with pytest.raises(DeadlineExceeded, match="had not ended after 1 s"):
        asyncio.run(node.run(["sh", "-c", FOREVER], timeout=1))
    # The caller doesn't wait for a slow machine to have done it.
    wait_for(lambda: not sleepers(lab), "the end of the command")


def test_a_command_that_begins_after_it_was_killed_does_nothing(node: SshNode, lab: RealLab) -> None:
    async def work() -> None:
        master = await ssh.connection(node.destination).connected()
        late = f"{master.mark}.late"
        line = keeper.marked_line(["echo", "I run"], (), late, seconds=5)
        assert lab.execute(NAME, "sh", "-c", line) == "I run"
        assert await master.end([late], seconds=10)
        assert lab.execute(NAME, "sh", "-c", line, status=1) == ""

    asyncio.run(work())


def test_a_cancelled_command_is_killed_and_a_daemon_of_an_ended_one_is_not(node: SshNode, lab: RealLab) -> None:
    async def work() -> None:
        await node.run(["sh", "-c", "sleep 4320 > /dev/null 2>&1 &"])
        task = asyncio.create_task(node.run(["sh", "-c", FOREVER]))
        await wait_until(truth(lambda: bool(sleepers(lab))), deadline_s=HANGS_S, what="the command")
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        wait_for(lambda: not sleepers(lab), "the end of the command")
        # Nor does it end with the connection, which the next command makes anew.
        await node.disconnect()
        await node.run(["pkill", "--full", "^sleep 4320"])

    asyncio.run(work())


CALLER = f"""
import asyncio, pickle, sys
from tuchanka.machines.ssh import SshNode
asyncio.run(SshNode(pickle.loads(bytes.fromhex(sys.argv[1]))).run(["sh", "-c", {FOREVER!r}]))
"""


def test_a_command_is_killed_with_its_caller(node: SshNode, lab: RealLab) -> None:
    way = node.destination
    with subprocess.Popen([sys.executable, "-c", CALLER, pickle.dumps(way).hex()]) as caller:
        wait_for(lambda: sleepers(lab) or caller.poll() is not None, "the command")
        assert caller.poll() is None
        caller.kill()
    wait_for(lambda: not sleepers(lab), "the end of the command")
    ours = ["pgrep", "--full", f"ssh .*{way.config}"]
    wait_for(lambda: subprocess.run(ours, capture_output=True, check=False).returncode == 1, "the end of ssh")


@pytest.mark.parametrize("node", ["by sudo"], indirect=True)
def test_a_frozen_machine_costs_no_more_than_the_deadline_and_keeps_no_orphan(
    node: SshNode, disturbed: RealLab
) -> None:
    machine = make(disturbed.folder, load(None), watchdog_s=5).machine(NAME)

    async def work() -> None:
        patient = asyncio.create_task(node.run(["sh", "-c", FOREVER], timeout=600))
        for seconds in (2, 20, HANGS_S):
            one = truth(lambda: len(sleepers(disturbed).split()) == 2)
            await wait_until(one, deadline_s=HANGS_S, what="one command")
            brief = asyncio.create_task(node.run(["sh", "-c", FOREVER], timeout=seconds))
            both = truth(lambda task=brief: task.done() or len(sleepers(disturbed).split()) == 4)
            await wait_until(both, deadline_s=HANGS_S, what="both commands")
            if not brief.done():
                break
            # On a busy host it was over before it was seen.
            assert isinstance(brief.exception(), DeadlineExceeded)
        await machine.pause()
        with pytest.raises(DeadlineExceeded):
            await brief
        # The other has time, but the machine says nothing any more.
        with pytest.raises(MachineError, match="the connection was lost during 'sh'"):
            await patient
        with pytest.raises((DeadlineExceeded, MachineError)):
            await node.run(["true"], timeout=1)
        await machine.resume()
        await node.run(["true"])
        assert sleepers(disturbed) == ""

    asyncio.run(work())


def test_a_machine_with_another_host_key_is_refused(lab: RealLab, labs_config: str, tmp_path: Path) -> None:
    way = destination(lab, labs_config, tmp_path, "inside")
    known = tmp_path / "known_hosts"
    known.write_text(f"{NAME} {(lab.folder / 'ssh' / 'id_ed25519.pub').read_text()}")
    way.config.write_text(f"Host {NAME}\n    UserKnownHostsFile {known}\n{way.config.read_text()}")
    with pytest.raises(MachineError, match=r"witness: can't be reached by SSH: .*Host key verification failed"):
        asyncio.run(SshNode(way).run(["true"]))


@pytest.mark.parametrize("node", ["inside"], indirect=True)
def test_a_machine_that_is_off_is_told_as_such(node: SshNode, disturbed: RealLab) -> None:
    machine = make(disturbed.folder, load(None), watchdog_s=5).machine(NAME)

    async def work() -> None:
        await node.run(["true"])
        await machine.power_off()
        await node.disconnect()
        with pytest.raises(MachineError, match="witness: can't be reached by SSH"):
            await node.run(["true"])
        await machine.power_on()
        await node.wait_ready()

    asyncio.run(work())
