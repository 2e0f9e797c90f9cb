"""The headings of the topology's reference can be copied into a file."""

import re
import tomllib

import pytest
from pydantic import ValidationError

from tests.conftest import ROOT
from tuchanka.topology.model import TopologyInput


def test_each_heading_lacks_only_its_keys():
    headings = re.findall(r"(?m)^### `(.*)`$", (ROOT / "docs/reference/topology.md").read_text(encoding="utf-8"))
    assert headings
    for heading in headings:
        with pytest.raises(ValidationError) as caught:
            TopologyInput.model_validate(tomllib.loads(heading.lower()))
        assert {error["type"] for error in caught.value.errors()} == {"missing"}, heading
