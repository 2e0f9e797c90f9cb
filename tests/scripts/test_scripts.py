"""The scripts where they must stop: nothing here installs anything."""

import os
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.patience import HANGS_S

pytestmark = pytest.mark.slow
ROOT = Path(__file__).parents[2]
SCRIPTS = ("scripts/try-virtualbox", "scripts/demo", "scripts/test", "scripts/check", "scripts/site", ".ci/run")


def run(*command: str, **environment: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command,
        cwd=ROOT,
        env={**os.environ, **environment},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=HANGS_S,
        check=False,
    )


def in_library(script: str, **environment: str) -> subprocess.CompletedProcess[str]:
    text = f'set -eu; . "$root/scripts/lib/host.sh"; . "$root/scripts/lib/venv.sh"; {script}'
    return run("sh", "-c", text, root=str(ROOT), **environment)


@pytest.fixture
def other_host(tmp_path: Path) -> str:
    path = tmp_path / "os-release"
    path.write_text('NAME="Fedora Linux"\nID=fedora\nVERSION_ID=42\n', encoding="utf-8")
    return str(path)


@pytest.mark.skipif(shutil.which("shellcheck") is None, reason="shellcheck isn't installed")
def test_shellcheck_has_nothing_to_say():
    libraries = sorted(str(path.relative_to(ROOT)) for path in (ROOT / "scripts/lib").glob("*.sh"))

    done = run("shellcheck", "-x", *SCRIPTS, *libraries)

    assert done.stdout == ""
    assert done.returncode == 0


@pytest.mark.parametrize("script", SCRIPTS)
def test_can_be_called(script: str):
    assert os.access(ROOT / script, os.X_OK)


@pytest.mark.parametrize("script", ["scripts/demo", "scripts/test --labs", ".ci/run"])
def test_a_host_that_is_not_debian_like_gets_nothing_installed(script: str, other_host: str):
    done = run(*script.split(), TUCHANKA_OS_RELEASE=other_host)

    assert done.returncode == 3
    assert "isn't Debian-like, so nothing is installed" in done.stderr
    assert done.stdout == ""


def test_missing_pieces_are_named_with_their_package(other_host: str, tmp_path: Path):
    packages = tmp_path / "packages.txt"
    packages.write_text(
        "run iproute2 no-such-ip|/no/such/* the networks\n"
        "run base sh|no-such-shell everything\n"
        "test extra /no/such/file* tests alone\n",
        encoding="utf-8",
    )

    done = in_library(f"listed() {{ cat {packages}; }}; prepare_host run", TUCHANKA_OS_RELEASE=other_host)

    assert done.returncode == 3
    assert "no-such-ip (the networks; in Debian it comes with iproute2)" in done.stderr
    assert "everything" not in done.stderr
    assert "tests alone" not in done.stderr


def test_what_is_missing_for_tests_holds_what_is_missing_to_run(tmp_path: Path):
    packages = tmp_path / "packages.txt"
    packages.write_text("# list\nrun one no-such-1 x\ntest two no-such-2 y\nrun one no-such-3 z\n", encoding="utf-8")

    done = in_library(f"listed() {{ cat {packages}; }}; missing_packages run; missing_packages test")

    assert done.stdout == "one one two "


def test_what_the_image_needs_is_installed_first_and_the_rest_meanwhile(tmp_path: Path):
    packages = tmp_path / "packages.txt"
    packages.write_text("run openssl no-such-1 x\nnspawn mmdebstrap no-such-2 y\ntest shellcheck no-such-3 z\n")
    done = in_library(f"listed() {{ cat {packages}; }}; missing_packages first; missing_packages run")
    assert done.stdout == "mmdebstrap mmdebstrap openssl "


STUBS = {
    "host.sh": """
        prepare_host() {
            [ "$1" = run ] || return 0
            tries=0
            until [ -e image ]; do tries=$((tries + 1)); [ "$tries" -lt 600 ] || exit 3; sleep 0.1; done
            : >rest
        }""",
    "venv.sh": """
        settle_python() { :; }
        make_venv() {
            mkdir -p .venv/bin
            cat >.venv/bin/tuchanka <<'STUB'
#!/bin/sh
cd "$(dirname -- "$0")/../.."
[ "$1" = image ] || [ -e rest ] || exit 1
: >"$1"
STUB
            chmod +x .venv/bin/tuchanka
        }""",
}


def test_the_demo_builds_the_image_while_the_rest_is_installed(tmp_path: Path):
    (tmp_path / "scripts/lib").mkdir(parents=True)
    shutil.copy(ROOT / "scripts/demo", tmp_path / "scripts")
    for name, text in STUBS.items():
        (tmp_path / "scripts/lib" / name).write_text(text)
    done = run("sh", str(tmp_path / "scripts/demo"))
    assert (done.returncode, done.stderr) == (0, "")
    assert {"image", "rest", "demo"} <= {one.name for one in tmp_path.iterdir()}


def test_the_demo_accepts_the_option_for_its_default_and_keeps_other_options(tmp_path: Path):
    (tmp_path / "scripts/lib").mkdir(parents=True)
    shutil.copy(ROOT / "scripts/demo", tmp_path / "scripts")
    (tmp_path / "scripts/lib/host.sh").write_text("prepare_host() { : >rest; }")
    (tmp_path / "scripts/lib/venv.sh").write_text(STUBS["venv.sh"].replace(': >"$1"', 'printf "%s\\n" "$@"'))
    done = run("sh", str(tmp_path / "scripts/demo"), "--pair", "--out", "a b")
    assert done.stdout.splitlines() == ["demo", "--out", "a b"]


