"""A staging copy admits no client that production refuses, and has none of production's passwords."""

import asyncio
import re
from dataclasses import replace

import psycopg
import pytest

from tests.manage.leave.test_decisions import SHOP, TOPOLOGY
from tests.manage.staging.plain_host import PlainHost
from tests.measure.heartbeat.server import binaries, created
from tuchanka.manage.staging import layout
from tuchanka.manage.staging.logins import narrow_rules, replace_passwords


def render_rules(*networks: str) -> list[str]:
    hba = ("host all intern all reject", *SHOP.hba)
    instance = replace(SHOP, hba=hba, client_networks=("10.1.0.0/24", "fd00::/64"))
    copy = layout.describe_copy("prod", instance, "test1", None, "", networks)
    return layout.render_hba(copy, TOPOLOGY).splitlines()


def test_a_copy_has_productions_rules_in_their_order():
    rules = render_rules()
    assert rules[1] == 'hostssl all "intern" all reject'
    assert [rule for rule in rules if not rule.endswith("reject")] == [
        "local all all peer",
        'hostssl "shop" "clerk" 10.9.0.0/16 scram-sha-256',
        "hostssl all all 10.1.0.0/24 scram-sha-256",
        "hostssl all all fd00::/64 scram-sha-256",
    ]


def test_allowed_networks_replace_productions_rules():
    assert render_rules("10.2.0.0/16") == ["local all all peer", "hostssl all all 10.2.0.0/16 scram-sha-256"]


@pytest.mark.parametrize(
    ("line", "rule"),
    [
        ("host all +staff 10.0.0.0 255.0.0.0 trust", "hostssl all +staff 10.0.0.0/8 scram-sha-256"),
        ("hostnogssenc sameuser all .example.com md5", "hostssl sameuser all .example.com scram-sha-256"),
        ("host all all all ldap ldapbindpasswd=secret", "hostssl all all all reject"),
        ("hostssl all all all scram-sha-256 clientcert=verify-full", "hostssl all all all reject"),
        ("host @closed,shop @interns samenet reject", "hostssl all all all reject"),
        ("host all all samenet scram-sha-256", None),
        ("host all @staff all scram-sha-256", None),
        ("host replication all all scram-sha-256", None),
        ("hostnossl all all all scram-sha-256", None),
        ("hostgssenc all all all trust", None),
        ("local all all ldap ldapserver=ldap", None),
    ],
)
def test_no_rule_gets_wider(line: str, rule: str | None):
    assert [*narrow_rules([line])] == ([rule] if rule else [])


@pytest.mark.skipif(binaries() is None, reason="needs PostgreSQL")
def test_no_password_of_production_stays():
    with created(binaries()) as server:
        server.sql(
            "create role app login password 'production'",
            "alter role postgres password 'production'",
            "create foreign data wrapper remote",
            "create server erp foreign data wrapper remote options (host 'erp', password 'production')",
            "create user mapping for app server erp options (user 'app', password 'production')",
            "create subscription feed connection 'password=production' publication feed with (connect = false)",
            "analyze",
            "alter database heartbeat set default_transaction_read_only = on",
        )
        server.sql("alter system set log_statement = 'all'", "select pg_reload_conf()", database="postgres")
        password = "it's! \\ $taging"
        asyncio.run(replace_passwords(PlainHost(server), server.port, {"app": password, "it's new": "x"}))
        psycopg.connect(host="127.0.0.1", port=server.port, user="app", password=password, dbname="postgres").close()
        assert server.sql("select rolname from pg_authid where rolpassword is not null") == [("app",)]
        assert not re.search(r"taging|SCRAM-SHA-256\$", (server.folder / "log").read_text())
        options = "select srvoptions, umoptions, subconninfo from pg_foreign_server, pg_user_mapping, pg_subscription"
        assert server.sql(options) == [(["host=erp"], None, "")]
        assert server.sql("select attname from pg_stats where pg_stats::text ~ 'SCRAM-SHA-256\\$\\d'") == []
