"""Runs the commands of the manual's page Deploy on a bed, in their order."""

import re
import shutil
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from tests.conftest import ROOT
from tests.real.bed.driver import Bed
from tests.real.first_hour import commands
from tests.real.lab import wait_for

ADDED_TABLE = re.compile(r"^```\w*\n(\[(?:notify|drills).*?)^```", re.MULTILINE | re.DOTALL)


def prepare_directory(bed: Bed) -> None:
    """Leave the reader a directory without a topology, and an ssh that knows the servers."""
    bed.file.unlink(missing_ok=True)
    bed.own_programs.mkdir(exist_ok=True)
    ssh = bed.own_programs / "ssh"  # stands for the reader's ~/.ssh/config
    ssh.write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {bed.config} "$@"\n')
    ssh.chmod(0o755)


def follow_deploy_page(bed: Bed, programs: Path, until: str = "") -> dict[str, str]:
    """Follow the page up to a heading, with the tuchanka in ``programs``; return command → its output."""
    folder, outputs = bed.file.parent, {}
    prepare_directory(bed)

    def run(command: str, *, check: bool = True) -> bool:
        confirmed = re.sub(r" (apply|test)\b", r" \1 --yes prod", command)
        # Other tests have labs on this host, beside which a my.toml that is found by itself would be ambiguous.
        script = f'cd "$0"; export PATH=$1:$PATH TUCHANKA_TOPOLOGY=my.toml; {confirmed} 2>&1'
        done = bed.run("sh", "-ec", script, folder, programs, check=check)
        print(f"$ {command}\n{done.stdout}")  # noqa: T201 - pytest shows it after a failure
        outputs[" ".join(command.split())] = done.stdout
        return done.returncode == 0

    page = (ROOT / "docs/deploy.md").read_text(encoding="utf-8")
    for part in (page[: page.index(f"## {until}\n")] if until else page).split("\n## "):
        for table in ADDED_TABLE.findall(part):
            now = datetime.now(UTC)
            window = f"{now:%H:%M}-{now + timedelta(hours=2):%H:%M}"
            bed.file.write_text(bed.file.read_text() + re.sub(r"\d\d:\d\d-\d\d:\d\d", window, table))
            if "and apply it" in part:
                run("tuchanka apply")
        for _, command in commands(part):
            if command.endswith(" status"):  # a node on a busy host may answer too late
                wait_for(partial(run, command, check=False), "a healthy cluster", every=1)
            else:
                run(command)
    return outputs
