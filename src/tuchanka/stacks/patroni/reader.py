"""A cluster that tuchanka did not deploy, as its Patronis tell it: a ``Reader``. Pure."""

import json
import re
import shlex
from collections.abc import Iterator, Sequence
from urllib.parse import urlsplit

from tuchanka.errors import DeploymentError
from tuchanka.measure.events.journal import PROMOTION_DONE, TOKEN_LOST, VIP_UP, VOTED, JournalRule
from tuchanka.postgres.psql import AS_POSTGRES
from tuchanka.sections import limited
from tuchanka.stacks.common import survey
from tuchanka.stacks.common.survey import ASK_S, Account, Host, Risk, Table, plain_name
from tuchanka.stacks.patroni.api import ask_api, read_api
from tuchanka.stacks.patroni.names import InstanceNames
from tuchanka.stacks.patroni.settings import KEYS, Settings
from tuchanka.topology.types import Instance

NEEDS = "a Patroni that runs as postgres"
# Patroni itself reads its files and its environment, in its own Python and as its own user. No secret is printed.
CONFIG = """
import importlib, json, os, re, shutil, sys
def words(name): return open("/proc/%s/%s" % (sys.argv[1], name)).read().rstrip("\\0").split("\\0")
os.environ.update(word.split("=", 1) for word in words("environ") if "=" in word)
os.chdir("/proc/%s/cwd" % sys.argv[1])
file = words("cmdline")[-1]
file = "" if file.endswith("bin/patroni") else os.path.abspath(file)
config = importlib.import_module("patroni.config").Config(file, validator=None)
server = config["postgresql"]
dcs = list(filter(config.get, ("etcd3", "etcd", "consul", "zookeeper", "exhibitor", "kubernetes", "raft")))
store = config[dcs[0]]
hosts = store.get("hosts") or store.get("host") or []
print(json.dumps({
    "scope": config["scope"], "namespace": config.get("namespace", "/service"), "name": config["name"],
    "patroni_config": file or None, "units": re.findall(r"[^/]+[.]service", words("cgroup")[0])[-1:],
    "data": os.path.abspath(server["data_dir"]),
    "config": os.path.abspath(server.get("config_dir") or server["data_dir"]),
    "programs": server.get("bin_dir") or os.path.dirname(shutil.which("pg_ctl") or "/usr/bin/"),
    "api": ("https://" if config["restapi"].get("certfile") else "http://")
        + (config["restapi"].get("connect_address") or config["restapi"]["listen"]),
    "watchdog": (config.get("watchdog") or {}).get("mode", "automatic"), "dcs": dcs[0],
    "hosts": [host.strip().rpartition("@")[2] for host in (hosts.split(",") if isinstance(hosts, str) else hosts)],
}))
"""
# Each is a line. Its settings are options, variables or lines of a file.
VIP_MANAGERS = r"""for pid in $(pgrep -x -u root,postgres vip-manager); do
    file=$(tr '\0' ' ' < /proc/$pid/cmdline | sed -n 's/.*-config[= ]\([^ ]*\).*/\1/p')
    grep -o '[^/]*[.]service' /proc/$pid/cgroup | tail -n 1 | tr '\n' ' '
    { tr '\0' ' ' < /proc/$pid/cmdline | sed 's/ --*/\n/g'; echo; tr '\0' '\n' < /proc/$pid/environ; cat "$file"; } |
        grep -iE '^(vip_)?(ip|key|trigger.key|trigger.value)[=: ]' | tr -d "\"'" | sed 's/ #.*//' | tr '\n' ' '
    echo
done"""
PATHS = ("data", "config", "programs", "patroni_config")


def first_sections() -> dict[str, str]:
    """Return what shows whether a server has a cluster, and which."""
    python = f"""$([ "$(id -u)" != 0 ] || echo {AS_POSTGRES}) "$(tr '\\0' '\\n' < /proc/$pid/cmdline | head -n 1)" """
    each = limited(ASK_S, f"{python} -B -c {shlex.quote(CONFIG)} $pid")
    running = "pgrep -u postgres -f '^[^ ]*python[^ ]* (-[^ ]+ )*[^ ]*bin/patroni( |$)'"
    return {"patroni": f"for pid in $({running}); do {each}; done", "vip-manager": VIP_MANAGERS}


