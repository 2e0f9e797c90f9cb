"""Measures the progress of processes, and supervises long work as a transient systemd unit.

This module's text is sent with each call, because an adopted or outdated node does not have the package. It therefore
imports only the standard library, and keeps to Python 3.6, which Red Hat 8 and SUSE 15 have.

A supervisor locks the file ``running`` in its directory while it lives, and rewrites the file ``state`` every
second. Other versions of tuchanka read both files, so their form must not change.
"""

import fcntl
import os
import pwd
import re
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

MARK = "TUCHANKA_WORK"
STEP_BYTES, STEP_TICKS = 1 << 20, 100
"""The least that counts as progress: a program that only waits also polls, and answers keepalives."""
KEPT_BYTES = 1 << 18
RATE_WINDOW_S = 30
LONGEST_PAUSE_S = 2
"""Well below the timeouts of the programs' connections."""


class Process(NamedTuple):
    """Fields of proc_pid_stat(5)."""

    name: str
    state: str
    parent: int
    ticks: int


class Job(NamedTuple):
    """A ``work_unit.Work`` for the node. A step is its command, input, user, and whether it is a cleanup."""

    labels: "dict[str, str]"
    unit: str
    steps: "list[tuple[list[str], str, str | None, bool]]"
    program: str
    counter: str
    total_bytes: int
    throttle_rate: int
    server: str
    still_s: float


def read_file(path: str) -> str:
    """Return a file's text, or an empty string: processes end at any moment."""
    with suppress(OSError):
        return os.fsdecode(Path(path).read_bytes())
    return ""


def list_processes() -> "dict[int, Process]":
    """Return all other processes by their IDs."""
    processes = {}
    for pid in (int(entry.name) for entry in os.scandir("/proc") if entry.name.isdigit()):
        head, _, tail = read_file(f"/proc/{pid}/stat").rpartition(") ")
        if head and pid != os.getpid():
            stat = tail.split()
            processes[pid] = Process(head.partition("(")[2], stat[0], int(stat[1]), int(stat[11]) + int(stat[12]))
    return processes


def add_descendants(processes: "dict[int, Process]", pids: "set[int]") -> "set[int]":
    """Return those of the processes that exist, with their descendants."""
    children = {pid for pid, process in processes.items() if process.parent in pids} - pids
    return add_descendants(processes, pids | children) if children else pids & set(processes)


def _find_marked(processes: "dict[int, Process]", mark: str) -> "set[int]":
    """Return the PIDs whose environment has the job ID ``mark``, with their descendants."""
    marked = {pid for pid in processes if f"{MARK}={mark}" in read_file(f"/proc/{pid}/environ").split("\0")}
    return add_descendants(processes, marked)


def _read_title(pid: int) -> str:
    return read_file(f"/proc/{pid}/cmdline").replace("\0", " ")


def _add_counters(path: str, pattern: str) -> int:
    """Return the sum of the counters in a /proc file whose names match the pattern."""
    return sum(map(int, re.findall(rf"(?m)^(?:{pattern}): +(\d+)", read_file(path))))


def _add_steps(steps: "dict[str, int]", name: str, process: Process, io_file: str) -> None:
    """Add a process's I/O and CPU time to the progress counter ``steps[name]``.

    While the process waits for the disk, a further counter grows as the kernel's dirty pages shrink.
    """
    steps[name] = steps.get(name, 0) + _add_counters(io_file, "[rw]char") // STEP_BYTES + process.ticks // STEP_TICKS
    if process.state == "D":
        steps[f"flush-{name}-{steps[name]}"] = (1 << 24) - (_add_counters("/proc/meminfo", "Dirty|Writeback") >> 10)


