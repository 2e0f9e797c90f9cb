"""The streams that the recorder makes of an instance's configuration."""

import asyncio
import json
from unittest.mock import AsyncMock

import pytest

from tuchanka.measure.client.connection import Answer
from tuchanka.measure.heartbeat.config import InstanceConfig, Probe
from tuchanka.measure.heartbeat.streams import streams


def test_a_standby_is_recorded_under_the_name_of_its_node(monkeypatch: pytest.MonkeyPatch) -> None:
    standbys = json.dumps({"db-2.example.com": "streaming/quorum", "barman": "streaming/async"})
    answer = Answer([("f", "off", "1", None, standbys, None)])
    monkeypatch.setattr("tuchanka.measure.client.streams.asked", AsyncMock(return_value=(answer, object())))
    probes = (Probe("a", "192.0.2.1"), Probe("b", "192.0.2.2"))
    node_names = {"db-2.example.com": "b"}
    instance = InstanceConfig("shop", 5432, "beat", "beat", "", "192.0.2.9", probes=probes, node_names=node_names)
    _, first, _ = streams("run", instance)
    _, streaming = asyncio.run(first.beat(1, 0.0, AsyncMock()))
    assert streaming.standbys == {"b": "streaming/quorum", "barman": "streaming/async"}
