"""The API's promises that need no real machine: its names, events, locks, threads and cancellation."""

import asyncio
import dataclasses
import inspect
import os
import signal
import subprocess
import sys
import threading
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests.api.examples import PAGE
from tests.fake_machines import FakeProvider
from tests.patience import HANGS_S
from tests.refusals import raises_code
from tests.ui.cli.conftest import fake, nobody  # noqa: F401 - fixtures
from tuchanka import api
from tuchanka.api import injecting, operating
from tuchanka.api.call import Call
from tuchanka.api.labs import build_lab
from tuchanka.cluster.contract.restore import ColdStart
from tuchanka.cluster.state_store.journal import JOURNAL
from tuchanka.manage.install import pipeline
from tuchanka.manage.operations.restore import RestorePlan, RestoreRequest

SERVERS = Path(__file__).parents[2] / "examples" / "servers.toml"
NODE = "tuchanka2a"


@pytest.fixture
def events() -> list[api.Event]:
    return []


@pytest.fixture
def lab(fake: FakeProvider, tmp_path: Path, events: list[api.Event]) -> api.Deployment:  # noqa: F811
    """A lab whose machines exist in memory."""
    build_lab(Call(tmp_path / "lab"), ["tuchanka2"], pipeline.create)
    return api.open_deployment(lab=tmp_path / "lab", on_event=events.append)


class Hang:
    """An injection that runs until it is cancelled."""

    def __init__(self) -> None:
        self.started, self.cleaned_up = threading.Event(), False

    async def __call__(self, *_: object) -> None:
        try:
            self.started.set()
            await asyncio.sleep(HANGS_S)
        finally:
            await asyncio.sleep(0.05)
            self.cleaned_up = True


@pytest.fixture
def hang(monkeypatch: pytest.MonkeyPatch) -> Hang:
    monkeypatch.setattr(injecting, "inject", made := Hang())
    return made


def test_the_page_has_every_public_name():
    names = set(api.__all__)
    for kind in (getattr(api, name) for name in api.__all__):
        members = [member for name, member in vars(kind).items() if inspect.isfunction(member) and name[0] != "_"]
        for function in [kind] if inspect.isfunction(kind) else members:
            names |= {function.__name__, *inspect.signature(function).parameters}
        if dataclasses.is_dataclass(kind):
            names |= {field.name for field in dataclasses.fields(kind) if field.name[0] != "_"}
    assert [name for name in names - {"self"} if name not in PAGE] == []


def test_it_imports_no_user_interface():
    code = "import sys; from tuchanka.api import *; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert [name for name in loaded if name.startswith(("typer", "tuchanka.ui"))] == []


def test_steps_are_events_and_nothing_is_printed(
    lab: api.Deployment, events: list[api.Event], capfd: pytest.CaptureFixture[str]
):
    lab.inject("power-off", NODE)
    assert [(event.kind, event.step, event.subject) for event in events] == [
        ("started", "power-off", NODE),
        ("finished", "power-off", NODE),
    ]
    assert capfd.readouterr() == ("", "")


def test_bad_input_is_an_input_error(lab: api.Deployment, tmp_path: Path):
    for call in (
        lambda: api.open_deployment(tmp_path / "missing.toml"),
        lambda: lab.up("nosuch"),
        lambda: lab.inject("nosuch", NODE),
        lambda: lab.switchover("nosuch"),
        lambda: lab.measure("nosuch", print),
        lambda: lab.restore("tuchanka2", "krogan2"),
        lambda: lab.restore(NODE, max_rate="fast"),
        lambda: lab.apply(confirm="nosuch"),
        lambda: lab.apply(renew=["locks"]),
        lambda: api.measure_outages("host=/nonexistent"),
        lambda: api.measure_outages("host=/nonexistent", duration_s=1, rate=0),
    ):
        with pytest.raises(api.InputError):
            call()


@pytest.mark.parametrize("folder", [None, "lab"])
def test_servers_are_neither_broken_nor_destroyed(tmp_path: Path, folder: str | None):
    servers = api.open_deployment(SERVERS, lab=folder and tmp_path / folder)
    for call in (lambda: servers.inject("power-off", "pg1"), servers.heal, servers.destroy):
        with raises_code(api.TuchankaError, "needs-lab"):
            call()


@pytest.mark.usefixtures("nobody")
def test_an_ordinary_user_gets_an_error(tmp_path: Path):
    with raises_code(api.TuchankaError, "needs-root"):
        api.open_deployment(lab=tmp_path / "lab").status()


def test_a_restore_that_may_lose_commits_needs_confirmation(lab: api.Deployment, monkeypatch: pytest.MonkeyPatch):
    restored, asked = [], []

    async def plan(_: object, request: RestoreRequest, __: object) -> RestorePlan:
        return RestorePlan(request, ColdStart((), f"the copy on {NODE}", (), restore))

    async def restore(*_: object) -> tuple[()]:
        restored.append(True)
        return ()

    monkeypatch.setattr(operating.restore, "plan_restore", plan)
    monkeypatch.setattr(operating.restore, "restore_standbys", restore)
    for arguments in ({}, {"confirm": asked.append}):
        with pytest.raises(api.NotConfirmed, match=NODE):
            lab.restore("tuchanka2", **arguments)
    assert (len(asked), restored) == (1, [])
    lab.restore("tuchanka2", confirm=True)
    assert restored == [True, True]


def test_a_damaged_journal_stops_only_what_is_no_repair(
    lab: api.Deployment, tmp_path: Path, events: list[api.Event], monkeypatch: pytest.MonkeyPatch
):
    async def plan(_: object, request: RestoreRequest, __: object) -> RestorePlan:
        return RestorePlan(request, ColdStart((), f"the copy on {NODE}", (), promote))

    promote, file = AsyncMock(), tmp_path / "lab" / JOURNAL.name
    monkeypatch.setattr(operating.restore, "plan_restore", plan)
    monkeypatch.setattr(operating.restore, "restore_standbys", AsyncMock(return_value=()))
    file.parent.mkdir(exist_ok=True)
    file.write_text("{")
    lab.restore("tuchanka2", confirm=True)
    assert (promote.call_count, str(events).count("is damaged")) == (1, 1)
    with raises_code(api.TuchankaError, "state-unreadable"):
        lab.apply()


def test_a_blocking_call_works_in_a_running_loop(lab: api.Deployment):
    async def inject() -> None:
        lab.inject("power-off", NODE)

    asyncio.run(inject())


def test_a_cancelled_call_cleans_up_and_releases_the_lock(lab: api.Deployment, hang: Hang, events: list[api.Event]):
    async def cancel() -> None:
        task = asyncio.create_task(api.run_async(lab.inject, "power-off", NODE))
        await asyncio.to_thread(hang.started.wait, HANGS_S)
        with raises_code(api.DeploymentBusy, "busy", "tuchanka inject"):
            await api.run_async(lab.heal)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(cancel())
    assert (hang.cleaned_up, events[-1].kind) == (True, "failed")
    lab.destroy()


def test_ctrl_c_cleans_up_and_releases_the_lock(lab: api.Deployment, hang: Hang, tmp_path: Path):
    def interrupt() -> None:
        if hang.started.wait(HANGS_S):
            os.kill(os.getpid(), signal.SIGINT)

    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    threading.Thread(target=interrupt).start()
    try:
        with pytest.raises(KeyboardInterrupt):
            lab.inject("power-off", NODE)
    finally:
        signal.signal(signal.SIGINT, before)
    assert hang.cleaned_up
    lab.destroy()
    lab.destroy()
    assert not (tmp_path / "lab").exists()
