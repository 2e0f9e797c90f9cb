"""An instance's own lines of pg_hba.conf."""

import json

import pytest

from tuchanka.base.errors import TopologyError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.topology.load import default_text, parse


def rules_with(rule: str) -> list[str]:
    text = default_text().replace('home = "tuchanka2a"', f'home = "tuchanka2a"\nhba = [{json.dumps(rule)}]')
    file = machine_files(parse(text, "my.toml"), "tuchanka2a")["/etc/postgresql/17/krogan2/pg_hba.conf"]
    return [" ".join(line.split()) for line in file.content.splitlines() if line.startswith("host")]


def test_a_rule_stands_after_what_the_cluster_needs_and_before_the_subnet():
    assert rules_with("host all all 0.0.0.0/0 reject")[-5:] == [
        "host replication replicator 192.168.89.12/32 scram-sha-256",
        "host all all 192.168.89.12/32 scram-sha-256",
        "host all replicator,heartbeat 192.168.89.0/24 scram-sha-256",
        "host all all 0.0.0.0/0 reject",
        "host all all 192.168.89.0/24 scram-sha-256",
    ]


@pytest.mark.parametrize(
    "rule",
    [
        "local all all trust",
        "host all all",
        "host all all all reject\nhost all all all trust",
        "host all all all reject \\",
        "host all all all ldap ldapbindpasswd=x",
    ],
)
def test_what_is_not_one_rule_for_clients_is_refused(rule: str):
    with pytest.raises(TopologyError, match=r"hba\[0\]: .*isn't a host line"):
        rules_with(rule)
