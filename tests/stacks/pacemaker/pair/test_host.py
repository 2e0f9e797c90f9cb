"""The real ``Host`` and ``LocalCopy``, on a temporary directory and on the test's own processes."""

import os
import shutil
import signal
import socket
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.patience import HANGS_S, until
from tuchanka.node.pair import host
from tuchanka.node.pair.local_copy import LocalCopy
from tuchanka.node.pair.marks import Marks

NO_PROCESS = 2**22 + 1
"""Above the highest process ID of Linux."""


@contextmanager
def run_child(
    title: str, program: str = "cat", descriptors: tuple[int, ...] = ()
) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen([title], executable=program, stdin=subprocess.PIPE, pass_fds=descriptors) as child:
        until(Path(f"/proc/{child.pid}/cmdline").read_bytes)
        yield child


@pytest.fixture
def signals(copy: LocalCopy, monkeypatch: pytest.MonkeyPatch) -> list[tuple[int, int]]:
    """Make the test's process the copy's postmaster, and record the signals in place of sending them."""
    sent, copy.data = [], str(Path.cwd())
    Path("data/global").rename("global")
    Path("postmaster.pid").write_text(f"{os.getpid()}\n{copy.data}\n")
    monkeypatch.setattr(copy.host, "send_signal", lambda *words: sent.append(words))
    return sent


def test_a_durable_file_is_flushed_before_it_appears_and_its_directories_afterwards(
    copy: LocalCopy, monkeypatch: pytest.MonkeyPatch
):
    flushed = []

    def note_flush(descriptor: int) -> None:
        flushed.append(
            (os.path.relpath(Path(f"/proc/self/fd/{descriptor}").readlink()), copy.host.read_file("a/b/c"))
        )

    monkeypatch.setattr(os, "fsync", note_flush)
    copy.host.replace_file("a/b/c", "old")
    copy.host.replace_file("a/b/c", "new", durable=True)
    copy.host.replace_file("a/b/c", None, durable=True)
    copy.host.replace_file("a/b/c", None)
    assert flushed == [("a/b/c.new", "old"), ("a/b", "new"), ("a", "new"), ("a/b", None), ("a", None)]
    copy.host.flush_directory("d/e")
    assert flushed[5:] == [("d/e", None), ("d", None)]


def test_a_command_returns_why_it_failed(copy: LocalCopy):
    run = copy.host.run_command
    assert run(["grep", "-q", "rule"], HANGS_S, "rule") == ""
    assert "exit status 1" in run(["false"], HANGS_S)
    assert "No such file" in run(["./missing"], HANGS_S)
    assert "timed out" in run(["sleep", "600"], 0.01)


def test_a_process_that_has_ended_is_no_error(copy: LocalCopy):
    with run_child("child") as child:
        copy.host.send_signal(child.pid, signal.SIGTERM)
    assert child.returncode == -signal.SIGTERM
    copy.host.send_signal(NO_PROCESS, 0)
    assert (copy.host.list_children(NO_PROCESS), copy.host.list_sockets(NO_PROCESS)) == ({}, set())
    assert not copy.host.is_working_in(NO_PROCESS, "data")


