"""A cluster that tuchanka did not deploy, as its Patronis tell it: a ``Reader``. Pure."""

import json
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from urllib.parse import urlsplit

from tuchanka.base.errors import DeploymentError, Problem
from tuchanka.base.sections import MARK_TIMEOUT, TIMED_OUT, limited
from tuchanka.measure.events.journal import PROMOTION_DONE, VOTED
from tuchanka.node.events.rules import EventRule
from tuchanka.node.guard.values import is_on
from tuchanka.stacks.common import survey
from tuchanka.stacks.common.survey import ASK_S, Account, Host, Table, plain_name, report_risk
from tuchanka.stacks.patroni.adopt import judging, summary
from tuchanka.stacks.patroni.api import CHECK_DCS, ask_api, describe_disagreement, read_api
from tuchanka.stacks.patroni.event_rules import ELECTED, LEASE_ENDED, RACE, VIP_ADDED
from tuchanka.stacks.patroni.names import InstanceNames
from tuchanka.stacks.patroni.settings import KEYS, Settings
from tuchanka.topology.instance import Instance
from tuchanka.topology.values import is_setting

NEEDS = "a running Patroni"
LOCAL = ()
RUNNING = "pgrep -f '^[^ ]*[pP]ython[^ ]* (-[^ ]+ )*([^ ]*bin/patroni|-m patroni)( |$)'"
# What a process says decides which programs its account then runs on all nodes, so no login session's process counts.
IS_SERVICE = r"""{ [ "$user" = postgres ] || grep -q '/system.slice/.*[.]service$' /proc/$pid/cgroup; }"""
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
    """Return section → shell command that finds a server's running Patronis and vip-managers, and their settings."""
    program = shlex.quote(Path(summary.__file__).read_text(encoding="utf-8"))
    python = f"""{survey.becoming('"$user"')} "$(tr '\\0' '\\n' < /proc/$pid/cmdline | head -n 1)" """
    with_user = r'''sed -n -e "1s/}\$/, \"user\": \"$user\"}/p"'''
    ask = limited(ASK_S, f"{python} -B -c {program} $pid")
    each = f"{IS_SERVICE} && {{ {ask}; {MARK_TIMEOUT}; }} | {with_user} -e '/^{TIMED_OUT}$/p'"
    owner = "user=$(ps -o user:64= -p $pid)"
    return {"patroni": f"for pid in $({RUNNING}); do {owner}; {each}; done", "vip-manager": VIP_MANAGERS}


def read_files(files: Mapping[str, str]) -> list[Host]:
    """Turn copies of patroni.yml (name → text) into hosts, as if their running Patronis had been probed."""
    from tuchanka.stacks.patroni.adopt import files as of_files  # noqa: PLC0415 - only this needs YAML

    return of_files.read_files(files)


def _patronis(host: Host) -> dict[str, Table]:
    configs = [json.loads(line) for line in host["patroni"].splitlines() if line.startswith("{")]
    return {patroni["scope"]: patroni for patroni in sorted(configs, key=lambda patroni: patroni["scope"])}


def _scopes(hosts: Sequence[Host]) -> dict[str, Table]:
    """Return scope → Patroni's configuration, from the first of the surveyed hosts that runs that scope."""
    return {scope: patroni for host in reversed(hosts) for scope, patroni in _patronis(host).items()}


def cluster_name(host: Host) -> str:
    """Return the alphabetically first Patroni scope on the host; empty if it has no Patroni."""
    return next(iter(_patronis(host)), "")


def _view(hosts: Sequence[Host], scope: str) -> Table:
    """Return a scope's members and dynamic configuration, from the first REST API that answered; else empty."""
    return next(filter(None, (read_api(host[f"api {scope}"]) for host in hosts)), {})


def _places(hosts: Sequence[Host]) -> tuple[dict[str, str], list[int]]:
    """Return member → its name or address, and the ports at which members reach each other."""
    members = [member for scope in _scopes(hosts) for member in _view(hosts, scope).get("members", ())]
    ports = {port for member in members for port in (member.get("port"), urlsplit(member.get("api_url", "")).port)}
    places = {member["name"]: member["host"] for member in members if "host" in member}
    for name, place in dict(places).items():
        is_shared = any(member.get("host") == place and member["name"] != name for member in members)
        if judging.NOT_ROUTED.fullmatch(place) or (is_shared and name in judging.find_address_faults(members)):
            places[name] = name
    return dict(sorted(places.items())), sorted(filter(None, ports))


def more_sections(hosts: Sequence[Host]) -> dict[str, str]:
    """Return section → shell command for the next survey round: PostgreSQL, REST API, etcd and reachable ports."""
    places, ports = _places(hosts)
    sections = survey.network_sections(places.values(), ports)
    for scope, patroni in _scopes(hosts).items():
        sections |= survey.postgres_sections(scope, patroni)
        sections[f"api {scope}"] = limited(ASK_S, ask_api(patroni["api"]))
        if patroni["dcs"].startswith("etcd") and patroni["hosts"]:
            sections["etcd"] = judging.list_etcd_members(patroni)
    return sections


