"""The settings that follow from the memory and the disks of servers."""

import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tuchanka.base.errors import TopologyError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.disk_sizes import (
    parse_hardware,
    record_sizes,
    size_lab_instances,
    with_recorded_sizes,
)
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.wanted import parse_settings
from tuchanka.manage.apply.words import describe_plan
from tuchanka.postgres.sizing import GB, SLOT_BOUND, Disk, Hardware, Sizing, size_instance
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

SERVERS = (ROOT / "tests/servers.toml").read_text()
PLAIN = parse(SERVERS, "servers.toml")
WITH_DATA_DISK = parse(SERVERS.replace("[network]", 'machine.data_disk = "4GiB"\n[network]'), "servers.toml")
DATA, WAL = Disk("/dev/data", 1024 * GB), Disk("/dev/wal", 64 * GB)
LARGE = Hardware(64 * GB, 60 * GB, {"shop": (DATA, DATA)})


def derive(*nodes: Hardware, topology: Topology = PLAIN, is_new: bool = True) -> Sizing:
    return size_instance(topology, topology.clusters[0].instances[0], nodes, is_new=is_new)


def rendered(topology: Topology) -> dict[str, str]:
    return parse_settings(machine_files(topology, "pg1"), topology.clusters[0].instances[0])


def test_a_server_for_one_instance() -> None:
    assert derive(LARGE).settings == {
        "shared_buffers": "16GB",
        "effective_cache_size": "48GB",
        "maintenance_work_mem": "2GB",
        "max_wal_size": "4GB",
        "wal_compression": "lz4",
        "recovery_prefetch": "off",
        SLOT_BOUND: "256GB",
    }


def test_the_smallest_memory_and_the_smallest_disk_decide() -> None:
    settings = derive(replace(LARGE, memory=8 * GB), replace(LARGE, disks={"shop": (DATA, WAL)})).settings
    assert (settings["shared_buffers"], settings["max_wal_size"], settings[SLOT_BOUND]) == ("2GB", "4GB", "32GB")


def test_instances_share_the_memory_and_the_disks_that_they_have_in_common() -> None:
    together = derive(replace(LARGE, disks={"shop": (DATA, WAL), "other": (DATA, WAL)})).settings
    apart = derive(replace(LARGE, disks={"shop": (DATA, WAL), "other": (DATA, DATA)})).settings
    assert (together["shared_buffers"], together[SLOT_BOUND], apart[SLOT_BOUND]) == ("8GB", "16GB", "32GB")


def test_memory_that_other_programs_hold_is_left_to_them() -> None:
    assert derive(replace(LARGE, available=9 * GB)).settings["shared_buffers"] == "2GB"


def test_only_a_new_instance_gets_english_messages_and_other_languages_get_the_sqlstate() -> None:
    def list_messages(topology: Topology) -> tuple[str, str]:
        return rendered(topology)["lc_messages"], rendered(topology).get("log_line_prefix", "")

    german = parse(f'locale = "de_DE.UTF-8"\n{SERVERS}', "servers.toml")
    assert list_messages(german) == ("de_DE.UTF-8", "%m [%p] %e ")
    assert "lc_messages" not in derive(LARGE, topology=german, is_new=False).settings
    assert list_messages(replace(german, derived_settings={"shop": derive(LARGE, topology=german).settings})) == (
        "C",
        "",
    )
    assert list_messages(parse(f'locale = "de_DE.UTF-8"\n{SERVERS}settings.lc_messages = "C"\n', "a.toml")) == (
        "C",
        "",
    )


def test_random_pages_are_cheap_only_if_every_node_has_its_data_on_solid_state_disks() -> None:
    flash = parse_hardware("9000 8000\n\n0 500 xfs /dev/nvme0n1 /srv\n1 400 xfs /dev/sda /wal\n", ["shop"])
    assert derive(flash, flash).settings["random_page_cost"] == "1.1"
    assert "random_page_cost" not in derive(flash, LARGE).settings
    assert "random_page_cost" not in derive(flash, is_new=False).settings


@pytest.mark.parametrize(
    ("keys", "libraries"),
    [
        ("", "pg_stat_statements"),
        ('extensions = ["pg_cron"]\n', "pg_cron,pg_stat_statements"),
        ('settings.shared_preload_libraries = "timescaledb"\n', "timescaledb"),
    ],
)
def test_only_a_new_instance_gets_the_settings_for_a_diagnosis(keys: str, libraries: str) -> None:
    topology = parse(f'{SERVERS}settings.log_min_duration_statement = "5s"\n{keys}', "servers.toml")
    new, (sizing,) = size_lab_instances(topology, ())
    assert (rendered(new)["shared_preload_libraries"], rendered(new)["log_min_duration_statement"]) == (
        libraries,
        "5s",
    )
    assert '    track_io_timing = "on"' in describe_plan(Plan(sizings=(sizing,)), new)
    assert "track_io_timing" not in rendered(size_lab_instances(topology, ["shop"])[0])


