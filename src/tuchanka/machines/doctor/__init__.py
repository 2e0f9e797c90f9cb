"""What a host needs before a lab can be built on it, and the command that installs what it lacks."""

from tuchanka.machines.doctor.examination import examine, require_host
from tuchanka.machines.providers.host import HostCheck

__all__ = ["HostCheck", "examine", "require_host"]