def account_of(hosts: Sequence[Host]) -> Account:
    """Return the description of a surveyed Patroni cluster: its topology keys, notes and risks.

    Raises:
        DeploymentError: Patroni doesn't tell its members, or its nodes disagree.
    """
    scopes = _scopes(hosts)
    for scope, patroni in scopes.items():
        if not _view(hosts, scope).get("members"):
            what = f"{patroni['api']}/cluster names no members"
            raise DeploymentError(
                what, where=scope, hint="check that the DCS answers, and that the API needs no client certificate"
            )
        judging.refuse_unsupported(patroni, _view(hosts, scope))
        views = {
            host.ssh: read_api(host[f"api {scope}"])
            for host in hosts
            if scope in _patronis(host) and not host[survey.FILES]
        }
        if disagreement := describe_disagreement(views):
            raise DeploymentError(disagreement, where=scope, hint=CHECK_DCS, code="state-unknown")
    places, ports = _places(hosts)
    account = survey.begin_account(places, hosts)
    instances: Table = {}
    for scope, patroni in scopes.items():
        name = plain_name(re.sub(r"^\d+-", "", scope), instances, "_")
        instances[name] = _instance(account, name, patroni, _view(hosts, scope))
    first, *others = scopes.values()
    settings = read_settings(first, _view(hosts, first["scope"]))
    for other in others:
        if (other_settings := read_settings(other, _view(hosts, other["scope"]))) != settings:
            account.notes.append(f"{other['scope']} has settings of its own: {json.dumps(other_settings)}")
    etcd = judging.judge_dcs(account, first, max((host["etcd"] for host in hosts), key=len))
    discovered = {"dcs": first["dcs"], "etcd": etcd or None}
    account.cluster = {"stack": "patroni", "found": discovered, "patroni": settings, "instances": instances}
    account.risks += survey.firewalls(account, places, ports)
    return account


def read_settings(patroni: Table, view: Table) -> Table:
    """Return the topology's Patroni settings, from a node's configuration and the dynamic one in ``view``."""
    config = {key.replace("master_", "primary_"): value for key, value in view["config"].items()}
    settings: Table = {}
    for key in KEYS:
        default = getattr(Settings(), key)
        text = str(config.get(key, default)).lower()
        settings[key] = is_on(text) if isinstance(default, bool) else int(text) if text.isdecimal() else default
    modes = {"require": "required", "required": "required", "auto": "automatic", "automatic": "automatic"}
    return settings | {"watchdog": modes.get(str(patroni["watchdog"]).lower(), "off")}


def _vip_manager(host: Host, patroni: Table) -> dict[str, str]:
    """Return the ip, key, value and unit of the vip-manager that serves this Patroni on the host; else empty."""
    managers = []
    for line in host["vip-manager"].splitlines():
        settings = re.findall(r"(?i)(?:^| )(?:vip_)?(?:trigger.)?(ip|key|value)[=: ] *(\S+)", line)
        units = {"unit": unit[0]} if (unit := re.match(r"\S+\.service", line)) else {}
        managers.append({key.lower(): value for key, value in reversed(settings)} | units)
    alone = managers[0] if len(managers) == len(_patronis(host)) == 1 else {}
    return next((manager for manager in managers if f"/{patroni['scope']}/" in manager.get("key", "")), alone)


def _instance(account: Account, name: str, patroni: Table, view: Table) -> Table:
    """Return the topology table of an adopted instance, and add its notes and risks to the report ``account``.

    ``patroni`` is a node's configuration, and ``view`` has the members and the dynamic configuration.
    """
    scope, api = patroni["scope"], urlsplit(patroni["api"])
    members = {node: member for member in view["members"] if (node := account.node(member["name"]))}
    manager = next(filter(None, (_vip_manager(host, patroni) for host in account.hosts.values())), {})
    discovered = {"resource": scope} | {key: patroni[key] for key in PATHS}
    discovered["units"] = patroni["units"] + [manager["unit"]] if "unit" in manager else patroni["units"]
    discovered["api"] = f"{api.scheme}://{{}}:{api.port or 8008}"
    discovered |= {key: patroni.get(key) for key in ("user", "log")}
    discovered["never_promoted"] = judging.judge_tags(account, scope, members) or None
    discovered["restarts_in_place"] = None if read_settings(patroni, view)["primary_start_timeout"] else False
    running = [_patronis(host)[scope] for host in account.hosts.values() if scope in _patronis(host)]
    patronis = view.get("summaries") or running or [patroni]
    judging.judge_members(account, patronis, view)
    for config in patronis:
        account.unknown += judging.find_unknowns(config, view)
        account.notes += _notes(config, view)
        place = f"{scope} on {account.node(config['name']) or config['name']}"
        account.notes += (f"{place} has {key} = {config[key]}" for key in PATHS if config[key] != discovered[key])
    for node, member in members.items():
        account.notes += (
            f"{scope} on {node} has the tag {tag} = {tag_value}" for tag, tag_value in member.get("tags", {}).items()
        )
    for node, host in account.hosts.items():
        if node_config := _patronis(host).get(scope):
            account.risks += _of_vip(node, node_config, _vip_manager(host, node_config), manager.get("ip"))
    table = survey.instance_table(account, scope, sorted(members), discovered)
    if account.files:
        table |= _read_parameters(account, patronis, view)
    synchronous = judging.read_synchronous(view["config"])
    is_set_by_hand = table["synchronous"] and not synchronous
    if is_set_by_hand:
        account.unknown.append(f"{scope} sets synchronous_standby_names itself, without Patroni's synchronous_mode")
    table["synchronous"], table["found"]["replication"] = synchronous, "unknown" if is_set_by_hand else None
    return {
        "port": next(iter(members.values())).get("port", 5432),
        "primary_vip": {"name": plain_name(f"{name}-vip"), "address": manager["ip"]} if "ip" in manager else None,
    } | table


