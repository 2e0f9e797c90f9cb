"""The files that a topology names: passwords, keys and certificates of the user's own, as they were saved.

In place of a path, ``$NAME`` stands for that environment variable, which has what the file would have. Nothing is
guessed, and no error shows any content.
"""

import base64
import csv
import os
import re
import ssl
import stat
import tempfile
from collections.abc import Callable, Iterable, Iterator
from filecmp import cmp
from functools import partial
from pathlib import Path, PurePath
from typing import Literal

from tuchanka.base.errors import InputError, Problem
from tuchanka.base.files import as_text, read_bytes, read_text
from tuchanka.machines.logbook import hide
from tuchanka.manage.install.inventory import list_required_files
from tuchanka.manage.install.ownership import resolve_links
from tuchanka.services.monitor import list_secret_files
from tuchanka.topology.explain import dotted
from tuchanka.topology.instance import Instance
from tuchanka.topology.remarks import instance_key
from tuchanka.topology.types import Topology
from tuchanka.topology.variables import is_variable, list_variables

KEYTAB_BEGINS = b"\x05\x02"
# DER: a sequence whose length takes two more bytes, as every certificate's does.
DER_BEGINS = b"\x30\x82"
PEM = re.compile(r"^-----BEGIN ([A-Z0-9 ]+)-----$(.*?)^-----END \1-----$", re.MULTILINE | re.DOTALL)
PEM_BEGINS = re.compile(r"^-----BEGIN ", re.MULTILINE)
ASSIGNED = re.compile(r"(?:export +|set +)?([A-Za-z][\w.-]*) *= *(.*)")
"""A line of a .env file, of an AWS credentials file, or of a configuration."""
NAMES = ((re.compile(r"secret", re.IGNORECASE), 1), (re.compile(r"access.?key|key.?id|s3.key", re.IGNORECASE), 0))
"""What the name of a key has in it → which of the two it is."""
URL = re.compile(r"https?://([^/?#@\[\] ]+@)?([\w.-]+|\[[0-9A-Fa-f:]+\])(:\d{1,5})?([/?]\S*)?")
_BORROWED: dict[Path, bytes] = {}
type Reader = Callable[[Path], object]


def lend(file: Path, content: bytes) -> None:
    """Have this process read ``content`` in place of a missing file, and hide its secrets in the output."""
    _BORROWED[file] = content
    _hide_lines(content)


def _hide_lines(content: bytes) -> None:
    """Mask each line of a secret text in the command's log; PEM and binary data are never printed."""
    if content.isascii() and not PEM_BEGINS.search(content.decode()):
        hide(content.decode().splitlines())


def _read(file: Path, hint: str) -> bytes:
    """Return the bytes of a local file or variable, or those that ``lend`` has; a file's error gets ``hint``."""
    if is_variable(file) and (content := _get_variable(str(file))):
        _hide_lines(content)
        return content
    if file in _BORROWED:
        return _BORROWED[file]
    if is_variable(file):
        raise _report_unset(str(file))
    return read_bytes(file, hint=hint)


def _get_variable(reference: str) -> bytes:
    """Return the value of the environment variable ``$NAME``; it is empty if the variable is unset or blank."""
    content = os.fsencode(os.environ.get(reference.removeprefix("$"), ""))
    return content if content.strip() else b""


def _report_unset(reference: str) -> InputError:
    """Return the error for the unset variable ``$NAME``. sudo would log the value of ``--preserve-env=NAME``."""
    hint = "export it, and use 'sudo -E', because sudo removes it" if "SUDO_USER" in os.environ else "export it"
    return InputError("is unset or empty in the environment", where=reference, hint=hint, code="variable-unset")


def require_variables(topology: Topology) -> None:
    """Raise ``InputError`` unless each environment variable that the topology names has a value."""
    for reference in list_variables(topology):
        if not _get_variable(reference):
            raise _report_unset(reference)


def is_readable(source: str) -> bool:
    """Say whether this user can read a local file, or whether the variable ``$NAME`` has a value."""
    return bool(_get_variable(source)) if is_variable(source) else os.access(source, os.R_OK)


