"""The interface for reading clusters that tuchanka did not create: each stack's module ``reader``."""

from collections.abc import Mapping, Sequence
from importlib import import_module
from typing import Protocol

from tuchanka.node.events.rules import EventRule
from tuchanka.stacks.common.survey import Account, Host
from tuchanka.topology.instance import Instance
from tuchanka.topology.traits import NAMES


class Reader(Protocol):
    """Pure. ``NEEDS`` says in words by what its clusters are known.

    ``LOCAL`` are the sections that need no node, and so can be run for files.
    """

    NEEDS: str
    LOCAL: Sequence[str]

    def read_files(self, files: Mapping[str, str]) -> list[Host]:
        """Turn configuration files (name → text) into hosts with probe output; none if no file is of this stack."""

    def first_sections(self) -> dict[str, str]:
        """Return name → shell command, for the first round of probes, which find whether a server has a cluster."""

    def cluster_name(self, host: Host) -> str:
        """Return the name of the server's cluster; empty if it has none of this stack."""

    def more_sections(self, hosts: Sequence[Host]) -> dict[str, str]:
        """Return name → shell command to run next, given the hosts' output so far; called until no new one comes."""

    def account_of(self, hosts: Sequence[Host]) -> Account:
        """Return the cluster that the hosts' probe output shows, as topology keys with notes and risks."""

    def failover_rules(self, instance: Instance) -> Sequence[EventRule]:
        """Return the patterns of the journal lines that mark the steps of a failover of the instance."""


def readers() -> dict[str, Reader]:
    """Return stack → its reader."""
    return {name: import_module(f"tuchanka.stacks.{name}.reader") for name in NAMES}
