"""archive-push and archive-fetch, with a pgBackRest that answers as the test wants; their time is the test's."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.patience import HANGS_S, state_of, until
from tests.stacks.pacemaker.helpers.clock import own_clock
from tuchanka.services.archive.service import read_resource

NAME = "000000010000000000000007"
CALLED = 'echo "$@" >> {log}\n'


class Bench:
    """A data directory, a pgBackRest, and the programs."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.data, self.run_folder = folder, folder / "data", folder / "run"
        (self.data / "pg_wal" / "archive_status").mkdir(parents=True)
        self.run_folder.mkdir()
        (folder / "bin").mkdir()
        self.clock = own_clock(folder / "bin")
        for name in ("push", "fetch", "probe"):
            (folder / name).write_text(read_resource(f"{name}.pl"))
        (folder / "pgbackrest-bounded.pl").write_text(read_resource("bounded.pl"))
        self.complaint = ""
        self.settings(PUSH_TIMEOUT_S=1, FETCH_TIMEOUT_S=1, BREAKER_S=60, LIMIT="1000", WHEN_STUCK="wait")
        self.answers("exit 0")

    def passes(self, seconds: float) -> str:
        """Return the command by which so much time has passed."""
        return f"echo {seconds} > {self.folder}/bin/clock"

    @property
    def calls(self) -> list[str]:
        log = self.folder / "log"
        return log.read_text().splitlines() if log.exists() else []

    def settings(self, **values: object) -> None:
        (self.folder / "archive.conf").write_text("".join(f"{name}={value}\n" for name, value in values.items()))

    def answers(self, body: str) -> None:
        program = self.folder / "bin" / "pgbackrest"
        program.write_text(f"#!/bin/sh\n{CALLED.format(log=self.folder / 'log')}{body}\n")
        program.chmod(0o755)

    def state(self, word: str) -> None:
        (self.data / "postmaster.pid").write_text("\n".join(["1", "d", "2", "5432", "s", "*", "0 0", f"{word}  "]))

    def waits(self, count: int) -> None:
        for number in range(count):
            (self.data / "pg_wal" / "archive_status" / f"{number:024X}.ready").touch()

    def call(self, program: str, *arguments: str, **environment: str) -> int:
        path = f"{self.folder / 'bin'}:{os.environ['PATH']}"
        own = {"ARCHIVE_CONF": str(self.folder / "archive.conf"), "ARCHIVE_RUN": str(self.run_folder), "PATH": path}
        done = subprocess.run(
            ["perl", self.folder / program, "k", *arguments],
            cwd=self.data,
            env={**os.environ, **own, **self.clock, **environment},
            check=False,
            capture_output=True,
            timeout=HANGS_S,
        )
        self.complaint = done.stderr.decode()
        return done.returncode

    def push(self) -> int:
        return self.call("push", f"pg_wal/{NAME}")

    def fetch(self, name: str = NAME, **environment: str) -> int:
        return self.call("fetch", name, "pg_wal/RECOVERYXLOG", **environment)


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    return Bench(tmp_path)


def test_a_push_is_pgbackrest_s(bench: Bench):
    assert bench.push() == 0
    assert bench.calls == [f"--stanza=k archive-push pg_wal/{NAME}"]


@pytest.mark.parametrize(("chosen_only", "status"), [("yes", 1), ("", 0)], ids=["our agent", "stock PAF"])
def test_a_standby_that_was_promoted_by_hand_archives_nothing(bench: Bench, chosen_only: str, status: int):
    bench.settings(CHOSEN_ONLY=chosen_only)
    (bench.data / "tuchanka.standby").touch()
    assert (bench.call("push", "pg_wal/00000002.history"), len(bench.calls)) == (status, 1 - status)
    (bench.data / "tuchanka.standby").unlink()
    assert bench.push() == 0


@pytest.mark.parametrize(("permit", "status"), [("2\n", 0), ("1\n", 1), ("", 1)])
def test_a_permit_covers_no_later_timeline(bench: Bench, permit: str, status: int):
    bench.settings(CHOSEN_ONLY="yes")
    (bench.data / "tuchanka.archive-permit").write_text(permit)
    (bench.data / "pg_wal/000000020000000000000007").touch()
    assert (bench.push(), len(bench.calls)) == (status, 1 - status)


