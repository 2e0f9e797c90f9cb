"""Checks that the host has what a lab needs, and names the command that installs the rest."""

from tuchanka.machines.doctor.examination import examine, require_host

__all__ = ["examine", "require_host"]
