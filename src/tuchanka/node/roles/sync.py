"""The program of the nodes that makes roles for people: ``roles-sync INSTANCE [--dry-run] [--yes]``.

A timer starts it on the primary every 20 s. A failed or truncated LDAP query changes nothing. Changes that look like
a mistake in the directory need ``--yes``, and the program fails until then.
"""

import asyncio
import json
import re
import sys

from tuchanka.base.errors import CommandFailed, DeploymentError, TuchankaError
from tuchanka.base.runner import Runner
from tuchanka.node.postgres.psql import NOT_CONNECTED, psql
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.roles.directory import ask_directory
from tuchanka.node.roles.roles import Change, Role, plan_changes, select_safe_changes
from tuchanka.node.roles.settings import SYNCED, Synced
from tuchanka.node.timers import MISUSED, read_entry, report_exit

DRY_RUN, YES = "--dry-run", "--yes"
ROLES = """\
select json_agg(json_build_object('name', rolname, 'may_log_in', rolcanlogin, 'member_of', array(
  select g.rolname from pg_auth_members m join pg_roles g on g.oid = m.roleid where m.member = r.oid)))
from pg_roles r;
"""


def main() -> int:
    """Run once for the instance that the first argument names; return the exit status."""
    instance, *options = sys.argv[1:] or [""]
    if not instance or not {DRY_RUN, YES}.issuperset(options):
        return report_exit(f"usage: roles-sync INSTANCE [{DRY_RUN}] [{YES}]", MISUSED)
    synced = read_entry(SYNCED, instance, Synced)
    try:
        found, why = asyncio.run(sync(ThisMachine(""), synced, dry_run=DRY_RUN in options, agreed=YES in options))
    except TuchankaError as error:
        # A server that is starting or stopping is the cluster's business.
        away = isinstance(error, CommandFailed) and error.status == NOT_CONNECTED
        return report_exit(str(error), 0 if away else 1)
    for change in found:
        print(f"{change.who}: {change.does}")  # noqa: T201 - it is its output
    if not why:
        return 0
    text = f"{instance}: {'; '.join(why)}; run 'tuchanka roles sync {instance} {YES}' to revoke anyway"
    if DRY_RUN not in options:
        return report_exit(text, 1)
    print(text)  # noqa: T201
    return 0


async def sync(
    machine: Runner, synced: Synced, *, dry_run: bool, agreed: bool = False
) -> tuple[tuple[Change, ...], tuple[str, ...]]:
    """Make the roles match the directory. Return the changes, and why others wait until the user has ``agreed``.

    A statement that fails raises ``DeploymentError`` after the other statements have run.
    """
    told = await ask_directory(machine, synced)
    answer = json.loads((await psql(machine, synced.port, ROLES)).stdout)
    roles = [Role(role["name"], role["may_log_in"], frozenset(role["member_of"])) for role in answer]
    found = plan_changes(told.people, synced.groups, roles)
    made, why = (found, ()) if agreed else select_safe_changes(found, told, roles)
    statements = "".join(change.statements for change in made)
    if statements and not dry_run:
        # One that fails, for whatever a person is called, is no reason to leave out the others.
        done = await psql(machine, synced.port, f"\\set ON_ERROR_STOP off\n{statements}")
        if failed := re.search(r"ERROR: *(.*)", done.stderr):
            raise DeploymentError(f"not all roles could be changed: {failed[1]}", where=synced.instance)
    missing = (Change(group, "is not a group in the LDAP directory") for group in told.missing)
    return (*missing, *made), why
