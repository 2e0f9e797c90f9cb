"""The table ``requires`` of an instance: what each of its nodes must have beside PostgreSQL."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated

from tuchanka.topology.key import Key

PRELOADED_EXTENSIONS = ("pg_cron", "pg_stat_statements", "pgaudit")
"""The extensions that are preloaded without an entry in ``shared_preload_libraries``."""


@dataclass(frozen=True, slots=True)
class Requirements:
    """Packages, locales and files; ``files`` maps a path on the nodes to the absolute path of a local file."""

    packages: Annotated[
        tuple[str, ...], Key("the packages to install; `{version}` stands for the major version", "Package")
    ] = ()
    locales: Annotated[tuple[str, ...], Key("the locales to generate, such as `de_DE.UTF-8`", "Locale")] = ()
    files: Annotated[
        Mapping[str, str],
        Key(
            "the files to install: each key is a path on the nodes, which may contain `{version}`, and its value is "
            "a local file",
            "FilePath",
            names="NodeFile",
            default={},
        ),
    ] = field(default_factory=dict)
