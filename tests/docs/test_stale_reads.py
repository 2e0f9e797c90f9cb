"""The guaranteed limit of stale reads follows from the default timeouts."""

import math
from dataclasses import replace

import pytest

from tests.conftest import ROOT
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.topology.load import load


@pytest.mark.parametrize(
    ("is_measured", "words"), [(True, "for up to {} s after the cut"), (False, "allow for {} s")]
)
def test_the_page_has_the_limit_of_the_timeouts(is_measured: bool, words: str) -> None:
    topology = load(ROOT / "examples/servers.toml")
    (cluster,) = topology.clusters
    timing = timing_of(topology, replace(cluster, reset_factor=1) if is_measured else cluster)
    limit_ms = timing.token_ms + timing.consensus_ms + timing.decision_ms + timing.reset_ms
    assert words.format(math.ceil(limit_ms / 1000)) in (ROOT / "docs/reference/guarantees.md").read_text()