def _patronis(host: Host) -> dict[str, Table]:
    """Return scope → what the Patroni there is told."""
    told = [json.loads(line) for line in host["patroni"].splitlines() if line.startswith("{")]
    return {patroni["scope"]: patroni for patroni in sorted(told, key=lambda patroni: patroni["scope"])}


def _scopes(hosts: Sequence[Host]) -> dict[str, Table]:
    return {scope: patroni for host in reversed(hosts) for scope, patroni in _patronis(host).items()}


def cluster_name(host: Host) -> str:
    """Return the first scope of the server."""
    return next(iter(_patronis(host)), "")


def _view(hosts: Sequence[Host], scope: str) -> Table:
    return next(filter(None, (read_api(host[f"api {scope}"]) for host in hosts)), {})


def _places(hosts: Sequence[Host]) -> tuple[dict[str, str], list[int]]:
    """Return member → its name or address, and the ports at which members reach each other."""
    members = [member for scope in _scopes(hosts) for member in _view(hosts, scope).get("members", ())]
    ports = {port for member in members for port in (member.get("port"), urlsplit(member.get("api_url", "")).port)}
    places = {member["name"]: member["host"] for member in members if "host" in member}
    return dict(sorted(places.items())), sorted(filter(None, ports))


def more_sections(hosts: Sequence[Host]) -> dict[str, str]:
    """Return what shows the instances and the DCS; and, once the members are known, the ways between them."""
    places, ports = _places(hosts)
    sections = survey.network_sections(places.values(), ports)
    for scope, patroni in _scopes(hosts).items():
        sections |= survey.postgres_sections(scope, patroni["data"], patroni["programs"])
        sections[f"api {scope}"] = limited(ASK_S, ask_api(patroni["api"]))
        if patroni["dcs"].startswith("etcd") and patroni["hosts"]:
            endpoints = shlex.quote(",".join(patroni["hosts"]))
            sections["etcd"] = limited(5, f"etcdctl --endpoints={endpoints} member list")
    return sections


def account_of(hosts: Sequence[Host]) -> Account:
    """Return the cluster in the words of a topology.

    Raises:
        DeploymentError: Patroni doesn't tell its members.
    """
    scopes = _scopes(hosts)
    for scope, patroni in scopes.items():
        if not _view(hosts, scope).get("members"):
            what = f"{patroni['api']}/cluster names no members"
            raise DeploymentError(
                what, where=scope, hint="check that the DCS answers, and that the API needs no client certificate"
            )
    places, ports = _places(hosts)
    account = Account(survey.members_of(places, hosts))
    instances: Table = {}
    for scope, patroni in scopes.items():
        name = plain_name(re.sub(r"^\d+-", "", scope), instances, "_")
        instances[name] = _instance(account, name, patroni, _view(hosts, scope))
    first, *others = scopes.values()
    told = _settings(first, _view(hosts, first["scope"]))
    for other in others:
        if (own := _settings(other, _view(hosts, other["scope"]))) != told:
            account.notes.append(f"{other['scope']} has settings of its own: {json.dumps(own)}")
    listed = max((host["etcd"] for host in hosts), key=len).splitlines()
    etcd = sorted(filter(None, (cells[4].split(",")[0] for line in listed if len(cells := line.split(", ")) > 4)))
    if not etcd:
        account.notes.append(f"the members of {first['dcs']} aren't asked; Patroni tells whether it answers")
    found = {"dcs": first["dcs"], "etcd": etcd or None}
    account.cluster = {"stack": "patroni", "found": found, "patroni": told, "instances": instances}
    account.risks += survey.firewalls(account, places, ports)
    return account


