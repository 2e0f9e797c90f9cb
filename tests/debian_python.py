"""The host's own Python, where it is another patch release than that of the tests, such as Debian 12's 3.11.2."""

import os
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

DEBIAN_PYTHON = "/usr/bin/python3"
_SAME_MINOR = f"import sys; sys.exit(sys.version_info[:2] != {sys.version_info[:2]})"
needs_debian_python = pytest.mark.skipif(
    not Path(DEBIAN_PYTHON).exists()
    or subprocess.run([DEBIAN_PYTHON, "-c", _SAME_MINOR], check=False).returncode > 0,
    reason="the host's Python can't use the packages of this environment",
)


def environment_for_debian_python() -> dict[str, str]:
    """Return the variables with which it finds tuchanka and the packages of this environment."""
    return {"PYTHONPATH": os.pathsep.join([str(Path(__file__).parents[1] / "src"), sysconfig.get_path("purelib")])}