def password_in(file: Path) -> str:
    """Return the password, which is the file's only non-empty line; otherwise raise ``InputError``."""
    hint = "put the password in the file, on a single line"
    lines = [line for line in as_text(_read(file, hint), file).split("\n") if line.strip()]
    if len(lines) != 1 or not lines[0].isprintable():
        raise InputError("does not contain a single-line password", where=str(file), hint=hint)
    if lines[0] != lines[0].strip():
        raise InputError("has a space before or after the password", where=str(file), hint="remove the space")
    return lines[0]


def read_url(file: Path) -> str:
    """Return the URL of a webhook, or raise ``InputError`` if the file has anything else."""
    hint = "put the webhook's http:// or https:// URL in the file, on a single line"
    url = as_text(_read(file, hint), file).strip()
    if not (url.isascii() and url.isprintable() and URL.fullmatch(url)):
        raise InputError("does not contain a URL", where=str(file), hint=hint, code="invalid-url")
    hide([url])
    return url


def read_receiver_secret(key: str, file: Path) -> str:
    """Return the URL or the token in a receiver's file, or raise ``InputError``."""
    secret = read_url(file) if key.endswith("url_file") else password_in(file)
    hide([secret])
    return secret


def certificates_in(file: Path) -> str:
    """Return a file's certificates as PEM; raise ``InputError`` for none, a truncated one, or a private key."""
    hint = "specify the PEM file of the CA that signed the service's certificate"
    content = _read(file, hint)
    if content.startswith(DER_BEGINS):
        block = ssl.DER_cert_to_PEM_cert(content)
        if not _is_certificate(block):
            raise InputError("is not a complete certificate", where=str(file), hint=hint, code="invalid-certificate")
        return block
    text = "\n".join(line.strip() for line in as_text(content, file).split("\n"))
    blocks = [(match[1], match[0]) for match in PEM.finditer(text)]
    if any("PRIVATE KEY" in kind for kind, _ in blocks):
        what = "has a private key, which would be copied to every node"
        hint = "specify a file that contains only certificates"
        raise InputError(what, where=str(file), hint=hint, code="private-key-in-certificate")
    certificates = [block for kind, block in blocks if kind == "CERTIFICATE"]
    if len(blocks) != len(PEM_BEGINS.findall(text)) or not all(map(_is_certificate, certificates)):
        hint = "copy the file again"
        raise InputError("contains a truncated certificate", where=str(file), hint=hint, code="invalid-certificate")
    if not certificates:
        raise InputError("has no certificate", where=str(file), hint=hint, code="invalid-certificate")
    return "\n".join([*certificates, ""])


def _is_certificate(block: str) -> bool:
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=block)
    except ssl.SSLError:
        return False
    return True


def keys_in(file: Path) -> tuple[str, str]:
    """Return the access key and the secret key.

    They are the first and the second line of the file that aren't empty; or they have names, as in a ``.env`` file,
    the credentials file of AWS, or the table that its console saves.

    Raises:
        InputError: it can't be read, or it isn't clear which two they are.
    """
    hint = "put the access key on the first line and the secret key on the second"
    lines = [line.strip() for line in as_text(_read(file, hint), file).splitlines() if line.strip()]
    named = [*_named(lines)]
    if named and sorted(which for which, _ in named) != [0, 1]:
        what = "contains more than one access key or secret key" if named[1:] else "contains only one of the two keys"
        raise InputError(what, where=str(file), hint=hint, code="invalid-access-key")
    keys = [key for _, key in sorted(named)] or lines
    if len(keys) != 2 or not all(key.isprintable() and key and " " not in key for key in keys):
        what = "does not contain an access key and a secret key on separate lines"
        raise InputError(what, where=str(file), hint=hint, code="invalid-access-key")
    return keys[0], keys[1]


def _named(lines: list[str]) -> Iterator[tuple[int, str]]:
    """Yield (0, access key) or (1, secret key) for each key that a CSV header or ``NAME=value`` labels."""
    rows = list(csv.reader(lines))
    if len(rows) == 2 and len(rows[0]) == len(rows[1]) > 1:
        pairs = list(zip(*rows, strict=True))
    else:
        pairs = [(match[1], match[2]) for line in lines if (match := ASSIGNED.fullmatch(line))]
    for name, value in pairs:
        which = next((number for words, number in NAMES if words.search(name)), None)
        if which is not None:
            yield which, value.strip().strip("\"'")