@pytest.mark.parametrize(("permit", "status"), [("1\n", 0), ("0\n", 1)])
def test_patroni_needs_the_permit_for_its_pushes_before_a_rewind(bench: Bench, permit: str, status: int):
    bench.settings(CHOSEN_ONLY="yes")
    (bench.data / "tuchanka.archive-permit").write_text(permit)
    (segment := bench.data / "pg_wal" / NAME).touch()
    bench.data = Path("/")
    assert (bench.call("push", str(segment)), len(bench.calls)) == (status, 1 - status)
    assert "stat:" not in bench.complaint


def test_an_unverified_recovery_archives_nothing_under_any_stack(bench: Bench):
    bench.data.with_suffix(".rewinding").touch()
    assert (bench.push(), bench.calls) == (1, [])


OWN_HISTORY = "1\t0/5000000\tno recovery target specified\n"


@pytest.mark.parametrize("name", ["00000002.history", "000000020000000000000007", NAME])
@pytest.mark.parametrize(
    ("answer", "status"),
    [
        (f"printf '{OWN_HISTORY}' > $4", 0),
        ("printf '1\t0/6000000\tno recovery target specified\n' > $4", 1),
        ("echo '# A placeholder' > $4", 0),
        ("exit 1", 0),
        ("echo 'ERROR: [042]: unable to get it: [CryptoError] cipher header invalid'; exit 42", 0),
        ("echo 'ERROR: [042]: unable to get it: [CryptoError] unable to verify certificate'; exit 42", 1),
    ],
    ids=["the same", "another", "placeholder", "missing", "damaged", "no answer"],
)
def test_nothing_is_pushed_beside_another_history(bench: Bench, name: str, answer: str, status: int):
    (bench.data / "pg_wal/00000002.history").write_text(OWN_HISTORY)
    (bench.data / "pg_wal/000000020000000000000007").touch()
    bench.answers(f'if [ "$2" = archive-get ]; then {answer}; fi')
    assert bench.call("push", f"pg_wal/{name}") == status
    assert ("archive-push" in str(bench.calls)) == (status == 0)


def test_the_histories_are_compared_once(bench: Bench):
    (bench.data / "pg_wal/00000002.history").write_text(OWN_HISTORY)
    bench.answers('[ "$2" != archive-get ]')
    assert [bench.call("push", f"pg_wal/00000002000000000000000{number}") for number in (7, 8)] == [0, 0]
    assert [call.split()[1] for call in bench.calls] == ["archive-get", "archive-push", "archive-push"]


def test_a_push_that_fails_is_not_repeated_at_once(bench: Bench):
    bench.answers("exit 99")
    assert [bench.push(), bench.push()] == [1, 1]
    assert len(bench.calls) == 1
    bench.settings(PUSH_TIMEOUT_S=1, BREAKER_S=0, LIMIT="1000", WHEN_STUCK="wait")
    bench.answers("exit 0")
    assert bench.push() == 0


def test_a_push_that_hangs_ends_with_its_children_when_too_much_waits(bench: Bench):
    bench.settings(PUSH_TIMEOUT_S=1, BREAKER_S=60, LIMIT=str(3 << 24), WHEN_STUCK="drop")
    bench.waits(4)
    bench.answers(f"sleep 1000 & echo $! > {bench.folder}/child; {bench.passes(1)}; wait")
    assert bench.push() == 1
    child = int((bench.folder / "child").read_text())
    until(lambda: state_of(child) in {"", "Z"})


def test_a_server_that_stops_waits_for_no_push(bench: Bench):
    bench.state("stopping")
    assert bench.push() == 200
    assert bench.calls == []


def test_a_server_that_begins_to_stop_ends_the_push(bench: Bench):
    bench.settings(PUSH_TIMEOUT_S=15, BREAKER_S=60, LIMIT="1000", WHEN_STUCK="wait")
    bench.state("ready")
    stopping = "printf '1\\nd\\n2\\n5432\\ns\\n*\\n0 0\\nstopping\\n' > postmaster.pid"
    bench.answers(f"{stopping}; sleep 1000")
    assert bench.push() == 200


