"""An instance of a real lab for the tests of an application, used like a pair."""

import fcntl
import math
import os
import subprocess
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from os import PathLike
from pathlib import Path

from tuchanka.api.call import Call
from tuchanka.api.deployment import Deployment, open_deployment
from tuchanka.api.failovers import Cues, Failovers, Outage
from tuchanka.api.opening import LAB_ACCESS, load_topology, locate_lab, open_lab, refuse_servers, require_root
from tuchanka.base.child_environment import make_environment
from tuchanka.base.errors import DeploymentError, HostError, InputError
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.machines.providers.linux import enter_network_namespace
from tuchanka.postgres.proxy_access import find_own_endpoint
from tuchanka.topology.types import Topology
from tuchanka.trials.campaign.application import application_url
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.fault import Fault, find
from tuchanka.trials.pair.faults import FAULTS

REAL_FAULTS = {"crash": "kill-postgres", "silent": "power-off", "switchover": "switchover"}
"""A fault of a pair → the fault of a lab that it imitates."""


class LabInstance(Failovers):
    """An instance of a lab, as returned by ``open_lab_instance``. ``deployment`` is the lab."""

    def __init__(
        self, deployment: Deployment, cluster: str, instance: str, url: str, outside: ThreadPoolExecutor
    ) -> None:
        self.deployment = deployment
        self._cluster, self._instance, self._url, self._outside = cluster, instance, url, outside
        self._is_disturbed = False

    @property
    def url(self) -> str:
        """The connection string of the instance's endpoint, for a role that can create tables."""
        return self._url

    def _begin(self, fault: str, cues: Cues) -> Future[Outage]:
        """Start to inject and measure a fault in a thread on the host's network; return the future outage.

        ``cues.in_effect`` tells the caller when the fault has taken effect.
        """
        return self._outside.submit(self._measure, fault, find_real_fault(fault), cues)

    def _measure(self, name: str, fault: Fault, cues: Cues) -> Outage:
        """Repair the cluster, inject the fault on the primary, and return the measured outage under this ``name``.

        ``cues.in_effect`` is resolved after the injection, or for a cluster operation such as a switchover, before
        it.
        """
        self._repair()
        primary = self.deployment.status(self._cluster).get_instance(self._instance).primary
        if primary is None:
            hint = "run 'tuchanka status'"
            raise DeploymentError("has no primary", where=self._instance, hint=hint, code="no-primary")

        def inject() -> None:
            self._is_disturbed = True
            if fault.scope == "cluster":  # an operation returns only when it is over
                cues.in_effect.set_result(None)
                self.deployment.inject(fault.name, self._cluster)
            else:
                self.deployment.inject(fault.name, primary)
                cues.in_effect.set_result(None)

        downtime = self.deployment.measure(self._instance, inject)
        if downtime.write_s is None:
            raise DeploymentError("writes did not resume", where=self._instance, hint="run 'tuchanka status'")
        return Outage(name, judge_outage(fault, downtime.write_s), downtime.acknowledged, downtime.lost)

    def _repair(self) -> None:
        """Make the cluster healthy again with ``up``, if a fault was injected since the last repair."""
        if self._is_disturbed:
            self.deployment.up(self._cluster, confirm=True)
            self._is_disturbed = False


def judge_outage(fault: Fault, measured_s: float) -> float:
    """Return ``measured_s``, or NaN if it is 0 although the fault has killed the primary: the outage was missed."""
    ends_primary = fault in (find_real_fault("crash"), find_real_fault("silent"))
    return math.nan if ends_primary and not measured_s else measured_s


def find_real_fault(name: str) -> Fault:
    """Return the lab's fault for ``crash``, ``silent``, ``switchover`` or a node fault's name; else raise."""
    if name in REAL_FAULTS:
        return CATALOGUE[REAL_FAULTS[name]]
    if name in FAULTS or find(CATALOGUE, name).scope != "node":
        hint = f"use {', '.join(REAL_FAULTS)}, or a fault of a node from 'tuchanka fault list'"
        raise InputError("is not a fault of a lab's primary", where=name, hint=hint)
    return CATALOGUE[name]


@contextmanager
def open_lab_instance(
    topology: str | PathLike[str] | None = None,
    *,
    lab: str | PathLike[str] | None = None,
    instance: str | None = None,
) -> Iterator[LabInstance]:
    """Bring up an instance of a lab, by default its only instance, and run a ``with`` block in the lab's network.

    The network applies to the calling thread, and to the threads and processes that it starts. Blocks for the same
    lab run one at a time, also in different processes. The cluster is repaired at the end, and the lab is kept.

    Raises:
        TuchankaError: the lab can't be brought up, for example without root.
    """
    deployment = open_deployment(topology, lab=lab)
    file, folder = (None if path is None else Path(path).absolute() for path in (topology, lab))
    call = Call(folder, file, "test", "test")
    described, _ = load_topology(call)
    refuse_servers(call, described)
    require_root(call, described.provider, LAB_ACCESS)
    with ExitStack() as stack:
        stack.enter_context(call.resources)
        name = instance or _find_only_instance(call, described)
        cluster = described.cluster_with_instance(name)
        stack.enter_context(_take_turn(locate_lab(call)))
        outside = stack.enter_context(ThreadPoolExecutor(1, "tuchanka-lab"))
        outside.submit(int).result()  # its thread starts now, and so stays in the host's network
        deployment.up(cluster.name, confirm=True)
        opened = open_lab(call)
        definition = cluster.instance(name)
        endpoint = find_own_endpoint(described, definition)
        url = application_url(opened, definition, endpoint.addresses, endpoint.port, endpoint.attributes, opened.path)
        result = LabInstance(deployment, cluster.name, name, url, outside)
        stack.callback(lambda: outside.submit(result._repair).result())  # noqa: SLF001 - this function is its constructor
        stack.enter_context(_enter_network(opened))
        yield result


def _find_only_instance(call: Call, topology: Topology) -> str:
    """Return the only instance of the clusters that the lab has created, or of all clusters if it has none."""
    lab = open_lab(call) if StateFolder(locate_lab(call)).exists else None
    created = [cluster for cluster in topology.clusters if lab and lab.made(cluster.nodes[0].name)]
    names = [instance.name for cluster in created or topology.clusters for instance in cluster.instances]
    if len(names) > 1:
        hint = f"choose from {', '.join(names)}; in pytest, pass --tuchanka-instance"
        raise InputError("the lab has several instances", hint=hint)
    return names[0]


@contextmanager
def _take_turn(directory: Path) -> Iterator[None]:
    """Wait for an exclusive lock on the lab's directory and hold it in the block, so that tests take turns.

    The lab's own lock is held only while a call changes something.
    """
    directory.mkdir(0o755, parents=True, exist_ok=True)
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


@contextmanager
def _enter_network(lab: Lab) -> Iterator[None]:
    """Move the calling thread into the network in which the lab's provider runs clients."""
    with ExitStack() as stack:
        pipe = subprocess.PIPE
        argv = lab.inside(["sh", "-c", "echo; cat"])
        with subprocess.Popen(argv, stdin=pipe, stdout=pipe, env=make_environment()) as client:
            if not client.stdout or not client.stdout.readline():
                raise HostError("the lab's network can't be entered", hint="run 'tuchanka doctor'")
            current, inside = Path("/proc/thread-self/ns/net"), Path(f"/proc/{client.pid}/ns/net")
            if not current.samefile(inside):
                previous = stack.enter_context(current.open("rb"))
                enter_network_namespace(inside)
                stack.callback(enter_network_namespace, Path(f"/proc/self/fd/{previous.fileno()}"))
        yield
