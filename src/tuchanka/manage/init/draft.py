"""Turns the servers' facts and the user's answers into the recommended topology. Pure, apart from the questions."""

import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from ipaddress import IPv4Address, IPv4Network, ip_network

from tuchanka.base.errors import DeploymentError
from tuchanka.machines.systems import SYSTEMS
from tuchanka.manage.init.addresses import Attachment, parse_interface
from tuchanka.manage.init.networks import choose_attachments
from tuchanka.manage.init.question import Ask, Question
from tuchanka.manage.init.survey import ServerFacts
from tuchanka.services.templating import fill
from tuchanka.stacks.common.survey import plain_name
from tuchanka.topology.types import OWN_VERSION

USUAL_PORT = 5432
S3_KEY_FILE, URL_FILE = "s3.key", "chat.url"
"""The files that a draft suggests for the key of an S3 service, and for a webhook's URL."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Choices:
    """The options of ``init``; what is ``None`` is found or asked for. ``addresses`` are keyed by SSH name."""

    name: str
    instance: str
    passphrase_file: str
    apply_command: str = "tuchanka apply"
    vip: str | None = None
    pooling: str | None = None
    sites: str | None = None
    port: str | None = None
    addresses: Mapping[str, str] = field(default_factory=dict)
    ssh_config: str | None = None
    client_subnet: str | None = None
    allow: str | None = None
    url_file: str | None = None
    second_repository: str | None = None


@dataclass(frozen=True, slots=True)
class Member:
    """A server with its name and place in the topology."""

    name: str
    facts: ServerFacts
    attachment: Attachment
    site: str


@dataclass(frozen=True, slots=True)
class Draft:
    """A topology's text, its two nodes and witness, and the files with secrets that it names or suggests."""

    text: str
    members: tuple[Member, ...]
    warnings: tuple[str, ...]
    secret_files: tuple[str, ...]


def draft_topology(servers: Sequence[ServerFacts], choices: Choices, ask: Ask) -> Draft:
    """Return the topology of two nodes and a witness; raise ``TuchankaError`` for a wrong or missing answer."""
    nodes = servers[:2]
    for node in (node for node in nodes if node.is_deployed):
        hint = f"run 'tuchanka topology --from {node.host}' to get its topology"
        raise DeploymentError(
            "is already a node of a deployment", where=node.host, hint=hint, code="other-deployment"
        )
    attachments = choose_attachments(servers, choices.addresses, choices.client_subnet, ask)
    port = _choose_port(nodes, choices.port, ask)
    vip = _choose_vip(servers, attachments, choices.vip, ask)
    names = name_machines(servers, choices.name)
    is_routed = attachments[0].subnet != attachments[1].subnet
    sites = _choose_sites(names, choices, ask, is_routed=is_routed)
    members = tuple(map(Member, names, servers, attachments, sites, strict=True))
    client_networks = _choose_client_networks(attachments[:2], choices.allow, ask)
    url_file = _choose_url_file(choices.url_file, ask)
    second_repository = _choose_second_repository(names[2], choices.second_repository, ask)
    is_pooled = _choose_pooling(vip, choices.pooling, ask)
    release = nodes[0].release
    text = fill(
        "tuchanka.manage.init",
        "topology.toml.j2",
        choices=choices,
        members=members,
        version=SYSTEMS[release.family or "debian"].own_postgresql.get(release.name, OWN_VERSION),
        ssh=_describe_ssh(members, choices.ssh_config),
        sites=_describe_sites(members) if is_routed else None,
        port=port,
        usual_port=USUAL_PORT,
        client_networks=client_networks,
        url_file=url_file,
        usual_url_file=URL_FILE,
        second_repository=second_repository,
        vip=vip and _describe_vip(vip, choices.instance, names),
        proxy=is_pooled and {"machines": names[:2], "pooling": "transaction", "vip": str(vip)},
        quote=_format_toml,
    )
    warnings = [*_list_warnings(members)]
    if "key_file" in second_repository:
        warnings.append(f"put the S3 access key and the secret key into {S3_KEY_FILE}, a line each")
    return Draft(text, members, tuple(warnings), (choices.passphrase_file, url_file or URL_FILE, S3_KEY_FILE))


def _format_toml(value: object) -> str:
    """Return a string, a list of strings, or a dictionary with bare keys as a TOML value on one line."""
    if not isinstance(value, Mapping):
        return json.dumps(value, ensure_ascii=False)
    pairs = ", ".join(f"{key} = {_format_toml(item)}" for key, item in value.items())
    return f"{{ {pairs} }}" if pairs else "{}"


def _describe_ssh(members: Sequence[Member], config: str | None) -> dict[str, object]:
    hosts = {member.name: member.facts.host for member in members if member.name != member.facts.host}
    return {key: value for key, value in (("config", config), ("hosts", hosts)) if value}


