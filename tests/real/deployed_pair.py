"""The example's pair on a bed, with an archive, and its clients."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.real.bed.driver import BED, Bed
from tests.real.test_deploy_pair import new_pair_bed
from tests.topologies import COMMIT_FENCE

ARCHIVE = '[archive]\nhost = "qw"\npassphrase_file = "passphrase"\n'


@contextmanager
def deploy_pair(name: str, folder: Path, stack: str, keys: str, *more: str) -> Iterator[Bed]:
    """Deploy the example under a stack, with further ``keys`` and an archive on the witness."""
    with new_pair_bed(name, folder, *more, stack=stack) as bed:
        text = bed.file.read_text()
        if stack == "patroni":
            text = re.sub("standby_vips.*\n", "", text).replace(
                COMMIT_FENCE, 'stack = "patroni"\npatroni.watchdog = "automatic"\n'
            )
        (folder / "passphrase").write_text("only the owner knows it\n")
        bed.file.write_text(text + keys + ARCHIVE)
        bed.tuchanka("apply", "--yes", "prod")
        yield bed


def run_as_postgres(bed: Bed, machine: str, *statements: str, check: bool = True) -> str:
    psql = ("runuser", "-u", "postgres", "--", "psql", "-XAtq", "--set=ON_ERROR_STOP=1", "--port=5432")
    done = bed.run(*BED, "console", machine, *psql, *(f"--command={text}" for text in statements), check=check)
    return (done.stderr if done.returncode else done.stdout).strip()


def add_order(bed: Bed, address: str) -> str:
    """Commit a row as the application, and return the number of rows; nothing if that fails."""
    server = f"host={address} user=app password=app dbname=postgres connect_timeout=3 sslmode=require"
    statements = ("-c", "insert into orders values (0)", "-c", "select count(*) from orders")
    return bed.run("timeout", "60", "psql", "-XAtq", server, *statements, check=False).stdout.strip()
