"""The ports and paths that a service, a stack or an instance claims on a machine.

``manage.install.inventory`` collects them. ``key`` is the topology's key that chooses the port or the path; it is
empty if tuchanka does.
"""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True, slots=True)
class Port:
    """A port on which ``program`` listens, for one ``instance`` or for the whole machine.

    ``callers`` are the machines that must be able to reach the port, and ``networks`` those of its clients. ``bind``
    says whether the program listens only on the machine's own address, or only on 127.0.0.1.
    """

    number: int
    program: str
    callers: tuple[str, ...] = ()
    networks: tuple[str, ...] = ()
    key: str = ""
    instance: str = ""
    protocol: Literal["tcp", "udp"] = "tcp"
    bind: Literal["any", "address", "loopback"] = "any"
    is_on_client_network: bool = False
    """Whether the callers use the machine's client address, if it has one."""

    @property
    def owner(self) -> str:
        """The program, with its instance."""
        return f"{self.program} of {self.instance}" if self.instance else self.program


@dataclass(frozen=True, slots=True)
class OwnedPath:
    """A file, or a directory with all its contents. In ``path``, ``*`` stands for any part of one name.

    ``apply`` writes the files that are ``installed``, and copies those that are ``required`` from the administrator's
    files. Scripts and programs write the ``state``. A ``reserved`` path is tuchanka's, but is not known to be in use.
    """

    path: str
    purpose: str
    kind: Literal["installed", "required", "state", "reserved"] = "state"
    key: str = ""
