import asyncio
import json
import os
import platform
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.refusals import raises_code
from tuchanka.base.errors import HostError, ImageError, InputError
from tuchanka.machines.providers import images
from tuchanka.machines.recipe import Recipe

RECIPE = Recipe(suite="s", packages=("p",), before=(), after=())


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    folder = tmp_path / RECIPE.name
    (folder / "root" / "etc").mkdir(parents=True)
    (folder / "root" / "etc" / "hosts").write_text("127.0.0.1 localhost\n")
    (folder / "root" / "bin").symlink_to("usr/bin")
    manifest = {"recipe": RECIPE.name, "fingerprint": images.fingerprint(folder / "root")}
    (folder / "manifest.json").write_text(json.dumps(manifest))
    return folder


def test_an_image_that_is_as_it_was_built_is_used(folder: Path):
    notes: list[str] = []
    assert asyncio.run(images.ensure(RECIPE, notes.append, folder.parent)) == folder / "root"
    assert notes == ["checking the cached image"]
    assert images.root_of(RECIPE, folder.parent) == folder / "root"


@pytest.mark.parametrize(
    "harm",
    [
        lambda root: (root / "etc" / "hosts").unlink(),
        lambda root: (root / "etc" / "hosts").write_text("short\n"),
        lambda root: (root / "etc" / "hosts").chmod(0o600),
        lambda root: (root / "etc" / "added").touch(),
        lambda root: (root / "bin").unlink(),
        lambda root: (root / "etc").rename(root / "etc2"),
        lambda root: root.rename(root.with_name("elsewhere")),
    ],
    ids=[
        "a file gone",
        "another size",
        "another mode",
        "a file added",
        "a link gone",
        "a folder renamed",
        "all gone",
    ],
)
def test_a_broken_image_is_found_and_the_hint_says_how_to_correct_it(folder: Path, harm: Callable[[Path], object]):
    harm(folder / "root")
    with raises_code(ImageError, "image-damaged", r"is broken.*rm -r") as caught:
        asyncio.run(images.ensure(RECIPE, lambda _: None, folder.parent))
    assert str(folder) in str(caught.value)


@pytest.mark.parametrize("text", ["", "{", "[]", "{}", "null"])
def test_a_manifest_that_can_not_be_read_is_a_broken_image(folder: Path, text: str):
    (folder / "manifest.json").write_text(text)
    with raises_code(ImageError, "image-damaged", "no readable manifest"):
        images.check(folder)


def test_an_image_without_room_is_not_begun(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(images, "ROOM_BYTES", 1 << 62)
    with raises_code(HostError, "no-space", "GiB"):
        asyncio.run(images.ensure(RECIPE, lambda _: None, tmp_path))
    assert not (tmp_path / RECIPE.name).exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="the build has mounts of its own, which need root")
