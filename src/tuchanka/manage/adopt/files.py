"""Reads a cluster from copies of its configuration files, for users who can't give tuchanka a login."""

import lzma
import re
import tarfile
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from ipaddress import AddressValueError, IPv4Address
from pathlib import Path

from tuchanka.base.errors import InputError
from tuchanka.base.files import read_text
from tuchanka.base.sections import read_sections, side_by_side
from tuchanka.manage.adopt.document import Adoption, adoption_of
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.stacks.common.survey import ASK_S, FILES, USED, report_risk
from tuchanka.stacks.reader import readers

IN_BUNDLES = re.compile(r"cib\.xml(\.live)?|corosync\.conf|sbd|hosts|patroni[^/]*\.ya?ml")
LARGEST = 32 << 20
KINDS = "a crm_report bundle, a CIB with corosync.conf, or patroni.yml"


def _read_bundle(path: Path) -> Iterator[tuple[str, str]]:
    """Yield the name and text of each configuration file in an archive; nothing is unpacked to the disk."""
    with tarfile.open(path) as bundle:
        for member in bundle:
            is_wanted = member.isfile() and member.size <= LARGEST and IN_BUNDLES.fullmatch(Path(member.name).name)
            if is_wanted and (file := bundle.extractfile(member)):
                yield f"{path}/{member.name}", file.read().decode(errors="replace")


def _read(path: Path) -> dict[str, str]:
    """Return name → text of a file, or of the configuration files in a directory or an archive."""
    try:
        if path.is_dir():
            inside = (file for file in sorted(path.rglob("*")) if IN_BUNDLES.fullmatch(file.name) and file.is_file())
            return {str(file): read_text(file, hint=f"pass {KINDS}") for file in inside}
        if path.is_file() and path.stat().st_size and tarfile.is_tarfile(path):
            return dict(_read_bundle(path))
    except (OSError, EOFError, tarfile.TarError, zlib.error, lzma.LZMAError) as error:
        hint = "copy the file again"
        raise InputError(f"can't be read: {error}", where=str(path), hint=hint, code="file-unreadable") from error
    return {str(path): read_text(path, hint=f"pass {KINDS}")}


def _resolve_names(hosts_file: str) -> Iterator[tuple[str, str]]:
    """Yield ``resolve NAME`` and the address for each non-loopback IPv4 entry in the text of an /etc/hosts."""
    for address, *names in filter(None, (line.partition("#")[0].split() for line in hosts_file.splitlines())):
        try:
            is_usable = not IPv4Address(address).is_loopback
        except AddressValueError:
            is_usable = False
        yield from ((f"resolve {name}", address) for name in names if is_usable)


async def survey_files(paths: Sequence[Path]) -> Adoption:
    """Read a cluster from copies of its files, offline; raise unless they are readable and describe just one."""
    files = {name: text for path in paths for name, text in _read(path).items()}
    where = ", ".join(map(str, paths))
    hosts = [(reader, host) for reader in readers().values() for host in reader.read_files(files)]
    clusters = [(name, reader, host) for reader, host in hosts if (name := reader.cluster_name(host))]
    if not clusters:
        raise InputError("no cluster of two or more nodes was found", where=where, hint=f"pass {KINDS}")
    if clusters[1:]:
        what = f"these are files of several clusters: {', '.join(sorted(name for name, _, _ in clusters))}"
        raise InputError(what, where=where, hint="adopt each cluster separately")
    ((name, reader, host),) = clusters
    known = dict(_resolve_names("\n".join(text for file, text in files.items() if Path(file).name == "hosts")))
    host = replace(host, shown={**host.shown, **known, FILES: "\n".join(str(path.absolute()) for path in paths)})
    if local := {key: text for key, text in reader.more_sections([host]).items() if key in reader.LOCAL}:
        done = await ThisMachine("this computer").run(["sh"], stdin=side_by_side(local).encode(), timeout=2 * ASK_S)
        host = replace(host, shown={**host.shown, **read_sections(done.stdout)})
    account = reader.account_of([host])
    for file in files:
        if file in host[USED].splitlines() or Path(file).name == "hosts":
            continue
        if Path(file) in paths:
            account.risks.append(
                report_risk(f"the file {file} was not used", "leave it out, or check its contents", "warning")
            )
        else:  # a bundle has a CIB of each node
            account.notes.append(f"the file {file} was not used")
    return adoption_of(name, account, None, reached=True)