def keytab_in(file: Path) -> bytes:
    """Return a keytab file's bytes, or raise ``InputError``. Source: MIT Kerberos, "Keytab file format"."""
    hint = "check the file with 'klist -k FILE'"
    content = _read(file, hint)
    if is_variable(file) and not content.startswith(KEYTAB_BEGINS):  # a variable can't have NUL bytes
        hint = "set the variable to the output of 'base64 KEYTAB'"
        try:
            content = base64.b64decode(content)
        except ValueError:
            raise InputError("is not base64", where=str(file), hint=hint, code="invalid-keytab") from None
    if not content.startswith(KEYTAB_BEGINS):
        raise InputError("is not a keytab", where=str(file), hint=hint, code="invalid-keytab")
    return content


def read_required_file(file: Path) -> bytes:
    """Return a file of ``requires.files``, which may be large or binary; raise ``InputError`` if it is unreadable."""
    hint = "correct the path in requires.files; a relative path starts at the topology file's directory"
    try:
        if stat.S_ISREG(file.stat().st_mode):
            return file.read_bytes()
    except OSError as error:
        what = f"can't be read ({error.strerror})"
        raise InputError(what, where=str(file), hint=hint, code="file-unreadable") from error
    raise InputError("is not a regular file", where=str(file), hint=hint, code="file-unreadable")


def read_private_key(file: Path) -> str:
    """Return the key in a PEM file, or raise ``InputError`` unless it has one key without a passphrase."""
    hint = "specify a PEM file with the certificate's key, without a passphrase"
    keys = [block[0] for block in PEM.finditer(as_text(_read(file, hint), file)) if "PRIVATE KEY" in block[1]]
    if len(keys) != 1 or "ENCRYPTED" in keys[0]:
        what = "does not contain an unencrypted key"
        raise InputError(what, where=str(file), hint=hint, code="invalid-certificate")
    return f"{keys[0]}\n"


def check_key_pair(certificate: Path, key: Path) -> None:
    """Raise ``InputError`` unless the key belongs to the certificate; PgBouncer would not start otherwise."""
    reading, writing = os.pipe()  # OpenSSL reads only paths, and a borrowed key must not reach the disk
    with tempfile.NamedTemporaryFile(buffering=0) as chain, os.fdopen(reading, "rb"):
        with os.fdopen(writing, "wb", buffering=0) as pipe:
            chain.write(certificates_in(certificate).encode())
            os.set_blocking(writing, False)  # any real key fits into the pipe
            pipe.write(read_private_key(key).encode())
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(chain.name, f"/dev/fd/{reading}")
        except OSError as error:  # with a pipe, OpenSSL's reason is lost
            what = f"does not fit {certificate}, or one of them is too weak"
            hint = "specify the first certificate's key"
            raise InputError(what, where=str(key), hint=hint, code="invalid-certificate") from error


PROXY_READERS = {"certificate_file": certificates_in, "key_file": read_private_key, "ca_file": certificates_in}


def list_role_files(instance: Instance) -> dict[str, str]:
    """Return role → password file, for the declared roles whose files ``is_readable`` accepts."""
    return {role.name: role.password_file for role in instance.roles if is_readable(role.password_file)}


def named_files(topology: Topology) -> Iterator[tuple[str, str, Reader]]:
    """Yield every file that the topology names: its key, its path, and what reads it."""
    files = (*_list_cluster_files(topology), *_list_service_files(topology))
    yield from ((key, path, read) for key, path, read in files if path is not None)


