"""What ``adopt`` and ``status`` ask a real server.

PG_PROGRAMS may name further directories with PostgreSQL's programs, separated by colons, such as old versions.
"""

import json
import os
import subprocess
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import binaries, created
from tuchanka.base.sections import read_sections, side_by_side
from tuchanka.stacks.common import copies, readiness, survey
from tuchanka.topology.load import parse

VERSIONS = [Path(folder) for folder in (binaries(), *os.environ.get("PG_PROGRAMS", "").split(":")) if folder]
TOPOLOGY = """
name = "old"
provider = "servers"
sites.a = {{}}
[clusters.old]
nodes.pg1 = {{ address = "192.0.2.1", site = "a" }}
nodes.pg2 = {{ address = "192.0.2.2", site = "a" }}
[clusters.old.instances.db]
port = {server.port}
home = "pg1"
found = {{ data = "{server.data}", programs = "{server.programs}", sockets = "{server.folder}" }}
"""


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to become PostgreSQL's user")
@pytest.mark.parametrize("programs", VERSIONS, ids=str)
def test_a_sound_server_has_no_findings(programs: Path) -> None:
    with created(programs) as server:
        (cluster,) = parse(TOPOLOGY.format(server=server), "old.toml").clusters
        sections = survey.postgres_sections("db", {"data": str(server.data), "programs": str(programs)})
        sections |= copies.sections(cluster, "pg1") | readiness.sections(cluster.instances[0])

        def ask() -> dict[str, str]:
            script = (
                side_by_side(sections).replace("timeout 3 ", "timeout 100 ").replace("timeout 6 ", "timeout 100 ")
            )
            done = subprocess.run(["sh"], input=script, capture_output=True, text=True, cwd="/", check=True)
            return read_sections(done.stdout)

        shown = ask()
        inspected = readiness.read_inspected(shown)["db"]
        assert json.loads(shown["postgres db"])["primary"]
        assert copies.read_answers(shown)["db"]["in_recovery"] is False
        assert inspected.facts is not None
        assert inspected.facts.files is not None
        assert (inspected.refusal, inspected.foreign) == ("", "")
        with (server.data / "postgresql.conf").open("a") as file:
            file.write("no_such_setting = 1\n")
        assert "no_such_setting" in readiness.read_inspected(ask())["db"].refusal
