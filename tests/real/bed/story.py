"""The recommended pair with an archive, and the chapters of a test that happen to it one after another.

With KEEP_BEDS=1 the servers are only switched off, and a later run with FIRST_CHAPTER=NAME continues on them.
"""

import json
import os
import re
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

import pytest

from tests.long.lane import locate_bed
from tests.patience import HANGS_S
from tests.real.bed.driver import BED, Bed
from tests.real.lab import wait_for
from tests.topologies import spell_out_example

FIRST_CHAPTER = os.environ.get("FIRST_CHAPTER")
APPLY = ("apply", "--prune", "--yes", "prod")
ARCHIVE = '\n[archive]\nhost = "qw"\npassphrase_file = "passphrase"\n'


def render_pair(bed: Bed) -> str:
    text = f'ssh.config = "{bed.config}"\n' + spell_out_example("servers")
    if bed.installed == "patroni":
        text = re.sub(r"(?m)^fencing = .*", 'stack = "patroni"\npatroni.watchdog = "automatic"', text)
        text = re.sub(r"(?m)^synchronous = .*", "synchronous = { fallback = false }", text)
        text = re.sub(r"(?m)^standby_vips = .*\n", "", text)
    return text


@contextmanager
def open_story(name: str, stack: str) -> Iterator[Bed]:
    if os.geteuid() != 0 or not shutil.which("socat"):
        pytest.skip("the servers need root and socat")
    bed = Bed(f"{name}-{stack}", locate_bed(f"{name}-{stack}") / "owner/my.toml", installed=stack)
    running = bed.file.with_name("running")
    try:
        if FIRST_CHAPTER:
            bed.run(*BED, "on", *running.read_text().split())
        else:
            bed.run(*BED, "down")
            bed.run(*BED, "up", "pg1", "pg2", "qw")
            bed.file.parent.mkdir()
            bed.file.with_name("passphrase").write_text("only the owner knows it\n")
            bed.file.write_text(render_pair(bed) + ARCHIVE)
        yield bed
    finally:
        if os.environ.get("KEEP_BEDS"):
            running.write_text(" ".join(names := re.findall(r"(?m)^(\S+) +on ", bed.run(*BED, "status").stdout)))
            for server in names:
                journal = bed.run(*BED, "console", server, "sh", "-c", "sync; journalctl -n 9000", check=False)
                bed.file.with_name(f"{server}.journal").write_text(journal.stdout)
            bed.run(*BED, "off", *names)
        else:
            bed.run(*BED, "down")


def play_chapters(bed: Bed, chapters: Sequence[Callable[[Bed], object]]) -> None:
    names = [chapter.__name__ for chapter in chapters]
    for chapter in chapters[names.index(FIRST_CHAPTER or names[0]) :]:
        began = time.monotonic()
        chapter(bed)
        sys.stdout.write(f"{chapter.__name__}: {time.monotonic() - began:.0f} s\n")
        sys.stdout.flush()


def query(bed: Bed, server: str, *statements: str, check: bool = True) -> str:
    """Run statements as the superuser, in front of the server."""
    psql = ("runuser", "-u", "postgres", "--", "env", "-C", "/", "psql", "-XAtq", "-p5432", "--set=ON_ERROR_STOP=1")
    commands = (f"--command={text}" for text in statements)
    return bed.run(*BED, "console", server, *psql, *commands, check=check).stdout.strip()


def wait_for_answer(bed: Bed, server: str, statement: str, answer: str = "t") -> None:
    wait_for(lambda: query(bed, server, statement, check=False) == answer, f"{statement} on {server}", every=2)


def wait_for_health(bed: Bed) -> tuple[str, str]:
    """Return the primary's node and the standby's node."""
    end = time.monotonic() + HANGS_S
    while not (states := json.loads(bed.tuchanka("status", "--json", check=False).stdout or "[{}]"))[0].get(
        "healthy"
    ):
        assert time.monotonic() < end, states[0].get("problems")
        bed.file.with_name("problems").write_text(str(states[0].get("problems")))
        time.sleep(3)
    nodes = {copy["role"]: copy["node"] for copy in states[0]["instances"][0]["copies"]}
    return nodes["primary"], nodes["standby"]


def edit(bed: Bed, old: str, new: str) -> None:
    text = bed.file.read_text()
    assert old in text or new in text
    bed.file.write_text(text if new and new in text else text.replace(old, new))


def add_far_servers(bed: Bed, *names: str) -> None:
    """Add servers in the second subnet, without the idle cluster that their snapshot's packages run."""
    bed.run(*BED, "add", "--routed", *names)
    for name in names:
        bed.on(name, "for unit in pacemaker corosync pcsd etcd; do systemctl disable --now $unit; done; true")
