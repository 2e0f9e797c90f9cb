"""The one template engine: every variable must exist, and blocks leave no blank lines."""

from functools import cache
from typing import TYPE_CHECKING

from tuchanka.base.files import File

if TYPE_CHECKING:
    from jinja2 import Environment


@cache
def _environment(package: str) -> "Environment":
    from jinja2 import Environment, PackageLoader, StrictUndefined  # noqa: PLC0415 - most commands fill in nothing

    # Nothing here is HTML, so nothing is escaped; what may stand in a file is checked when the topology is read.
    return Environment(
        loader=PackageLoader(package),
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
        autoescape=False,  # noqa: S701 - see above
    )


def fill(package: str, template: str, **values: object) -> str:
    """Return the template of the package's folder ``templates`` with the values filled in."""
    return _environment(package).get_template(template).render(values)


def render_timer(package: str, template: str, unit: str, /, **values: object) -> dict[str, File]:
    """Return path → file of a timer and its service, from ``TEMPLATE.timer.j2`` and ``TEMPLATE.service.j2``."""
    return {
        f"/etc/systemd/system/{unit}.{kind}": File(fill(package, f"{template}.{kind}.j2", **values))
        for kind in ("service", "timer")
    }
