"""docs/reference/node.md names every program, unit and state directory of a node."""

import re
from pathlib import Path

from tuchanka.cluster.contract.stack import machine_files
from tuchanka.services.node_package import HOME, LINK, SOURCE
from tuchanka.topology.load import load

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/reference/node.md").read_text(encoding="utf-8")
UNITS = "/etc/systemd/system/"


def is_listed(name: str) -> bool:
    """Capitals on the page stand for any name."""
    patterns = (re.sub(r"[A-Z]{4,}", ".+", re.escape(quoted)) for quoted in re.findall(r"`([a-z/][^`]*)`", PAGE))
    return any(re.fullmatch(pattern, name) for pattern in patterns)


def test_every_program_and_unit_of_the_examples_is_listed():
    names = set()
    for topology in map(load, ROOT.glob("examples/*.toml")):
        for path, file in machine_files(topology, topology.clusters[0].nodes[0].name).items():
            is_unit = path.startswith(UNITS) and ".d/" not in path
            if is_unit or file.mode & 0o100 or (path.startswith(HOME) and not path.startswith(LINK)):
                names.add(
                    path.removeprefix(f"{HOME}/").removesuffix("/__main__.py").partition("/tuchanka/")[0]
                    if path.startswith(HOME)
                    else path.removeprefix(UNITS)
                )
    assert {"pair", "slot-guard.service"} < names
    assert sorted(name for name in names if not is_listed(name)) == []


def test_every_state_path_in_the_nodes_code_is_listed():
    files = (file for file in SOURCE.glob("node/**/*") if file.suffix in {".py", ".pl", ".pm", ".sh"})
    paths = re.findall(r"/(?:run|var/lib)/tuchanka[\w/-]*", "".join(file.read_text() for file in files))
    assert {path for path in paths if path not in PAGE} == set()
