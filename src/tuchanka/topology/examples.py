"""The example topologies, which are installed with the program."""

from pathlib import Path

from tuchanka.base.errors import UnknownName

INSTALLED, IN_CLONE = (Path(__file__).parents[depth] / "examples" for depth in (1, 3))


def locate_example(name: str) -> Path:
    """Return the file of an example, or raise ``UnknownName``."""
    files = {file.stem: file for file in (INSTALLED if INSTALLED.is_dir() else IN_CLONE).glob("*.toml")}
    files["built-in"] = Path(__file__).with_name("default.toml")
    if file := files.get(name.removesuffix(".toml")):
        return file
    raise UnknownName("example", name, sorted(files))