def _describe_sites(members: Sequence[Member]) -> dict[str, dict[str, str]]:
    """Return the table ``sites`` for two nodes in different subnets, of which the first is ``network.subnet``."""
    second = members[1]
    return {member.site: {} for member in members} | {second.site: {"subnet": str(second.attachment.subnet)}}


def _describe_vip(vip: IPv4Address, instance: str, machines: Sequence[str]) -> str | dict[str, str]:
    """Return the value of ``primary_vip``: the address, with a name if the VIP can't have the instance's name."""
    name = plain_name(instance, machines)
    return str(vip) if name == instance else {"name": name, "address": str(vip)}


def name_machines(servers: Sequence[ServerFacts], cluster: str) -> list[str]:
    """Name each server as SSH does, without user and domain; a server that SSH knows by address has its host name."""
    names: list[str] = []
    for server in servers:
        host = server.host.rpartition("@")[2]
        if re.fullmatch(r"[\d.]+|localhost", host):
            host = server.hostname
        names.append(plain_name(host.partition(".")[0], [*names, cluster, "localhost"]))
    return names


def _choose_port(nodes: Sequence[ServerFacts], option: str | None, ask: Ask) -> int:
    """Return the new instance's port: the ``--port`` option, else 5432; ask if PostgreSQL already uses 5432."""
    owners = {port: node.host for node in reversed(nodes) for port in node.postgres_ports}
    if option is None and USUAL_PORT not in owners:
        return USUAL_PORT

    def parse(text: str) -> int:
        if not re.fullmatch(r"[0-9]{4,5}", text) or not 1024 <= int(text) <= 65535:
            raise ValueError("is not a port from 1024 to 65535")
        return int(text)

    host = owners.get(USUAL_PORT)
    reason = (
        f"PostgreSQL already runs on port {USUAL_PORT} of {host}, and init describes a new, empty instance "
        f"(to keep the data, run 'tuchanka adopt {host}' instead)"
    )
    return Question(reason, "Port of the new instance", "--port PORT", parse).resolve(option, ask)


def _find_vip_subnet(first: Attachment, second: Attachment) -> IPv4Network | None:
    """Return the subnet in which a VIP can move between two nodes, preferably the clients'; None if there is none."""
    if first.client:
        return first.client.subnet
    return first.subnet if second.address in first.local.interface.network else None


def _choose_vip(
    servers: Sequence[ServerFacts], attachments: Sequence[Attachment], option: str | None, ask: Ask
) -> IPv4Address | None:
    """Return the primary's VIP from the ``--vip`` option or by asking; None for "none", or if no VIP can move."""
    subnet = _find_vip_subnet(*attachments[:2])
    if subnet is None and option is None:
        return None
    reason = f"clients reach the primary at a virtual IP address (VIP), which must be a free address in {subnet}"
    usage = "--vip ADDRESS, or --vip none if addresses can't move, as in a cloud" if subnet else "--vip none"
    prompt = "VIP (none if addresses can't move, as in a cloud)"
    return Question(reason, prompt, usage, partial(_parse_vip, servers, subnet)).resolve(option, ask)


def _parse_vip(servers: Sequence[ServerFacts], subnet: IPv4Network | None, text: str) -> IPv4Address | None:
    """Parse a VIP, or "none" as None; raise ``ValueError`` unless it is in ``subnet``, and no server's address."""
    if text.lower() == "none":
        return None
    vip = parse_interface(text).ip
    if subnet is None:
        raise ValueError("can't move between the nodes, because a router separates them")
    if not subnet.network_address < vip < subnet.broadcast_address:
        raise ValueError(f"is not a host address in the nodes' subnet, {subnet}")
    for server in servers:
        if any(address.interface.ip == vip for address in server.addresses):
            raise ValueError(f"is an address of {server.host}")
    return vip


def _choose_pooling(vip: IPv4Address | None, option: str | None, ask: Ask) -> bool:
    """Say whether the VIP leads to PgBouncer, by the ``--pooling`` option or by asking; without a VIP it can't."""
    if vip is None and option is None:
        return False

    def parse(text: str) -> bool:
        if text.lower() not in {"transaction", "none"}:
            raise ValueError("is neither transaction nor none")
        if vip is None and text.lower() != "none":
            raise ValueError("needs a VIP; without one, add a proxy to the file (docs/applications.md#use-a-proxy)")
        return text.lower() != "none"

    return Question(
        "with PgBouncer on the nodes, clients of the VIP wait during a switchover and get no error, but transaction "
        "pooling keeps no SET, LISTEN, temporary table or session lock; those and pg_dump need the unpooled port",
        "Pooling (transaction or none)",
        "--pooling transaction, or --pooling none",
        parse,
        "none",
    ).resolve(option, ask)


