"""Reads a topology file. Whatever is wrong with it becomes one TopologyError of one line."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import fields, replace
from functools import lru_cache
from importlib import resources
from pathlib import Path
from typing import Any, get_args, get_origin
from urllib.parse import quote

from pydantic import ValidationError

from tuchanka.base.errors import InputError, Problem, TopologyError
from tuchanka.base.files import printable, read_text
from tuchanka.base.limits import parse_toml
from tuchanka.topology.archive_places import check_archive, resolve_place
from tuchanka.topology.databases import Database, Role
from tuchanka.topology.defaults import ClusterDefaults, choose, derive_backup_intervals
from tuchanka.topology.explain import EXAMPLE, dotted, problems, shown
from tuchanka.topology.failover import BMC_USER, HYPERVISOR_AGENT, HYPERVISOR_LOGIN, Fencing, FencingDevice
from tuchanka.topology.found import SERVERS
from tuchanka.topology.instance import NO_VIP, Instance
from tuchanka.topology.key import key_of
from tuchanka.topology.machines import UNMEASURED_FACTOR
from tuchanka.topology.model import Table, TopologyInput, model_of
from tuchanka.topology.network import ANYWHERE, PROXY, Site
from tuchanka.topology.receivers import check_receivers
from tuchanka.topology.service_hosts import check_proxy_hosts, list_running
from tuchanka.topology.services import Accounts, Archive, Directory, Realm
from tuchanka.topology.shorthands import expand_shorthands
from tuchanka.topology.storage import find_conflicts
from tuchanka.topology.traits import traits_of
from tuchanka.topology.types import DIRECTORY, KDC, REPOSITORY, Cluster, Topology
from tuchanka.topology.values import EXISTING, expand_home
from tuchanka.topology.variables import is_variable

BUILT_IN = "default.toml"
"""The name of the built-in topology in findings and errors."""

KEPT = "topology.toml"
"""The name of a lab's own copy of the file that it was built from, in its folder."""
SYNTAX = {
    r"Illegal character '\n'": "close the string with a quote",
    "Unescaped '\\'": "put a string that contains a backslash in single quotes",
}
"""What to do about mistakes that the parser names by what it met."""
UNSEEN = {
    "\u00a0\u2007\u202f\u200b\ufeff": "this line contains a non-breaking or invisible space: retype the line",
    "\u201c\u201d\u201e\u2018\u2019": "this line contains typographic quotes: use straight quotes",
}
"""What editors show like the right sign."""
Words = Mapping[str, tuple[str, str]]
"""Key → what is wrong, and what to do."""
OF_ADOPTED = ("found", "known_as", "resource")
NOT_IN_LABS: Words = dict.fromkeys(
    (*OF_ADOPTED, "config", "hosts", "data_from"),
    (f'is valid only with provider = "{SERVERS}"', "remove the key, because a lab configures this itself"),
)
NOT_DEPLOYED: Words = {
    **dict.fromkeys(OF_ADOPTED, ("is valid only for an adopted cluster", "remove this key, or remove [network]")),
    "bmc": ("is valid only in a lab", "configure the server's BMC in a fencing.devices table"),
    **dict.fromkeys(("round_trip_ms", "bandwidth_mbit"), ("is valid only in a lab", "remove the key")),
    "derive_settings": ("is valid only in a lab", "remove the key, because servers always get derived settings"),
}
DEPLOYED: Words = {"levels": ("is empty", 'set ["watchdog"]')}
IN_EVERY_LAB: Words = {
    **DEPLOYED,
    **dict.fromkeys(("network", "network.host"), ("this key is missing", "add the key, which a lab requires")),
}
NOT_ADOPTED: Words = dict.fromkeys(
    ("data_directory", "wal_directory"),
    ("is not valid for an adopted cluster", "remove the key, and set the data directory in found.data"),
) | dict.fromkeys(
    ("data_from", "proxy", "role_check", "requires", "replicas", "client_address", "databases", "roles"),
    ("needs the table [network]", "add it, with the subnet of the nodes and the VIP"),
)
LARGEST_LAB_DISK = 2**40
BMC_AGENT = "fence_ipmilan"
BMC_PARAMETERS: Mapping[str, str] = {
    "username": BMC_USER,
    "lanplus": "1",
    # RAKP-HMAC-SHA1, AES-CBC-128: what ipmi_sim has (ipmitool(1), -C).
    "cipher": "3",
    # The agent asks for the state until it is off: to wait before it asks is to wait for nothing.
    "power_wait": "0",
}
"""What ``fence_ipmilan`` is told of a BMC of the lab, besides its address."""


