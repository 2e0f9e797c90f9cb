"""Which floating addresses of a CIB are meant for an instance, and what has to start before them. Pure.

Constraints show only what is meant; ``simulation`` shows whether the addresses do follow the primary.
Sources: Pacemaker Explained, "Resource Constraints"; the meta-data of the agents in resource-agents.
"""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import combinations
from xml.etree.ElementTree import Element

from tuchanka.stacks.pacemaker.adopt.cib import PROMOTED, Cib, Database, pairs, resource_ids

PLAIN = frozenset({"IPaddr", "IPaddr2"})
OF_CLOUDS = re.compile(r"awsvip|awseip|azure-lb|.*-vpc-move-.*|openstack-(floating|virtual)-ip|ibm-cloud-vpc-.*")
PARAMETERS = ("ip", "address", "secondary_private_ip", "elastic_ip", "alias_ip")
UNPROMOTED = ("Unpromoted", "Slave")


def moves_address(primitive: Element) -> bool:
    """Say whether a resource leads clients to its node."""
    return primitive.get("type") in PLAIN or bool(OF_CLOUDS.fullmatch(primitive.get("type", "")))


def address_of(primitive: Element) -> str:
    """Return the IPv4 address that a resource moves; empty if it names none."""
    told = pairs(primitive)
    named = (re.fullmatch(r"(\d+\.\d+\.\d+\.\d+)(/\d+)?", told.get(name, "")) for name in PARAMETERS)
    return next((address[1] for address in named if address), "")


@dataclass(frozen=True, slots=True)
class Addresses:
    """The resources that lead to an instance's primary, with the clients' address first, and to its standbys."""

    primary: tuple[Element, ...]
    standby: tuple[Element, ...]

    @property
    def are_routed(self) -> bool:
        """Whether an address needs no interface in its network."""
        return any(own.get("type") not in PLAIN or "nic" in pairs(own) for own in (*self.primary, *self.standby))


def _score(tie: Element) -> float:
    text = tie.get("score", "0").lower().replace("infinity", "1000000").replace("inf", "1000000")
    return float(text) if re.fullmatch(r"[+-]?\d+", text) else 0


def _colocations(cib: Cib) -> Iterator[dict[str, str]]:
    """Yield resource → role of each colocation that attracts, the strongest first."""
    for tie in sorted(cib.root.iterfind("constraints/rsc_colocation"), key=_score, reverse=True):
        roles = {ref.get("id", ""): group.get("role", "") for group in tie.iter("resource_set") for ref in group}
        roles |= {tie.attrib[side]: tie.get(f"{side}-role", "") for side in ("rsc", "with-rsc") if tie.get(side)}
        if _score(tie) >= 0:
            yield roles


def _with_groups(cib: Cib, names: Iterable[str]) -> set[str]:
    """Return the ids of all that is in one top-level resource with any of these."""
    wanted = {*names}
    return wanted.union(*(ids for ids in map(resource_ids, cib.root.iterfind("resources/*")) if ids & wanted))


def _tied_roles(cib: Cib, database: Database) -> dict[str, str]:
    """Return resource → the role of the instance with which it is colocated, directly or through other resources."""
    roles: dict[str, str] = {}
    colocations = [*_colocations(cib)]
    for tie in colocations:
        for own in database.ids & tie.keys():
            roles = dict.fromkeys(_with_groups(cib, tie.keys() - database.ids), tie[own]) | roles
    clones = {
        name
        for top in cib.root.iterfind("resources/*")
        if top.tag in {"clone", "master"}
        for name in resource_ids(top)
    }
    for tie in colocations * len(colocations):
        if any(roles.get(name) in PROMOTED for name in tie.keys() - clones):
            roles = dict.fromkeys(_with_groups(cib, tie.keys() - clones), PROMOTED[0]) | roles
    return roles


def _orders(cib: Cib) -> Iterator[tuple[str, str]]:
    """Yield each pair of resources of which the second starts after the first."""
    for group in cib.root.iterfind("resources//group"):
        yield from combinations([member.attrib["id"] for member in group.iterfind("primitive")], 2)
    for order in cib.root.iterfind("constraints/rsc_order"):
        if order.get("first") and order.get("then-action", order.get("first-action")) not in {"stop", "demote"}:
            yield order.attrib["first"], order.get("then", "")
        starts = [group for group in order.iter("resource_set") if group.get("action") not in {"stop", "demote"}]
        yield from combinations([ref.get("id", "") for group in starts for ref in group], 2)


def prerequisites(cib: Cib, names: Iterable[str]) -> set[str]:
    """Return the ids of these resources, and of all that start before them."""
    needed, orders = {*names}, [*_orders(cib)]
    parts = {top.get("id"): resource_ids(top) for top in cib.root.iterfind("resources//*[primitive]")}
    while True:
        waiting = needed | {name for name, ids in parts.items() if name and ids & needed}
        earlier = {name for first, then in orders if then in waiting for name in parts.get(first, {first})}
        if earlier <= needed:
            return needed
        needed |= earlier


def find_addresses(cib: Cib, database: Database) -> Addresses:
    """Return an instance's addresses.

    If no address is colocated with the promoted role, those that are tied to the instance in another way are taken
    for the primary's: the colocation or its role is then missing.
    """
    roles, source = _tied_roles(cib, database), pairs(database.primitive).get("master_ip")
    every = {name: primitive for name, primitive in cib.primitives.items() if moves_address(primitive)}
    of_others = {name for other in cib.databases if other != database for name in _tied_roles(cib, other)}
    primary = [name for name in every if roles.get(name) in PROMOTED] or [
        name
        for name in every
        if name in roles or (name not in of_others and database.ids & prerequisites(cib, [name]))
        if roles.get(name) not in UNPROMOTED
    ]
    primary += [name for name in every if name not in primary and address_of(every[name]) == source]

    def rank(primitive: Element) -> tuple[bool, bool, bool]:
        return not address_of(primitive), address_of(primitive) == source, primitive.get("type") not in PLAIN

    standby = (every[name] for name in every if name in roles and name not in primary and address_of(every[name]))
    return Addresses(tuple(sorted((every[name] for name in primary), key=rank)), tuple(standby))


def find_loose_addresses(cib: Cib) -> list[Element]:
    """Return the addresses that no group or colocation ties to any service."""
    services = {name for name, primitive in cib.primitives.items() if not moves_address(primitive)}
    tied = _with_groups(cib, services)
    tied |= _with_groups(cib, (name for tie in _colocations(cib) if tie.keys() & tied for name in tie))
    return [primitive for name, primitive in cib.primitives.items() if name not in tied]