def test_the_pid_file_of_qdevice_counts_only_for_that_program(copy: LocalCopy, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(host, "QDEVICE_PID", "pid")
    assert copy.host.find_qdevice() == 0
    Path("corosync-qdevice").symlink_to(shutil.which("cat"))
    with run_child("cat", "./corosync-qdevice") as child:
        for text, found in (("", 0), (os.getpid(), 0), (child.pid, child.pid)):
            Path("pid").write_text(f"{text}\n")
            assert copy.host.find_qdevice() == found


@pytest.mark.usefixtures("signals")
@pytest.mark.parametrize("lists_children", [True, False])
def test_waiting_commits_are_found_by_their_titles(
    copy: LocalCopy, monkeypatch: pytest.MonkeyPatch, *, lists_children: bool
):
    if not lists_children:
        monkeypatch.setattr(host, "Path", lambda path: Path(path.replace("/children", "/missing")))
    title = "postgres: app COMMIT waiting for 0/3A"
    with run_child("postgres: startup waiting for 000000010000000000000003"), run_child(f"{title}  ") as child:
        assert copy.find_waiters() == {(child.pid, title)}


@pytest.mark.usefixtures("signals")
def test_the_receivers_port_is_found_once_and_remembered(copy: LocalCopy, monkeypatch: pytest.MonkeyPatch):
    with socket.create_server(("127.0.0.1", 0)) as server, socket.create_connection(server.getsockname()) as client:
        port, own_port = server.getsockname()[1], client.getsockname()[1]
        assert copy.find_receiver_port(port) == 0
        with run_child("postgres: shop: walreceiver", descriptors=(client.fileno(),)):
            assert [*copy.host.list_connections(port).values()] == [copy.find_receiver_port(port)] == [own_port]
            monkeypatch.setattr(copy.host, "list_connections", pytest.fail)
            assert copy.find_receiver_port(port) == own_port
        assert copy.find_receiver_port(port) == own_port


def test_the_server_reloads_once_for_each_change_and_each_postmaster(
    copy: LocalCopy, monkeypatch: pytest.MonkeyPatch, signals: list[tuple[int, int]]
):
    for names in (None, None, "", "", None, None, ""):
        copy.name_standbys(names)
    assert signals == [(os.getpid(), signal.SIGHUP)] * 4
    Path(copy.files.names).unlink()
    copy.name_standbys("")
    for pid in (NO_PROCESS, 0):
        monkeypatch.setattr(copy, "find_postmaster", lambda pid=pid: pid)
        copy.name_standbys("")
        copy.reload_server()
    assert [pid for pid, _ in signals[4:]] == [os.getpid(), NO_PROCESS, NO_PROCESS]
    copy.set_sole(sole=False)
    assert not Path(copy.files.names).exists()


@pytest.mark.usefixtures("signals")
@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("standby.signal", b""),
        ("recovery.signal", b""),
        ("postmaster.pid", b""),
        ("postmaster.pid", b"%d\n" % NO_PROCESS),
        ("global/pg_control", struct.pack("=Q8xi28xI", 7, 1, 3)),
    ],
    ids=["standby", "recovery", "no process", "ended process", "shut down"],
)
def test_what_is_no_primary(copy: LocalCopy, name: str, content: bytes):
    assert copy.is_primary()
    Path(name).write_bytes(content)
    assert not copy.is_primary()


def test_the_timelines_are_read_from_the_files(copy: LocalCopy):
    Path("data/pg_wal").mkdir()
    for name in ("000000090000000000000001", "0000001A0000000000000002", "0000001B.history"):
        Path("data/pg_wal", name).touch()
    assert (copy.read_checkpoint_timeline(), copy.find_newest_timeline()) == (3, 26)
    shutil.rmtree("data")
    assert (copy.read_checkpoint_timeline(), copy.find_newest_timeline(), copy.read_start_time()) == (0, 0, 0)


@pytest.mark.parametrize("emptied", ["data.rewinding", "data/global/pg_control"])
def test_unusable_data_is_not_complete(copy: LocalCopy, emptied: str):
    assert copy.record_complete()
    Path(emptied).write_bytes(b"")
    assert not copy.record_complete()
    assert copy.read_marks() == Marks(known=True, epoch=0)
    assert Path(copy.files.record).read_text() == "7\n"


@pytest.mark.usefixtures("signals")
@pytest.mark.parametrize("excuse", ["", "kept/shop.sole", "standby.signal", "backup_label", "runs", "not recorded"])
def test_only_a_stopped_primary_that_started_unwatched_begins_an_epoch(copy: LocalCopy, excuse: str):
    copy.record_complete()
    if excuse != "not recorded":
        copy.record_watched_run(3)
    if excuse != "runs":
        Path("postmaster.pid").unlink()
    for name in filter(None, (excuse, "postmaster.opts")):
        Path(name).write_text("text")
    copy.note_unwatched_run()
    assert copy.read_epoch() == (0 if excuse else 1000)


def test_a_socket_is_no_longer_open_when_another_takes_its_descriptor(copy: LocalCopy):
    with socket.socket() as first, socket.socket() as second:
        name = f"socket:[{os.fstat(first.fileno()).st_ino}]"
        assert not copy.host.is_still_open(name)
        assert name in copy.host.list_sockets(os.getpid())
        assert copy.host.is_still_open(name)
        os.dup2(second.fileno(), first.fileno())
        assert not copy.host.is_still_open(name)
    assert not copy.host.is_still_open(name)
