"""What all tests share: how property tests choose their examples, and the program as others get it.

A landing must not fail by the luck of a draw, so that the examples follow from the test alone; to look for new ones,
and to correct what they show, run the tests with ``--hypothesis-profile=explore``. Nor must it fail because the
machine has other things to do. ``scripts/check`` tries a few examples (``quick``), ``scripts/test --labs`` all.
"""

import gc
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from tests.long.lane import LogKeeper
from tests.long.record import Recorder
from tests.patience import HANGS_S

ANY_PACE = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("same", ANY_PACE, derandomize=True, max_examples=100)
settings.register_profile("quick", ANY_PACE, derandomize=True, max_examples=10)
settings.register_profile("explore", ANY_PACE, max_examples=2000)
settings.load_profile("same")

ROOT = Path(__file__).parents[1]

# No test may reach a developer's servers through that variable or ./my.toml, nor depend on how pytest was started.
os.environ["TUCHANKA_TOPOLOGY"] = ""
os.environ.pop("SUDO_COMMAND", None)
os.environ.pop("XDG_RUNTIME_DIR", None)  # or SSH connections would outlast the tests


gc.disable()  # what the collection of the tests makes stays to the end


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "alone: needs the whole host; the runner starts no other test beside it")
    config.pluginmanager.register(Recorder(ROOT))
    config.pluginmanager.register(LogKeeper())


def pytest_sessionstart() -> None:
    """Keep hypothesis from drawing the constants of modules that earlier tests have imported; it has no switch."""
    if settings().derandomize:
        pytest.MonkeyPatch().setattr(providers, "_get_local_constants", lambda: providers._local_constants)


def pytest_collection_finish() -> None:
    """Spare the garbage collector that: a twentieth of the time."""
    gc.freeze()
    gc.set_threshold(50_000, 20, 20)
    gc.enable()


def run(*command: str | Path, cwd: Path) -> str:
    """Run a command to its end, which has to be a good one, and return what it printed."""
    done = subprocess.run(
        command, cwd=cwd, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=HANGS_S, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="session")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The checkout as a wheel; needs the network."""
    folder = tmp_path_factory.mktemp("wheel")
    run(sys.executable, "-m", "pip", "--quiet", "wheel", "--no-deps", "--wheel-dir", folder, ROOT, cwd=folder)
    (found,) = folder.glob("tuchanka-*-py3-none-any.whl")
    return found


@pytest.fixture(scope="session")
def installed(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The wheel in a virtual environment of its own, which is what pipx makes; needs the network."""
    folder = tmp_path_factory.mktemp("installed")
    run(sys.executable, "-m", "venv", "--without-pip", folder, cwd=folder)
    run(sys.executable, "-m", "pip", "--python", folder, "--quiet", "install", "--no-compile", wheel, cwd=folder)
    return folder


@pytest.fixture(autouse=True)
def _end_patches() -> Iterator[None]:
    yield
    mock.patch.stopall()
