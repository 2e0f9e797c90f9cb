"""Stored topologies whose receivers have asked for single messages."""

import pytest

from tests.conftest import ROOT
from tuchanka.migrations.topology import upgrade_topology
from tuchanka.topology.load import parse

SERVERS = (ROOT / "tests/servers.toml").read_text()


@pytest.mark.parametrize(
    ("stored", "events"),
    [
        ('[notify.receivers.x]\ncommand = "true"\nevents = ["promoted", "alarm"]', ("incident",)),
        ('[notify]\nreceivers.x = { command = "true", events = ["heartbeat", "alive"] }', ("heartbeat", "incident")),
        ('[notify.receivers]\nx.command = "true"\nx.events = ["incident", "alarm-cleared"]', ("incident",)),
    ],
)
def test_a_receiver_of_single_messages_gets_incidents(stored: str, events: tuple[str, ...]):
    text = upgrade_topology(f"{SERVERS}{stored}\n")
    (receiver,) = parse(text, "servers.toml").notify.receivers
    assert (receiver.command, receiver.events, upgrade_topology(text)) == ("true", events, text)


@pytest.mark.parametrize("stored", ["", '[notify]\nurl_file = "a"', '[notify.receivers.x]\nevents = ["heartbeat"]'])
def test_any_other_topology_stays_as_it_is(stored: str):
    assert upgrade_topology(SERVERS + stored) == SERVERS + stored
