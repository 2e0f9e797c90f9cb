"""Findings for other programs: the line that they are about, and what must be escaped."""

import pytest

from tuchanka.base.errors import Problem
from tuchanka.manage.lint.formats import as_github, as_sarif, line_of
from tuchanka.topology.load import default_text

TEXT = """\
name = "lab"

[clusters.one.nodes]
a = { address = "10.0.0.1" }

[clusters.one.instances."krogan"]
port = 5432
standby_vips = [
  { name = "x" },
]
"""


@pytest.mark.parametrize(
    ("key", "line"),
    [
        ("name", 1),
        ("clusters.one.nodes.a.address", 4),
        ("clusters.one.instances.krogan.port", 7),
        ("clusters.one.instances.krogan.standby_vips[0].name", 8),
        ("clusters.one.instances.krogan.home", 6),
        ("clusters.two", 3),
        ("", 1),
    ],
)
def test_a_key_has_its_line_or_the_nearest_one(key: str, line: int):
    assert line_of(TEXT, key) == line


def test_every_line_of_the_built_in_topology_is_found():
    lines = default_text().splitlines()
    assert lines[line_of(default_text(), "clusters.tuchanka4.instances.krogan4.port") - 1] == "port = 5432"


def test_a_workflow_command_is_one_line_whatever_is_said():
    finding = Problem("clusters.one", "is 100 %\nwrong: so", "write it", "warning")
    assert as_github([finding], "a,b.toml", TEXT) == (
        "::warning file=a%2Cb.toml,line=3,title=clusters.one::is 100 %25%0Awrong: so; write it\n"
    )


def test_sarif_names_file_line_and_level():
    (run,) = as_sarif([Problem("name", "is bad", "write another")], "t.toml", TEXT, "1.0")["runs"]
    (result,) = run["results"]
    assert result["level"] == "error"
    assert result["message"] == {"text": "name: is bad; write another"}
    assert result["locations"][0]["physicalLocation"] == {
        "artifactLocation": {"uri": "t.toml"},
        "region": {"startLine": 1},
    }
