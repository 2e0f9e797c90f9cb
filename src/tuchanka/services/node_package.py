"""The package that machines get: ``base``, ``node``, the monitor's modules, and a launcher for each program. Pure.

Its files are rendered and compared through ``LINK``, but written only to a directory that is named by their hash.
"""

from collections.abc import Mapping
from functools import cache
from pathlib import Path

from tuchanka.base.files import File
from tuchanka.base.quoting import with_variables

SOURCE = Path(__file__).parents[1]
HOME = "/usr/lib/tuchanka"
LINK = f"{HOME}/node/"
CHOOSE_PYTHON = """\
import os, sys
if sys.version_info < (3, 11):  # a newer Python stands beside the system's
    newer = [path for path in map("/usr/bin/python3.{}".format, (12, 11)) if os.path.exists(path)]
    if newer:
        os.execv(newer[0], [newer[0], *open("/proc/self/cmdline", "rb").read().split(bytes(1))[1:-1]])
"""
LAUNCHER = f"""\
#!/usr/bin/python3 -ISB
{CHOOSE_PYTHON}\
sys.path.insert(0, os.path.realpath("{LINK}"))  # resolved once, so that a process never mixes versions
from tuchanka.node.main import run_program
"""


def read_node_file(name: str) -> str:
    """Return the text of a file below ``tuchanka/node``."""
    return (SOURCE / "node" / name).read_text(encoding="utf-8")


def _read_listed(name: str) -> dict[str, str]:
    """Return path → text of the files that ``shipped/NAME.txt`` lists; ``tests/layout`` checks those lists."""
    paths = (SOURCE / "services/shipped" / f"{name}.txt").read_text(encoding="utf-8").split()
    return {f"tuchanka/{path}": (SOURCE / path).read_text(encoding="utf-8") for path in paths}


def list_own_modules() -> list[Path]:
    """Return the modules of ``base`` and ``node``, without those of the agent, which is installed by itself."""
    modules = [SOURCE / "__init__.py", *SOURCE.glob("base/*.py"), *SOURCE.glob("node/**/*.py")]
    return sorted(module for module in modules if module.parent.name != "agent")


@cache
def render_package() -> Mapping[str, File]:
    """Return path → source file of the part of tuchanka's Python package that is installed on every machine."""
    texts = {str(path.relative_to(SOURCE.parent)): path.read_text(encoding="utf-8") for path in list_own_modules()}
    return {LINK + path: File(text) for path, text in (texts | _read_listed("node")).items()}


@cache
def render_bundle(module: str) -> Mapping[str, str]:
    """Return path → text of a directory that runs the ``main`` of a module which needs third-party libraries."""
    main = f"{CHOOSE_PYTHON}from {module} import main\n\nraise SystemExit(main())\n"
    return {"__main__.py": main, **_read_listed(module.removeprefix("tuchanka."))}


def render_program(name: str, executable: str = "", *, directory: str = "") -> dict[str, File]:
    """Return the package and a launcher for ``python3 -IB /usr/lib/tuchanka/NAME``, or at the path ``executable``.

    A ``directory`` takes the place of ``/usr/lib/tuchanka/NAME``.
    """
    launcher = File(f'{LAUNCHER}run_program("{name}")\n', mode=0o755 if executable else 0o644)
    directory = directory or f"{HOME}/{name}"
    return {**render_package(), executable or f"{directory}/__main__.py": launcher}


def render_restart(daemon: str, settings: str, owner: str, suffix: str = "json") -> str:
    """Return the shell script that restarts the units ``daemon@INSTANCE`` after their files have changed.

    An instance has such a unit if ``settings/INSTANCE.suffix`` exists; it runs only while the unit ``owner`` does.
    """
    return with_variables(read_node_file("restart.sh"), daemon=daemon, settings=settings, owner=owner, suffix=suffix)
