"""The rules of the server, of PgBouncer and of HAProxy that follow from the clients' rules."""

from ipaddress import IPv4Address, IPv4Network

import pytest

from tuchanka.postgres.proxy_rules import PLAIN, TLS, Clients, ProxyRules, derive_rules

NEAR, FAR, OTHER = "10.0.0.0/24", "10.1.0.0/16", "10.9.0.0/16"
PROXY = IPv4Address("10.0.0.5")
PASSWORD = "host all all proxy scram-sha-256"


def derive(
    *lines: str,
    declared: tuple[str, ...] = (NEAR, FAR),
    accepted: tuple[str, ...] = (),
    is_shared: bool = False,
    pooling: str = "",
) -> ProxyRules:
    """Return the rules for a proxy in ``NEAR``. As in pg_hba.conf, the declared networks' rules come last."""
    lines += tuple(f"host all all {network} scram-sha-256" for network in declared)
    networks = (tuple(map(IPv4Network, networks)) for networks in (declared, accepted))
    return derive_rules(Clients(lines, *networks, (PROXY,), (PROXY,) * is_shared, pooling))


def list_server_lines(rules: ProxyRules) -> list[str]:
    return [rule.format("proxy").replace('"', "") for rule in rules.server]


def list_passing(rules: ProxyRules) -> list[str]:
    return [*map(str, rules.passing)]


@pytest.mark.parametrize(
    ("line", "server"),
    [
        ("host all app all trust", ["host all app proxy trust", PASSWORD]),
        (f"host all app {NEAR} trust", ["host all app proxy scram-sha-256", PASSWORD]),
        ("host shop all all reject", ["host shop all proxy reject", PASSWORD]),
        (f"host shop all {FAR} reject", [PASSWORD]),
        ("host all app all ident", ["host all app proxy reject", PASSWORD]),
        ("hostssl all app all cert", ["hostssl all app proxy cert", PASSWORD]),
        (f"hostssl all app {FAR} cert", [PASSWORD, "hostssl all app proxy cert"]),
        (f"host all app {FAR} md5", ["host all app proxy md5", PASSWORD]),
        (f"host all app {OTHER} md5", [PASSWORD]),
        ("host replication app all md5", ["host replication app proxy md5", PASSWORD]),
        (f"host replication app {NEAR} md5", [PASSWORD]),
        (f"host replication,shop app {NEAR} md5", ["host shop app proxy md5", PASSWORD]),
    ],
)
def test_the_server_allows_a_proxy_what_it_allows_any_declared_network(line: str, server: list[str]):
    assert list_server_lines(derive(line)) == server


def test_trust_needs_a_password_unless_the_proxys_own_machine_is_trusted_too():
    assert list_server_lines(derive(f"host all all {FAR} trust", declared=(FAR,))) == [PASSWORD]


def test_a_replica_on_the_proxys_machine_keeps_its_rule():
    rules = derive(f"host replication app {NEAR} md5", is_shared=True)
    assert list_server_lines(rules) == ["host replication app proxy md5", PASSWORD]


def test_a_rejection_for_all_networks_does_not_hide_a_rule_between_its_lines():
    rules = derive(f"host all app {NEAR} reject", f"host shop app {FAR} md5", f"host all app {FAR} reject")
    assert list_server_lines(rules) == ["host shop app proxy md5", "host all app proxy reject", PASSWORD]


@pytest.mark.parametrize("address", ["127.0.0.1/32", "localhost", "::/0"])
def test_a_rule_for_no_remote_ipv4_client_is_ignored(address: str):
    assert derive(f"host all all {address} trust", pooling=TLS) == derive(pooling=TLS)


@pytest.mark.parametrize(
    ("line", "translated"),
    [
        ("hostssl shop app all reject", [f'hostssl "shop" "app" {FAR} reject']),
        (f"hostnogssenc sameuser all {FAR} trust", [f"host sameuser all {FAR} md5"]),
        ("host all +staff all md5", [f"host all all {FAR} md5"]),
        ("host all app,+staff all reject", [f'host all "app" {FAR} reject']),
        (f"host all app {FAR} ldap", [f'host all "app" {FAR} reject']),
        ("host replication app all md5", []),
        ("hostgssenc all app all md5", []),
        ("host all app .example.com md5", []),
    ],
)
def test_pgbouncer_gets_only_lines_that_it_can_read(line: str, translated: list[str]):
    assert [*derive(line, declared=(FAR,), pooling=TLS).pooler] == [*translated, f"host all all {FAR} scram-sha-256"]


@pytest.mark.parametrize("pooling", ["", PLAIN, TLS])
def test_networks_with_the_same_rules_pass_without_a_warning(pooling: str):
    rules = derive("host shop app all reject", pooling=pooling)
    assert (list_passing(rules), rules.breaches, rules.refusals) == ([NEAR, FAR], (), ())


@pytest.mark.parametrize(
    ("kind", "transport"), [("host", TLS), ("hostnossl", PLAIN), ("hostgssenc", "with GSSAPI encryption")]
)
def test_a_rejection_that_haproxy_cannot_enforce_is_a_breach_unless_accepted(kind: str, transport: str):
    line = f"{kind} shop app {FAR} reject"
    rules, accepted = derive(line), derive(line, accepted=(FAR,))
    (breach,) = rules.breaches
    assert f'from {FAR} as "app" to "shop", by scram-sha-256 {transport},' in breach
    assert (list_passing(rules), list_passing(accepted), accepted.breaches) == ([NEAR, FAR], [NEAR, FAR], ())


def test_pgbouncer_enforces_a_rejection_and_the_unpooled_port_refuses_that_network_unless_accepted():
    line = f"host shop app {FAR} reject"
    rules, accepted = derive(line, pooling=TLS), derive(line, pooling=TLS, accepted=(FAR,))
    (refusal,) = rules.refusals
    assert refusal.startswith(f"the unpooled port refuses {FAR},")
    assert (list_passing(rules), rules.breaches) == ([NEAR], ())
    assert f'host "shop" "app" {FAR} reject' in rules.pooler
    assert (list_passing(accepted), accepted.refusals) == ([NEAR, FAR], ())


def test_an_undeclared_network_that_would_gain_logins_is_refused():
    rules = derive(f"host shop app {OTHER} md5", "host shop app 10.7.0.0/16 md5")
    (refusal,) = rules.refusals
    assert refusal.startswith("the proxies refuse 10.7.0.0/16 and 1 more networks,")
    assert (list_passing(rules), rules.breaches, len(rules.pooler)) == ([NEAR, FAR], (), 2)


def test_a_login_that_only_the_proxy_refuses_is_named():
    (refusal,) = derive(f"host all app {NEAR} ident", declared=(NEAR,)).refusals
    assert refusal.endswith(f'from {NEAR} as "app" to any database, by ident with TLS')


def test_a_certificate_does_not_pass_pgbouncer():
    rules = derive("hostssl all app all cert", declared=(), pooling=TLS)
    assert rules.refusals[0].endswith('a login from 0.0.0.0/0 as "app" to any database, by cert with TLS')


def test_the_options_of_a_password_method_reach_the_server_only_without_pooling():
    line = "hostssl all all all md5 clientcert=verify-full"
    assert derive(line, declared=()).refusals == ()
    assert "refuse a login" in derive(line, declared=(), pooling=TLS).refusals[0]


def test_a_host_name_admits_nobody_and_is_named():
    rules = derive("host all app .example.com trust")
    assert (list_server_lines(rules), list_passing(rules)) == ([PASSWORD], [NEAR, FAR])
    assert rules.refusals == ("the proxies ignore the rules that admit .example.com",)
