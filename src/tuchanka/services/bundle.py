"""A program that needs more than the standard library, such as the Zabbix collector, with all that it imports."""

from functools import cache

from tuchanka.services.node_package import CHOOSE_PYTHON, read_with_imports


@cache
def program(module: str) -> dict[str, str]:
    """Return path → text of a directory that runs the module's ``main``."""
    main = f"{CHOOSE_PYTHON}from {module} import main\n\nraise SystemExit(main())\n"
    return read_with_imports([module], {"__main__.py": main})
