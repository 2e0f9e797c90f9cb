"""The files of a node's monitor that depend on its cluster. Pure."""

import shlex
from collections.abc import Iterable

from tuchanka.base.files import File
from tuchanka.base.sections import limited, side_by_side
from tuchanka.cluster.deployment.service_health import list_checks
from tuchanka.cluster.monitoring.settings import make_settings, write_settings
from tuchanka.cluster.monitoring.view import FAILED_JOBS
from tuchanka.node.main import PROGRAMS
from tuchanka.node.postgres.psql import AS_POSTGRES, command
from tuchanka.services.extensions import CRON
from tuchanka.services.monitor import ORDER, PROGRAM, REPORT, SETTINGS
from tuchanka.services.node_package import render_program
from tuchanka.services.zabbix.names import SERVICES
from tuchanka.topology.types import Topology

SERVICES_S, JOBS_S = 8, 3
COUNT_FAILED_JOBS = """
select count(*) from cron.job where active and 'failed' = (
  select status from cron.job_run_details run where run.jobid = job.jobid order by runid desc limit 1);
"""


def render_service_checks(topology: Topology, machine: str) -> dict[str, str]:
    """Return the section that prints the problems of a machine's services."""
    checks = "\n".join(f"sh <<'CHECK'\n{script}\nCHECK" for script in list_checks(topology, machine))
    return {SERVICES: limited(SERVICES_S, f"sh <<'CHECKS'\n{checks}\nCHECKS")}


def render_monitor_files(
    topology: Topology, node: str, module: str, report_script: str, units: Iterable[str]
) -> dict[str, File]:
    """Return path → file; the stack's ``module`` reads what its ``report_script`` prints.

    At a shutdown, the monitor outlasts the stack's ``units``, so that the other nodes learn of the orderly stop.
    """
    sections = render_service_checks(topology, node)
    for instance in topology.cluster_of(node).instances:
        if CRON in instance.extensions and node in instance.nodes:
            psql = shlex.join(command(instance.port, programs=instance.paths.programs))
            query = f"{AS_POSTGRES} {psql} <<'END'{COUNT_FAILED_JOBS}END"
            sections[f"{FAILED_JOBS} {instance.name}"] = limited(JOBS_S, query)
    (program,) = (name for name, entry_point in PROGRAMS.items() if entry_point == module)
    return {
        ORDER: File(f"[Unit]\nBefore={' '.join(units)}\n"),
        **render_program(program, directory=PROGRAM),
        SETTINGS: File(write_settings(make_settings(topology, node))),
        REPORT: File(f"#!/bin/sh\n{report_script}\n{side_by_side(sections)}\n", mode=0o755),
    }
