"""A release keeps every command, option, topology key, exit status and JSON key of the release before it."""

import subprocess
import sys

import pytest

from tests.patience import HANGS_S
from tests.ui.cli import interface

WIDENED = ("parameters.^([a-z][a-z0-9_]{0,40})$", "parameters.^([a-z][a-zA-Z0-9_]{0,40})$")
"""A pattern of keys in the release, and today's pattern, which accepts all of those keys."""


@pytest.mark.slow
def test_nothing_of_the_last_release_is_missing():
    released = (interface.RECORDED / "interface.txt").read_text(encoding="utf-8").replace(*WIDENED).splitlines()
    # Any name is an extension now.
    released = [line for line in released if ".extensions.*: enum " not in line]
    released = [line.replace("postgresql: maximum 18", "postgresql: maximum 19") for line in released]
    argv = [sys.executable, "-P", interface.__file__]
    now = subprocess.run(argv, input="", capture_output=True, text=True, timeout=HANGS_S, check=True).stdout
    assert sorted({*released} - {*now.splitlines()}) == []
