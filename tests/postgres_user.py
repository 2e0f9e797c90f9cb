"""Tests that run PostgreSQL's programs as ``postgres``, who may be unable to enter the checkout."""

import pytest


@pytest.fixture(autouse=True)
def enterable_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    """Start programs in ``/``, as tuchanka does on a node."""
    monkeypatch.chdir("/")