def load(path: Path | None, relative_to: Path | None = None, *, existing: bool = False) -> Topology:
    """Return the topology in the file, or the built-in one for ``None``; raise ``TopologyError`` if it is invalid.

    Relative paths in it begin at ``relative_to``, or at the file's directory. With ``existing``, the file is that of
    an existing lab or recorded run, so it may set PostgreSQL parameters that a new topology may not.
    """
    if path is None:
        return parse(default_text(), BUILT_IN)
    return parse(read(path), str(path), relative_to, existing=existing)


def default_text() -> str:
    """Return the built-in topology as its commented TOML text."""
    return resources.files("tuchanka.topology").joinpath(BUILT_IN).read_text(encoding="utf-8")


def parse(text: str, source: str, relative_to: Path | None = None, *, existing: bool = False) -> Topology:
    """Return the topology written in ``text``; ``source`` is the file name for errors and findings.

    Relative paths begin at the folder ``relative_to``, or at that of ``source``; ``existing`` is as in ``load``.

    Raises TopologyError like ``load``.
    """
    return _parsed(text, printable(source), relative_to or Path(source).parent, existing)


# A command comes back to the lab's topology, which may have changed while it waited for the lock: then it's another
# text. Each is read once.
@lru_cache(maxsize=8)
def _parsed(text: str, source: str, folder: Path, existing: bool) -> Topology:
    try:
        text.encode("utf-8")
        document = parse_toml(text)
    except RecursionError as error:
        hint = "use flat tables"
        raise TopologyError("is nested too deeply", where=source, hint=hint, code="nested-too-deeply") from error
    except ValueError as error:  # TOMLDecodeError, a number out of bounds, half a surrogate pair
        reason = printable(" ".join(str(error).split()))[:200]
        what = f"isn't TOML: {reason}"
        raise TopologyError(what, where=source, hint=_about_syntax(text, reason), code="invalid-toml") from error
    return build_topology(document, source, folder, existing=existing)


def build_topology(document: dict[str, Any], source: str, folder: Path, *, existing: bool) -> Topology:
    """Return the topology of a parsed file, whose shorthands are expanded in place; see ``parse`` for the rest."""
    try:
        model = TopologyInput.model_validate(expand_shorthands(document), context={EXISTING: existing})
    except ValidationError as error:
        raise _first(source, problems(error, TopologyInput)) from error
    contradictions = tuple(_contradictions(model))
    if contradictions:
        raise _first(source, contradictions)
    topology = _topology(model, source, folder)
    conflicts = tuple(Problem(*conflict) for cluster in topology.clusters for conflict in find_conflicts(cluster))
    if conflicts:
        raise _first(source, conflicts)
    return topology


def _about_syntax(text: str, reason: str) -> str:
    """Return a hint for the TOML syntax error ``reason``, including one for invisible characters."""
    if place := re.search(r"at line (\d+), column", reason):
        line = text.split("\n")[int(place[1]) - 1]
        if advice := next((words for characters, words in UNSEEN.items() if set(characters) & set(line)), None):
            return advice
    return next((hint for words, hint in SYNTAX.items() if words in reason), "correct the syntax (toml.io)")


def read(path: Path) -> str:
    """Return the text of a topology file, however it was saved, or raise; a pipe can be read only once."""
    try:
        return read_text(path, hint=f"specify a TOML file; {EXAMPLE}")
    except InputError as error:
        raise TopologyError(error.what, where=error.where, hint=error.hint, code=error.code) from error


def _first(source: str, found: tuple[Problem, ...]) -> TopologyError:
    """Return an error that reports the first problem ``found`` in the file ``source``, and counts the others."""
    more = len(found) - 1
    rest = f" (and {more} more {'problem' if more == 1 else 'problems'})" if more else ""
    return TopologyError(found[0].what, where=f"{source}: {found[0].where}", hint=found[0].hint + rest)


