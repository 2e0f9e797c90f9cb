"""Compares an instance's primary with its declared databases and roles, and makes the changes."""

import asyncio
import os
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path

from tuchanka.base.connections import CONFIGURED_PATH, HIDE_PASSWORDS
from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.quoting import identifier, literal
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import both, wait_until
from tuchanka.cluster.contract.stack import find_primary_node
from tuchanka.cluster.deployment.declarations import read_declarations, record_declarations
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.manage.databases.catalog import Catalog, ExistingRole, add_contents, read_catalog, render_connect
from tuchanka.manage.databases.comparison import find_changes
from tuchanka.manage.databases.model import Change, Situation
from tuchanka.manage.databases.passwords import ensure_password, read_passwords
from tuchanka.manage.databases.recovery import WITHHELD, explain_withholding
from tuchanka.manage.procedure.owed import note_owed
from tuchanka.node.postgres.long_work import psql_long
from tuchanka.services.scram import has_password, verifier
from tuchanka.topology.instance import Instance
from tuchanka.topology.named import find_named
from tuchanka.topology.types import Topology

SESSION = (
    "set lock_timeout = '250ms'; set default_transaction_read_only = off;\n"
    "set client_min_messages = error; set log_transaction_sample_rate = 0;\n"
)
"""A statement that waits for a lock makes the application's queries wait behind it."""
UNLOGGED = HIDE_PASSWORDS.replace("set ", "set local ")
SQLSTATE = re.compile(r"ERROR: +([0-9A-Z]{5}): ([^\n]*)")
PASSING = frozenset({"25006", "3F000", "40P01", "42P01", "55006", "55P03", "57014", "57P01", "XX000"})
"""Errors of a demoted primary, of a lock, and of objects that the application drops or changes at the same time."""
RETRY_S = 120.0
PASSES = 5


def _compare_passwords(instance: Instance, roles: Mapping[str, ExistingRole]) -> dict[str, bool]:
    """Say for each of the existing ``roles`` with a password file whether it has that password."""
    passwords = read_passwords(instance).items()
    return {name: has_password(name, roles[name].verifier, password) for name, password in passwords if name in roles}


async def observe_instance(
    primary: Runner | None, topology: Topology, instance: Instance, folder: Path, begun: Sequence[Instance] = ()
) -> Situation:
    """Read all that the comparison needs; ``primary`` is ``None`` for an instance that is still to be created.

    ``folder`` is the state folder, and ``begun`` are the instance's versions in unfinished changes.
    """
    catalog, matches = Catalog(), dict[str, bool]()
    if primary:
        catalog = await read_catalog(primary, instance)
        hashing = asyncio.to_thread(_compare_passwords, instance, catalog.roles)
        catalog, matches = await both(add_contents(primary, instance, catalog), hashing)
    has_directory = topology.accounts.directory is not None
    return Situation(instance, read_declarations(folder, instance.name), catalog, matches, begun, has_directory)


def render_script(changes: Sequence[Change], find_verifier: Callable[[str], str]) -> Iterator[str]:
    """Yield the lines for psql that make the changes; ``find_verifier`` returns the verifier for a role's name."""
    yield f"\\set VERBOSITY verbose\n{SESSION}"
    place = "postgres"
    for change in changes:
        if change.place != place:
            place = change.place
            yield render_connect(place) + SESSION
        for statement in change.statements:
            if change.sets_password:
                password = f"alter role {identifier(change.name)} password{literal(find_verifier(change.name))}"
                yield f"begin; {statement};\n{UNLOGGED}{password}; commit;\n"
            elif place == "postgres":
                yield f"{statement};\n"
            else:  # for the schema of a new extension, and for the application's event triggers
                yield f"begin; {CONFIGURED_PATH}{statement}; commit;\n"


async def converge_primary(
    primary: Runner,
    topology: Topology,
    instance: Instance,
    folder: Path,
    *,
    taken_over: Collection[str] = (),
    begun: Sequence[Instance] = (),
) -> None:
    """Make the changes that the topology asks for until none is left, and record the declarations as established.

    Manual changes are reverted only in the subjects that are ``taken_over``. See ``observe_instance`` for the rest.
    While the instance awaits a recovery, nothing is changed or recorded, and the user is told so.
    """

    def is_wanted(change: Change) -> bool:
        is_manual = change.origin in {"hand", "given"}
        return change.subject in taken_over if is_manual else change.origin in {"topology", "removed"}

    def make_verifier(role: str) -> str:
        return verifier(ensure_password(find_named("role", role, instance.roles)), os.urandom(16))

    for number in range(PASSES):
        situation = await observe_instance(primary, topology, instance, folder, begun)
        if number == 0 and (reason := await explain_withholding(primary, topology, situation)):
            note_owed(f"{instance.name}: {reason}")
            return
        changes = [*filter(is_wanted, find_changes(situation))]
        if not changes:
            record_declarations(folder, instance.name, situation.derive_record())
            return
        script, paths = "".join(render_script(changes, make_verifier)), instance.paths
        what = f"the changes of the databases in {instance.name}"
        await psql_long(primary, instance.port, script, what=what, programs=paths.programs, sockets=paths.sockets)
    what = f"{changes[0].subject} still differs after its change ({changes[0].words})"
    hint = "find out what undoes the change, or make it by hand; then run apply again"
    raise DeploymentError(what, where=instance.name, hint=hint, code="database-change-failed")


async def establish_declarations(
    deployment: Deployment,
    name: str,
    progress: Progress,
    *,
    taken_over: Collection[str] = (),
    begun: Sequence[Instance] = (),
) -> None:
    """Run ``converge_primary`` on the current primary of the instance ``name``; retry after a lock or a failover."""
    topology, obstacle = deployment.topology, ""
    cluster = topology.cluster_with_instance(name)
    instance = cluster.instance(name)

    async def try_once() -> bool:
        nonlocal obstacle
        try:
            primary = deployment.machine(await find_primary_node(deployment, cluster, instance))
            await converge_primary(primary, topology, instance, deployment.path, taken_over=taken_over, begun=begun)
        except (MachineError, DeadlineExceeded, DeploymentError) as error:
            raise_if_permanent(error, name)
            is_unreadable = error.code == "archive-unreadable"
            obstacle = f"{WITHHELD}, because {error.what}" if is_unreadable else error.what
            note(obstacle)
            return False
        return True

    with progress.step("databases", name) as note:
        await wait_until(
            try_once,
            deadline_s=RETRY_S,
            interval_s=1,
            what=f"the change of the databases and roles in {name}",
            why_not=lambda: obstacle,
            reached=lambda: bool(obstacle),  # the deadline counts from the first failure
            hint="end the transaction that holds the lock, or check 'tuchanka status'; then run apply again",
        )


def raise_if_permanent(error: MachineError | DeadlineExceeded | DeploymentError, instance: str) -> None:
    """Raise ``DeploymentError`` unless another attempt may succeed, as after a lock timeout or a failover."""
    if isinstance(error, DeploymentError) and error.code not in {"no-primary", "state-unknown", "archive-unreadable"}:
        raise error
    refusal = SQLSTATE.search(error.output) if isinstance(error, CommandFailed) else None
    if refusal and refusal[1] not in PASSING:
        what, hint = f"PostgreSQL refuses a change: {refusal[2]}", "correct the declaration, and run apply again"
        raise DeploymentError(what, where=instance, hint=hint, code="database-change-failed") from error