def test_the_topology_wins() -> None:
    own = parse(f'{SERVERS}settings.shared_buffers = "1GB"\n', "servers.toml")
    assert "shared_buffers" not in derive(LARGE, topology=own).settings
    assert SLOT_BOUND not in derive(LARGE, topology=WITH_DATA_DISK).settings
    recorded = {"shop": derive(LARGE).settings}
    assert rendered(replace(own, derived_settings=recorded))["shared_buffers"] == "1GB"
    assert rendered(replace(WITH_DATA_DISK, derived_settings=recorded))[SLOT_BOUND] == "2048MB"


@pytest.mark.parametrize("setting", ['max_wal_size = "64GB"', 'recovery_prefetch = "on"'])
def test_the_prefetcher_stays_where_it_may_help(setting: str) -> None:
    own = parse(f"{SERVERS}settings.{setting}\n", "servers.toml")
    assert "recovery_prefetch" not in derive(LARGE, topology=own).settings


def test_an_existing_instance_gets_suggestions_that_leave_the_plan_empty() -> None:
    plan = Plan(sizings=(derive(LARGE, is_new=False),))
    assert plan.empty
    assert '    shared_buffers = "16GB"  # now 64MB' in describe_plan(plan, PLAIN)


def test_nothing_is_suggested_until_the_hardware_has_changed_much() -> None:
    deployed = replace(PLAIN, derived_settings={"shop": derive(LARGE).settings})
    busy = replace(LARGE, memory=80 * GB, available=GB)
    assert derive(busy, topology=deployed, is_new=False).settings == {}
    smaller = derive(replace(LARGE, memory=32 * GB), topology=deployed, is_new=False)
    assert smaller.settings == {"shared_buffers": "8GB", "effective_cache_size": "24GB"}


def test_the_record_keeps_the_settings(tmp_path: Path) -> None:
    settings = derive(LARGE).settings
    record_sizes(tmp_path, replace(PLAIN, derived_settings={"shop": settings}))
    assert settings.items() <= rendered(with_recorded_sizes(tmp_path, PLAIN)).items()


def test_a_container_has_its_limit_and_the_datasets_of_a_pool_are_one_disk() -> None:
    hardware = parse_hardware(
        "9000 8000\n2000\n1 500 zfs tank/data /srv/my data\n1 400 zfs tank/wal /srv/wal\n", ["shop"]
    )
    assert (hardware.memory, hardware.disks) == (2000, {"shop": (Disk("tank", 500), Disk("tank", 400))})


def test_the_script_reads_this_machine_before_the_directories_exist(tmp_path: Path) -> None:
    script = ROOT / "src/tuchanka/cluster/deployment/hardware.sh"
    done = subprocess.run(["sh", script, tmp_path / "a/b", tmp_path], capture_output=True, text=True, check=True)
    hardware = parse_hardware(done.stdout, ["shop"])
    data, wal = hardware.disks["shop"]
    assert data.identifier == wal.identifier
    assert min(hardware.memory, hardware.available, data.size) > 1 << 20


def test_a_lab_can_have_the_settings_of_a_server_of_its_size() -> None:
    machine = 'machine = { memory = "4GiB", data_disk = "16GiB", derive_settings = true }\n'
    lab = parse(machine + (ROOT / "examples/pair.toml").read_text() + 'settings.maintenance_work_mem = "1GB"', "lab")
    disk, instance = Disk("/dev/data", 16 * GB), lab.clusters[0].instances[0]
    on_server = derive(Hardware(4 * GB, 4 * GB, {"shop": (disk, disk)})).settings
    assert [on_server[name] for name in ("shared_buffers", "max_wal_size", SLOT_BOUND)] == ["1GB", "1536MB", "4GB"]
    settings = parse_settings(machine_files(lab, instance.home), instance)
    assert {name: settings[name] for name in on_server} == {**on_server, "maintenance_work_mem": "1GB"}


@pytest.mark.parametrize("line", ["machine.derive_settings = true\n[network]", "[network]\nbandwidth_mbit = 200"])
def test_the_keys_of_a_lab_are_refused_on_servers(line: str) -> None:
    with pytest.raises(TopologyError, match="is valid only in a lab"):
        parse(SERVERS.replace("[network]", line), "servers.toml")
