"""What a Patroni configuration and its DCS mean for a failover, and what is not understood. Pure.

Sources: Patroni, "Dynamic Configuration Settings", "YAML Configuration Settings" and "Replication modes".
"""

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from urllib.parse import urlsplit

from tuchanka.base.errors import DeploymentError
from tuchanka.base.sections import limited
from tuchanka.node.guard.values import barring, is_on, is_synchronous
from tuchanka.stacks.common.survey import Account, Table, report_risk
from tuchanka.stacks.patroni.adopt.summary import HOOKS, STORES
from tuchanka.stacks.patroni.lint import LEAST_MEMBERS
from tuchanka.stacks.patroni.settings import KEYS
from tuchanka.topology.remarks import counted

UNDERSTOOD = frozenset(KEYS) | {
    *("synchronous_mode", "synchronous_node_count", "maximum_lag_on_syncnode", "check_timeline", "pause"),
    *("postgresql", "slots", "ignore_slots", "member_slots_ttl", "max_timelines_history", "primary_stop_timeout"),
    *("standby_cluster", "log"),
}
"""The keys of the dynamic configuration that the topology has, or that don't change a failover."""
LOCAL_KEYS = frozenset(
    {"scope", "namespace", "name", "restapi", "ctl", "bootstrap", "watchdog", "tags", "citus", *STORES}
)
SERVER_KEYS = re.compile(
    rf"postgresql\.({'|'.join(HOOKS)}|name|scope|retry_timeout|citus|listen|(connect|proxy)_address|(data|config|bin)_dir"
    r"|bin_name|authentication|superuser|replication|rewind|pg_rewind|pgpass|database|parameters|recovery_conf|pg_hba"
    r"|pg_ident|use_(slots|pg_rewind|unix_socket(_repl)?)|remove_data_directory_on_\w+|pg_ctl_timeout|krbsrvname"
    r"|create_replica_methods?|basebackup)"
)
TAGS = frozenset({"nofailover", "failover_priority", "noloadbalance", "clonefrom", "replicatefrom"})
NOT_ROUTED = re.compile(r"localhost|127\.[\d.]+|::1?|0\.0\.0\.0|\*")
LOOPBACK_ONLY = re.compile(r"((localhost|127\.[\d.]+|\[?::1\]?),? *)+(:\d+)?")


def is_understood(key: str) -> bool:
    """Say whether a key of the dynamic configuration is known, also by its name before Patroni 3."""
    return key.replace("master_", "primary_") in UNDERSTOOD


def refuse_unsupported(patroni: Table, view: Table) -> None:
    """Raise ``DeploymentError`` for a cluster that doesn't consist of one primary and its standbys."""
    members, hint = view["members"], "'tuchanka measure' and 'tuchanka ready' work with any primary"
    if patroni.get("citus") or any("group" in member for member in members):
        what = "is a Citus cluster, with a primary in each group, which a topology can't describe"
        raise DeploymentError(what, where=patroni["scope"], hint=hint)
    if view["config"].get("standby_cluster") or any(member.get("role") == "standby_leader" for member in members):
        what = "is a standby cluster, which has no primary"
        raise DeploymentError(what, where=patroni["scope"], hint="adopt the cluster that it replicates from")


def has_hook(patroni: Table, view: Table, name: str) -> bool:
    """Say whether a node's patroni.yml or the dynamic configuration sets the hook ``name``, such as pre_promote."""
    return name in patroni.get("hooks", ()) or bool(view["config"].get("postgresql", {}).get(name))


def find_unknowns(patroni: Table, view: Table) -> Iterator[str]:
    """Yield a sentence for each key, tag or hook of an adopted Patroni whose effect on a failover is unknown.

    ``patroni`` is a node's configuration, and ``view`` has the members and the dynamic configuration.
    """
    scope, config = patroni["scope"], view["config"]
    if has_hook(patroni, view, "pre_promote"):
        yield f"a promotion of {scope} waits for the script pre_promote, and is cancelled if the script fails"
    for key in sorted(key for key in config if not is_understood(key)):
        yield f"the dynamic configuration of {scope} has the key {key}"
    # A running Patroni has merged the dynamic configuration into its own keys; files have not.
    for key in (*patroni.get("keys", ()), *view.get("keys", ())):
        is_dynamic = key in config or is_understood(key.removeprefix("postgresql."))  # Patroni copies some there
        if not (key in LOCAL_KEYS or is_dynamic or SERVER_KEYS.fullmatch(key)):
            yield f"the configuration of {scope} has the key {key}"
    for member in view["members"]:
        for tag, value in member.get("tags", {}).items():
            is_idle = tag in {"nosync", "sync_priority"} and not is_synchronous(config)
            if tag not in TAGS and value is not False and not is_idle:
                yield f"{member['name']} of {scope} has the tag {tag}"


def find_address_faults(members: Sequence[Table]) -> dict[str, str]:
    """Return member → why the other members can't reach it at an address that it advertises."""
    servers = {member["name"]: f"{member['host']}:{member.get('port')}" for member in members if "host" in member}
    apis = {member["name"]: member["api_url"].split("/")[2] for member in members if member.get("api_url")}
    faults = {}
    for section, addresses in (("restapi", apis), ("postgresql", servers)):
        for name, address in addresses.items():
            advertises = f"{name} advertises {address} ({section}.connect_address)"
            if NOT_ROUTED.fullmatch(re.sub(r":\d+$", "", address).strip("[]")):
                faults[name] = f"{advertises}, which no other member can reach"
            elif [*addresses.values()].count(address) > 1:
                faults[name] = f"{advertises}, and so does another member"
    return faults


