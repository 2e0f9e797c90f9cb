"""Runs the commands of the manual's page Deploy on a bed, in their order."""

import re
import shutil
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

from tests.real.bed.driver import Bed
from tests.real.first_hour import section
from tests.real.lab import wait_for

FENCED = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)
ADDED_TABLE = re.compile(r"^```\w*\n(\[(?:notify|drills).*?)^```", re.MULTILINE | re.DOTALL)


def follow_deploy_page(bed: Bed, programs: Path, until: str = "") -> dict[str, str]:
    """Follow the page up to a heading, with the tuchanka in ``programs``; return command → its output."""
    folder, outputs = bed.file.parent, {}
    bed.file.unlink()
    bed.own_programs.mkdir()
    ssh = bed.own_programs / "ssh"  # stands for the reader's ~/.ssh/config
    ssh.write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {bed.config} "$@"\n')
    ssh.chmod(0o755)

    def run(command: str, *, check: bool = True) -> bool:
        confirmed = re.sub(r" (apply|test)\b", r" \1 --yes prod", command)
        done = bed.run("sh", "-ec", f'cd "$0"; PATH=$1:$PATH; {confirmed} 2>&1', folder, programs, check=check)
        print(f"$ {command}\n{done.stdout}")  # noqa: T201 - pytest shows it after a failure
        outputs[command] = done.stdout
        return done.returncode == 0

    page = section("how-to/deploy.md")
    for part in (page[: page.index(f"## {until}\n")] if until else page).split("\n## "):
        for table in ADDED_TABLE.findall(part):
            now = datetime.now(UTC)
            window = f"{now:%H:%M}-{now + timedelta(hours=2):%H:%M}"
            bed.file.write_text(bed.file.read_text() + re.sub(r"\d\d:\d\d-\d\d:\d\d", window, table))
            if "and apply it" in part:
                run("tuchanka --topology my.toml apply")
        for command in re.findall(r"(?m)^    (\S.*)", FENCED.sub("", part).replace("\\\n", "")):
            if command.endswith(" status"):  # a node on a busy host may answer too late
                wait_for(partial(run, command, check=False), "a healthy cluster", every=1)
            else:
                run(command)
    return outputs