def _measure_server(processes: "dict[int, Process]", data: str, steps: "dict[str, int]") -> None:
    """Add progress counters to ``steps`` for the server in ``data``, unless it is ready for connections.

    Its startup, checkpointer, walsender and archiver processes count by the WAL segment in their titles, or else by
    I/O and CPU time. The keys name the role and not the PID, so that retries are no progress.
    """
    lines = read_file(f"{data}/postmaster.pid").split("\n")
    if "".join(lines[7:]).startswith("ready"):
        return
    for pid in (pid for pid, process in processes.items() if str(process.parent) == lines[0]):
        for role, activity in re.findall(r": (startup|checkpointer|walsender|archiver)\b(.*)", _read_title(pid)):
            name = f"{role}-{sum(os.fsencode(data))}"
            segment = re.search(r"\b[0-9A-F]{8}([0-9A-F]{8})([0-9A-F]{8})\b", activity)
            if segment:
                steps[f"{name}-segment"] = int(segment[1], 16) * 4096 + int(segment[2], 16)
            else:
                process = processes[pid]._replace(ticks=0) if role == "walsender" else processes[pid]
                _add_steps(steps, name, process, f"/proc/{pid}/task/{pid}/io")  # without its ended children


def measure_work(processes: "dict[int, Process]", selection: "list[str]") -> "dict[str, int]":
    """Return name → progress counter (I/O, CPU time or WAL segment) for the selected processes.

    Work makes progress while the sum of each name's highest value grows.

    ``mark=TEXT`` and ``command=REGEX`` select processes with their descendants, ``pid=NUMBER`` one process, and
    ``server=DATA`` a server while it starts, recovers or stops.
    """
    steps: dict[str, int] = {}
    pids = {pid for pid in processes if f"pid={pid}" in selection}
    for key, _, value in (word.partition("=") for word in selection):
        if key == "mark":
            pids |= _find_marked(processes, value)
        elif key == "command":
            matching = {pid for pid in processes if re.match(rf"\S*{value}", _read_title(pid))}
            pids |= add_descendants(processes, matching)
        elif key == "server":
            _measure_server(processes, value, steps)
    for pid in pids:
        _add_steps(steps, str(pid), processes[pid], f"/proc/{pid}/io")
    return steps


def print_steps() -> None:
    """Print ``NAME COUNTER`` for the progress of each process that the arguments select; see ``measure_work``."""
    steps = measure_work(list_processes(), sys.argv[1:])
    sys.stdout.writelines(f"{name} {steps[name]}\n" for name in sorted(steps))


def _send_signal(pids: "list[int]", number: int) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


class Progress:
    """What a job's programs have written and done so far."""

    def __init__(self, job: Job) -> None:
        self.job, self.output = job, {"stdout": b"", "stderr": b""}
        self.done, self.total, self.share, self.phase, self.is_reported = 0, job.total_bytes, 0.0, b"", False
        self.began = self.progressed = self.sampled = time.monotonic()
        self.moved: dict[int, int] = {}
        self.highest: dict[str, int] = {}
        self.samples: list[tuple[float, int]] = []

    def take_line(self, stream: str, line: bytes) -> None:
        """Read a line of output: pg_basebackup and pg_rewind report kilobytes, and pgBackRest a percentage."""
        report = re.match(rb"\s*(\d+)/(\d+) kB", line)
        if report:
            self.done, self.total = int(report[1]) << 10, int(report[2]) << 10
            self.phase, self.is_reported = b"", True
        elif re.search(rb"\bP\d+ +(DETAIL|INFO): ", line):
            for percentage in re.findall(rb", (\d+\.?\d*)%\)", line):
                self.share = float(percentage) / 100
        else:
            self.output[stream] = (self.output[stream] + line)[-KEPT_BYTES:]
            if line[:1].isalpha():
                self.phase = b" ".join(line.split())[:60]

    def count_moved(self, workers: "list[int]") -> int:
        """Return the bytes that the workers have moved since the last call."""
        before = sum(self.moved.values())
        for pid in workers:
            moved = _add_counters(f"/proc/{pid}/task/{pid}/io", self.job.counter)
            self.moved[pid] = max(moved, self.moved.get(pid, 0))
        return sum(self.moved.values()) - before

    def take_sample(self, steps: "dict[str, int]", now: float) -> "dict[str, int | bytes]":
        """Update the job's progress from the counters ``steps``; return its bytes, rate, phase and times."""
        if not self.is_reported:
            moved = sum(self.moved.values())
            if not self.job.total_bytes and self.share > 0.01:
                self.total = int(moved / self.share)
            self.done = min(max(moved, int(self.share * self.total)), self.total or moved)
        for name, count in {**steps, "done": self.done >> 20}.items():
            if count > self.highest.get(name, 0):
                self.highest[name], self.progressed = count, now
        recent = [
            (then, done) for then, done in self.samples if now - then <= RATE_WINDOW_S and 0 < done <= self.done
        ]
        self.samples, self.sampled = [*recent, (now, self.done)], now
        rate = int((self.done - recent[0][1]) / (now - recent[0][0])) if recent else 0
        times = {"elapsed": int(now - self.began), "idle": int(now - self.progressed)}
        return {"done": self.done, "total": self.total, "rate": rate, "phase": self.phase, **times}


