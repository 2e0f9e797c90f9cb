"""The files of a node's monitor that depend on its cluster. Pure."""

import shlex
from collections.abc import Callable, Iterable

from tuchanka.base.files import File
from tuchanka.base.sections import limited, side_by_side
from tuchanka.base.waiting import at_pace, paced
from tuchanka.cluster.deployment.machine_checks import render_outlook, render_service_checks
from tuchanka.cluster.monitoring.settings import make_settings, write_settings
from tuchanka.cluster.monitoring.view import FAILED_JOBS
from tuchanka.node.main import PROGRAMS
from tuchanka.node.postgres.psql import AS_POSTGRES, command
from tuchanka.services.extensions import CRON
from tuchanka.services.monitor import OBSERVATION, ORDER, PATIENT_REPORT, PROGRAM, REPORT, SETTINGS
from tuchanka.services.node_package import render_program
from tuchanka.topology.types import Topology

JOBS_S, PATIENCE = 3, 3
"""An overloaded node gives its probes ``PATIENCE`` times as long."""
COUNT_FAILED_JOBS = """
select count(*) from cron.job where active and 'failed' = (
  select status from cron.job_run_details run where run.jobid = job.jobid order by runid desc limit 1);
"""


def _render_checks(topology: Topology, node: str) -> str:
    sections = render_service_checks(topology, node)
    for instance in topology.cluster_of(node).instances:
        if CRON in instance.extensions and node in instance.nodes:
            psql = shlex.join(command(instance.port, programs=instance.paths.programs))
            query = f"{AS_POSTGRES} {psql} <<'END'{COUNT_FAILED_JOBS}END"
            sections[f"{FAILED_JOBS} {instance.name}"] = limited(JOBS_S, query)
    return side_by_side(sections | render_outlook(topology, node))


def render_monitor_files(
    topology: Topology, node: str, module: str, render_probes: Callable[[], str], units: Iterable[str]
) -> dict[str, File]:
    """Return path → file; the stack's ``module`` reads what its probes print.

    At a shutdown, the monitor outlasts the stack's ``units``, so that the other nodes learn of the orderly stop.
    """
    scripts = []
    for pace in (1, PATIENCE):
        with at_pace(paced(pace)):
            scripts.append(f"{render_probes()}\n{_render_checks(topology, node)}\n")
    choose = f"""! grep -qs '"is_overloaded": true' {OBSERVATION} || exec {PATIENT_REPORT}"""
    (program,) = (name for name, entry_point in PROGRAMS.items() if entry_point == module)
    return {
        ORDER: File(f"[Unit]\nBefore={' '.join(units)}\n"),
        **render_program(program, directory=PROGRAM),
        SETTINGS: File(write_settings(make_settings(topology, node))),
        REPORT: File(f"#!/bin/sh\n{choose}\n{scripts[0]}", mode=0o755),
        PATIENT_REPORT: File(f"#!/bin/sh\n{scripts[1]}", mode=0o755),
    }