def test_a_failed_build_leaves_no_image_and_says_why(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    script = "echo 'I: running debootstrap'; echo 'E: no mirror'; echo 'I: cleaning up'; exit 25"
    monkeypatch.setattr(images, "mmdebstrap_command", lambda recipe, target: ["sh", "-c", script])
    monkeypatch.setattr(images, "ROOM_BYTES", 0)
    notes: list[str] = []
    with pytest.raises(
        ImageError, match="ended with status 25: E: no mirror; check that this host can reach a Debian mirror"
    ):
        asyncio.run(images.ensure(RECIPE, notes.append, tmp_path))
    assert notes == ["running debootstrap", "cleaning up"]
    assert not (tmp_path / RECIPE.name).exists()


@pytest.mark.skipif(os.geteuid() != 0, reason="the build has mounts of its own, which need root")
def test_a_half_built_image_is_built_anew(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    (tmp_path / f"{RECIPE.name}.building" / "root").mkdir(parents=True)
    (tmp_path / RECIPE.name / "root").mkdir(parents=True)
    monkeypatch.setattr(
        images, "mmdebstrap_command", lambda recipe, target: ["sh", "-c", 'mkdir "$1"; touch "$1/f"', "sh", target]
    )
    monkeypatch.setattr(images, "ROOM_BYTES", 0)
    root = asyncio.run(images.ensure(RECIPE, lambda _: None, tmp_path))
    assert [path.name for path in root.iterdir()] == ["f"]
    images.check(root.parent)
    assert not (tmp_path / f"{RECIPE.name}.building").exists()


ONE, OTHER = (Recipe(suite="s", packages=(name,), before=(), after=()) for name in ("one", "other"))


def silent(_: str) -> None:
    pass


@pytest.fixture
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A cache with both images."""
    monkeypatch.setattr(images, "ROOM_BYTES", 0)
    for recipe in (ONE, OTHER):
        root = images.root_of(recipe, tmp_path / "cache")
        (root / "etc").mkdir(parents=True)
        (root / "etc" / "hosts").write_text("127.0.0.1 localhost\n" * 10_000)
        (root / "etc" / "shadow").write_text("secret")
        (root / "etc" / "shadow").chmod(0o600)
        (root / "bin").symlink_to("/usr/bin")
        manifest = {"recipe": recipe.name, "fingerprint": images.fingerprint(root)}
        (root.parent / "manifest.json").write_text(json.dumps(manifest))
    return tmp_path / "cache"


@pytest.fixture
def file(cache: Path, tmp_path: Path) -> Path:
    file = tmp_path / "a:file"
    assert asyncio.run(images.save([ONE, OTHER], file, silent, cache)) == (ONE.name, OTHER.name)
    assert [one.name for one in tmp_path.iterdir() if "half" in one.name] == []
    return file


@pytest.mark.parametrize("compressor", ["zstd", "gzip"])
def test_what_was_saved_is_loaded_whole(
    cache: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, compressor: str
):
    if shutil.which(compressor) is None:
        pytest.skip(f"the host has no {compressor}")
    which = shutil.which
    monkeypatch.setattr(images.shutil, "which", lambda name: None if name == "zstd" != compressor else which(name))
    file, new = tmp_path / "file", tmp_path / "new"
    asyncio.run(images.save([ONE, OTHER], file, silent, cache))
    assert asyncio.run(images.load([OTHER], file, silent, new)) == (OTHER.name,)
    notes: list[str] = []
    assert asyncio.run(images.ensure(OTHER, notes.append, new)) == new / OTHER.name / "root"
    assert notes == ["checking the cached image"]
    assert (new / OTHER.name / "root/etc/hosts").read_text() == "127.0.0.1 localhost\n" * 10_000
    assert {one.name for one in new.iterdir() if one.is_dir()} == {OTHER.name}
    assert asyncio.run(images.load([ONE, OTHER], file, silent, new)) == (ONE.name, OTHER.name)


def cut(file: Path) -> None:
    file.write_bytes(file.read_bytes()[:-40])


def flip(file: Path) -> None:
    content = bytearray(file.read_bytes())
    content[len(content) * 3 // 4] ^= 0xFF
    file.write_bytes(content)


def archive_of_something_else(file: Path) -> None:
    subprocess.run(["tar", "-C", "/etc", "--force-local", "-czf", str(file), "hostname"], check=True)


@pytest.mark.parametrize(
    ("harm", "codes"),
    [
        (cut, {"image-damaged"}),
        (flip, {"image-damaged", "not-an-image"}),
        (archive_of_something_else, {"not-an-image"}),
        (lambda file: file.write_text("my thesis"), {"not-an-image"}),
        (lambda file: file.write_text(""), {"not-an-image"}),
        (lambda file: file.unlink(), {"file-unreadable"}),
    ],
    ids=["cut off", "a bit is wrong", "another archive", "a text", "empty", "not there"],
)
def test_what_is_broken_or_foreign_is_refused_and_changes_nothing(
    file: Path, tmp_path: Path, harm: Callable[[Path], object], codes: set[str]
):
    harm(file)
    with pytest.raises(InputError) as caught:
        asyncio.run(images.load([ONE, OTHER], file, silent, tmp_path / "new"))
    assert caught.value.code in codes
    assert str(caught.value).count("\n") == 0
    assert [one for one in tmp_path.glob("new/*") if one.is_dir()] == []


def test_an_image_for_another_recipe_is_refused(file: Path, tmp_path: Path):
    wanted = Recipe(suite="s", packages=("newer",), before=(), after=())
    with raises_code(InputError, "image-mismatch", f"needs {wanted.name}"):
        asyncio.run(images.load([wanted], file, silent, tmp_path / "new"))


def test_an_image_for_other_processors_is_refused(file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    here = platform.machine()
    monkeypatch.setattr(images.platform, "machine", lambda: "m68k")
    with raises_code(InputError, "image-mismatch", f"{here}.*m68k"):
        asyncio.run(images.load([ONE], file, silent, tmp_path / "new"))


def test_a_place_that_cannot_be_written_is_one_line(cache: Path, tmp_path: Path):
    with raises_code(HostError, "file-unwritable"):
        asyncio.run(images.save([ONE], tmp_path / "nosuch" / "file", silent, cache))
