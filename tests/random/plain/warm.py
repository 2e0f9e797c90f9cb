"""Does once, in the parent of all commands, what each command on plain servers would do at its start."""

import gc
import pkgutil
from importlib import import_module

from tests.random.plain.site import load_topology
from tuchanka.stacks import pacemaker

for module in pkgutil.walk_packages(pacemaker.__path__, f"{pacemaker.__name__}."):
    import_module(module.name)
load_topology()
gc.freeze()
