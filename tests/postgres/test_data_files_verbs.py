"""What each verb of data_files.sh makes of a disk, also of one that a killed run has left.

The data directory is ``d``, its tablespace is in ``t``, and its WAL in ``w``.
"""

from pathlib import Path

import pytest

from tests import clock
from tests.postgres.recording import RecordingNode
from tests.postgres.shell import run_script
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.node.postgres import data_files

Disk = dict[str, str]
"""Maps a path to a file's content, to ``>`` and a link's destination, or to ``EMPTY``."""
EMPTY = "an empty directory"
FUNCTIONS = 'sync() { echo "sync $*"; }; mountpoint() { [ -e "$2/lost+found" ]; }'


def make_copy(name: str, content: str, tables: str, wal: str) -> Disk:
    links = {f"{name}/pg_tblspc/1": f">{tables}", f"{name}/pg_wal": f">{wal}"}
    return links | dict.fromkeys((f"{name}/file", f"{tables}/PG_17_1", f"{wal}/segment"), content)


def make_plain(name: str) -> Disk:
    return {f"{name}/pg_wal/segment": "a", f"{name}/pg_tblspc": EMPTY}


def without_tables(disk: Disk) -> Disk:
    """Return the disk of an instance whose tablespace has never been used."""
    emptied = {path.removesuffix("/PG_17_1"): EMPTY if "PG_17" in path else text for path, text in disk.items()}
    return {
        path: text for path, text in emptied.items() if not any(other.startswith(f"{path}/") for other in emptied)
    }


DATA, NEW = (make_copy("d", content, "t", "w") for content in "ab")
OLD = make_copy("d.old", "a", "t/d.old", "w.old")
COPYING, PLACED = (make_copy("d.copying", "b", tables, "w.copying") for tables in ("t/d.copying", "t"))
HALF = make_copy("d.old.half", "a", "t/d.old", "w.old")
PARTED = make_copy("d", "a", "t/d.rewinding", "w")
SHARING = make_copy("d.old", "a", "t", "w")
STRAY, WAL_HOME, MOUNTED = {"t/PG_17_2": "stray"}, {"d.wal": ">w"}, {"w/lost+found": EMPTY}
ON_MOUNT = MOUNTED | make_copy("d", "b", "t", "w/d")
OLD_ON_MOUNT = make_copy("d.old", "a", "t/d.old", "w")
CASES = {
    "put-aside: plain data": (make_plain("d"), make_plain("d.old")),
    "put-aside: with tablespace and WAL": (DATA, OLD),
    "put-aside: after the rename of the data": (SHARING, OLD),
    "put-aside: after the rename of the WAL": (OLD | {"d.old/pg_wal": ">w"}, OLD),
    "put-aside: takes no later tables": (without_tables(OLD) | STRAY, without_tables(OLD) | STRAY),
    "put-aside: the oldest data stays": (NEW | OLD, OLD | WAL_HOME),
    "put-aside: an empty directory is no data": ({"d": EMPTY}, {}),
    "put-aside: half deleted data is none": (DATA | {"d/deleted": ""}, WAL_HOME | {"t": EMPTY}),
    "put-back: over a failed recovery": (NEW | OLD | {"d.rewinding": ""}, DATA),
    "put-back: over tables without data": (OLD | STRAY, DATA),
    "put-back: after its tables": (SHARING, DATA),
    "put-back: nothing without old data": (DATA, DATA),
    "take-place: keeps the data": (DATA | COPYING, NEW | OLD),
    "take-place: after its tables": (OLD | PLACED, NEW | OLD),
    "take-place: the oldest tables stay": (OLD | COPYING | STRAY, NEW | OLD),
    "take-place w: keeps tables without data": (COPYING | STRAY, NEW | {"t/d.old/PG_17_2": "stray"}),
    "take-place w: an unused tablespace": (without_tables(COPYING), without_tables(NEW)),
    "take-place: on a mounted WAL disk": (
        DATA | MOUNTED | make_copy("d.copying", "b", "t/d.copying", "w/d.copying"),
        ON_MOUNT | OLD_ON_MOUNT,
    ),
    "keep-copy: plain data": (make_plain("d"), make_plain("d") | make_plain("d.old")),
    "keep-copy: with tablespace and WAL": (DATA, DATA | OLD),
    "keep-copy: an unused tablespace": (without_tables(DATA), without_tables(DATA | OLD)),
    "part: from other files": (DATA, PARTED),
    "part: an unused tablespace": (without_tables(DATA), without_tables(PARTED)),
    "part: only once": (PARTED | STRAY, PARTED | STRAY),
    "join: after a rewind": (PARTED, DATA),
    "join: again": (DATA, DATA),
    "delete: plain data": (make_plain("d"), {}),
    "drop-copies: beside the data": (DATA | COPYING | HALF, DATA),
    "drop-copies: in place of the data": (OLD | PLACED, OLD),
    "drop-copies: keeps a whole local copy": (DATA | OLD | HALF, DATA | OLD),
    "drop-copies: takes nothing from the data": (DATA | SHARING, DATA | SHARING),
    "drop-old: with tablespace and WAL": (NEW | OLD, NEW),
    "drop-old: keeps what the data uses": (DATA | SHARING, DATA),
    "drop-old: on a mounted WAL disk": (ON_MOUNT | OLD_ON_MOUNT, ON_MOUNT),
    "prepare: plain data": (make_plain("d"), make_plain("d")),
    "prepare w: beside the data": (DATA, DATA | {"w.copying": EMPTY}),
    "prepare w: on new disks": ({}, {"w.copying": EMPTY}),
    "prepare w: keeps WAL without data": ({"w/segment": "a"}, {"w.old/segment": "a", "w.copying": EMPTY}),
    "drop-old w: WAL without data": (NEW | {"w.old/segment": "a"}, NEW),
    "link-wal w: after a restore": ({"d/pg_wal/segment": "a"}, {"d/pg_wal": ">w", "w/segment": "a"}),
    "link-wal w: again": (DATA, DATA),
}
"""The verb, the topology's WAL directory if there is one, and the case → the disk before and afterwards."""


