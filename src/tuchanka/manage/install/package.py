"""Installs the nodes' package on a machine, with the functions of ``node/install.sh``."""

from tuchanka.base.quoting import with_variables
from tuchanka.cluster.deployment.record import digest
from tuchanka.machines.base import Node
from tuchanka.services.node_package import CHOOSE_PYTHON, HOME, LINK, read_node_file, render_package


def _hash_package() -> str:
    """Return a short hash of the files of tuchanka's package for the nodes, which names its version there."""
    return digest("".join(f"{path}\0{file.content}\0" for path, file in render_package().items()))[:16]


def render_call(function: str) -> str:
    """Return the script that calls a function of install.sh."""
    script = f"{read_node_file('install.sh')}{function}\n"
    return with_variables(script, home=HOME, version=_hash_package(), choose_python=CHOOSE_PYTHON)


async def stage_package(machine: Node) -> str:
    """Copy tuchanka's package to a machine beside the version in use, and return the script that activates it."""
    staged = f"{HOME}/versions/{_hash_package()}.new/"
    await machine.put({path.replace(LINK, staged): file for path, file in render_package().items()})
    await machine.run(["sh", "-e"], stdin=render_call("prepare_package").encode())
    return render_call("switch_package")
