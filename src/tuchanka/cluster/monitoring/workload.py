"""Joins the output of all exporters of a cluster to one text for ``/metrics``."""

import json
import logging
import math
import re
import threading
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor

from tuchanka.base.sections import read_sections
from tuchanka.cluster.monitoring import sockets
from tuchanka.cluster.monitoring.settings import MonitorSettings
from tuchanka.node.observer.answer import scrape_exporters

LOG = logging.getLogger(__name__)
PREFIXES = {"postgres": "pg_", "pgbouncer": "pgbouncer_"}
"""An exporter's other metrics describe its own process."""
SAMPLE = re.compile(r"([\w:]+)(?:\{(.*)\})? ([^ {}]+)", re.ASCII)
SHARED_S = 2.0
"""Clients that ask at about the same time get the same answer."""


def join_workloads(settings: MonitorSettings, outputs: Mapping[str, str]) -> str:
    """Return the metrics of the cluster's instances in machine → the sections of its exporters. Pure.

    Prometheus wants each family in one piece. An exporter that has not answered is shown as down.
    """
    instances = {instance.name for instance in settings.cluster.instances}
    comments: dict[str, dict[str, str]] = {}
    samples: dict[str, list[str]] = {}
    for machine, output in outputs.items():
        for heading, text in read_sections(output).items():
            program, _, instance = heading.partition(".")
            if instance not in instances or program not in PREFIXES:
                continue
            ours = {"cluster": settings.cluster.name, "instance": instance, "node": machine, "seen_by": settings.node}
            labels = ",".join(f"{label}={json.dumps(value)}" for label, value in ours.items())
            prefix = PREFIXES[program]
            for line in (text or f"{prefix}up 0").split("\n"):
                if line.startswith((f"# HELP {prefix}", f"# TYPE {prefix}")):
                    _, kind, name, *_ = line.split()
                    comments.setdefault(name, {}).setdefault(kind, line)
                elif line.startswith(prefix) and (sample := SAMPLE.fullmatch(line)):
                    name, theirs, value = sample.groups("")
                    samples.setdefault(name, []).append(f"{name}{{{labels}{theirs and ','}{theirs}}} {value}")
    families = ((*comments.get(name, {}).values(), *lines) for name, lines in samples.items())
    return "".join(f"{line}\n" for family in families for line in family)


class WorkloadReader:
    """Asks the exporters of all machines at once, and only when ``/metrics`` has a client."""

    def __init__(self, settings: MonitorSettings) -> None:
        self._settings, self._turn = settings, threading.Lock()
        self._text, self._read_at = "", -math.inf

    def read(self) -> str:
        """Return the metrics of all machines that answer in time."""
        machines = self._settings.machines
        with self._turn:
            if time.monotonic() > self._read_at + SHARED_S:
                with ThreadPoolExecutor(len(machines)) as pool:
                    outputs = dict(zip(machines, pool.map(self._fetch, machines, machines.values()), strict=True))
                self._text, self._read_at = join_workloads(self._settings, outputs), time.monotonic()
            return self._text

    def _fetch(self, machine: str, address: str) -> str:
        if machine == self._settings.node:
            return scrape_exporters()
        try:
            return sockets.read_peer_workload(self._settings.choose_source(machine), address)
        except OSError as error:  # the next look reports a machine that stays silent
            LOG.debug("%s has no workload: %r", machine, error)
            return ""