def _read_parameters(account: Account, patronis: Sequence[Table], view: Table) -> Table:
    """Return an adopted instance's topology keys ``settings`` and ``synchronous``, from PostgreSQL's parameters.

    ``patronis`` are the nodes' files, and ``view`` the dynamic configuration. Differences become notes in
    ``account``.
    """
    scope = patronis[0]["scope"]
    by_member = {patroni["name"]: view["parameters"] | patroni["parameters"] for patroni in patronis}
    # One node's own value is judged, rather than the shared value.
    merged = view["parameters"] | {
        key: text for node in reversed(patronis) for key, text in node["parameters"].items()
    }
    for member, parameters in by_member.items():
        for key in (key for key in merged if parameters.get(key) != merged[key]):
            account.notes.append(f"{scope} on {member} has a different {key}: {parameters.get(key, 'the default')}")
    settings = {key: text for key, text in merged.items() if is_setting(key, text)}
    if others := sorted(merged.keys() - settings.keys()):
        account.notes.append(f"{scope} also sets {', '.join(others)}")
    names = max(parameters.get("synchronous_standby_names", "") for parameters in by_member.values())
    return {"settings": settings or None, "synchronous": survey.synchronous(names)}


def _notes(patroni: Table, view: Table) -> Iterator[str]:
    """Yield remarks for the adoption report on a scope's callback scripts, and on what its files leave unknown.

    ``patroni`` is a node's configuration, and ``view`` has the members and the dynamic configuration.
    """
    scope = patroni["scope"]
    for hook in summary.HOOKS:
        if hook != "pre_promote" and judging.has_hook(patroni, view, hook):
            yield f"{scope} runs scripts of its own ({hook}); an address that they move is not monitored"
    if view.get("is_initial"):
        yield f"the settings of {scope} are from bootstrap.dcs; add the output of 'patronictl show-config' as a file"
    if view.get("has_placeholders"):
        yield f"the files describe one member of {scope}; other1 and other2 stand for the other members"


def _of_vip(node: str, patroni: Table, manager: dict[str, str], address: str | None) -> Iterator[Problem]:
    """Yield a risk if the node has no vip-manager for the VIP ``address``, or wrong settings in ``manager``."""
    if address and not manager:
        yield report_risk(
            f"no vip-manager runs on {node}: {address} wouldn't follow the primary there", "start vip-manager"
        )
    leader = re.sub("/+", "/", f"/{patroni['namespace']}/{patroni['scope']}/leader")
    # With a key like /leader it asks Patroni's API, not the DCS.
    watched = {"key": leader, "value": patroni["name"]} if manager.get("key", "").count("/") > 1 else {}
    for key, right in ({"ip": address} | watched).items():
        if manager.get(key, right) != right:
            what = f"vip-manager on {node} has the {key} {manager[key]}: {address} wouldn't follow the primary there"
            yield report_risk(what, f"set the {key} to {right}")


def failover_rules(instance: Instance) -> list[EventRule]:
    """Return the journal patterns of a failover's steps in Patroni and vip-manager; PostgreSQL's log is unknown."""
    patroni = f"patroni|{re.escape(InstanceNames(instance).patroni.removesuffix('.service'))}"
    return [
        LEASE_ENDED,
        RACE._replace(point=VOTED, program=patroni, message=f"{RACE.message}|Request failed to "),
        ELECTED._replace(point=PROMOTION_DONE, program=patroni),
        VIP_ADDED._replace(message=f"{VIP_ADDED.message}{re.escape(str(instance.primary_vip.address))}/"),
    ]
