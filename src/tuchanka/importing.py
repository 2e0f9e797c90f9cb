"""Modules that are read when they are first used: half of the time of ``status`` goes into imports."""

import sys
from importlib.util import LazyLoader, find_spec, module_from_spec
from types import ModuleType


def lazily(package: str, *names: str) -> list[ModuleType]:
    """Return these modules of a package. Source: importlib, "Implementing lazy imports"."""
    for name in (f"{package}.{name}" for name in names):
        if name not in sys.modules:
            spec = find_spec(name)
            if spec is None or spec.loader is None:
                raise ModuleNotFoundError(name)
            spec.loader = LazyLoader(spec.loader)
            sys.modules[name] = module_from_spec(spec)
            spec.loader.exec_module(sys.modules[name])
    return [sys.modules[f"{package}.{name}"] for name in names]
