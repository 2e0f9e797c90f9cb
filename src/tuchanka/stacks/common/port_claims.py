"""What would take a port of the cluster when its machine boots: the question, and its answer. Pure."""

import shlex
from collections.abc import Iterable
from dataclasses import dataclass

from tuchanka.base.sections import limited
from tuchanka.base.system_paths import PATHS

ASK_S = 4


@dataclass(frozen=True, slots=True)
class PortClaim:
    """A port of the cluster, and the other program that would take it."""

    port: int
    claimant: str

    @property
    def problem(self) -> str:
        """What is wrong, as a sentence."""
        return f"{self.claimant} would take the port {self.port} at the next boot"

    @property
    def remedy(self) -> str:
        """What the administrator has to do."""
        if self.claimant.startswith("Debian's"):
            start_conf = f"{PATHS.config}/{self.claimant.rpartition(' ')[2]}/start.conf"
            return f"set 'manual' in {start_conf}, or give that cluster another port"
        return "disable that program, or give it another port"


def claims_command(ports: Iterable[int], own_configuration: str = "-") -> str:
    """Return the shell command that shows the claims; ``own_configuration`` is the instance's directory."""
    from tuchanka.machines.systems import SYSTEM  # noqa: PLC0415 - the collector for Zabbix has this module without it

    script = SYSTEM.commands.find_port_claims
    return limited(ASK_S, shlex.join(["sh", "-c", script, "port-claims", own_configuration, *map(str, ports)]))


def read_claims(text: str) -> tuple[PortClaim, ...]:
    """Read what that command wrote."""
    lines = (line.partition("\t") for line in dict.fromkeys(text.splitlines()))
    return tuple(PortClaim(int(port), claimant) for port, _, claimant in lines if port.isdecimal() and claimant)
