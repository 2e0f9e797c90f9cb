"""Offers two networks to nodes that share a second subnet. Pure, apart from the questions."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Network

from tuchanka.manage.init.addresses import (
    PREFIX_LENGTHS,
    Attachment,
    choose_addresses,
    list_candidates,
    parse_interface,
)
from tuchanka.manage.init.question import Ask, Question
from tuchanka.manage.init.survey import Address, ServerFacts


def choose_attachments(
    servers: Sequence[ServerFacts], given: Mapping[str, str], client_subnet: str | None, ask: Ask
) -> list[Attachment]:
    """Return the attachments of two nodes and the witness; ``given`` and ``client_subnet`` are the user's options."""
    first, second, witness = found = [
        {address.interface.network: address for address in reversed(list_candidates(server, servers))}
        for server in servers
    ]
    shared = sorted(first.keys() & second.keys())
    clients = _choose_client_subnet(servers, shared, client_subnet, ask)
    if clients is None:
        return choose_addresses(servers, given, ask)
    others = [subnet for subnet in shared if subnet != clients]
    for server, addresses in sorted(
        zip(servers[:2], found, strict=False), key=lambda node: node[0].host not in given
    ):
        if server.host in given or len(others) > 1:
            others = [_choose_replication(server, [addresses[subnet] for subnet in others], given, ask)]
    (replication,) = others
    nodes = [_attach(addresses, replication, clients) for addresses in (first, second)]
    if replication in witness:
        attached = _attach(witness, replication, clients)
        if given.get(servers[2].host, str(attached.address)).partition("/")[0] == str(attached.address):
            return [*nodes, attached]
    for_clients = {servers[0].host: str(first[clients].interface), servers[1].host: str(second[clients].interface)}
    return [*nodes, choose_addresses(servers, {**given, **for_clients}, ask)[2]]


def _attach(addresses: Mapping[IPv4Network, Address], replication: IPv4Network, clients: IPv4Network) -> Attachment:
    own = {subnet: Attachment(address.interface.ip, subnet, address) for subnet, address in addresses.items()}
    return replace(own[replication], client=own.get(clients))


def _choose_client_subnet(
    servers: Sequence[ServerFacts], shared: Sequence[IPv4Network], option: str | None, ask: Ask
) -> IPv4Network | None:
    if len(shared) < 2 and option is None:
        return None
    return Question(
        f"{servers[0].host} and {servers[1].host} share the subnets {' and '.join(map(str, shared))}; "
        "with one for clients and one for replication, the cluster survives the loss of a link",
        "Subnet for clients (none to use only one network)",
        "--client-subnet SUBNET, or --client-subnet none",
        partial(_parse_client_subnet, shared),
        "none",
    ).resolve(option, ask)


def _parse_client_subnet(shared: Sequence[IPv4Network], text: str) -> IPv4Network | None:
    if text.lower() == "none":
        return None
    if len(shared) < 2:
        raise ValueError("needs nodes that share two subnets")
    typed = parse_interface(text)
    subnet = next((subnet for subnet in shared if typed.ip in subnet), None)
    if subnet is None or ("/" in text and typed.network != subnet):
        raise ValueError(f"is not a subnet of both nodes, which share {' and '.join(map(str, shared))}")
    if subnet.prefixlen not in PREFIX_LENGTHS:
        raise ValueError("has no room for clients")
    return subnet


def _choose_replication(
    server: ServerFacts, candidates: Sequence[Address], given: Mapping[str, str], ask: Ask
) -> IPv4Network:
    subnets = {address.interface.ip: address.interface.network for address in candidates}
    listed = " or ".join(map(str, subnets))

    def parse(text: str) -> IPv4Network:
        if (address := parse_interface(text).ip) not in subnets:
            raise ValueError(f"is not on a replication network of both nodes; {server.host} can use {listed}")
        return subnets[address]

    reason, prompt = f"{server.host} can replicate at {listed}", f"Address of {server.host} for replication"
    return Question(reason, prompt, f"--address {server.host}=ADDRESS", parse).resolve(given.get(server.host), ask)