def _choose_sites(names: Sequence[str], choices: Choices, ask: Ask, *, is_routed: bool) -> list[str]:
    """Return the site of each of the three servers, from ``--sites`` or by asking.

    ``is_routed``: the two nodes are in different subnets, and so need different sites.
    """
    taken = [*names, choices.name]
    return Question(
        "a site is what can fail as a whole, such as a data centre or a rack",
        f"Sites of {names[0]}, {names[1]} and {names[2]}",
        "--sites SITE,SITE,SITE",
        partial(_parse_sites, taken, is_routed=is_routed),
        ",".join(plain_name(site, taken) for site in ("dc1", "dc2", "dc3")),
    ).resolve(choices.sites, ask)


def _parse_sites(taken: Collection[str], text: str, *, is_routed: bool) -> list[str]:
    """Parse three site names, none of them ``taken``, or raise ``ValueError``.

    ``is_routed``: the two nodes are in different subnets, and so need different sites.
    """
    sites = text.lower().replace(",", " ").split()
    if len(sites) != 3:
        raise ValueError("does not name one site for each of the three servers")
    if any(site != plain_name(site) for site in sites):
        raise ValueError("has a name that is not a letter followed by up to 27 letters, digits and hyphens")
    if any(site in taken for site in sites):
        raise ValueError("gives a site the name of a server or of the cluster")
    if is_routed and sites[0] == sites[1]:
        raise ValueError("puts nodes of different subnets in one site, but a site has one subnet")
    return sites


def _choose_client_networks(nodes: Sequence[Attachment], option: str | None, ask: Ask) -> list[str]:
    """Return the networks from which clients may log in; none if those are the nodes' subnets, as by default."""
    subnets = [*dict.fromkeys(str(link.subnet) for node in nodes for link in (node, node.client) if link)]

    def parse(text: str) -> list[str]:
        try:
            networks = [*dict.fromkeys(str(ip_network(word.strip())) for word in text.split(","))]
        except ValueError as error:
            raise ValueError("is not a list of networks, such as 10.1.0.0/16,10.2.0.5/32") from error
        return [] if {*networks} == {*subnets} else networks

    return Question(
        "every host in the clients' networks can try to log in with a password",
        "Networks of the clients",
        "--allow CIDR,CIDR",
        parse,
        ",".join(subnets),
    ).resolve(option, ask)


def _choose_url_file(option: str | None, ask: Ask) -> str | None:
    """Return the file that has the URL of the webhook for notifications; ``None`` if the user wants none."""

    def parse(text: str) -> str | None:
        if not text or "://" in text:
            raise ValueError("is not a file name; a webhook's URL is a secret, so put it into a file")
        return None if text.lower() == "none" else text

    return Question(
        "without a receiver, no one learns of a failover, or that the primary is running alone",
        "File for the URL of a Slack or Mattermost webhook (or none)",
        "--webhook-file FILE, or --webhook-file none",
        parse,
        "none",
    ).resolve(option, ask)


def _choose_second_repository(witness: str, option: str | None, ask: Ask) -> dict[str, str]:
    """Return the keys of ``[archive.second]``; none if the user wants no second repository."""

    def parse(text: str) -> dict[str, str]:
        if text.lower() == "none":
            return {}
        if text.startswith("/"):
            return {"directory": text}
        if place := re.fullmatch(r"(?:https://)?([a-z0-9][a-z0-9.:-]*)/([a-z0-9][a-z0-9.-]+[a-z0-9])/?", text):
            return {"endpoint": place[1], "bucket": place[2], "key_file": S3_KEY_FILE}
        raise ValueError("is neither an absolute path nor ENDPOINT/BUCKET")

    return Question(
        f"the backups are on {witness}, and would be lost with it unless S3 or a shared directory has them, too",
        "Second repository (ENDPOINT/BUCKET, /DIRECTORY or none)",
        "--second-repository ENDPOINT/BUCKET, /DIRECTORY or none",
        parse,
        "none",
    ).resolve(option, ask)


def _list_warnings(members: Sequence[Member]) -> Iterator[str]:
    if _find_vip_subnet(members[0].attachment, members[1].attachment) is None:
        yield "no VIP can cross the router between the nodes, so clients list both; see docs/applications.md"
    for member in members:
        local = member.attachment.local
        for link in filter(None, (member.attachment, member.attachment.client)):
            if "dynamic" in link.local.flags:
                yield f"{member.name}: {link.local.interface.ip} comes from DHCP; make sure that it never changes"
        if local.interface.ip != member.attachment.address:
            yield f"{member.name}: NAT must translate {member.attachment.address} to {local.interface.ip}"
    for node in members[:2]:
        for port in node.facts.postgres_ports:
            hint = f"to keep its data, run 'tuchanka adopt {node.facts.host}' instead"
            yield f"{node.name}: the PostgreSQL on port {port} stays outside the new cluster; {hint}"
