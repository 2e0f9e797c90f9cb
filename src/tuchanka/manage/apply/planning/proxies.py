"""What ``apply`` refuses in a change of proxies, and which servers must be prepared for them first. Pure."""

from collections.abc import Collection, Iterator, Sequence

from tuchanka.base.errors import DeploymentError
from tuchanka.manage.apply.planning.membership import map_instances
from tuchanka.manage.apply.planning.model import Difference
from tuchanka.postgres.proxy_access import BREACH_HINT, find_proxy_rules
from tuchanka.topology.endpoint import list_proxy_ports
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology


def refuse_new_breaches(applied: Topology, desired: Topology, uncreated: Collection[str]) -> None:
    """Refuse pg_hba.conf rules that a proxy cannot enforce, unless the deployed proxies already have them."""
    deployed = {
        name: find_proxy_rules(applied, instance) for name, instance in map_instances(applied, uncreated).items()
    }
    for name, instance in map_instances(desired).items():
        rules = find_proxy_rules(desired, instance)
        if rules.breaches and rules != deployed.get(name):
            raise DeploymentError(rules.breaches[0], where=name, hint=BREACH_HINT, code="proxy-rule-unenforced")


def list_removed_endpoints(applied: Topology, desired: Topology, uncreated: Collection[str]) -> Iterator[str]:
    """Yield the proxies, their VIPs, their ports and their machines that clients lose."""
    staying = map_instances(desired)
    for name, old in map_instances(applied, uncreated).items():
        if not old.proxy or name not in staying:
            continue
        if not (proxy := staying[name].proxy):
            yield f"the proxies of {name}"
            continue
        if old.proxy_vip not in {None, staying[name].proxy_vip}:
            yield f"the proxies' VIP {old.proxy.vip}"
        ports = zip(list_proxy_ports(applied, old), list_proxy_ports(desired, staying[name]), strict=True)
        yield from (f"port {before} of the proxies" for before, after in ports if before != after)
        if old.proxy.read_port not in {None, proxy.read_port}:
            yield f"port {old.proxy.read_port} of the proxies"
    yield from (machine.name for machine in applied.services if not desired.has_machine(machine.name))


def select_proxy_rules(topology: Topology, taken: Sequence[Difference]) -> list[Difference]:
    """Return the differences in pg_hba.conf of instances with proxies, whose ports rely on that file."""
    proxied = {name for name, instance in map_instances(topology).items() if instance.proxy}
    return [file for file in taken if file.instance in proxied and file.subject.endswith("/pg_hba.conf")]


def list_new_proxied(applied: Topology, desired: Topology, uncreated: Collection[str]) -> Iterator[Instance]:
    """Yield the running instances that gain proxies or pooling, while their nodes and rules stay the same."""
    before = map_instances(applied, uncreated)
    for name, new in map_instances(desired).items():
        old = before.get(name)
        if not (old and new.proxy) or (old.nodes, old.hba, old.ssl) != (new.nodes, new.hba, new.ssl):
            continue
        was, now = old.proxy, new.proxy
        if not was or {*was.machines} < {*now.machines} or was.is_pooled < now.is_pooled:
            yield new
