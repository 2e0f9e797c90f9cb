"""Starts a short-lived PostgreSQL server with new configuration files, to find out whether they work."""

import re
from collections.abc import Mapping
from pathlib import Path

from tuchanka.base.errors import InputError
from tuchanka.base.files import File
from tuchanka.machines.base import Node
from tuchanka.machines.providers.machine import as_tar
from tuchanka.manage.apply.planning.wanted import SERVER_FILES
from tuchanka.node.postgres.complaints import last_complaint
from tuchanka.node.postgres.trial_start import TRIAL_SERVER, read_glance
from tuchanka.topology.instance import Instance

TRIAL_S = 120.0
TRIAL = TRIAL_SERVER + Path(__file__).with_name("trial.sh").read_text(encoding="utf-8")


async def try_configuration(machine: Node, instance: Instance, files: Mapping[str, File]) -> None:
    """Test the instance's new configuration ``files`` with a throwaway server; the instance is not touched.

    Raises:
        InputError: the server doesn't start; the error quotes PostgreSQL's message.
    """
    paths = instance.paths
    trial = f"apply-{instance.name}"
    done = await machine.run(
        # A trial removes the directories of earlier trials, and ``plan`` may run beside ``apply``.
        ["flock", "--close", paths.programs, "sh", "-ec", TRIAL, "trial", paths.programs, paths.data, trial],
        stdin=as_tar({name: files[f"{paths.config}/{name}"] for name in SERVER_FILES}),
        user="postgres",
        timeout=TRIAL_S,
        check=False,
    )
    log = re.sub(rf"[\w/]*/{trial}\.\w{{6}}/", "", done.stderr)
    complaint = last_complaint(log) or log.strip() or "the server exited without a message"
    if why := complaint if done.status else read_glance(done.stdout):
        what = f"{instance.name} would not start with the new configuration: {why}"
        hint = "correct the topology; nothing was changed"
        raise InputError(what, where=machine.name, hint=hint, code="configuration-rejected")