def _contradictions(model: Table) -> Iterator[Problem]:
    """Yield the errors between keys that make a topology unusable; mere risks are left to the lint."""
    yield from _of_servers(model) if model.provider == SERVERS else _of_lab(model)
    if model.network and model.network.subnet.prefixlen > 29 and not model.network.client_subnet:
        what = f"{shown(str(model.network.subnet))} has the prefix length {model.network.subnet.prefixlen}"
        yield Problem("network.subnet", what, "use a length from 8 to 29; a direct cable needs a client_subnet, too")
    if model.witness:
        yield from _site(model, model.witness.site, "witness.site")
    for machine, service in model.services.items():
        yield from _site(model, service.site, dotted(("services", machine, "site")))
    yield from check_receivers(model.notify) if model.notify else ()
    yield from check_archive(model)
    yield from _accounts_contradictions(model)
    for name, cluster in model.clusters.items():
        yield from _fencing_contradictions(dotted(("clusters", name, "fencing")), cluster, model)
        for replica, table in cluster.replicas.items():
            yield from _site(model, table.site, dotted(("clusters", name, "replicas", replica, "site")))
        numbers = _numbers(cluster)
        for node, table in cluster.nodes.items():
            yield from _site(model, table.site, dotted(("clusters", name, "nodes", node, "site")))
            if (first := next(other for other in numbers if numbers[other] == numbers[node])) != node:
                key = dotted(("clusters", name, "nodes", node, "number"))
                yield Problem(key, f"{first} also has the number {numbers[node]}", "use an unused number")
        for instance, instance_table in cluster.instances.items():
            key = dotted(("clusters", name, "instances", instance))
            yield from _instance_contradictions(key, cluster, instance_table)
            if instance_table.proxy:
                yield from check_proxy_hosts(f"{key}.proxy", model, cluster, instance_table.proxy)


def _of_lab(model: Table) -> Iterator[Problem]:
    """Yield the errors of a lab's topology: keys that only servers may have, missing keys, and oversized disks."""
    yield from _of_keys(model, NOT_IN_LABS, IN_EVERY_LAB)
    for key, size in (("root_disk", model.limits.root_disk_bytes), ("data_disk", model.limits.data_disk_bytes)):
        if size > LARGEST_LAB_DISK:
            yield Problem(f"machine.{key}", "is too big for a machine of a lab", 'set it to "1TiB" or less')
    if model.managed is not None:
        yield Problem("managed", f'is valid only with provider = "{SERVERS}"', "remove it")


def _of_servers(model: Table) -> Iterator[Problem]:
    """Yield the errors of a topology for servers: misplaced or missing keys, and references to unknown nodes."""
    are_deployable = model.network and all(table.runs in ([REPOSITORY], [PROXY]) for table in model.services.values())
    if "services" in model.model_fields_set and not are_deployable:
        hint = f'configure your own S3 service, LDAP directory or KDC; a server runs "{REPOSITORY}" or "{PROXY}"'
        yield Problem("services", "is valid only in a lab", hint)
    if model.network:
        yield from _of_keys(model, NOT_DEPLOYED, DEPLOYED)
        if model.archive and not model.archive.passphrase_file:
            hint = "create the file with 'openssl rand -hex 24 > FILE', and keep a copy outside the servers"
            yield Problem("archive.passphrase_file", "this key is missing", hint)
    else:
        yield from _of_keys(model, NOT_ADOPTED, {})
        for key in sorted(model.model_fields_set & {"archive", "accounts", "notify", "metrics"}):
            yield Problem(key, "is not valid for an adopted cluster, which is only monitored", "remove it")
    nodes = [node for cluster in model.clusters.values() for node in cluster.nodes]
    named = {f"ssh.hosts.{node}": node for node in model.ssh.hosts}
    named |= {
        f"clusters.{name}.found.tie_breaker": table.found.tie_breaker
        for name, table in model.clusters.items()
        if table.found
    }
    others = [*model.services, *([model.witness.name] if model.witness else [])]
    others += (replica for cluster in model.clusters.values() for replica in cluster.replicas)
    for key, node in named.items():
        if node and node not in nodes and not (key.startswith("ssh") and node in others):
            yield Problem(key, f"there is no node {shown(node)}", f"choose from: {', '.join(nodes)}")


def _of_keys(value: Any, barred: Words, needed: Words, path: tuple[str | int, ...] = ()) -> Iterator[Problem]:
    """Yield a problem for each ``barred`` key that is set, and each ``needed`` key that is not, in nested tables.

    Both map a key's name or dotted path to (message, hint). ``path`` is the key path of ``value``.
    """
    if isinstance(value, dict | list):
        for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _of_keys(inner, barred, needed, (*path, key))
    for name, inner in value if isinstance(value, Table) else ():
        keys = barred if inner else needed
        if message := keys.get(name) or keys.get(dotted((*path, name))):
            yield Problem(dotted((*path, name)), *message)
        else:
            yield from _of_keys(inner, barred, needed, (*path, name))