def _list_cluster_files(topology: Topology) -> Iterator[tuple[str, str | None, Reader]]:
    for cluster in topology.clusters:
        for device in cluster.fencing.devices:
            key = f"clusters.{cluster.name}.fencing.devices.{device.node}.password_file"
            yield key, device.password_file, password_in
    tables = [(instance_key(cluster, each), each) for cluster in topology.clusters for each in cluster.instances]
    for table, instance in tables:
        for path in instance.requires.files.values() if instance.requires else ():
            yield f"{table}.requires.files", path, read_required_file
    for table, instance in tables:
        for role in instance.roles:
            if is_variable(role.password_file) or is_readable(role.password_file):
                yield f"{table}.{dotted(('roles', role.name))}.password_file", role.password_file, password_in
    for table, instance in tables:
        paths = instance.proxy.tls_files if instance.proxy else {}
        readers: dict[str, Reader] = {**PROXY_READERS}
        if "certificate_file" in paths:
            readers["key_file"] = partial(check_key_pair, Path(paths["certificate_file"]))
        yield from ((f"{table}.proxy.{key}", path, readers[key]) for key, path in paths.items())


def _list_service_files(topology: Topology) -> Iterator[tuple[str, str | None, Reader]]:
    accounts, archive = topology.accounts, topology.archive
    if accounts.directory:
        yield "accounts.directory.password_file", accounts.directory.password_file, password_in
        yield "accounts.directory.ca_file", accounts.directory.ca_file, certificates_in
    if accounts.realm:
        yield "accounts.kerberos.keytab_file", accounts.realm.keytab_file, keytab_in
    for table, place in (("archive", archive), ("archive.second", archive.second if archive else None)):
        if place:
            yield f"{table}.key_file", place.key_file, keys_in
            yield f"{table}.passphrase_file", place.passphrase_file, password_in
            yield f"{table}.ca_file", place.ca_file, certificates_in
    yield from ((key, path, partial(read_receiver_secret, key)) for key, path, _ in list_secret_files(topology))


def missing_files(topology: Topology) -> set[str]:
    """Return the local files named in the topology that this user can't read, and ``lend`` has not substituted."""
    paths = (path for _, path, _ in named_files(topology) if not is_variable(path))
    return {path for path in paths if Path(path) not in _BORROWED and not os.access(path, os.R_OK)}


def must_have_own_files(topology: Topology) -> None:
    """Raise ``InputError`` unless each password, key or other file that the topology names can be used."""
    for _, path, read in named_files(topology):
        read(Path(path))


def findings(topology: Topology) -> tuple[Problem, ...]:
    """Return the problems of the files that the topology names; skip the files that this user may not read.

    An unset variable is only a warning, so that a topology can be checked where its secrets are not available.
    """
    problems = []
    for key, path, read in named_files(topology):
        try:
            if Path(path).exists() and not os.access(path, os.R_OK):
                continue
            read(Path(path))
        except InputError as error:
            severity: Literal["error", "warning"] = "warning" if error.code == "variable-unset" else "error"
            problems.append(Problem(key, f"{error.where} {error.what}", error.hint, severity))
        except PermissionError:  # of the folder above it
            continue
    return (*problems, *dict.fromkeys(_compare_required_files(topology)))


def _compare_required_files(topology: Topology) -> Iterator[Problem]:
    """Yield an error for each path on a node that two entries of ``requires.files`` give different contents."""
    missing = missing_files(topology)
    for machine in topology.machines:
        first: dict[str, str] = {}
        for key, path, local in list_required_files(topology, machine.name):
            other = first.setdefault(resolve_links(path), local)
            if other != local and missing.isdisjoint((other, local)) and not cmp(other, local, shallow=False):
                what = f"{path} is already the path of the required file {other}, which has other contents"
                yield Problem(key, what, "choose another path")


def hide_from_git(directory: Path, names: Iterable[str]) -> None:
    """Add those of these files that are below the directory to its .gitignore, unless they are listed there."""
    file = directory / ".gitignore"
    text = read_text(file, hint="correct or remove that file") if file.exists() else ""
    paths = (path for path in map(PurePath, names) if not path.is_absolute() and path.parts[0] not in {"..", "~"})
    patterns = ["/" + re.sub(r"[\\*?\[ ]", r"\\\g<0>", str(path)) for path in paths]
    if missing := [pattern for pattern in patterns if pattern not in text.splitlines()]:
        with file.open("a", encoding="utf-8") as appended:
            appended.write("\n" * bool(text and not text.endswith("\n")) + "".join(f"{line}\n" for line in missing))