@pytest.mark.parametrize(("stuck", "status"), [("drop", 0), ("wait", 1)])
def test_log_above_the_limit_is_dropped_while_the_store_fails(bench: Bench, stuck: str, status: int):
    bench.settings(PUSH_TIMEOUT_S=1, BREAKER_S=60, LIMIT=str(3 << 24), WHEN_STUCK=stuck)
    bench.answers("exit 99")
    assert bench.push() == 1
    bench.waits(4)
    assert bench.push() == status
    assert len(bench.calls) == 1


def test_log_above_the_limit_goes_to_a_store_that_takes_it(bench: Bench):
    bench.settings(PUSH_TIMEOUT_S=1, BREAKER_S=60, LIMIT=str(3 << 24), WHEN_STUCK="drop")
    bench.waits(4)
    assert bench.push() == 0
    assert len(bench.calls) == 1


def test_a_disk_that_has_less_than_the_limit_left_takes_no_more(bench: Bench):
    program = bench.folder / "bin" / "stat"
    program.write_text("#!/bin/sh\necho 2 16777216\n")
    program.chmod(0o755)
    bench.settings(PUSH_TIMEOUT_S=1, BREAKER_S=60, LIMIT=str(3 << 24), WHEN_STUCK="drop")
    bench.waits(4)
    assert bench.push() == 0
    assert bench.calls == []


@pytest.mark.parametrize("works", [False, True])
@pytest.mark.parametrize(
    ("waiting", "free", "is_dropped"),
    [(300, 700, False), (850, 110, False), (850, 90, True), (30, 50, False), (50, 30, True), (2, 0, False)],
)
def test_by_default_wal_is_dropped_only_before_the_disk_fills(bench: Bench, waiting, free, is_dropped, works):
    program = bench.folder / "bin" / "stat"
    program.write_text(f"#!/bin/sh\ncase $3 in %a*) echo {free} 16777216;; *) echo 1000 16777216;; esac\n")
    program.chmod(0o755)
    bench.settings(PUSH_TIMEOUT_S=1, BREAKER_S=60)
    bench.answers("exit 0" if works else "exit 99")
    bench.push()
    bench.waits(waiting)
    assert bench.push() == (0 if works or is_dropped else 1)
    assert len(bench.calls) == 1 + (works and not is_dropped)


def test_a_store_may_take_longer_than_the_timeout(bench: Bench):
    bench.settings(PUSH_TIMEOUT_S=2, BREAKER_S=10, LIMIT=str(3 << 24), WHEN_STUCK="drop")
    bench.waits(1)
    bench.answers(f"{bench.passes(30)}; sleep 0.1; touch {bench.folder}/stored")
    assert bench.push() == 0
    assert (bench.folder / "stored").exists()


def test_a_push_ends_with_the_postmaster(bench: Bench):
    bench.settings(PUSH_TIMEOUT_S=15, BREAKER_S=60, LIMIT="1000", WHEN_STUCK="wait")
    bench.answers("printf '4194305\\nd\\n2\\n5432\\ns\\n*\\n0 0\\nready\\n' > postmaster.pid; sleep 1000")
    assert bench.push() == 200


def test_log_below_the_limit_is_pushed(bench: Bench):
    bench.settings(PUSH_TIMEOUT_S=1, BREAKER_S=60, LIMIT=str(3 << 24), WHEN_STUCK="drop")
    bench.waits(3)
    assert bench.push() == 0
    assert len(bench.calls) == 1


def test_a_share_of_the_disk(bench: Bench):
    bench.settings(PUSH_TIMEOUT_S=1, BREAKER_S=60, LIMIT="99%", WHEN_STUCK="drop")
    bench.waits(3)
    assert bench.push() == 0
    assert len(bench.calls) == 1


def test_what_the_archive_has_is_fetched(bench: Bench):
    assert bench.fetch() == 0
    assert bench.calls == [f"--stanza=k archive-get {NAME} pg_wal/RECOVERYXLOG"]