def _numbers(cluster: Table) -> dict[str, int]:
    """Return node → its number: the one in the file, or else the previous node's number plus one."""
    numbers, last = {}, 0
    for name, node in cluster.nodes.items():
        last = numbers[name] = node.number or last + 1
    return numbers


def _site(model: Table, site: str, key: str) -> Iterator[Problem]:
    """Yield a problem at ``key`` if the topology file declares sites, and ``site`` is not among them."""
    if model.sites and site not in model.sites:
        yield Problem(key, f"there is no site {shown(site)}", f"choose from: {', '.join(model.sites)}")


def _instance_contradictions(key: str, cluster: Table, instance: Table) -> Iterator[Problem]:
    """Yield the errors in the instance table at ``key``: unknown or duplicate nodes, and invalid pg_cron jobs."""
    nodes = list(cluster.nodes) if instance.nodes is None else instance.nodes
    for index, node in enumerate(nodes):
        if node not in cluster.nodes:
            what = f"the cluster has no node {shown(node)}"
            yield Problem(f"{key}.nodes[{index}]", what, f"choose from: {', '.join(cluster.nodes)}")
        elif node in nodes[:index]:
            yield Problem(f"{key}.nodes[{index}]", f"{shown(node)} is listed twice", "remove the duplicate")
    names = [job.name for job in instance.jobs]
    for index, name in enumerate(names):
        if name in names[:index]:
            yield Problem(
                f"{key}.jobs[{index}].name", f"{shown(name)} is listed twice", "give each job a unique name"
            )
    if names and "pg_cron" not in instance.extensions:
        yield Problem(f"{key}.jobs", "need pg_cron", 'write extensions = ["pg_cron"]')
    if instance.home and instance.home not in nodes:
        what = f"the instance has no node {shown(instance.home)}"
        yield Problem(f"{key}.home", what, f"choose from: {', '.join(nodes)}")


def _accounts_contradictions(model: Table) -> Iterator[Problem]:
    """Yield the errors in ``[accounts]``: a duplicate or missing directory, a duplicate KDC, or unknown groups."""
    accounts, directories = model.accounts, list_running(model, DIRECTORY)
    if len(directories) > 1:
        key = dotted(("services", directories[1], "runs"))
        yield Problem(
            key,
            f"the LDAP directory already runs on {directories[0]}",
            f'remove "{DIRECTORY}" from one of the two machines',
        )
    for key, external, service in (("directory", accounts.directory, DIRECTORY), ("kerberos", accounts.realm, KDC)):
        if external and (machines := list_running(model, service)):
            what = f"{machines[0]} also runs this service"
            yield Problem(f"accounts.{key}", what, f'remove it, or "{service}" from services.{machines[0]}.runs')
    if accounts.groups and not directories and not accounts.directory:
        hint = f'set runs = ["{DIRECTORY}"] in a [services.NAME], or configure your own in [accounts.directory]'
        yield Problem("accounts.groups", "there is no directory", hint)
    if accounts.people and not directories:
        hint = f'set runs = ["{DIRECTORY}"] in a [services.NAME], or keep the people in your own directory'
        yield Problem("accounts.people", "no machine runs the LDAP directory", hint)
    for name, groups in accounts.people.items():
        for index, group in enumerate(groups):
            if group not in accounts.groups:
                key = f"{dotted(('accounts', 'people', name))}[{index}]"
                known = ", ".join(accounts.groups) or "there is none yet"
                yield Problem(key, f"there is no group {shown(group)} in accounts.groups", f"choose from: {known}")


def _fencing_contradictions(key: str, cluster: Table, model: Table) -> Iterator[Problem]:
    """Yield the errors between a cluster's fencing levels, devices and nodes; ``key`` is the table's path."""
    fencing = cluster.fencing
    if len(set(fencing.levels)) < len(fencing.levels):
        yield Problem(f"{key}.levels", "lists a level twice", "remove the duplicate")
    for node in fencing.devices:
        if node not in cluster.nodes:
            what = f"the cluster has no node {shown(node)}"
            yield Problem(f"{key}.devices.{dotted((node,))}", what, f"choose from: {', '.join(cluster.nodes)}")
    if "device" not in fencing.levels:
        if fencing.devices:
            yield Problem(f"{key}.devices", "no fencing level uses a device", 'set levels = ["device", "watchdog"]')
        return
    for node, table in cluster.nodes.items():
        if node in fencing.devices and table.bmc is not None:
            yield Problem(f"{key}.devices.{node}", "the node also has a simulated BMC", "remove one of the two keys")
        if node not in fencing.devices and table.bmc is None and model.provider != SERVERS:  # there it is a finding
            what = f"no device can fence {node}"
            yield Problem(f"{key}.levels", what, f"give the node a bmc, or add [{key}.devices.{node}]")


