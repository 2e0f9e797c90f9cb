"""Probes of a data directory on which a discard or a promotion depends. A probe that fails has no answer."""

from tuchanka.base.errors import DeploymentError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Completed, Runner

# Succeeds unless the file is whole, and has a plausible pg_control_version (pg_control.h).
IS_LOST = """perl -e 'open F, "<", shift; exit(read(F, $_, 512) == 512 && unpack("x8 L") =~ /^[0-9]{4}$/)'"""


def render_controldata(paths: InstancePaths) -> str:
    """Return a shell command for pg_controldata, which succeeds without output only if the control file is lost."""
    control = f"{paths.data}/global/pg_control"
    return f"{IS_LOST} {control} || LC_ALL=C {paths.programs}/pg_controldata -D {paths.data}"


def explain_failed_probe(machine: Runner, probe: str, done: Completed) -> DeploymentError:
    """Return the error for a probe that has given no known answer."""
    why = done.stderr.strip().rpartition("\n")[2]
    what = f"{probe} has failed: {why}" if why else f"{probe} was interrupted"
    hint = "correct the cause, then repeat the command" if why else "repeat the command"
    return DeploymentError(what, where=machine.name, hint=hint, code="state-unknown")
