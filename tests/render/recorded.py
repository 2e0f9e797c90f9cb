"""What of a rendered tree is compared with golden files."""

from pathlib import Path

import tuchanka
from tuchanka.services.monitor import is_monitor_file
from tuchanka.services.node_package import LINK
from tuchanka.services.zabbix.service import COLLECTOR

SOURCE = Path(tuchanka.__file__).parent
AS_THEY_ARE = {
    file.read_text(encoding="utf-8"): f"{file.relative_to(SOURCE)}, as it is\n"
    for pattern in ("*.p[lm]", "*.sh", "caught_up.py")
    for file in SOURCE.rglob(pattern)
}


def recorded(tree: dict[str, str]) -> dict[str, str]:
    """Return the machines' files without Python packages; a program that is only copied is replaced by its name."""
    rendered = (path for path in tree if LINK not in path and f"{COLLECTOR}/" not in path)
    return {path: AS_THEY_ARE.get(tree[path], tree[path]) for path in rendered if not _is_of_monitor(path)}


def _is_of_monitor(path: str) -> bool:
    return is_monitor_file("/" + path.split("/", 2)[-1])
