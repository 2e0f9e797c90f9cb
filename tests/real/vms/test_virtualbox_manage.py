"""The real VBoxManage, with everything that the provider asks of it, up to the start of a machine.

It is Debian's, in a root file system and namespaces of its own. There is no driver, which ends it at ``startvm``.
"""

import asyncio
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tuchanka.base.errors import MachineError
from tuchanka.machines.providers.virtualbox import manage
from tuchanka.machines.providers.virtualbox.provider import VirtualBoxProvider, destroy
from tuchanka.topology.load import load

pytestmark = [pytest.mark.lab, pytest.mark.long]

BUILD_S = 900


@pytest.fixture(scope="module")
def system(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """A Debian with VirtualBox."""
    root = tmp_path_factory.mktemp("virtualbox") / "root"
    command = [
        *("mmdebstrap", "--quiet", "--variant=apt", "--components=main contrib", "--include=virtualbox"),
        *('--aptopt=Acquire::Languages "none"', '--aptopt=Acquire::Check-Valid-Until "false"', "sid", str(root)),
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=BUILD_S, check=False)
    assert done.returncode == 0, done.stderr
    yield root
    subprocess.run(["rm", "-r", "--one-file-system", str(root)], check=True, timeout=60)


@pytest.fixture
def program(system: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """VBoxManage on PATH: it runs in that Debian, which has the test's folder at the same place."""
    there = system / tmp_path.relative_to("/")
    there.mkdir(parents=True)
    mounts = f"mount --bind {tmp_path} {there}; mount -t proc proc {system}/proc; ip link set lo up; echo; sleep 600"
    hold = ["unshare", "--mount", "--pid", "--net", "--fork", "--kill-child=KILL", "sh", "-ec", mounts]
    with subprocess.Popen(hold, stdout=subprocess.PIPE, text=True) as held:
        assert held.stdout is not None
        assert held.stdout.readline() == "\n"
        (inside,) = Path(f"/proc/{held.pid}/task/{held.pid}/children").read_text().split()
        script = tmp_path / "bin" / manage.PROGRAM
        script.parent.mkdir()
        enter = f"nsenter --target={inside} --mount --pid --net -- chroot {system}"
        script.write_text(f'#!/bin/sh\nexec {enter} /usr/lib/virtualbox/{manage.PROGRAM} "$@"\n')
        script.chmod(0o755)
        monkeypatch.setenv("PATH", f"{script.parent}:{os.environ['PATH']}")
        monkeypatch.setenv("VBOX_USER_HOME", str(tmp_path / "settings"))
        yield
        held.kill()


def test_a_lab_is_made_up_to_its_start_and_taken_away(
    program: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert program is None
    disks = tuple(tmp_path / f"{name}.img" for name in ("boot", "root", "data"))
    for disk in disks:
        disk.write_bytes(bytes(1 << 20))

    async def no_driver_no_adapter(_: VirtualBoxProvider) -> str:
        return "vboxnet0"

    monkeypatch.setattr(VirtualBoxProvider, "_disks", lambda *_: disks)
    monkeypatch.setattr(VirtualBoxProvider, "_adapter", no_driver_no_adapter)
    folder = tmp_path / "lab"
    folder.mkdir()
    provider = VirtualBoxProvider(folder, load(None), 5)

    async def work() -> None:
        await manage.manage("createvm", "--name=bare", "--platform-architecture=x86", "--register")
        assert manage.taken("bare") == manage.taken("nobody") == ()
        await manage.manage("unregistervm", "bare", "--delete")
        await provider.prepare()
        await provider.prepare()
        for name in ("witness", "tuchanka2a"):
            machine = provider.machine(name)
            await machine.rollback(None)
            await machine.seed({})
            for kept in ("create", "install", "setup"):
                await machine.snapshot(kept)
            await machine.rollback("create")
            assert machine.snapshots() == ("create",)
            await machine.link(up=False)
            for _ in range(2):  # the second finds the port that the first has opened
                with pytest.raises(MachineError, match="terminated unexpectedly during startup"):
                    await machine.power_on()
            assert await machine.power_state() == "off"
        assert len(manage.names(await manage.manage("list", "vms"))) == 3
        await destroy(provider.paths.folder)
        assert manage.names(await manage.manage("list", "vms")) == ()
        assert await manage.manage("list", "hdds") == ""

    asyncio.run(work())
    assert not (folder / "machines").exists()
