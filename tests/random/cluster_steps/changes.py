"""The topology is edited, and applied while the cluster serves."""

import re
import tempfile
from pathlib import Path

from tests.random.cluster import CLUSTER, Cluster
from tests.random.mortal import Wrong
from tests.random.steps import Killed, Which, step
from tuchanka.cluster.deployment.folder import StateFolder

HOME = r'^home = "tuchanka2a".*\n(settings = .*\n)?'


def topology_of(world: Cluster) -> str:
    return StateFolder(world.lab.folder).topology_file.read_text(encoding="utf-8")


def apply(world: Cluster, text: str, moments: int) -> None:
    """A healthy cluster takes it, and loses no commit; what other steps have set by hand goes."""
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "my.toml"
        file.write_text(text, encoding="utf-8")
        for words in (("apply", "--take-over", "--yes", CLUSTER), ("plan",)):
            if why := world.command("--topology", str(file), *words, moments=moments):
                raise Wrong(f"'{words[0]}' ends with: {why}")


@step
def apply_settings(world: Cluster, connections: Which, memory: Which, killed: Killed) -> str:
    """One setting needs a restart, up or down, and the other a reload."""
    settings = f'settings = {{ max_connections = {80 + 20 * connections}, work_mem = "{memory + 1}MB" }}'
    apply(world, re.sub(HOME, f'home = "tuchanka2a"\n{settings}\n', topology_of(world), flags=re.MULTILINE), killed)
    return f"apply: {settings}"


@step
def apply_profile(world: Cluster, killed: Killed) -> str:
    """Every timeout changes, and the steps that follow meet the other profile."""
    text = topology_of(world)
    profile = "steady" if re.search('^profile = "fast"', text, flags=re.MULTILINE) else "fast"
    apply(world, re.sub(r'^profile = "\w+"', f'profile = "{profile}"', text, count=1, flags=re.MULTILINE), 4 * killed)
    return f"apply: the profile {profile}"
