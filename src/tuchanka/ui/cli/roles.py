"""``tuchanka roles``: who may log in to PostgreSQL, and with what."""

from contextlib import nullcontext
from pathlib import Path
from typing import Annotated

import typer

from tuchanka.api.opening import load_topology, lock_deployment, open_as_deployed, open_lab
from tuchanka.api.running import run
from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.base.files import write_atomically
from tuchanka.cluster.contract.stack import find_primary_node
from tuchanka.cluster.deployment import secrets
from tuchanka.node.roles.settings import ROLES_PROGRAM
from tuchanka.node.roles.sync import DRY_RUN, YES
from tuchanka.topology.values import ROLE
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import settings
from tuchanka.ui.cli.output import show, show_json

SYNC_S = 60.0

roles_app = typer.Typer(no_args_is_help=True, help="Synchronise roles from LDAP, and issue client certificates.")


@roles_app.command()
def sync(
    context: typer.Context,
    instance: Annotated[str, typer.Argument(help="The name of an instance.")],
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what would change.")] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Proceed even if many roles lose their login.")] = False,
) -> None:
    """Synchronise an instance's roles with the LDAP directory.

    Example: [bold]tuchanka roles sync shop --dry-run[/]
    """
    deployment = open_as_deployed(call_of(context))
    cluster = deployment.topology.cluster_with_instance(instance)
    if not deployment.topology.accounts.directory:
        raise DeploymentError(
            "no LDAP directory is configured", where=deployment.topology.source, hint="see docs/setups.md#accounts"
        )
    primary = deployment.machine(run(find_primary_node(deployment, cluster, cluster.instance(instance))))
    options = [option for option, is_given in ((DRY_RUN, dry_run), (YES, yes)) if is_given]
    command = ["python3", "-I", "-B", ROLES_PROGRAM, instance, *options]
    done = run(primary.run(command, user="postgres", timeout=SYNC_S, check=False))
    lines = done.stdout.splitlines()
    if settings(context).json:
        show_json([dict(zip(("who", "does"), line.split(": ", 1), strict=True)) for line in lines])
    else:
        show("\n".join(lines) or ("" if done.status else "all roles match the LDAP directory"))
    if done.status:
        raise DeploymentError(done.stderr.strip() or f"ended with status {done.status}", where=primary.name)


@roles_app.command()
def certificate(
    context: typer.Context,
    role: Annotated[str, typer.Argument(help="The name of a PostgreSQL role.")],
    into: Annotated[Path, typer.Option(help="The directory for ROLE.pem and ROLE.key.")] = Path(),
) -> None:
    """Write the client certificate and the key of a role.

    Example: [bold]tuchanka roles certificate app[/]
    """
    if not ROLE.fullmatch(role):
        raise InputError(
            "isn't a valid role name", where=repr(role), hint="use lower-case letters, digits and underscores"
        )
    call = call_of(context)
    # Of servers, only the lock's holder gets the CA's key, and can add the certificate to their state.
    with lock_deployment(call) if load_topology(call)[0].on_servers else nullcontext(open_lab(call)) as deployment:
        made, key = secrets.role_certificate(deployment.folder, deployment.topology, role)
    write_atomically(into / f"{role}.key", key, mode=0o600)
    write_atomically(into / f"{role}.pem", made)
    show(f"{into / role}.pem, {into / role}.key")
