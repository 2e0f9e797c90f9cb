"""Modules that are read when they are first used: half of the time of ``status`` goes into imports."""

from importlib import import_module
from types import ModuleType
from typing import Any


class _LazyModule(ModuleType):
    """Forwards to the real module. importlib's ``LazyLoader`` isn't thread-safe before Python 3.11.9."""

    def __getattr__(self, name: str) -> Any:
        return getattr(import_module(self.__name__), name)


def lazily(package: str, *names: str) -> list[ModuleType]:
    """Return stand-ins for modules of a package; each imports its module at the first use of an attribute."""
    return [_LazyModule(f"{package}.{name}") for name in names]
