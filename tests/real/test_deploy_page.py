"""The commands of the README and of the page Deploy work from an installed wheel, outside the clone."""

import shlex
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real import test_deploy_pair
from tests.real.bed.driver import Bed
from tests.real.deploy_page import follow_deploy_page, prepare_directory
from tests.real.lab import wait_for
from tests.real.runbooks import read_commands, read_section
from tests.real.test_deploy_pair import is_synchronous, new_pair_bed, read_events

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]
chat = test_deploy_pair.chat


@pytest.fixture
def bed(tmp_path: Path) -> Iterator[Bed]:
    with new_pair_bed("deploy-page", tmp_path) as made:
        yield made


def write_the_topology_of_the_readme(bed: Bed, program: Path) -> None:
    """Answer only the question for the VIP, compare the file with the README's, and remove what was written."""
    init, _, _ = read_commands("../README.md", "Deploy a pair")
    prepare_directory(bed)
    with bed.open_terminal(program, *init) as terminal:
        terminal.expect("cloud.: ")
        terminal.sendline("10.77.0.101")
        optional = ("webhook.*none]: ", "Second repository.*none]: ", "Pooling.*none]: ")
        for question in ("dc3]: ", r"clients \[.*]: ", *optional):
            terminal.expect(question)
            terminal.sendline()
        shown = terminal.read()
        assert terminal.wait() == 0, shown
    quoted = read_section("../README.md", "Deploy a pair").split("```toml")[1].partition("```")[0]
    assert tomllib.loads(bed.file.read_text()) == tomllib.loads(quoted)
    bed.file.with_suffix(".passphrase").unlink()


def test_the_whole_page_works_from_an_installed_wheel(installed: Path, bed: Bed, chat: Path) -> None:
    write_the_topology_of_the_readme(bed, installed / "bin/tuchanka")
    outputs = follow_deploy_page(bed, installed / "bin")
    assert {"test pg1", "test pg2"} <= read_events(chat)
    assert "prod: healthy" in outputs["tuchanka status"]
    assert "pg2: delivered" in outputs["tuchanka notify"]
    assert "10.77.0.101" in outputs["tuchanka uri shop --user app --database orders"]
    assert "power" in outputs["tuchanka timing"]
    owner = "select datdba::regrole from pg_database where datname = 'orders'"
    assert bed.tuchanka("psql", "shop", "--", "-Atc", owner).stdout.strip() == "app"
    (log_in,) = read_commands("deploy.md", "Prepare the servers")
    bed.run(*log_in)
    (read_log,) = read_commands("deploy.md", "Configuration and log files")
    assert "ready to accept" in bed.on("pg1", shlex.join(read_log))
    assert list(bed.file.parent.glob("tuchanka-reports/*/summary.json"))
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
    wait_for(lambda: not bed.tuchanka("archive", "status", check=False).returncode, "a complete archive", every=3)
