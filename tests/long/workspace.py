"""A run's own copy of the project, and the removal of everything that a run has made."""

import contextlib
import fcntl
import os
import secrets
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.long.lane import BEDS, LANE, list_folders
from tests.long.record import RECORD, ask_git, list_files, read_record, record_results
from tests.patience import HANGS_S, until
from tuchanka.cluster.deployment.folder import DEFAULT_ROOT

RUNS, PREFIX = Path("/var/tmp").resolve(), "tuchanka-long-"  # noqa: S108


def run(*command: str | Path) -> None:
    subprocess.run(command, stdin=subprocess.DEVNULL, timeout=HANGS_S, check=True)


def copy_project(checkout: Path, tree: Path, commit: str | None) -> None:
    """Check out a commit, or else HEAD with the uncommitted changes. The record is always the checkout's."""
    # Unlike "git worktree", a clone writes nothing into the repository, which may belong to another user.
    run("git", "clone", "--quiet", "--shared", "--no-checkout", checkout, tree)
    run("git", "-C", tree, "checkout", "--quiet", "--detach", commit or ask_git(checkout, "rev-parse", "HEAD"))
    ask_git(tree, "branch", "main", "origin/main")  # for name_commit, if there is such a branch
    if commit is None:
        for path in list_files(tree):
            (tree / path).unlink()
        for path in list_files(checkout):
            (tree / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(checkout / path, tree / path, follow_symlinks=False)
        run("git", "-C", tree, "add", "--all")
    (tree / RECORD).write_text("")
    record_results(tree, *read_record(checkout).values())


def copy_environment(tree: Path) -> Path:
    """Give the tree a copy of this virtual environment that imports the tree's code, and return its Python."""
    venv = tree / ".venv"
    script = 'cp -al "$0" "$1" 2>/dev/null || { rm -rf "$1"; cp -a "$0" "$1"; }'  # links need one file system
    run("sh", "-c", script, f"{sys.prefix}/.", venv)
    for program in list((venv / "bin").iterdir()):
        if program.is_file() and not program.is_symlink() and (text := program.read_bytes()).startswith(b"#!"):
            program.unlink()
            program.write_bytes(text.replace(os.fsencode(sys.prefix), bytes(venv)))
            program.chmod(0o755)
    (packages,) = venv.glob("lib/*/site-packages")
    entry = packages / "00-tree.pth"  # sorts before the checkout's entry
    entry.unlink(missing_ok=True)
    entry.write_text(f"{tree}/src\n")
    return venv / "bin/python"


def name_lanes(workspace: Path) -> str:
    """Return the start of the names of a run's lanes."""
    return f"{workspace.name.removeprefix(PREFIX)}-"


def kill_processes(lane: str) -> bool:
    """Kill the processes that have inherited the lane's name, and return whether there were any."""
    has_killed = False
    for pid in filter(str.isdigit, os.listdir("/proc")):  # noqa: PTH208
        with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):  # ended, or not ours
            if f"\0{LANE}={lane}".encode() in b"\0" + Path("/proc", pid, "environ").read_bytes():
                os.kill(int(pid), signal.SIGKILL)
                has_killed = True
    return has_killed


def clear_lanes(lane: str) -> None:
    """Remove the processes, labs and beds of the lanes whose names start with ``lane``."""
    until(lambda: not kill_processes(lane), f"the end of the processes of {lane}")
    destroy = (Path(sys.executable).with_name("tuchanka"), "destroy", "--yes", "--lab")
    for folder in list_folders(lane):
        if folder.parent == BEDS:
            run("env", f"{LANE}=", f"BED={folder.name}", sys.executable, "-m", "tests.real.bed", "down")
            continue
        for inner in folder.glob("*/lab.json"):  # a test has mounted this folder in the place of all labs
            script = f'mount --bind "$0" {DEFAULT_ROOT}; exec "$@"'
            unshare = ("unshare", "--mount", "--propagation=slave", "sh", "-ec", script, folder)
            run(*unshare, *destroy, DEFAULT_ROOT / inner.parent.name)
        run(*destroy, folder)


def remove_workspace(workspace: Path) -> None:
    clear_lanes(name_lanes(workspace))
    run("rm", "-rf", "--one-file-system", workspace)


def remove_abandoned() -> None:
    """Remove the runs whose processes were all killed. A live run holds the lock of its workspace."""
    for file in RUNS.glob(f"{PREFIX}*/lock"):
        with contextlib.suppress(BlockingIOError, FileNotFoundError):  # alive, or has just ended
            if file.parent.lstat().st_uid == os.geteuid():
                with file.open() as lock:
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    remove_workspace(file.parent)


@contextlib.contextmanager
def open_workspace() -> Iterator[tuple[Path, int]]:
    """Yield a new directory, and the descriptor of its lock."""
    workspace = RUNS / f"{PREFIX}{secrets.token_hex(3)}"
    workspace.mkdir()
    with (workspace / "lock.new").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        (workspace / "lock.new").rename(workspace / "lock")
        try:
            yield workspace, lock.fileno()
        finally:
            remove_workspace(workspace)
