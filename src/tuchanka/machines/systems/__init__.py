"""What differs between operating systems: package names, paths, units, installation and upgrade.

``system.py`` says what a ``System`` has to know, and ``debian.py`` is the only implementation.
"""

from tuchanka.machines.systems.debian import DEBIAN

SYSTEM = DEBIAN
"""The system that the machines run."""
