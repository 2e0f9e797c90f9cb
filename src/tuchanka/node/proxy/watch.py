"""Runs beside HAProxy, and does the two things that its configuration cannot.

After a reload, the old worker process keeps its sessions but runs no checks, so it would never close the sessions of
a lost primary. And while a Patroni restarts, its role check is silent although the primary serves.
"""

import sys
import time
from typing import NoReturn

from tuchanka.node.proxy.haproxy import Worker, end_older_workers, find_worker, tell_haproxy
from tuchanka.node.proxy.lease import Lease
from tuchanka.node.proxy.names import CHECK_EVERY_S, ProxyNames


def decide_checks(worker: Worker, exempt: str) -> dict[str, bool]:
    """Return node → whether to check it, where that has to change. Only the sole primary can be exempt."""
    unchecked = exempt if worker.primaries == [exempt] else ""
    wanted = {server: server.name != unchecked for server in worker.servers}
    return {server.name: is_checked for server, is_checked in wanted.items() if is_checked != server.is_checked}


class Watch:
    """Takes its state from HAProxy, so it can be restarted at any moment."""

    def __init__(self, instance: str, status_socket: str, exemption: Lease) -> None:
        self._instance, self._socket, self._exemption = instance, status_socket, exemption
        self._oldest_pid = 0

    def look(self) -> None:
        """Do what HAProxy's state requires."""
        exempt = self._exemption.node if self._exemption.measure_remaining() > 0 else ""
        if not (worker := find_worker(self._socket)):
            return
        for node, is_checked in decide_checks(worker, exempt).items():
            tell_haproxy(self._socket, f"{'enable' if is_checked else 'disable'} health {self._instance}/{node}")
            sys.stderr.write(f"{'resumed' if is_checked else 'suspended'} the role checks of {node}\n")
        if not worker.has_first_primary and worker.pid != self._oldest_pid:
            self._oldest_pid = worker.pid
            for pid in end_older_workers(worker.pid):
                sys.stderr.write(f"ended HAProxy's old process {pid}: its sessions lead to a former primary\n")


def watch_haproxy(names: ProxyNames) -> NoReturn:
    """Run until the unit is stopped."""
    watch = Watch(names.instance, names.status_socket, Lease(names.exemption))
    while True:
        watch.look()
        time.sleep(CHECK_EVERY_S)
