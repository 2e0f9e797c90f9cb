"""``adopt --files`` judges every file, and every setting that can prevent a failover."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from tests.manage.adopt.imitation.case import SHORTHANDS, Case
from tests.manage.adopt.test_cases import write_files
from tuchanka.base.errors import InputError
from tuchanka.manage.adopt.document import Adoption
from tuchanka.manage.adopt.files import survey_files
from tuchanka.stacks.pacemaker import reader


@pytest.fixture(autouse=True)
def skip_simulation(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reader, "LOCAL", ())


def adopt_patroni(folder: Path, last_node: dict[str, Any], shown: str = "") -> Adoption:
    files = write_files(Case("", {"patroni": {}}), folder)
    files[-1].write_text(json.dumps(Case("", {"patroni": last_node}).patroni_config("cedar")))
    (folder / "shown.yml").write_text(shown)
    return asyncio.run(survey_files([*files, folder / "shown.yml"] if shown else files))


@pytest.mark.parametrize(
    ("last_node", "shown", "words"),
    [
        ({}, "pause: true", "no failover after the loss of cedar: orchard is paused"),
        ({}, "postgresql: {parameters: {synchronous_standby_names: '*'}}", "sets synchronous_standby_names"),
        ({}, "services: {}", "shown.yml was not used"),
        ({"postgresql": {"pre_promote": "/bin/fence"}}, "", "pre_promote"),
        ({"postgresql": {"connect_address": "127.0.0.1:5432"}}, "", "loss of alder: cedar advertises 127.0.0.1"),
        ({"postgresql": {"connect_address": None}}, "", "cedar advertises 0.0.0.0:5432"),
        ({"postgresql": {"connect_address": "192.0.2.11:5432"}}, "", "so does another member"),
        ({"postgresql": {"listen": "localhost:5432"}}, "", "listens only on localhost"),
        ({"restapi": {"connect_address": "[::1]:8008"}}, "", "restapi.connect_address"),
        ({"postgresql": {"recovery_conf": {"recovery_min_apply_delay": "1h"}}}, "", "recovery_min_apply_delay"),
        ({"postgresql": {"custom_conf": "/etc/more.conf"}}, "", "postgresql.custom_conf"),
        ({"tags": {"nostream": True}}, "", "the tag nostream"),
        ({"watchdog": {"mode": "required"}}, "", "required on cedar"),
        ({"bootstrap": {"dcs": {"ttl": 90}}}, "", "patroni-cedar.yml differs"),
    ],
)
def test_a_patroni_setting_is_named(last_node: dict[str, Any], shown: str, words: str, tmp_path: Path) -> None:
    assert words in "\n".join(adopt_patroni(tmp_path, last_node, shown).warnings)


def test_parameters_are_read_from_every_file_without_secrets(tmp_path: Path) -> None:
    shown = "synchronous_mode: true\npostgresql: {parameters: {work_mem: 8MB, archive_command: Quince}}"
    server = {"parameters": {"fsync": False}, "create_replica_method": ["clone"], "clone": {"command": "Quince"}}
    adoption = adopt_patroni(tmp_path, {"postgresql": server}, shown)
    (instance,) = adoption.topology.clusters[0].instances
    assert instance.synchronous
    assert (dict(instance.settings), adoption.warnings) == ({"work_mem": "8MB", "fsync": "off"}, [])
    assert "Quince" not in adoption.text


def test_two_members_with_one_name_are_refused(tmp_path: Path) -> None:
    with pytest.raises(InputError, match="second file of the member pg"):
        asyncio.run(survey_files(write_files(Case("", {"patroni": {}, "member": "pg"}), tmp_path)))


def change_resources(old: str, new: str) -> dict[str, str]:
    return {"resources": f"SWITCH {SHORTHANDS['PAF']} {SHORTHANDS['FRONT']}".replace(old, new)}


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        (change_resources("OPERATIONS", "monitor interval=5s role=Promoted on-fail=ignore"), "db has on-fail=ignore"),
        (change_resources("interval=10s", "interval=10s on-fail=stop"), "front has on-fail=stop"),
        ({"sections": '<op_defaults meta="on-fail=block"/>'}, "monitor operation of db has on-fail=block"),
        (change_resources("OPERATIONS", "promote interval=0 start-delay=5min"), "start-delay=5min"),
        (change_resources("notify=true", "notify=true clone-min=3"), "clone-min=3"),
        (change_resources("PATHS", "PATHS novel=1"), "the parameter novel"),
        ({"properties": "maintenance-mode=true"}, "loss of alder: Pacemaker does not recover db"),
    ],
)
def test_a_pacemaker_setting_is_named(keys: dict[str, str], words: str, tmp_path: Path) -> None:
    assert words in "\n".join(asyncio.run(survey_files(write_files(Case("", keys), tmp_path))).warnings)


def test_a_second_corosync_conf_is_compared(tmp_path: Path) -> None:
    _, second = write_files(Case("", {"nodes": 2}), tmp_path / "birch")
    adoption = asyncio.run(survey_files([*write_files(Case("", {}), tmp_path), second]))
    assert f"{second} differs" in "\n".join(adoption.warnings)
