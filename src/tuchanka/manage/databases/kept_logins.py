"""Keeps a PITR from bringing back a password or a login that was retired after its target.

A password is kept only if the role's file and the old primary agree on it, because the PITR may undo an intrusion.
"""

import logging
from collections.abc import Collection, Mapping
from typing import NamedTuple

from tuchanka.base.connections import HIDE_PASSWORDS
from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.files import printable
from tuchanka.base.quoting import identifier, literal
from tuchanka.base.runner import Runner
from tuchanka.manage.databases.catalog import ExistingRole, read_catalog
from tuchanka.node.postgres.psql import psql
from tuchanka.services.scram import has_password
from tuchanka.topology.instance import Instance

LOG = logging.getLogger(__name__)
OWN_PREFIX, SHOWN = "tuchanka_", 10
Roles = Mapping[str, ExistingRole]


class KeptLogins(NamedTuple):
    """The ``statements`` for the recovered primary, and the roles that keep an earlier password or login."""

    statements: list[str]
    reverted: list[str]


async def read_old_roles(primary: Runner, instance: Instance) -> Roles:
    """Return the roles of the primary that is about to be replaced; none if it is too damaged to answer."""
    try:
        return (await read_catalog(primary, instance)).roles
    except (MachineError, DeadlineExceeded) as error:
        LOG.warning("the roles of %s can't be read: %s", instance.name, error)
        return {}


def decide_logins(old: Roles, recovered: Roles, passwords: Mapping[str, str]) -> KeptLogins:
    """Decide what the ``recovered`` roles keep of the ``old`` ones; ``passwords`` are those of the files. Pure."""
    kept = KeptLogins([], [])
    for name, role in sorted(recovered.items()):
        before, password = old.get(name), passwords.get(name)
        if not role.can_log_in:
            continue
        if before and not before.can_log_in:
            kept.statements.append(f"alter role {identifier(name)} nologin")
        elif password is not None:
            if has_password(name, role.verifier, password):
                continue
            if before and has_password(name, before.verifier, password):
                kept.statements.append(f"alter role {identifier(name)} password{literal(before.verifier)}")
            else:
                kept.reverted.append(name)
        elif old and (before is None or before.verifier != role.verifier):
            kept.reverted.append(name)
    return kept


async def keep_logins(
    primary: Runner, instance: Instance, old: Roles, passwords: Mapping[str, str], own_roles: Collection[str]
) -> list[str]:
    """Carry the ``old`` roles' logins over to the recovered primary; return a warning about those that went back."""
    if not (old or passwords):
        return []
    roles = (await read_catalog(primary, instance)).roles.items()
    recovered = {name: role for name, role in roles if name not in own_roles and not name.startswith(OWN_PREFIX)}
    statements, reverted = decide_logins(old, recovered, passwords)
    if statements:
        session = f"{HIDE_PASSWORDS}set synchronous_commit = local; set default_transaction_read_only = off;\n"
        script = session + "".join(f"{statement};\n" for statement in statements)
        await psql(primary, instance.port, script, programs=instance.paths.programs)
    if not reverted:
        return []
    names = ", ".join(map(printable, reverted[:SHOWN])) + ", and others" * bool(reverted[SHOWN:])
    advice = "run 'tuchanka apply --take-over' for declared roles, and change the others"
    return [f"these roles can log in with their earlier passwords again: {names}; {advice}"]
