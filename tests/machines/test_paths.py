import json
from pathlib import Path

import pytest

from tuchanka.machines.providers import paths
from tuchanka.machines.providers.paths import LabPaths, folders_of
from tuchanka.machines.systems.debian_image import NOT_ON_BOOT, mmdebstrap_command, recipe


def test_two_folders_never_share_a_name_even_if_they_read_alike():
    folders = ["/var/lib/tuchanka/lab", "/srv/lab", "/var/lib/tuchanka/Lab", "/var/lib/tuchanka/lab!", "/a/b", "/a-b"]
    labs = [LabPaths(Path(folder)) for folder in folders]
    for names in (
        {lab.label for lab in labs},
        {lab.namespace for lab in labs},
        {lab.group for lab in labs},
        {lab.run for lab in labs},
    ):
        assert len(names) == len(folders)


def test_the_same_folder_has_the_same_names_again():
    assert LabPaths(Path("/srv/lab")).label == LabPaths(Path("/srv/lab")).label


@pytest.fixture
def link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A lab's folder by another path than its real one, ``tmp_path/real/lab``."""
    monkeypatch.setattr(paths, "RUN", tmp_path / "run")
    (tmp_path / "real" / "lab").mkdir(parents=True)
    (tmp_path / "link").symlink_to(tmp_path / "real")
    return tmp_path / "link" / "lab"


def started(folder: Path, *, runs: bool) -> None:
    """Leave what an earlier version's supervisor leaves of a machine that it started for the folder."""
    machine = LabPaths(folder).machine("a")
    machine.run.mkdir(parents=True)
    (machine.run / "spec.json").write_text(json.dumps({"name": "a", "log": str(machine.log)}))
    if runs:
        machine.control.touch()


def test_a_lab_is_known_by_its_real_path_whatever_leads_there(link: Path, monkeypatch: pytest.MonkeyPatch):
    real = link.resolve()
    monkeypatch.chdir(real)
    for asked in (real, link, Path(), Path("../lab"), real / ".." / "lab"):
        assert folders_of(asked) == (real,)


@pytest.mark.parametrize("asked", ["link", "real"])
def test_what_was_started_under_another_path_keeps_its_names(link: Path, asked: str):
    started(link, runs=True)
    started(link.parent.parent / "elsewhere", runs=True)
    assert folders_of(link if asked == "link" else link.resolve()) == (link, link.resolve())


def test_of_two_names_that_one_counts_under_which_machines_run(link: Path):
    started(link, runs=False)
    started(link.resolve(), runs=True)
    assert folders_of(link) == (link.resolve(), link)


def test_a_file_that_is_half_written_says_nothing(link: Path):
    started(link, runs=True)
    (LabPaths(link).machine("a").run / "spec.json").write_text('{"na')
    assert folders_of(link) == (link.resolve(),)


def test_names_stay_short_and_plain_whatever_the_folder_is_called():
    for name in ("x" * 200, "Ünïcode lab (2)", "...", "-"):
        paths = LabPaths(Path("/srv") / name)
        assert len(paths.label) <= 29
        assert set(paths.label) <= set("abcdefghijklmnopqrstuvwxyz0123456789-")
        assert paths.label[0] != "-"
        # sun_path, unix(7)
        assert len(str(paths.machine("m" * 15).control)) < 108


def test_everything_of_a_machine_is_below_the_lab():
    lab = LabPaths(Path("/srv/lab"))
    machine = lab.machine("a")
    for path in (machine.disk, machine.console, machine.log):
        assert path.is_relative_to("/srv/lab/machines/a")
    for path in (machine.control, machine.watchdog, machine.unlinked, machine.mounts):
        assert path.is_relative_to(lab.run / "a")


def test_the_same_recipe_has_the_same_name_and_another_one_another():
    assert recipe((17,)).name == recipe((17,)).name
    assert recipe((17,)).name != recipe((15,)).name
    assert recipe((17,)).name.startswith("trixie-")


def test_an_image_has_the_versions_that_are_asked_for_and_always_the_suites_own():
    assert {"postgresql-15", "postgresql-client-17"} <= set(recipe((15,)).packages)
    assert recipe((15,)) == recipe((15, 17))


def test_an_earlier_suite_is_asked_only_where_it_is_needed():
    assert not [command for command in recipe((17,)).before if "bookworm" in command]
    commands = recipe((15,)).before
    assert "APT_CONFIG" in commands[-1]
    assert any("Pin: release n=bookworm-security\\nPin-Priority: 100" in command for command in commands)


def test_the_image_has_what_the_cluster_needs_and_starts_none_of_it():
    command = mmdebstrap_command(recipe((17,)), "/target")
    included = next(one for one in command if one.startswith("--include=")).removeprefix("--include=").split(",")
    needed = {"pacemaker", "corosync", "corosync-qdevice", "corosync-qnetd", "sbd", "pcs", "postgresql-17"}
    assert needed | {"resource-agents-paf", "chrony", "openssh-server"} <= set(included)
    disable = next(one for one in command if "systemctl disable" in one)
    for unit in NOT_ON_BOOT:
        assert f" {unit}" in disable
    assert command[-2:] == ["trixie", "/target"]
    assert any("rm -f" in one and "/etc/corosync/corosync.conf" in one for one in command)
