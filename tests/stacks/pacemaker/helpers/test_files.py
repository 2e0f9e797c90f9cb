"""The helpers' files."""

import re
import shutil
import subprocess
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import pytest

from tuchanka.base.files import File
from tuchanka.base.instance_paths import RUN_SERVER
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.node import agent as package
from tuchanka.stacks.pacemaker.render.helpers import (
    AGENT,
    CAUGHT_UP,
    FOLDER,
    INSTANCE_UNIT,
    POSTGRES_WATCH,
    RULES,
    SETTINGS,
    WATCH,
    name_agent,
    render_helper_files,
    text,
)
from tuchanka.stacks.pacemaker.render.helpers import PARTS as AGENT_PARTS
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.topology.failover import ALL, STOCK
from tuchanka.topology.load import load

OF_AGENT = {RUN_SERVER, INSTANCE_UNIT, *(f"{FOLDER}/{name}" for name in AGENT_PARTS)}
UNITS = (
    *("postgres-watch.service", "pacemaker-watch.service", "vips-elsewhere.service"),
    *(f"pacemaker.service.d/{name}.conf" for name in ("postgres-watch", "tuchanka", "vips")),
)
WITH_DEVICES = load(Path(__file__).parents[4] / "examples/fencing.toml")
INSTALLED = sorted(
    file.name
    for file in Path(next(iter(package.__path__))).iterdir()
    if file.suffix in {".pl", ".pm", ".sh", ".nft", ".service"}
)
OF_A_PAIR = machine_files(load(Path(__file__).parents[4] / "examples/pair.toml"), "tuchanka2a")


def files_of(*, is_adopted: bool = False) -> Mapping[str, File]:
    cluster = WITH_DEVICES.cluster("tuchanka2")
    return render_helper_files(cluster, timing_of(WITH_DEVICES, cluster), is_adopted=is_adopted)


def test_the_helpers_have_their_programs_units_and_settings():
    programs = {AGENT, POSTGRES_WATCH, WATCH, CAUGHT_UP, "/usr/sbin/fence_ipmilan_at_once"}
    units = {f"/etc/systemd/system/{name}" for name in UNITS}
    assert set(files_of()) == {*programs, *OF_AGENT, *units, RULES, SETTINGS}
    assert name_agent(ALL) == "ocf:tuchanka:pgsqlms"


def test_stock_is_nothing_at_all():
    stock = replace(load(None), helpers=STOCK)
    assert not machine_files(stock, "tuchanka2a").keys() & files_of().keys()
    assert name_agent(STOCK) == "ocf:heartbeat:pgsqlms"


def test_an_adopted_cluster_has_no_failback_and_keeps_its_fence_agents():
    assert set(files_of()) - set(files_of(is_adopted=True)) == {CAUGHT_UP, "/usr/sbin/fence_ipmilan_at_once"}


def test_every_setting_is_read_by_a_program_or_a_unit():
    files = files_of()
    readers = "".join(file.content for path, file in files.items() if path != SETTINGS)
    for name in re.findall(r"^([A-Z_]+)=", files[SETTINGS].content, re.MULTILINE):
        assert name in readers, name
    assert "PRIMARY_ADDRESS_krogan2=192.168.93.103\n" in files[SETTINGS].content
    assert "PRIMARY_ADDRESS_$INSTANCE" in readers


@pytest.mark.parametrize("name", INSTALLED)
def test_every_file_has_its_licence_and_can_be_read_as_it_is_installed(name: str):
    content = text(name)
    assert "SPDX-License-Identifier: MIT" in "\n".join(content.splitlines()[:3])
    assert "{{" not in content
    assert content in {file.content for file in (files_of() | OF_A_PAIR).values()}


@pytest.mark.skipif(shutil.which("perl") is None, reason="no perl on this host")
@pytest.mark.parametrize("name", [name for name in INSTALLED if name.endswith(".pl")])
def test_the_programs_compile(name: str, tmp_path: Path):
    for file in (name, "Common.pm"):
        (tmp_path / file).write_text(text(file))
    done = subprocess.run(["perl", "-I.", "-c", name], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def test_the_folder_brings_the_licence_along():
    assert text("LICENSE") == (Path(__file__).parents[4] / "LICENSE").read_text(encoding="utf-8")


def test_the_folder_says_how_each_is_installed():
    readme = text("README.md")
    for path in set(files_of()):
        assert path.removeprefix(f"{FOLDER}/") in readme, path
