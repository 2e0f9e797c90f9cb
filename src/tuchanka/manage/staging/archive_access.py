"""Lends a staging host read access to the archive for one refresh; the archive's side refuses every write.

A directory is served by a temporary pgBackRest server, which sees it read-only and has a CA of its own. For S3,
the user gives a key that can only read. The host has these secrets only in /run, and only during the refresh.
"""

import contextlib
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.base.files import File
from tuchanka.base.quoting import with_variables
from tuchanka.cluster.archive.backup import must_be_archived
from tuchanka.cluster.archive.ownership import locate_own_archive
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.secrets import make_session_certificates
from tuchanka.machines.base import Node
from tuchanka.machines.logbook import hide
from tuchanka.manage.install.own_files import certificates_in, keys_in, password_in
from tuchanka.manage.staging.layout import StagingCopy
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.contents import must_answer
from tuchanka.node.archive.paths import FIRST, Repository
from tuchanka.node.archive.repositories import try_each
from tuchanka.services.archive.service import KEEP_ALIVE, archive_of, pgbackrest_conf
from tuchanka.topology.instance import Instance

SERVE = Path(__file__).with_name("serve_archive.sh").read_text(encoding="utf-8")
READER_PORT = 8434
CLIENT = "staging"
# Argument: the stanza. The input has both keys.
TRY_WRITE = """\
read -r key; read -r secret
echo probe | PGBACKREST_REPO1_S3_KEY=$key PGBACKREST_REPO1_S3_KEY_SECRET=$secret \\
    pgbackrest --stanza="$0" repo-put staging-probe || exit
pgbackrest --stanza="$0" repo-rm staging-probe
exit 0
"""
END = """\
! systemctl is-active --quiet "$0" || systemctl stop "$0"
rm -rf "/run/$0"
"""


@dataclass(frozen=True, slots=True)
class Access:
    """The ``port`` of the temporary server for a directory, or the ``key_file`` for S3."""

    port: int = READER_PORT
    key_file: Path | None = None
    repository: Repository = FIRST


async def choose_access(deployment: Deployment, node: Node, instance: Instance, access: Access) -> Access:
    """Choose the first repository that answers: of those in S3 if there is a key, and otherwise of the others."""
    must_be_archived(deployment, instance)
    places = archive_of(deployment.topology).repositories
    fitting = [name for name, place in places.items() if bool(place.directory) != bool(access.key_file)] or [FIRST]
    if fitting[1:]:
        fitting = [*(await try_each(node, partial(must_answer, node=node.name, instance=instance.name), fitting))[0]]
    return replace(access, repository=fitting[0])


async def check_access(deployment: Deployment, node: Node, instance: str, access: Access, *, dry_run: bool) -> None:
    """Refuse an S3 key that can write; a node tries it, so that such a key never reaches the staging host.

    Raises:
        InputError, DeploymentError: the key is missing or superfluous, or is not known to be read-only.
    """
    if archive_of(deployment.topology).repositories[access.repository].directory:
        if access.key_file:
            raise InputError("the archive is not in S3", where="--key-file", hint="omit the option")
        return
    hint = "pass --key-file with a key that has only s3:GetObject and s3:ListBucket"
    if access.key_file is None:
        raise InputError("a staging host does not get production's S3 key", hint=hint, code="key-not-read-only")
    keys = keys_in(access.key_file)
    hide(keys)
    if dry_run:
        return
    lines = "".join(f"{key}\n" for key in keys).encode()
    done = await node.run(
        access.repository.redirect(["sh", "-c", TRY_WRITE, instance]), stdin=lines, user="postgres", check=False
    )
    if done.status == 0:
        raise InputError("can write to the archive", where=str(access.key_file), hint=hint, code="key-not-read-only")
    if "failed with 403" not in done.stdout + done.stderr:
        what = f"the key's rights can't be tested: {pgbackrest.reason(done.stdout + done.stderr)}"
        raise DeploymentError(what, where=node.name, hint="run 'tuchanka archive status'", code="archive-unreadable")


def _render_conf(*lines: str) -> str:
    return "".join(f"{line}\n" for line in ("[global]", "log-level-console=warn", "log-level-file=off", *lines))


async def _put_private(machine: Node, directory: str, texts: Mapping[str, str]) -> None:
    await machine.run(["install", "-d", "-m", "750", "-g", "postgres", directory])
    await machine.put(
        {f"{directory}/{name}": File(text, mode=0o640, group="postgres") for name, text in texts.items()}
    )