def test_what_it_has_not_is_not_asked_for_again_at_once(bench: Bench):
    bench.answers("exit 1")
    assert [bench.fetch(), bench.fetch("00000002.history"), bench.fetch(), bench.fetch("00000002.history")] == [1] * 4
    assert len(bench.calls) == 2
    subprocess.run(["sh", "-c", bench.passes(1.1)], check=True)
    bench.answers("exit 0")
    assert bench.fetch() == 0


def test_a_promotion_does_not_ask_again_for_what_was_just_absent(bench: Bench):
    bench.answers("exit 1")
    assert bench.fetch() == 1
    bench.answers("exit 0")
    subprocess.run(["sh", "-c", bench.passes(2)], check=True)
    (bench.data / "promote").touch()
    assert (bench.fetch(), bench.fetch("00000002.history")) == (1, 0)
    (bench.data / "promote").unlink()
    assert bench.fetch() == 1
    subprocess.run(["sh", "-c", bench.passes(3.1)], check=True)
    assert bench.fetch() == 0


def test_a_history_that_is_there_is_not_asked_for(bench: Bench):
    (bench.data / "pg_wal" / "00000002.history").write_text("1\t0/5000148\n")
    bench.answers("exit 103")
    assert bench.fetch("00000002.history") == 0
    assert (bench.data / "pg_wal" / "RECOVERYXLOG").read_text() == "1\t0/5000148\n"
    assert bench.calls == []
    assert bench.fetch("00000003.history") == 1
    assert len(bench.calls) == 1


def test_a_failure_is_remembered_and_never_more_than_one(bench: Bench):
    bench.answers("exit 103")
    assert [bench.fetch(), bench.fetch("00000002.history")] == [1, 1]
    assert len(bench.calls) == 1
    bench.answers("kill -9 $$")
    (bench.run_folder / "k.fetch-failed").unlink()
    assert bench.fetch() == 1


def test_a_push_that_failed_keeps_a_fetch_from_asking(bench: Bench):
    bench.answers("exit 103")
    assert bench.push() == 1
    assert bench.fetch() == 1
    assert len(bench.calls) == 1
    assert bench.fetch(ARCHIVE_FETCH="patient") == 1
    assert len(bench.calls) == 2


def test_a_history_that_cannot_be_copied_is_asked_for(bench: Bench):
    (bench.data / "pg_wal/00000002.history").write_text("1")
    (bench.data / "pg_wal" / NAME).write_text("a partial segment")
    assert bench.call("fetch", "00000002.history", "missing/RECOVERYHISTORY") == bench.fetch() == 0
    assert len(bench.calls) == 2


def test_a_fetch_that_hangs(bench: Bench):
    bench.answers(f"{bench.passes(1)}; sleep 1000")
    assert bench.fetch() == 1
    assert bench.fetch() == 1
    assert len(bench.calls) == 1


def test_a_patient_fetch_remembers_nothing(bench: Bench):
    bench.answers("exit 103")
    assert [bench.fetch(ARCHIVE_FETCH="patient"), bench.fetch(ARCHIVE_FETCH="patient")] == [1, 1]
    assert len(bench.calls) == 2
    assert list(bench.run_folder.iterdir()) == []


@pytest.mark.parametrize("program", ["push", "fetch"])
def test_wrong_arguments_fail_and_do_not_end_a_recovery(bench: Bench, program: str):
    assert bench.call(program) == 1


def test_few_absent_files_are_remembered_and_none_by_a_patient_fetch(bench: Bench):
    absent = bench.run_folder / "k.fetch-absent"
    bench.answers("exit 1")
    assert (bench.fetch(ARCHIVE_FETCH="patient"), absent.exists()) == (1, False)
    for before, after in ((0, 1), (20, 16)):
        absent.write_text("".join(f"file{number} 1000\n" for number in range(before)))
        assert (bench.fetch(), len(absent.read_text().splitlines())) == (1, after)


