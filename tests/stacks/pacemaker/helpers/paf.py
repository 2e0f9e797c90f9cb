"""PAF for the agent's tests: the host's package, or an imitation of a few of its functions."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tuchanka.stacks.pacemaker.render.helpers import OCF_ROOT, text

PACKAGED = "resource.d/heartbeat/pgsqlms"
needs_paf = pytest.mark.skipif(not Path(OCF_ROOT, PACKAGED).exists(), reason="no resource-agents-paf on this host")
APPLY_MATCHING = """
require(shift);
my ($text) = PatchPaf::apply_changes( join( '', <STDIN> ), PatchPaf::list_changes() );
print $PatchPaf::HEADER, $text;
"""


def copy_package(root: Path) -> None:
    """Copy the packaged PAF into another OCF root."""
    for source in (Path(OCF_ROOT, PACKAGED), *Path(OCF_ROOT).glob("lib/heartbeat/OCF_*.pm")):
        target = root / source.relative_to(OCF_ROOT)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, target)


def install_imitation(folder: Path, imitation: str) -> None:
    """Write paf.pl into the agent's folder, with those changes for which the imitation has a place."""
    folder.mkdir(exist_ok=True)
    patch, program = folder / "patch_paf.pl", folder / "paf.pl"
    (folder / "Common.pm").write_text(text("Common.pm"))
    patch.write_text(text(patch.name))
    program.write_text(subprocess.check_output(["perl", "-e", APPLY_MATCHING, patch], input=imitation, text=True))
    for path in (patch, program):
        os.utime(path, (1, 1))