@contextlib.asynccontextmanager
async def lend_archive(
    deployment: Deployment, node: Node, host: Node, copy: StagingCopy, access: Access
) -> AsyncIterator[str]:
    """Let the staging ``host`` read the instance's archive during the block; yield its pgbackrest.conf's path.

    It uses a read-only S3 key, or a temporary pgBackRest server on the repository host or else on ``node``. The
    secrets are deleted at the end.
    """
    archive, directory = archive_of(deployment.topology).repositories[access.repository], copy.secrets
    passphrase = password_in(Path(str(archive.passphrase_file)))
    hide([passphrase])
    lines = [
        f"repo1-path={locate_own_archive(deployment, copy.instance.name, access.repository)}",
        "repo1-cipher-type=aes-256-cbc",
        f"repo1-cipher-pass={passphrase}",
        f"process-max={archive.processes}",
        f"lock-path={copy.directory}/locks",
        f"spool-path={copy.directory}/locks",
    ]
    async with contextlib.AsyncExitStack() as cleanup:
        if access.key_file:
            options, files = _describe_store(deployment, node, access.repository, access.key_file, directory)
        else:
            server = deployment.machine(archive.host) if archive.host else node
            options, files = await cleanup.enter_async_context(_serve(deployment, server, copy, access, directory))
        cleanup.push_async_callback(host.run, ["rm", "-rf", directory])
        await _put_private(host, directory, {**files, "pgbackrest.conf": _render_conf(*lines, *options)})
        yield f"{directory}/pgbackrest.conf"


def _describe_store(
    deployment: Deployment, node: Node, repository: Repository, key_file: Path, directory: str
) -> tuple[list[str], dict[str, str]]:
    """Return the pgbackrest.conf lines, and file name → text, with which a staging host reads an S3 repository.

    The lines are those of ``node``, with the keys from ``key_file``. ``directory`` is where the files will be.
    """
    of_node, (key, secret) = (
        pgbackrest_conf(deployment.topology, node.name, repository).splitlines(),
        keys_in(key_file),
    )
    options = [line for line in of_node if line.startswith(("repo1-type", "repo1-s3-", "repo1-storage-port"))]
    options += (f"repo1-s3-key={key}", f"repo1-s3-key-secret={secret}")
    if ca_file := archive_of(deployment.topology).repositories[repository].ca_file:
        return [*options, f"repo1-storage-ca-file={directory}/ca.pem"], {"ca.pem": certificates_in(Path(ca_file))}
    return options, {}


def _list_tls_options(prefix: str, directory: str) -> list[str]:
    return [f"{prefix}-{name}-file={directory}/{name}.pem" for name in ("ca", "cert", "key")]


@contextlib.asynccontextmanager
async def _serve(
    deployment: Deployment, server: Node, copy: StagingCopy, access: Access, client_directory: str
) -> AsyncIterator[tuple[list[str], dict[str, str]]]:
    """Run a temporary read-only pgBackRest TLS server on ``server`` during the block, for a staging host.

    Yields that client's pgbackrest.conf lines, and file name → text of its certificates for ``client_directory``.
    """
    port = access.port
    unit, stanza = f"tuchanka-archive-reader-{port}", copy.instance.name
    address = str(deployment.topology.machine(server.name).address)
    path = locate_own_archive(deployment, stanza, access.repository)
    purpose, directory = f"Read-only archive of {copy.source} for {copy.host}", f"/run/{unit}"
    script = with_variables(SERVE, unit=unit, purpose=purpose, port=port, path=path, stanza=stanza).encode()
    if taken := (await server.run(["sh", "-es", "free"], stdin=script)).stdout.strip():
        hint = "pass another --archive-port"
        raise DeploymentError(f"the port {port} is taken by {taken}", where=server.name, hint=hint, code="port-taken")
    of_server, of_client = make_session_certificates(address, CLIENT)
    conf = _render_conf(
        *(
            f"repo1-path={path}",
            "tls-server-address=*",
            f"tls-server-port={port}",
            f"tls-server-auth={CLIENT}={stanza}",
        ),
        *(*_list_tls_options("tls-server", directory), *KEEP_ALIVE),
    )
    try:
        await _put_private(server, directory, {**of_server, "pgbackrest.conf": conf})
        await server.run(["sh", "-es", "start"], stdin=script)
        options = [f"repo1-host={address}", "repo1-host-type=tls", f"repo1-host-port={port}", *KEEP_ALIVE]
        options += (
            f"repo1-host-config={directory}/pgbackrest.conf",
            *_list_tls_options("repo1-host", client_directory),
        )
        yield options, of_client
    finally:
        await server.run(["sh", "-ec", END, unit])