# --- From the file's tables to the topology: what isn't derived goes by the names of the fields


def _build(table: Table, folder: Path, **derived: Any) -> Any:
    """Return the dataclass for a validated table, with the ``derived`` fields, and the others copied by name.

    Here and below, the relative path in a key that names a file begins at ``folder``.
    """
    copied = {}
    for field in fields(table.stands_for):
        if field.name not in derived and (key := key_of(field)):
            value, kind = getattr(table, field.name), get_args(field.type)[0]
            copied[field.name] = (
                _file(folder, value) if key.value == "FileOrVariable" else _value(value, kind, folder)
            )
    return table.stands_for(**copied, **derived)


def _build_sorted(tables: Mapping[str, Table], folder: Path) -> tuple[Any, ...]:
    return tuple(_build(table, folder, name=name) for name, table in sorted(tables.items()))


def _value(value: Any, kind: Any, folder: Path) -> Any:
    """Convert a validated value to the field type ``kind``: tables to dataclasses, collections to tuples."""
    if isinstance(value, Table):
        return _build(value, folder)
    if get_origin(kind) is not tuple:
        return value
    if isinstance(value, Mapping):
        return tuple(_build(item, folder, name=name) for name, item in value.items())
    return tuple(_value(item, None, folder) for item in value)


def _topology(model: Table, source: str, folder: Path) -> Topology:
    network, notify, accounts = model.network, model.notify, model.accounts
    is_measured = model.provider == SERVERS and network and "data_disk_bytes" not in model.limits.model_fields_set
    made: Topology = _build(
        model,
        folder,
        source=source,
        profile_was={},
        measures_disks=bool(is_measured),
        managed=choose(model.managed, model.provider != SERVERS or bool(network)),
        network=_build(network, folder, host=network.host or ANYWHERE.host) if network else ANYWHERE,
        ssh=_build(model.ssh, folder, config=_file(folder, model.ssh.config)),
        sites=_value(model.sites or _derive_sites(model), tuple[Site, ...], folder),
        clusters=tuple(_cluster(name, cluster, model, folder) for name, cluster in model.clusters.items()),
        archive=model.archive and _archive(model, model.archive, folder),
        notify=notify and _build(notify, folder, receivers=_build_sorted(notify.receivers, folder)),
        accounts=Accounts(
            people={name: tuple(groups) for name, groups in accounts.people.items()},
            groups={name: tuple(roles) for name, roles in accounts.groups.items()},
            directory=_directory(model, folder),
            realm=_build(accounts.realm, folder) if accounts.realm else _find_lab_realm(model),
        ),
    )
    return made


def _derive_sites(model: Table) -> dict[str, Table]:
    """Return an empty table for each site that the machines name, in alphabetical order."""
    machines = [*model.services.values(), *filter(None, [model.witness])]
    for cluster in model.clusters.values():
        machines += (*cluster.nodes.values(), *cluster.replicas.values())
    return dict.fromkeys(sorted({machine.site for machine in machines}), model_of(Site)())


def _cluster(name: str, cluster: Table, model: Table, folder: Path) -> Cluster:
    defaults, numbers = ClusterDefaults(model, cluster), _numbers(cluster)
    is_deployed_to_servers = model.provider == SERVERS and model.network is not None
    built: Cluster = _build(
        cluster,
        folder,
        name=name,
        nodes=tuple(_build(table, folder, name=node, number=numbers[node]) for node, table in cluster.nodes.items()),
        instances=tuple(_instance(key, table, defaults, folder) for key, table in cluster.instances.items()),
        witness=defaults.derive_witness(),
        rejoin=defaults.derive_rejoin(),
        fencing=replace(_fencing(cluster, model, folder), commit_fence=defaults.derive_commit_fence()),
        patroni=defaults.derive_patroni(),
        replicas=_build_sorted(cluster.replicas, folder),
        reset_factor=UNMEASURED_FACTOR if is_deployed_to_servers else model.limits.watchdog_factor,
    )
    return built


