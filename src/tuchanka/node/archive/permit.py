"""The permit to write the archive, which the cluster gives to the copy that it has promoted.

push.pl has the rule, and every other writer asks that program. The resource agent and patroni-guard give the permit.
"""

from tuchanka.base.errors import CommandFailed, DeploymentError
from tuchanka.base.instance_paths import ARCHIVE_PERMIT, STANDBY_MARK
from tuchanka.base.runner import Runner
from tuchanka.node.archive.paths import FIRST, PUSH
from tuchanka.node.archive.repositories import use_repository


async def explain_missing_permit(machine: Runner, instance: str, data: str) -> str:
    """Return why this data directory may not write to the archive, which only a promoted copy may; "" if it may.

    A machine has permits only if it has pgbackrest-push, and that program has the option.
    """
    script = '[ ! -e "$0" ] || [ "$(grep -c -e "$2" "$0")" = 0 ] || exec "$0" "$@"'
    argv = ["sh", "-c", script, PUSH, instance, "--permit", data]
    done = await use_repository(machine, FIRST).run(argv, user="postgres", check=False)
    if done.status:
        raise CommandFailed(machine.name, "pgbackrest-push --permit", done.status, done.stderr)
    return done.stdout.strip()


async def refuse_without_permit(machine: Runner, instance: str, data: str) -> None:
    """Raise ``DeploymentError`` unless this data directory may write to the archive, as only a promoted copy may."""
    if why := await explain_missing_permit(machine, instance, data):
        what, hint = f"{instance} is not archived, because {why}", "run 'tuchanka status' to find the primary"
        raise DeploymentError(what, where=machine.name, hint=hint, code="no-archive-permit")


async def waive_permit(machine: Runner, data: str) -> None:
    """Delete the files that limit archiving to a promoted copy, so this data may archive until a cluster runs it."""
    await machine.run(["rm", "-f", f"{data}/{ARCHIVE_PERMIT}", f"{data}/{STANDBY_MARK}"], user="postgres")