def judge_members(account: Account, patronis: Sequence[Table], view: Table) -> None:
    """Add to the adoption report ``account`` the members that are unreachable, differ in key settings, or are paused.

    ``patronis`` are the nodes' configurations, and ``view`` has the members and the dynamic configuration.
    """
    first, faults = patronis[0], find_address_faults(view["members"])
    for patroni in patronis:
        name, listens = patroni["name"], patroni.get("listens", {})
        if LOOPBACK_ONLY.fullmatch(listens.get("postgresql", "")):
            faults.setdefault(name, f"PostgreSQL of {name} listens only on {listens['postgresql']}")
        if LOOPBACK_ONLY.fullmatch(listens.get("restapi", "")) and account.files:  # on servers, the port is tested
            account.unknown.append(f"the REST API of {name} listens only on {listens['restapi']}")
        for key in ("dcs", "namespace", "watchdog"):
            if str(patroni[key]).strip("/") != str(first[key]).strip("/"):
                account.unknown.append(f"{key} is {first[key]} on {first['name']}, but {patroni[key]} on {name}")
    for name, fault in faults.items():
        account.risks.append(report_risk(fault, "use the node's own address in its patroni.yml"))
        # Patroni may promote that member, whichever other member is lost.
        account.no_failover |= {member.name: fault for member in account.members if member.known_as != name}
    if account.files and is_on(view["config"].get("pause")):  # on servers, status reports a pause
        account.no_failover |= {member.name: f"{first['scope']} is paused" for member in account.members}


def read_synchronous(config: Table) -> Table | None:
    """Return the topology's method and count for Patroni's synchronous mode; ``None`` if that mode is off."""
    mode, count = str(config.get("synchronous_mode")).lower(), str(config.get("synchronous_node_count", 1))
    if not is_synchronous(config):
        return None
    return {"method": "ANY" if mode == "quorum" else "FIRST", "count": int(count) if count.isdecimal() else 1}


def judge_tags(account: Account, scope: str, members: Mapping[str, Table]) -> list[str]:
    """Return the nodes whose Patroni tags forbid their promotion; ``members`` maps a node to its API entry.

    A node that no other could replace as the primary is added to ``no_failover`` of the adoption report ``account``.
    """
    barred = [node for node, member in members.items() if barring(member.get("tags") or {})]
    for node, member in members.items():
        is_possible = node not in barred or member.get("role") == "leader"
        if is_possible and members.keys() <= {node, *barred}:
            account.no_failover[node] = f"the tags of all other members of {scope} forbid a promotion"
    return barred


def list_etcd_members(patroni: Table) -> str:
    """Return the shell command that lists the members of etcd, with the certificate that Patroni uses."""
    tls = patroni.get("tls", {})
    scheme = "https://" if tls.get("protocol") == "https" else ""
    options = [f"--endpoints={','.join(scheme + host for host in patroni['hosts'])}"]
    options += [f"--{name}={tls[name]}" for name in ("cacert", "cert", "key") if name in tls]
    return "ETCDCTL_API=3 " + limited(5, shlex.join(["etcdctl", *options, "member", "list"]))


def judge_dcs(account: Account, patroni: Table, listing: str) -> list[str]:
    """Add the DCS's quorum risks to the adoption report ``account``; return etcd's client URLs, unless it uses TLS.

    ``patroni`` is a node's configuration, and ``listing`` the output of ``etcdctl member list``.
    """
    dcs, rows = patroni["dcs"], [cells for line in listing.splitlines() if len(cells := line.split(", ")) > 4]
    places = [urlsplit(cells[3].split(",")[0]).hostname or "" for cells in rows if cells[-1] != "true"]  # no learner
    if not places:
        places = [re.sub(r":\d+$", "", host) for host in dict.fromkeys(patroni["hosts"])]
        account.notes.append(f"the members of {dcs} are not queried; Patroni reports whether the DCS is available")
        if dcs != "raft" and (len(places) < LEAST_MEMBERS or dcs not in {"etcd", "etcd3", "zookeeper"}):
            account.unknown.append(
                f"the members of {dcs} could not be listed, so {dcs} may not survive a node's loss"
            )
            return []
    urls = [] if patroni.get("tls") else sorted(filter(None, (cells[4].split(",")[0] for cells in rows)))
    if len(places) < LEAST_MEMBERS and not urls:  # otherwise the topology itself shows it
        what = f"{counted(len(places), 'member')} of {dcs}: the loss of any member also stops the primary"
        account.risks.append(report_risk(what, f"run {dcs} on three machines"))
    for member in account.members:
        aliases = {member.address, member.name, member.known_as}
        local_count = sum(bool(aliases & {place, place.partition(".")[0]}) for place in places)
        if local_count and 2 * local_count >= len(places):
            account.no_failover[member.name] = (
                f"{dcs} then has no quorum, with {len(places) - local_count} of {len(places)} members"
            )
    return urls