@pytest.fixture
def readable_copy() -> Iterator[Path]:
    """The scripts where every user can read them, which neither the checkout nor tmp_path need to be."""
    with tempfile.TemporaryDirectory(prefix="tuchanka-scripts-") as name:
        copy = Path(name)
        copy.chmod(0o755)
        shutil.copytree(ROOT / "scripts", copy / "scripts")
        shutil.copytree(ROOT / "src/tuchanka/machines/doctor", copy / "src/tuchanka/machines/doctor")
        yield copy


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become somebody else")
@pytest.mark.skipif(shutil.which("dpkg") is None, reason="this host isn't Debian-like")
@pytest.mark.parametrize("script", ["demo", "test --labs", "test --long"])
def test_somebody_else_than_root_is_told_what_to_do(script: str, readable_copy: Path):
    nobody = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")

    done = run(*nobody, "sh", *f"{readable_copy}/scripts/{script}".split())

    assert done.returncode == 3
    assert len(done.stderr.splitlines()) == 1
    assert f"needs root: sudo {readable_copy}/scripts/{script}" in done.stderr


@pytest.mark.skipif(shutil.which("dpkg") is None, reason="this host isn't Debian-like")
@pytest.mark.parametrize(("program", "status"), [("sh", 0), ("no-such-postgres", 3)])
def test_the_quick_tests_need_root_only_for_their_own_missing_packages(program: str, status: int):
    listed = f"echo test postgresql {program} x; echo test patroni no-such-1 y; echo nspawn nftables no-such-2 z"
    done = in_library(f"listed() {{ {listed}; }}; id() {{ echo 1000; }}; prepare_host quick")
    assert done.returncode == status
    assert ("installing postgresql needs root" in done.stderr) == bool(status)


@pytest.mark.parametrize(
    ("arguments", "host", "runs", "last", "left_out"),
    [
        ("", "quick", 1, "reports_a_crash", ["--labs", "--long"]),
        ("--labs", "test", 5, "site", ["--long"]),
        ("--long", "test", 6, "tests.long run all", []),
        ("--long --labs", "test", 6, "tests.long run all", []),
        ("--shard 3", "test", 1, "tests.long run 3", []),
        ("--core", "test", 1, "tests.long run core", []),
        ("--shard", "test", 1, r"tests.long run commit --until=\d+", []),
        ("--shard --labs", "test", 6, r"tests.long run commit --until=\d+", ["--long"]),
        ("--shard next --lanes 3 --minutes 9", "test", 1, "tests.long run next --minutes=9 --lanes=3", []),
        ("--expired", "quick", 1, "tests.long status", []),
        ("--shards", "quick", 1, "tests.long table", []),
        ("--long -k word", "test", 1, "pytest -k word", []),
        ("-k word", "quick" if os.geteuid() else "test", 1, "pytest -k word", []),
    ],
)
def test_each_tier_runs_its_tests_and_names_the_rest(
    *, tmp_path: Path, arguments: str, host: str, runs: int, last: str, left_out: list[str]
):
    for name, text in {
        "scripts/lib/host.sh": 'prepare_host() { echo "$1"; }; say() { echo "$1" >&2; }',
        "scripts/lib/venv.sh": "settle_python() { :; }; make_venv() { :; }",
        "scripts/check": "true",
        "scripts/site": 'echo site; exit "$STATUS"',
        ".venv/bin/python": 'echo python "$@"; exit "$STATUS"',
        ".venv/bin/pytest": 'echo pytest "$@"; exit "$STATUS"',
    }.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    script = shutil.copy(ROOT / "scripts/test", tmp_path / "scripts")
    for status in (0, 1):
        done = run(script, *arguments.split(), STATUS=str(status))
        prepared, *calls = done.stdout.splitlines()
        assert (done.returncode, prepared, len(calls)) == (status, host, runs)
        assert re.search(f"{last}$", calls[-1])
        assert [line.split()[-1] for line in done.stderr.splitlines()] == left_out


def test_a_python_that_is_too_old_is_not_taken():
    assert in_library("find_python 3.15").returncode == 0
    assert in_library("find_python 9.9").returncode == 1


def test_the_environment_is_fresh_only_for_this_lock_file_checkout_and_groups(tmp_path: Path):
    script = f"""
        cd {tmp_path}; mkdir -p .venv/bin
        printf x >uv.lock; printf y >pyproject.toml
        : >.venv/bin/tuchanka; chmod +x .venv/bin/tuchanka
        python_runs() {{ true; }}
        tell() {{ if venv_fresh "$1"; then echo fresh; else echo stale; fi; }}
        tell run
        echo "$(venv_hash) run $root" >"$stamp"; tell run; tell dev
        echo "$(venv_hash) dev $root" >"$stamp"; tell run; tell dev
        printf z >>uv.lock; tell run
        echo "$(venv_hash) dev /elsewhere" >"$stamp"; tell run
    """

    done = in_library(script)

    assert done.stderr == ""
    assert done.stdout.split() == ["stale", "fresh", "stale", "fresh", "fresh", "stale", "stale"]


def test_a_bare_host_gets_all_that_the_environment_needs_before_it_is_made():
    script = (
        'root=$1; . "$root/scripts/lib/host.sh"; present() { false; }; echo "$needed_first"; missing_packages first'
    )
    done = subprocess.run(["sh", "-c", script, "sh", ROOT], capture_output=True, text=True, check=True)
    needed, installed = (set(line.split()) for line in done.stdout.splitlines())
    assert installed == needed
