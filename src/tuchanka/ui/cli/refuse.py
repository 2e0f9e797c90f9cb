"""Refusing to build what the lint says can't work, or can't keep what trials promise."""

import sys

from tuchanka.errors import Finding, TopologyError
from tuchanka.machines.providers import registry
from tuchanka.manage.install import own_files
from tuchanka.manage.lint.topology import lint
from tuchanka.topology.types import Topology


def findings(topology: Topology) -> tuple[Finding, ...]:
    """Return what the lint and the provider say of the topology, and of the files that it names."""
    return (*lint(topology), *registry.findings(topology), *own_files.findings(topology))


def refuse_errors(topology: Topology, *, existing: bool) -> None:
    """Go on only where ``tuchanka check`` finds no error; warnings are no reason.

    A lab that is ``existing`` was built with it, when that was no error yet: it goes on, with a warning.

    Raises:
        TopologyError: the first error, and how many more there are.
    """
    registry.refuse_impossible(topology)
    errors = [finding for finding in findings(topology) if finding.severity == "error"]
    if errors:
        first, more = errors[0], f"and {len(errors) - 1} more; " if errors[1:] else ""
        error = TopologyError(
            first.what, where=f"{first.file}: {first.key}", hint=f"{first.instead}; {more}'tuchanka check' shows all"
        )
        if not existing:
            raise error
        sys.stderr.write(f"tuchanka: warning: {error}\n")
