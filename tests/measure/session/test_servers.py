"""Who is blamed for an outage, and when two primaries are told."""

from tuchanka.measure.events.kinds import RoleProbe
from tuchanka.measure.session.servers import Servers


def test_two_primaries_are_told_once_each_time():
    servers = Servers(by_host=True)
    roles = [("pg1", "primary"), ("pg2", "primary"), ("pg2", "primary"), ("pg2", "standby"), ("pg2", "primary")]
    told = [servers.note_role(RoleProbe(1.0, "shop", node, 1.0, role)) for node, role in roles]
    assert told == [[], ["pg1", "pg2"], [], [], ["pg1", "pg2"]]


def test_the_way_is_blamed_only_where_the_server_is_not():
    servers = Servers(by_host=True, waits_for="SyncRep")
    servers.note_role(RoleProbe(1.0, "shop", "pg1", 1.0, "primary"))
    assert "synchronous standby" in servers.explain(2.0, "pg1")[0]
    servers.note_refusal(4.0, "too many clients")
    assert "too many clients" in servers.explain(3.0, "pg1")[0]
    assert "the network path failed" in servers.explain(5.0, "pg1")[0]
    assert servers.explain(5.0, "pg2") == [], "the writes went to another primary, which may be dead"