def _settings(patroni: Table, view: Table) -> Table:
    config = {key.replace("master_", "primary_"): value for key, value in view["config"].items()}
    told: Table = {}
    for key in KEYS:
        usual = getattr(Settings(), key)
        text = str(config.get(key, usual)).lower()
        told[key] = (
            text in {"true", "on", "yes", "1"}
            if isinstance(usual, bool)
            else int(text)
            if text.isdecimal()
            else usual
        )
    modes = {"require": "required", "required": "required", "auto": "automatic", "automatic": "automatic"}
    return told | {"watchdog": modes.get(str(patroni["watchdog"]).lower(), "off")}


def _vip_manager(host: Host, patroni: Table) -> dict[str, str]:
    """Return the settings of the one that is meant for an instance, and its ``unit``."""
    managers = []
    for line in host["vip-manager"].splitlines():
        told = re.findall(r"(?i)(?:^| )(?:vip_)?(?:trigger.)?(ip|key|value)[=: ] *(\S+)", line)
        units = {"unit": unit[0]} if (unit := re.match(r"\S+\.service", line)) else {}
        managers.append({key.lower(): value for key, value in reversed(told)} | units)
    alone = managers[0] if len(managers) == len(_patronis(host)) == 1 else {}
    return next((manager for manager in managers if f"/{patroni['scope']}/" in manager.get("key", "")), alone)


def _instance(account: Account, name: str, patroni: Table, view: Table) -> Table:
    scope, api = patroni["scope"], urlsplit(patroni["api"])
    members = {node: member for member in view["members"] if (node := account.node(member["name"]))}
    manager = next(filter(None, (_vip_manager(host, patroni) for host in account.hosts.values())), {})
    found = {"resource": scope} | {key: patroni[key] for key in PATHS}
    found["units"] = patroni["units"] + [manager["unit"]] if "unit" in manager else patroni["units"]
    found["api"] = f"{api.scheme}://{{}}:{api.port or 8008}"
    for node, member in members.items():
        account.notes += (
            f"{scope} on {node} has the tag {tag} = {is_}" for tag, is_ in member.get("tags", {}).items()
        )
    for node, host in account.hosts.items():
        if own := _patronis(host).get(scope):
            account.notes += (f"{scope} on {node} has {key} = {own[key]}" for key in PATHS if own[key] != found[key])
            account.risks += _of_vip(node, own, _vip_manager(host, own), manager.get("ip"))
    return {
        "port": next(iter(members.values())).get("port", 5432),
        "primary_vip": {"name": plain_name(f"{name}-vip"), "address": manager["ip"]} if "ip" in manager else None,
    } | survey.instance_table(account, scope, sorted(members), found)


def _of_vip(node: str, patroni: Table, manager: dict[str, str], address: str | None) -> Iterator[Risk]:
    """Yield why the address wouldn't follow the primary to this node."""
    if address and not manager:
        yield Risk(f"no vip-manager runs on {node}: {address} wouldn't follow the primary there", "start vip-manager")
    leader = re.sub("/+", "/", f"/{patroni['namespace']}/{patroni['scope']}/leader")
    # With a key like /leader it asks Patroni's API, not the DCS.
    watched = {"key": leader, "value": patroni["name"]} if manager.get("key", "").count("/") > 1 else {}
    for key, right in ({"ip": address} | watched).items():
        if manager.get(key, right) != right:
            what = f"vip-manager on {node} has the {key} {manager[key]}: {address} wouldn't follow the primary there"
            yield Risk(what, f"set the {key} to {right}")


def failover_rules(instance: Instance) -> list[JournalRule]:
    """Return what Patroni and vip-manager write: where PostgreSQL logs isn't known."""
    patroni = f"patroni|{re.escape(InstanceNames(instance).patroni.removesuffix('.service'))}"
    return [
        JournalRule(TOKEN_LOST, "vip-manager", r"Current leader from DCS:\s*$"),
        JournalRule(VOTED, patroni, r"Got response from |Request failed to "),
        JournalRule(PROMOTION_DONE, patroni, r"promoted self to leader"),
        JournalRule(VIP_UP, "vip-manager", rf"Configuring address {re.escape(str(instance.primary_vip.address))}/"),
    ]
