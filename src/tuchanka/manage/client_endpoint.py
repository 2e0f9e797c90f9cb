"""Chooses the endpoint that ``uri`` prints: the first one whose access rules admit the role. Pure."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network, collapse_addresses, summarize_address_range
from itertools import pairwise

from tuchanka.base.errors import InputError
from tuchanka.postgres.hba import has_address_and_method, parse_rule
from tuchanka.postgres.logins import Login, is_refused
from tuchanka.postgres.privileged_logins import list_cluster_logins
from tuchanka.postgres.proxy_access import ACCEPT_KEY, find_proxy_rules, list_client_rules
from tuchanka.postgres.proxy_rules import EVERYWHERE, KINDS, PLAIN, TLS
from tuchanka.postgres.tls import offers_tls
from tuchanka.topology.endpoint import Endpoint
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology


@dataclass(frozen=True, slots=True)
class ClientAccess:
    """A ``role``, which may be empty, and the ``database`` of an instance to which it wants to log in."""

    topology: Topology
    instance: Instance
    role: str
    database: str

    def require_admitted(self) -> None:
        """Raise ``InputError`` if pg_hba.conf certainly refuses the login from every address."""
        lines = list_client_rules(self.topology, self.instance)
        networks = (rule.address for rule in map(parse_rule, filter(has_address_and_method, lines)))
        addresses = [network[0] for network in networks if not isinstance(network, str) and network.version == 6]
        logins = (
            Login(self.role, self.database, address, transport, groups=None)
            for address in (*(first for first, _ in _divide_addresses(lines, ())), *addresses)
            for transport in KINDS
        )
        if self._has_known_rules() and all(is_refused(login, lines) for login in logins):
            what = f"pg_hba.conf admits {self.role} to the database {self.database} from no network"
            hint = "choose another --user or --database, or admit this login with hba or client_networks"
            raise InputError(what, where=self.instance.name, hint=hint)

    def choose_endpoint(self, endpoints: Sequence[Endpoint]) -> tuple[Endpoint, str]:
        """Return the first endpoint that admits the login, and a line about refused networks, which may be empty.

        The last endpoint must not be a proxy. HAProxy's ports are passed over if they refuse any of the role's
        networks. PgBouncer, which no other endpoint equals, is passed over only if it refuses all of them.
        """
        remark = ""
        for endpoint in endpoints[:-1]:
            admitted, refused = self._divide_networks(endpoint)
            if not refused:
                return endpoint, remark
            refusal = f"port {endpoint.port} of the proxies refuses {self.role} from {refused[0]}"
            refusal += f" and {len(refused) - 1} more networks" if refused[1:] else ""
            if endpoint.is_pooled and admitted:
                return endpoint, f"{refusal}; 'tuchanka check' says why"
            remark = f"{refusal}, so it is not shown" + ("" if endpoint.is_pooled else f"; see {ACCEPT_KEY}")
        return endpoints[-1], remark

    def _has_known_rules(self) -> bool:
        """Say whether the topology has all the rules that decide on this role."""
        instance = self.instance
        has_own_rules = self.topology.adopted or (instance.data_from and not instance.inherited)
        return bool(self.role) and not has_own_rules and self.role not in list_cluster_logins(instance)

    def _divide_networks(self, endpoint: Endpoint) -> tuple[list[IPv4Network], list[IPv4Network]]:
        """Return the networks from which the role may log in directly: those that a proxy admits, and the others.

        Rules for groups and host names are left out, since only the server knows whether they match.
        """
        if endpoint.kind != "proxy" or not self._has_known_rules():
            return [], []
        rules = find_proxy_rules(self.topology, self.instance)
        lines = [*filter(_has_known_address, list_client_rules(self.topology, self.instance))]
        admitted, refused = list[IPv4Network](), list[IPv4Network]()
        for first, last in _divide_addresses(lines, rules.passing):
            login = Login(self.role, self.database, first, TLS if offers_tls(self.instance) else PLAIN)
            if is_refused(login, lines):
                continue
            if endpoint.is_pooled:  # PgBouncer can't look up a superuser's password
                is_admitted = self.role != "postgres" and not is_refused(login, rules.pooler)
            else:
                is_admitted = any(first in network for network in rules.passing)
            (admitted if is_admitted else refused).extend(summarize_address_range(first, last))
        return [*collapse_addresses(admitted)], [*collapse_addresses(refused)]


def _has_known_address(line: str) -> bool:
    """Say whether a line of pg_hba.conf is for all addresses or for a network, and not for a host name."""
    if not has_address_and_method(line):
        return False
    address = parse_rule(line).address
    return address == "all" or not isinstance(address, str)


def _divide_addresses(lines: Iterable[str], more: Iterable[IPv4Network]) -> list[tuple[IPv4Address, IPv4Address]]:
    """Return the first and last address of each IPv4 range that no rule and none of ``more`` networks divides."""
    named = (parse_rule(line).address for line in filter(has_address_and_method, lines))
    networks = (EVERYWHERE, *more, *(address for address in named if isinstance(address, IPv4Network)))
    edges = sorted({edge for network in networks for edge in (int(network[0]), int(network[-1]) + 1)})
    return [(IPv4Address(start), IPv4Address(end - 1)) for start, end in pairwise(edges)]
