"""The package that machines get: ``base``, ``node``, the monitor's modules, and a launcher for each program. Pure.

Its files are rendered and compared through ``LINK``, but written only to a directory that is named by their hash.
"""

import re
from collections.abc import Iterable, Mapping
from functools import cache
from pathlib import Path

from tuchanka.base.files import File
from tuchanka.base.quoting import with_variables
from tuchanka.node.main import PROGRAMS

SOURCE = Path(__file__).parents[1]
HOME = "/usr/lib/tuchanka"
LINK = f"{HOME}/node/"
SCRIPT_BESIDE = re.compile(r'Path\(__file__\)\.with_name\("([\w.]+)"\)')
SCRIPT_OF_SIBLING = re.compile(r'Path\(__file__\)\.parents\[1\] / "([\w/]+\.pl)"')
# Imports are read as text: parsing the monitor's modules would slow down every command that renders files.
IMPORT = re.compile(r"^ *(?:from (tuchanka[\w.]*) import (\([^)]*\)|.+)|import (tuchanka[\w.]*))", re.MULTILINE)
FOR_TYPE_CHECKER = re.compile(r"^if TYPE_CHECKING:.*\n(?: .*\n|\n)*", re.MULTILINE)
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


def read_module(module: Path) -> dict[str, str]:
    """Return path → text of a module, and of the scripts that the module reads."""
    text = module.read_text(encoding="utf-8")
    scripts = [module.with_name(name) for name in SCRIPT_BESIDE.findall(text)]
    scripts += [module.parents[1] / path for path in SCRIPT_OF_SIBLING.findall(text)]
    return {str(file.relative_to(SOURCE.parent)): file.read_text(encoding="utf-8") for file in (module, *scripts)}


def list_imports(text: str) -> list[str]:
    """Return the full names that a module imports from tuchanka, except those that only a type checker reads."""
    found = []
    for module, names, whole_module in IMPORT.findall(FOR_TYPE_CHECKER.sub("", text)):
        members = re.findall(r"\w+", re.sub(r"#.*| as \w+", "", names))
        found += [module or whole_module, *(f"{module}.{member}" for member in members)]
    return found


def read_with_imports(modules: Iterable[str], known: Mapping[str, str]) -> dict[str, str]:
    """Return path → text of the ``known`` files, of the modules, and of all that the modules import from tuchanka.

    The imports of a known file are not followed. No ``__init__.py`` is added, since some import their whole package.
    """
    files, waiting = dict(known), list(modules)
    while waiting:
        path = f"{waiting.pop().replace('.', '/')}.py"
        if path.startswith("tuchanka/") and path not in files and (SOURCE.parent / path).is_file():
            files |= read_module(SOURCE.parent / path)
            waiting += list_imports(files[path])
    return files


@cache
def render_package() -> Mapping[str, File]:
    """Return path → file of the package, which is the same on every machine."""
    modules = sorted([SOURCE / "__init__.py", *SOURCE.glob("base/*.py"), *SOURCE.glob("node/**/*.py")])
    modules = [module for module in modules if module.parent.name != "agent"]  # agents are installed by themselves
    files = {path: text for module in modules for path, text in read_module(module).items()}
    return {LINK + path: File(text) for path, text in read_with_imports(PROGRAMS.values(), files).items()}


def render_program(name: str, executable: str = "", *, directory: str = "") -> dict[str, File]:
    """Return the package and a launcher for ``python3 -IB /usr/lib/tuchanka/NAME``, or at the path ``executable``.

    A ``directory`` takes the place of ``/usr/lib/tuchanka/NAME``.
    """
    launcher = File(f'{LAUNCHER}run_program("{name}")\n', mode=0o755 if executable else 0o644)
    directory = directory or f"{HOME}/{name}"
    return {**render_package(), executable or f"{directory}/__main__.py": launcher}


def render_restart(daemon: str, settings: str, owner: str, suffix: str = "json") -> str:
    """Return the script that restarts a daemon's units; restart.sh explains the arguments."""
    return with_variables(read_node_file("restart.sh"), daemon=daemon, settings=settings, owner=owner, suffix=suffix)
