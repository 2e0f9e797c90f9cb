"""The entry point, which installed ``tuchanka`` scripts import by this name. The commands are in ``ui/cli``."""

from collections.abc import Callable


def __getattr__(name: str) -> Callable[[], int]:
    """Find the entry point where virtual environments look for it that were made with version 0.1.0."""
    if name != "main":
        raise AttributeError(name)
    from tuchanka.cli.entry import main  # noqa: PLC0415 - a shell's completion doesn't wait for more than it needs

    return main