class Supervisor:
    """Runs a job's steps until one fails, makes no progress, or is stopped by a signal; a cleanup always runs.

    ``share_link`` is ``LinkShare.adjust``, for a job that transfers data.
    """

    def __init__(self, directory: str, job: Job, share_link: "Callable[[set[int]], None] | None" = None) -> None:
        self.share_link = share_link
        self.directory, self.job, self.progress = Path(directory), job, Progress(job)
        stop = f"systemctl stop {job.unit}" if job.unit else f"kill {os.getpid()}"
        self.state: dict[str, object] = {**job.labels, "total": job.total_bytes, "pid": os.getpid(), "stop": stop}
        self.failure, self.debt = "", 0.0

    def run(self) -> None:
        """Do the job, and leave its result in the file ``state``."""
        os.umask(0o077)
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, lambda *_: self._fail("stopped"))
        fcntl.flock(os.open(self.directory / "running", os.O_WRONLY | os.O_CREAT, 0o600), fcntl.LOCK_EX)
        self._write_state()
        status = 0
        for step, (argv, stdin, user, is_cleanup) in enumerate(self.job.steps, 1):
            if is_cleanup or not (status or self.failure):
                result = self._follow_step(self._spawn(argv, stdin, user), is_cleanup)
                if result and not status:
                    status, self.state["step"] = result, step
        self.state.update(self.progress.output, status=status or int(bool(self.failure)), failure=self.failure)
        if self.state["status"]:
            self._kill_processes()
        self._write_state()

    def _fail(self, failure: str) -> None:
        """Record why the job must end, unless it has a reason already."""
        self.failure = self.failure or failure

    def _write_state(self) -> None:
        """Replace the file ``state`` atomically with the job's state, as URL-quoted ``KEY=VALUE`` lines."""
        texts = {key: value if isinstance(value, bytes) else str(value) for key, value in self.state.items()}
        lines = "".join(f"{key}={quote(texts[key], '/ :')}\n" for key in texts)
        (self.directory / "state.new").write_text(lines, encoding="utf-8")
        (self.directory / "state.new").replace(self.directory / "state")

    def _spawn(self, argv: "list[str]", stdin: str, user: "str | None") -> "subprocess.Popen[bytes]":
        """Start a step's command as ``user``, with the job's ID in its environment and pipes for its output."""
        if user and os.geteuid() == 0:
            argv = ["setpriv", f"--reuid={user}", f"--regid={pwd.getpwnam(user).pw_gid}", "--init-groups", *argv]
        argv = ["sh", "-c", 'umask 022; exec env "$@"', "step", f"{MARK}={self.job.labels['id']}", *argv]
        (self.directory / "input").write_bytes(stdin.encode())
        with (self.directory / "input").open("rb") as file:
            (self.directory / "input").unlink()
            return subprocess.Popen(argv, stdin=file, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def _follow_step(self, child: "subprocess.Popen[bytes]", is_cleanup: bool) -> int:
        """Monitor and throttle a step until it ends; return its exit status. A server may keep its pipes open."""
        pipes = {getattr(child, stream).fileno(): stream for stream in self.progress.output}
        partial, rate = dict.fromkeys(self.progress.output, b""), self.job.throttle_rate
        workers: list[int] = []
        listed, counted = 0.0, time.monotonic()
        while child.poll() is None:
            self._read_pipes(pipes, partial, 0.01 if rate or not pipes else 0.1 if self.share_link else 0.2)
            now = time.monotonic()
            is_due = now - self.progress.sampled >= 1
            if (is_due or rate or self.share_link) and now - listed >= 0.1:
                processes, listed = list_processes(), now
                workers = self._tend_processes(processes, child.pid)
            self.debt = max(-rate, self.debt + self.progress.count_moved(workers) - (now - counted) * rate)
            counted = now
            if is_due:
                self._report_progress(processes, now)
            if rate and self.debt > 0:  # the workers pause until their average is below the limit again
                _send_signal(workers, signal.SIGSTOP)
                time.sleep(min(self.debt / rate, LONGEST_PAUSE_S))
                _send_signal(workers, signal.SIGCONT)
            if self.failure and not is_cleanup:
                self._kill_processes()
        while self._read_pipes(pipes, partial, 0):
            pass
        for stream, line in partial.items():
            self.progress.take_line(stream, line)
        return child.returncode if child.returncode >= 0 else 128 - child.returncode

    def _tend_processes(self, processes: "dict[int, Process]", step: int) -> "list[int]":
        """Limit the bandwidth of the process ``step`` and its descendants; return the PIDs of the job's program."""
        family = add_descendants(processes, {step})
        if self.share_link:
            self.share_link(family)
        return [pid for pid in family if processes[pid].name == self.job.program]

    def _read_pipes(self, pipes: "dict[int, str]", partial: "dict[str, bytes]", timeout_s: float) -> bool:
        """Pass the lines that are ready to ``progress``, and say whether any pipe was readable."""
        ready = select.select(list(pipes), [], [], timeout_s)[0]
        for pipe in ready:
            stream, data = pipes[pipe], os.read(pipe, 1 << 16)
            if not data:
                del pipes[pipe]
            lines = (partial[stream] + data).splitlines(keepends=True)
            partial[stream] = lines.pop() if lines and not lines[-1].endswith((b"\r", b"\n")) else b""
            for line in lines:
                self.progress.take_line(stream, line)
        return bool(ready)

    def _report_progress(self, processes: "dict[int, Process]", now: float) -> None:
        """Measure the job's progress, write it to the state file, and fail the job if it has stalled."""
        selection = f"server={self.job.server}" if self.job.server else f"mark={self.job.labels['id']}"
        self.state.update(self.progress.take_sample(measure_work(processes, [selection]), now))
        if now - self.progress.progressed > self.job.still_s:
            self._fail("stalled")
        with suppress(OSError):  # a full /run is no reason to end the work: the next write may succeed
            self._write_state()

    def _kill_processes(self) -> None:
        """Kill all processes of the job, and repeat that for up to 5 s until none is left."""
        for _ in range(100):
            processes = list_processes()
            alive = [pid for pid in _find_marked(processes, self.job.labels["id"]) if processes[pid].state != "Z"]
            if not alive:
                return
            _send_signal(alive, signal.SIGKILL)
            time.sleep(0.05)


def launch(directory: str, job: Job, source: str, timeout_s: float) -> None:
    """Start a supervisor from this module's ``source``, which also defines SHARE_LINK, and wait for its state."""
    program, state = Path(directory, "program.py"), Path(directory, "state")
    if os.geteuid() != 0 or not Path("/run/systemd/system").is_dir():
        job = job._replace(unit="")
    # The job may contain secrets, so it has a line that no traceback shows.
    program.write_bytes(f"{source}\nJOB = {job!a}\nSupervisor({directory!a}, JOB, SHARE_LINK).run()\n".encode())
    command = [sys.executable, "-IS", str(program)]
    environment = {"PATH": os.environ["PATH"], "LANG": "C.UTF-8"}  # without the mark by which the caller is killed
    if job.unit:
        run = ["systemd-run", "--quiet", "--collect", f"--unit={job.unit}", "--setenv=LANG=C.UTF-8"]
        run += ["--description=tuchanka: {kind} of {instance}".format(**job.labels), "--property=OOMPolicy=continue"]
        run += ["--property=TasksMax=infinity", f"--property=KillMode={'process' if job.server else 'mixed'}"]
    else:
        run = ["sh", "-c", 'setsid "$@" < /dev/null > "$0" 2>&1 &', f"{directory}/errors"]
    deadline = time.monotonic() + timeout_s
    status = subprocess.call([*run, *command], env=environment, cwd="/")
    while not state.exists():
        if status or time.monotonic() > deadline:
            sys.exit(f"error: the supervisor {job.unit or program} did not start")
        time.sleep(0.005)