def run_verb(
    root: Path, before: Disk, verb: str, wal: str = "", *, functions: str = "", more: tuple = ()
) -> tuple[Disk, list[str]]:
    for name, text in before.items():
        (path := root / name).parent.mkdir(parents=True, exist_ok=True)
        if text == EMPTY:
            path.mkdir()
        elif text.startswith(">"):
            path.symlink_to(root / text[1:])
        else:
            path.write_text(text)
    arguments = verb, root / "d", 17, wal and root / wal, *more
    status, output = run_script(root, f"{FUNCTIONS}\n{functions}", data_files.SCRIPT, *arguments)
    assert status == 0, output
    after = {}
    for path in root.rglob("*"):
        if path.is_symlink():
            after[path] = f">{path.readlink().relative_to(root)}"
        elif path.is_file() or not [*path.iterdir()]:
            after[path] = path.read_text() if path.is_file() else EMPTY
    return {str(path.relative_to(root)): text for path, text in after.items()}, output


@pytest.mark.parametrize("case", CASES)
def test_a_verb_keeps_each_data_directory_whole(tmp_path: Path, case: str):
    before, after = CASES[case]
    assert run_verb(tmp_path, before, *case.partition(":")[0].split())[0] == after


LIVE = DATA | {"d/global/pg_control": "a"}
RECOVERED = {"d.new/pg_tblspc/1": ">own/t", "own/t/PG_17_1": "b", "d.new/file": "b", "d.new/pg_wal/segment": "b"}
KILLED_AT = 'left={}; mv() {{ left=$((left - 1)); [ $left != 0 ] || exit 0; command mv "$@"; }}'


def spread(root: Path, before: Disk, functions: str = "") -> Disk:
    return run_verb(root, before, "spread", "w", functions=functions, more=(root / "d.new", 1, root / "t"))[0]


@pytest.mark.parametrize("rename", range(5))
def test_a_recovered_copy_is_spread_beside_the_live_data_and_swapped(tmp_path: Path, rename: int):
    assert spread(tmp_path, LIVE | RECOVERED, KILLED_AT.format(rename)).items() >= LIVE.items()
    spread(tmp_path, {})
    after = run_verb(tmp_path, {}, "swap", "w", more=(tmp_path / "d.new",))[0]
    assert after == NEW | OLD | {"d.old/global/pg_control": "a", "own": EMPTY}


@pytest.mark.parametrize("rename", range(1, 11))
def test_the_old_data_comes_back_after_a_power_cut_during_the_swap(tmp_path: Path, rename: int):
    spread(tmp_path, LIVE | RECOVERED)
    run_verb(tmp_path, {}, "swap", "w", functions=KILLED_AT.format(rename), more=(tmp_path / "d.new",))
    run_verb(tmp_path, {}, "put-back", "w")
    after = run_verb(tmp_path, {}, "drop-spread", "w", more=(tmp_path / "d.new",))[0]
    assert {path: text for path, text in after.items() if not path.startswith(("d.new", "own"))} == LIVE


def test_data_says_that_it_is_deleted_before_any_file_goes(tmp_path: Path):
    assert run_verb(tmp_path, DATA, "delete", functions="rm() { exit 0; }")[0] == DATA | {"d/deleted": ""}


def test_a_copy_is_on_all_its_disks_before_it_takes_the_place(tmp_path: Path):
    flushed = [line for line in run_verb(tmp_path, COPYING, "take-place", "w")[1] if line.startswith("sync -f")]
    assert flushed == [f"sync -f {tmp_path}/{name}" for name in ("d.copying", "d.copying/pg_wal/", "t/d.copying")]


@pytest.mark.parametrize(
    ("verb", "locations", "effects"),
    [
        ("prepare", ["/t"], ["data", "replace", "tablespace", "prepare"]),
        ("keep-copy", [], ["data", "replace", "unit start", "keep-copy"]),
        ("drop-old", [], ["drop-old"]),
    ],
)
def test_root_checks_the_directories_before_data_is_replaced(
    verb: data_files.Verb, locations: list[str], effects: list[str]
):
    node = RecordingNode()
    clock.run(data_files.handle(node, InstancePaths(17, "shop"), verb, locations))
    assert node.find_all(r"(?<=sh -s )\S+|unit start") == effects


def test_data_that_is_set_aside_gets_the_name_of_its_change():
    node = RecordingNode()
    clock.run(data_files.set_aside(node, InstancePaths(17, "shop"), 7))
    (step,) = node.provider.steps
    assert ("sh -s put-aside" in step.what, ".kept-7" in step.stdin) == (True, True)


def test_a_failed_listing_does_not_pass_for_an_empty_tablespace(tmp_path: Path):
    assert run_verb(tmp_path, DATA | COPYING, "take-place", functions="ls() { return 137; }")[0] == NEW | OLD


@pytest.mark.parametrize("probe", ["readlink", "mountpoint"])
def test_a_failed_probe_deletes_no_wal_that_is_in_use(tmp_path: Path, probe: str):
    with pytest.raises(AssertionError):  # of the script's status
        run_verb(tmp_path, ON_MOUNT | OLD_ON_MOUNT, "drop-old", functions=f"{probe}() {{ return 137; }}")
    assert (tmp_path / "w/d/segment").exists()