def test_a_push_without_a_limit_is_never_ended_for_what_waits(bench: Bench):
    bench.settings(PUSH_TIMEOUT_S=0, WHEN_STUCK="wait")
    bench.waits(4)
    assert bench.push() == 0


@pytest.mark.parametrize(
    ("is_mounted", "answer", "status"), [(True, ":", 0), (False, ":", 1), (True, "rm marker", 1)]
)
def test_wal_is_archived_only_in_a_mounted_file_system(bench: Bench, is_mounted: bool, answer: str, status: int):
    bench.settings(MARKER=bench.data / "marker")
    (bench.data / ("marker" if is_mounted else "other")).touch()
    bench.answers(answer)
    assert (bench.push(), len(bench.calls)) == (status, is_mounted)
    assert not (bench.run_folder / "k.async-failed").exists()


@pytest.mark.parametrize(
    ("host", "marker", "answer", "complaint"),
    [
        ("", "archive.conf", "", ""),
        ("", "marker", "", "marker is missing"),
        ("", "marker", "kill -9 $$", "check its file server"),
        ("vault", "marker", "echo marker", ""),
        ("vault", "marker", "kill -9 $$", "check that the host is up"),
        ("vault", "marker", "echo 'ERROR: refused'; exit 49", "vault failed: refused"),
        (
            "vault",
            "marker",
            "echo \"expected value '1' for greeting key 'version' but got '2'\"; exit 39",
            "is 1 here",
        ),
    ],
)
def test_the_probe_says_why_an_archive_cannot_be_used(
    bench: Bench, host: str, marker: str, answer: str, complaint: str
):
    bench.settings(MARKER=bench.folder / marker, HOST=host)
    bench.answers(answer)
    if answer and not host:
        (bench.folder / "bin/pgbackrest").rename(bench.folder / "bin/sh")
    assert (bench.call("probe"), complaint in bench.complaint) == (bool(complaint), True)


def test_the_probe_takes_one_stanza(bench: Bench):
    assert (bench.call("probe", "more"), bench.complaint[:6]) == (1, "usage:")


def list_processes(text: str) -> list[int]:
    found = []
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            found += [int(file.parent.name)] * (text.encode() in file.read_bytes())
    return found


@pytest.fixture
def spool(bench: Bench) -> Iterator[Path]:
    """The spool of a server with asynchronous pushes. It ends with that server, and so does its watcher."""
    (bench.folder / "pgbackrest-spool.pl").write_text(read_resource("spool.pl"))
    bench.settings(ASYNC=2, BREAKER_S=60)
    bench.state("ready")
    yield (made := bench.run_folder / "k.spool")
    bench.state("stopping")
    until(lambda: not made.exists() and not list_processes(f"watching {made}"), "the end of the spool")


def test_asynchronous_pushes_share_one_spool_and_one_watcher(bench: Bench, spool: Path):
    assert bench.push() == 0
    (spool / "receipt").touch()
    assert (bench.push(), (spool / "receipt").exists()) == (0, True)
    assert bench.calls == 2 * [f"--stanza=k --archive-async --spool-path={spool} archive-push pg_wal/{NAME}"]
    assert len(until(lambda: list_processes(f"watching {spool}"), "a watcher")) == 1


def test_after_an_asynchronous_failure_pushes_are_synchronous_for_a_while(bench: Bench, spool: Path):
    bench.answers("exit 82")
    assert (bench.push(), spool.exists()) == (1, False)
    subprocess.run(["sh", "-c", bench.passes(61)], check=True)
    bench.push()
    assert ["--archive-async" in call for call in bench.calls] == [True, False]


@pytest.mark.parametrize("has_pusher", [False, True])
def test_the_receipts_and_pushes_of_an_earlier_server_are_discarded(bench: Bench, spool: Path, has_pusher: bool):
    spool.mkdir()
    (spool / "receipt").touch()
    argv = ["sh", "-c", "read line", f"--spool-path={spool}{'' if has_pusher else '-of-another'}"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, start_new_session=True) as process:
        assert (bench.push(), (spool / "receipt").exists()) == (has_pusher, False)
    assert process.returncode == (-9 if has_pusher else 1)