def _instance(name: str, instance: Table, defaults: ClusterDefaults, folder: Path) -> Instance:
    proxy, requires, databases = instance.proxy, instance.requires, _build_sorted(instance.databases, folder)
    files = {path: _file(folder, local) for path, local in requires.files.items()} if requires else {}
    built: Instance = _build(
        instance,
        folder,
        name=name,
        primary_vip=_build(instance.primary_vip, folder) if instance.primary_vip else NO_VIP,
        nodes=defaults.list_copies(instance),
        home=instance.home or defaults.list_copies(instance)[0],
        postgresql=defaults.derive_version(instance),
        synchronous=defaults.derive_synchronous(instance),
        failover_slots=defaults.derive_failover_slots(instance),
        ssl=defaults.derive_ssl(instance),
        privileged_clients=defaults.derive_privileged_clients(instance),
        proxy=proxy and _build(proxy, folder, has_explicit_pool_size="pool_size" in proxy.model_fields_set),
        databases=databases,
        roles=tuple(_build_roles(instance, databases, folder)),
        requires=requires and _build(requires, folder, files=files),
    )
    return built


def _build_roles(instance: Table, databases: tuple[Database, ...], folder: Path) -> Iterator[Role]:
    """Yield an instance's ``roles``, and all that its databases name."""
    named = dict.fromkeys((role for database in databases for role in database.logins), model_of(Role)())
    for name, table in sorted((named | instance.roles).items()):
        file = table.password_file or f"./{quote(name, safe='')}.password"
        yield _build(table, folder, name=name, password_file=_file(folder, file))


def _file(folder: Path, name: str | None) -> str | None:
    """Return the absolute path of ``name``, which may begin with ``~/`` or at ``folder``; a ``$VARIABLE`` stays."""
    return name if name is None or is_variable(name) else str((folder / expand_home(name)).absolute())


def _fencing(cluster: Table, model: Table, folder: Path) -> Fencing:
    table = cluster.fencing
    if not traits_of(cluster.stack).fences:
        return Fencing(())
    if "device" not in table.levels:
        return Fencing(tuple(table.levels))
    with_device = [name for name, node in cluster.nodes.items() if node.bmc or name in table.devices]
    devices = tuple(_device(name, cluster, model, folder) for name in with_device)
    return Fencing(tuple(table.levels), devices)


def _device(node: str, cluster: Table, model: Table, folder: Path) -> FencingDevice:
    """Return a node's fencing device: the configured one, or else the lab's simulated BMC."""
    configured = cluster.fencing.devices.get(node)
    if configured is None:
        return FencingDevice(node, BMC_AGENT, {"ip": str(cluster.nodes[node].bmc), **BMC_PARAMETERS}, bmc=True)
    if (model.provider, configured.agent) == ("libvirt", HYPERVISOR_AGENT) and "ip" not in configured.parameters:
        # The lab's libvirt forgets a machine that is off.
        login = {"ip": str(model.network.host), "username": HYPERVISOR_LOGIN + node, "missing_as_off": "1"}
        return FencingDevice(node, configured.agent, {**login, "plug": node, **configured.parameters}, bmc=True)
    device: FencingDevice = _build(configured, folder, node=node)
    return device


def _archive(model: Table, archive: Table, folder: Path) -> Archive:
    full_s, differential_s = derive_backup_intervals(archive)
    built: Archive = _build(
        archive,
        folder,
        full_s=full_s,
        differential_s=differential_s,
        host=archive.host and archive.host.partition(":")[0],
        backup_from="primary" if archive.host else archive.backup_from,
        second=archive.second and _build(archive.second, folder, **resolve_place(model, archive.second)),
        **resolve_place(model, archive, archive.host),
    )
    return built


def _directory(model: Table, folder: Path) -> Directory | None:
    """Return the configured LDAP directory, or else the lab's; ``None`` if there is neither."""
    if configured := model.accounts.directory:
        directory: Directory = _build(configured, folder, uri=f"ldaps://{configured.uri}")
        return directory
    base = ",".join(f"dc={part}" for part in model.domain.split("."))
    for name in list_running(model, DIRECTORY):
        people, reader = f"uid={{}},ou=people,{base}", f"cn=reader,{base}"
        return Directory(f"ldaps://{name}.{model.domain}", base, people, reader, password_file=None)
    return None


def _find_lab_realm(model: Table) -> Realm | None:
    """Return the Kerberos realm of the lab's KDCs; ``None`` if there are none."""
    kdcs = tuple(str(model.services[name].address) for name in list_running(model, KDC))
    return Realm(model.domain.upper(), kdcs, keytab_file=None) if kdcs else None
