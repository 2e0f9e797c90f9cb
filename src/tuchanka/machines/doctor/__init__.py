"""Checks that the host has what a lab needs, and names the command that installs the rest."""

from tuchanka.machines.doctor.examination import examine, require_host
from tuchanka.machines.providers.host import HostCheck

__all__ = ["HostCheck", "examine", "require_host"]
