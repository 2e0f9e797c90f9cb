"""What of a rendered tree is compared with golden files."""

from pathlib import Path

import tuchanka
from tuchanka.node.archive.paths import KEEPER
from tuchanka.node.pair.settings import PROGRAM as PAIR_KEEPER
from tuchanka.node.proxy.names import CONTROL
from tuchanka.node.roles.settings import ROLES_PROGRAM as ROLES
from tuchanka.services.node_package import LINK
from tuchanka.services.zabbix.service import COLLECTOR
from tuchanka.stacks.pacemaker.render.files import PROGRAM as RESTORE
from tuchanka.stacks.pacemaker.render.role_checks import PROGRAM as ROLE_CHECK
from tuchanka.stacks.patroni.guard_files import PROGRAM as GUARD

SOURCE = Path(tuchanka.__file__).parent
AS_THEY_ARE = {
    file.read_text(encoding="utf-8"): f"{file.relative_to(SOURCE)}, as it is\n"
    for pattern in ("*.p[lm]", "*.sh", "caught_up.py")
    for file in SOURCE.rglob(pattern)
}


def recorded(tree: dict[str, str]) -> dict[str, str]:
    """Return what is made for the machines: of a program that is only copied its name, of those in Python nothing."""
    programs = (RESTORE, KEEPER, ROLES, COLLECTOR, PAIR_KEEPER, ROLE_CHECK, CONTROL, GUARD, LINK.rstrip("/"))
    return {
        path: AS_THEY_ARE.get(text, text)
        for path, text in tree.items()
        if not any(f"{program}/" in path for program in programs)
    }
