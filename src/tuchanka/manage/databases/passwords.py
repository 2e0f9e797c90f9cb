"""The password files of the declared roles. A role's file may be missing, as on a colleague's computer."""

import os
import secrets
from pathlib import Path

from tuchanka.base.errors import HostError
from tuchanka.base.files import write_atomically
from tuchanka.manage.install.own_files import hide_from_git, list_role_files, password_in
from tuchanka.topology.databases import Role
from tuchanka.topology.instance import Instance
from tuchanka.topology.variables import is_variable


def read_passwords(instance: Instance) -> dict[str, str]:
    """Return role → password, for the declared roles whose files this user can read."""
    return {role: password_in(Path(file)) for role, file in list_role_files(instance).items()}


def _give_to_caller(file: Path) -> None:
    """Under sudo, as in a lab, give a new file to the calling user if its directory is that user's."""
    directory = file.parent.stat()
    if os.geteuid() == 0 and os.environ.get("SUDO_UID") == str(directory.st_uid):
        os.chown(file, directory.st_uid, directory.st_gid, follow_symlinks=False)


def ensure_password(role: Role) -> str:
    """Return the password in the role's file, which is generated first, out of git's sight, if it does not exist."""
    file = Path(role.password_file)
    if not (is_variable(file) or os.path.lexists(file)):
        try:
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            hide_from_git(file.parent, [file.name])
        except OSError as error:
            what, hint = f"can't be created: {error.strerror}", "create it, or change the role's password_file"
            raise HostError(what, where=str(file.parent), hint=hint, code="file-unwritable") from error
        write_atomically(file, f"{secrets.token_hex(24)}\n", mode=0o600)
        _give_to_caller(file)
        _give_to_caller(file.with_name(".gitignore"))
    return password_in(file)
