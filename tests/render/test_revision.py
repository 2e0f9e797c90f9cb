"""An older tuchanka refuses newer machines only if ``REVISION`` grows with every change of the machines' files."""

import hashlib
import json
from pathlib import Path

from tests.golden import updating
from tests.render.recorded import SOURCE
from tests.render.test_golden import EXAMPLES
from tuchanka.cluster.deployment.revision import REVISION
from tuchanka.manage.install.machines import tree
from tuchanka.topology.load import load

RECORD = Path(__file__).with_name("revision.txt")
SHIPPED = {".py", ".pl", ".pm", ".sh", ".service", ".conf", ".nft"}


def hash_files() -> str:
    """Return a hash of the examples' files, and of the programs in ``node``, some of which no example installs."""
    trees = [tree(load(example)) for example in (None, *EXAMPLES)]
    files = (file for file in SOURCE.glob("node/**/*") if file.suffix in SHIPPED)
    programs = sorted(file.read_text(encoding="utf-8") for file in files)
    return hashlib.sha256(json.dumps([trees, programs], sort_keys=True).encode()).hexdigest()


def test_the_revision_grows_when_the_files_of_the_machines_change():
    now = f"{REVISION} {hash_files()}\n"
    if updating() and int(RECORD.read_text().split()[0]) < REVISION:
        RECORD.write_text(now)
    assert RECORD.read_text() == now, "increase REVISION in revision.py, then run this test with UPDATE_GOLDEN=1"
