"""Which rules of pg_hba.conf hide others, and which may precede the cluster's own rule."""

import pytest

from tuchanka.postgres.hba import find_hidden_rules, split_local_rules

PEER = "local postgres,all postgres peer"


@pytest.mark.parametrize(
    ("added", "own", "is_hidden"),
    [
        (PEER, "local all all md5", True),
        (PEER, "local all all peer # as installed", False),
        (PEER, "local replication all md5", False),
        (PEER, "host all all all md5", False),
        ("host all all 10.0.0.2/32 scram-sha-256", 'host "my shop" a, b 10.0.0.0 255.0.0.0 md5', True),
        ("host all all 10.0.0.2/32 scram-sha-256", "host shop old 10.1.0.0 255.255.0.0 md5", False),
        ("host all all 10.0.0.2/32 scram-sha-256", "host all all ::1/128 md5", False),
        ("host all +people samenet gss", "host shop old app.example.com md5", True),
        ("host all heartbeat all scram-sha-256", "host all all all md5", False),
        ("hostnossl all all all reject", "hostssl all all all md5", False),
        ("hostnossl replication all all reject", "host replication backup all md5", True),
    ],
)
def test_an_added_rule_hides_a_rule_with_another_method(added: str, own: str, *, is_hidden: bool):
    assert [*find_hidden_rules([added, own], [own], ["heartbeat"])] == [(own, added)] * is_hidden
    assert not [*find_hidden_rules([own, added], [own], [])]


def test_a_rule_that_its_owner_had_hidden_is_not_reported():
    own = ["local all postgres peer", "local all all md5"]
    assert not [*find_hidden_rules([PEER, *own], own, [])]


@pytest.mark.parametrize(
    ("rules", "count"),
    [
        (["local all postgres peer", "local all all md5"], 0),
        (["local shop clerk md5", "local all postgres peer map=admins", "local all all md5"], 2),
        (["local all all trust"], 1),
        (["local all postgres peer map=others", "local all all trust"], 0),
        (["local shop +staff reject", "local all all trust"], 0),
    ],
)
def test_no_rule_that_could_lock_the_cluster_out_precedes_its_rule(rules: list[str], count: int):
    ident = ["admins postgres postgres", "admins root postgres", "others root postgres"]
    assert split_local_rules(rules, ident) == (rules[:count], rules[count:])
