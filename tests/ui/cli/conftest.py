"""Running commands in this process, without root and, where machines are needed, on machines in memory."""

import os
import signal
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from functools import cache, partial
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from tests.fake_machines import FakeProvider
from tests.patience import HANGS_S
from tuchanka.api import labs
from tuchanka.base.errors import TuchankaError
from tuchanka.base.runner import Completed
from tuchanka.cluster.deployment import folder as lab_folder
from tuchanka.machines.providers.nspawn import provider as nspawn
from tuchanka.machines.providers.nspawn.provider import KIND
from tuchanka.ui.cli import campaign, reports


@dataclass(frozen=True)
class Outcome:
    status: int
    out: str
    err: str
    error: TuchankaError | None = field(default=None, compare=False)

    def refused(self, status: int, *words: str, code: str = "") -> None:
        """One line that says what, and nothing on standard output."""
        assert self.status == status, self
        assert self.err.startswith("tuchanka: error: "), self
        assert self.err.endswith("\n"), self
        assert self.err.count("\n") == 1, self
        assert self.out == ""
        if code:
            assert self.error is not None
            assert self.error.code == code, self
        for word in words:
            assert word in self.err, self


Tuchanka = Callable[..., Outcome]
entry = import_module("tuchanka.ui.cli.main")  # the package has a function of that name
# The command line is read by the same parser each time; to build it takes as long as many a command.
BUILT_ONCE = {name: cache(getattr(entry, name)) for name in ("program", "get_command")}


@pytest.fixture
def lab(tmp_path: Path) -> Path:
    """Where the lab is, or would be."""
    return tmp_path / "lab"


@pytest.fixture
def tuchanka(capsys: pytest.CaptureFixture[str], lab: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Tuchanka]:
    """Run one command; never on a lab of this host. It prints the same however long it takes."""
    monkeypatch.setattr(reports, "signs_of_life", partial(reports.signs_of_life, every_s=HANGS_S))
    for name, built in BUILT_ONCE.items():
        monkeypatch.setattr(entry, name, built)
    before = signal.getsignal(signal.SIGTERM)

    def run(*arguments: object) -> Outcome:
        words = [str(word) for word in arguments]
        with patch.object(entry, "_say", wraps=entry._say) as say:
            status = entry.main(words if "--lab" in words else ["--lab", str(lab), *words])
        return Outcome(status, *capsys.readouterr(), say.call_args.args[0] if say.called else None)

    yield run
    signal.signal(signal.SIGTERM, before)


@pytest.fixture
def nobody(monkeypatch: pytest.MonkeyPatch) -> None:
    """Be an ordinary user, as far as the commands ask."""
    monkeypatch.setattr(os, "geteuid", lambda: 65534)


@pytest.fixture
def fake(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> FakeProvider:
    """Be root on a host that lacks nothing, and whose machines are fake."""
    provider = FakeProvider([("", Completed(0, "", ""))])

    def make(*_: Any, **__: Any) -> FakeProvider:
        return provider

    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(lab_folder, "lock_file", lambda _: tmp_path / "run" / "locks" / "lab")

    async def destroy(_: object) -> None:
        await provider.destroy()

    monkeypatch.setattr(nspawn, "KIND", replace(KIND, make=make, destroy=destroy))
    for module in (labs, campaign):
        monkeypatch.setattr(module, "require_host", lambda *_, **__: None)
    return provider


def everything(folder: Path) -> dict[str, bytes | None]:
    """What a folder holds, to be compared with what it held."""
    return {
        str(path.relative_to(folder)): path.read_bytes() if path.is_file() else None
        for path in sorted(folder.rglob("*"))
    }
