"""A directory that root refuses; test_storage.py has real disks."""

import pytest

from tests import clock
from tests.postgres.recording import RecordingNode
from tuchanka.base.errors import DeploymentError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Completed
from tuchanka.node.postgres import storage

PATHS = InstancePaths(17, "shop")


def test_a_disk_that_is_not_mounted_is_refused_with_its_remedy():
    node = RecordingNode({"^sh -s check": Completed(1, "", "a warning\n/data is not mounted; mount it\n")})
    with pytest.raises(DeploymentError) as refusal:
        clock.run(storage.check_layout(node, PATHS))
    assert (refusal.value.what, refusal.value.hint) == ("/data is not mounted", "mount it")


def test_directories_are_given_to_postgres_which_alone_deletes_in_them():
    node = RecordingNode()
    clock.run(storage.make_parents(node, PATHS))
    clock.run(storage.remove_config(node, PATHS))
    assert node.find_all(r"sh -s \w+|rm -rf .*") == ["sh -s data", "sh -s give", f"rm -rf -- {PATHS.config}"]
    assert [step.user for step in node.provider.steps] == [None, None, "postgres"]
