"""Checks, while a topology is loaded, that proxies and the repository are on machines that can run them."""

from collections.abc import Iterator

from tuchanka.base.errors import Problem
from tuchanka.topology.defaults import ClusterDefaults
from tuchanka.topology.explain import dotted, shown
from tuchanka.topology.model import Table
from tuchanka.topology.network import PROXY
from tuchanka.topology.types import REPOSITORY, STORE


def list_running(model: Table, service: str) -> list[str]:
    """Return the machines of ``[services]`` that run the service."""
    return [name for name, machine in model.services.items() if service in machine.runs]


def check_proxy_hosts(key: str, model: Table, cluster: Table, proxy: Table) -> Iterator[Problem]:
    """Yield a problem for each machine that cannot be a proxy of the cluster."""
    witness = [model.witness.name] if model.witness and ClusterDefaults(model, cluster).derive_witness() else []
    for index, name in enumerate(proxy.machines):
        if name not in {*list_running(model, PROXY), *cluster.nodes, *witness}:
            hint = f'name a node of the cluster or its witness, or add [services.{name}] with runs = ["{PROXY}"]'
            yield Problem(f"{key}.machines[{index}]", f"no machine {shown(name)} runs a proxy", hint)
        elif name in proxy.machines[:index]:
            yield Problem(f"{key}.machines[{index}]", f"{shown(name)} is listed twice", "remove the duplicate")


def check_repository_host(model: Table, host: str) -> Iterator[Problem]:
    """Yield a problem unless ``host``, and no other machine, runs the repository."""
    if host and host not in model.services and not (model.witness and host == model.witness.name):
        hint = f'add [services.{host}] with runs = ["{REPOSITORY}"], or name the witness'
        yield Problem("archive.host", f"there is no machine {shown(host)} in [services]", hint)
    elif host in model.services and REPOSITORY not in model.services[host].runs:
        yield Problem("archive.host", f"no repository runs on {host}", f'set runs = ["{REPOSITORY}"] there')
    for name in list_running(model, REPOSITORY):
        key = dotted(("services", name, "runs"))
        if name != host:
            yield Problem(key, "no archive uses this repository", f'set host = "{name}" in [archive], or remove it')
        elif STORE in model.services[name].runs:
            yield Problem(key, "the S3 store needs the whole data disk", "run the repository on another machine")
