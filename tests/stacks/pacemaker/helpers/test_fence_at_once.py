"""The fence agent that counts the watchdog's time from when it asks the device; fakes stand in for all it calls.

Its time passes when a fake says so: a device that fails or hangs says first that the watchdog's is over.
"""

import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.patience import HANGS_S, until
from tests.stacks.pacemaker.helpers.clock import own_clock
from tuchanka.stacks.pacemaker.render.helpers import text

pytestmark = [pytest.mark.slow, pytest.mark.skipif(shutil.which("perl") is None, reason="no perl on this host")]

# An agent whose answer is in a file: what it is to do.
AGENT = """#!/bin/sh
here=$(dirname "$0")
if [ "$1" = -o ]; then
    echo '<resource-agent name="fence_test" shortdesc="x">'
    echo '	<parameters>'
    echo '	</parameters>'
    echo '</resource-agent>'
    exit 0
fi
cat > "$here/stdin"
echo asked >> "$here/asked"
. "$here/does"
"""
QUORUMTOOL = """#!/bin/sh
cat "$(dirname "$0")/membership"
"""
LOGGER = """#!/bin/sh
for last; do :; done
echo "$last" >> "$(dirname "$0")/log"
"""
MEMBERSHIP = """\
Quorum information
------------------
Quorate:          {quorate}

Membership information
----------------------
    Nodeid      Votes    Qdevice Name
         1          1    A,V,NMW pg1 (local)
{others}         0          1            Qdevice
"""
MEMBER = "         2          1    A,V,NMW pg2\n"
WATCHDOG_S = 20
ALMOST, LATER = 'echo 19.8 > "$here/clock"', 'echo 21 > "$here/clock"'
SEEN = Path(__file__).parents[1] / "seen"


class Bench:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        programs = {
            "fence_test": AGENT,
            "fence_test_at_once": text("fence_at_once.pl"),
            "corosync-quorumtool": QUORUMTOOL,
            "logger": LOGGER,
        }
        for name, content in programs.items():
            (folder / name).write_text(content)
            (folder / name).chmod(0o755)
        self.environment = {"PATH": f"{folder}:/usr/bin:/bin", **own_clock(folder)}
        self.members(lost=True)

    def members(self, *, lost: bool, quorate: bool = True) -> None:
        others = "" if lost else MEMBER
        shown = MEMBERSHIP.format(quorate="Yes" if quorate else "No", others=others)
        (self.folder / "membership").write_text(shown)

    def run(self, does: str, action: str = "off", more: str = f"watchdog_timeout={WATCHDOG_S}\n") -> int:
        (self.folder / "does").write_text(does)
        done = subprocess.run(
            [self.folder / "fence_test_at_once"],
            input=f"action={action}\nnodename=pg2\nip=192.0.2.1\n{more}",
            text=True,
            capture_output=True,
            check=False,
            env=self.environment,
            timeout=HANGS_S,
        )
        return done.returncode

    def read(self, name: str) -> str:
        file = self.folder / name
        return file.read_text() if file.exists() else ""

    def nothing_is_left(self) -> bool:
        """Whether all processes that were begun here have ended: the kernel ends what is killed a moment later."""
        return subprocess.run(["pgrep", "-f", str(self.folder)], capture_output=True, check=False).returncode == 1


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    return Bench(tmp_path)


def test_its_metadata_are_the_agent_s_with_one_parameter_more(bench: Bench):
    done = subprocess.run(
        [bench.folder / "fence_test_at_once"], input="action=metadata\n", text=True, capture_output=True, check=True
    )
    assert '<resource-agent name="fence_test_at_once"' in done.stdout
    assert '<parameter name="watchdog_timeout"' in done.stdout
    assert done.stdout.index("watchdog_timeout") < done.stdout.index("</parameters>")
    named = subprocess.run(
        [bench.folder / "fence_test_at_once", "-o", "metadata"], text=True, capture_output=True, check=True
    )
    assert named.stdout == done.stdout


@pytest.mark.parametrize("status", [0, 1, 2])
@pytest.mark.parametrize("action", ["status", "monitor", "on", "off"])
def test_without_a_watchdog_behind_it_it_is_the_agent(bench: Bench, action: str, status: int):
    assert bench.run(f"exit {status}", action, more="") == status
    assert bench.read("stdin") == f"action={action}\nnodename=pg2\nip=192.0.2.1\n"


@pytest.mark.parametrize(("action", "least"), [("monitor", 10), ("off", 0)])
def test_a_monitor_leaves_the_processor_to_what_can_not_wait(bench: Bench, action: str, least: int):
    bench.run('nice > "$here/nice"; exit 0', action)
    assert int(bench.read("nice")) == max(os.nice(0), least)


@pytest.mark.parametrize("status", [0, 1, 2])
def test_only_a_fencing_waits_for_the_watchdog(bench: Bench, status: int):
    assert bench.run(f"exit {status}", "status") == status
    assert "watchdog_timeout" not in bench.read("stdin")


@pytest.mark.parametrize("action", ["off", "reboot"])
def test_a_device_that_says_off_ends_it(bench: Bench, action: str):
    assert bench.run("exit 0", action) == 0
    assert bench.read("log") == "fencing: pg2 is off: its device said so after 0.00 s\n"
    until(bench.nothing_is_left, "the end of the agent")


@pytest.mark.parametrize(
    ("does", "said", "words"),
    [
        # A moment before the watchdog's time is over: nobody asks it again.
        (f"{ALMOST}; echo 2026-01-01 10:00:00,123 ERROR: no route >&2; exit 1", "19.80", "no route"),
        (f"{LATER}; sleep 1000", "21.00", "gave no answer"),
    ],
)
def test_a_device_that_fails_or_hangs_costs_nothing(bench: Bench, does: str, said: str, words: str):
    assert bench.run(does) == 0
    log = f"fencing: pg2 is taken for reset by its watchdog {said} s after the request; its device: {words}"
    assert bench.read("log").rstrip() == log
    until(bench.nothing_is_left)


def test_a_device_that_failed_is_asked_again(bench: Bench):
    assert bench.run('[ "$(wc -l < "$here/asked")" -gt 1 ] || exit 1\nexit 0') == 0
    assert "its device said so" in bench.read("log")


@pytest.mark.parametrize(("lost", "quorate"), [(False, True), (True, False)])
def test_a_member_and_what_has_no_quorum_s_word_are_left_to_the_next_level(bench: Bench, lost: bool, quorate: bool):
    bench.members(lost=lost, quorate=quorate)
    assert bench.run("exit 1") == 1
    assert bench.read("log") == ""


def test_one_that_is_a_member_again_when_the_time_is_over_is_not_taken_for_reset(bench: Bench):
    joins = f'cp "{bench.folder}/later" "{bench.folder}/membership"'
    bench.members(lost=False)
    shutil.copy(bench.folder / "membership", bench.folder / "later")
    bench.members(lost=True)
    assert bench.run(f"{joins}; {LATER}; exit 1") == 1
    assert "pg2 is not fenced: it is a member, or there is no quorum" in bench.read("log")


def test_without_corosync_s_word_nothing_is_taken_for_reset(bench: Bench):
    (bench.folder / "corosync-quorumtool").write_text("#!/bin/sh\nexit 1\n")
    assert bench.run(f"{LATER}; exit 1") == 1


@pytest.mark.parametrize(
    ("shown", "member"),
    [
        ("pg22", False),
        ("pg2-b", False),
        ("my-pg2", False),
        ("pg2", True),
        ("pg2 (local)", True),
        ("pg2.example", True),
    ],
)
@pytest.mark.parametrize("columns", ["A,V,NMW ", "NR ", ""])
def test_a_member_is_known_by_its_whole_name(bench: Bench, shown: str, member: bool, columns: str):
    bench.members(lost=False)
    lines = bench.read("membership").replace("A,V,NMW pg2\n", f"{columns}{shown}\n")
    (bench.folder / "membership").write_text(lines)
    assert bench.run(f"{LATER}; exit 1") == int(member)


def test_members_are_found_in_what_corosync_has_printed(bench: Bench):
    recorded = (SEEN / "quorum.txt").read_text()
    (bench.folder / "membership").write_text(recorded.replace("tuchanka2b", "pg2"))
    assert bench.run("exit 1") == 1
    (bench.folder / "membership").write_text((SEEN / "no-quorum.txt").read_text())
    assert bench.run("exit 1") == 1
    (bench.folder / "membership").write_text(recorded)
    assert bench.run(f"{LATER}; exit 1") == 0


def test_a_member_s_device_that_says_off_ends_it_too(bench: Bench):
    bench.members(lost=False)
    assert bench.run("exit 0") == 0
    assert "pg2 is off: its device said so" in bench.read("log")


@pytest.mark.parametrize("status", [1, 3])
def test_a_member_s_device_is_asked_once_and_its_status_passed_on(bench: Bench, status: int):
    bench.members(lost=False)
    assert bench.run(f"exit {status}") == status
    assert bench.read("asked") == "asked\n"


def test_what_a_device_s_agent_leaves_behind_costs_nothing(bench: Bench):
    left = 'sh -c "sleep 1000; : $here" & echo ERROR: half done >&2'
    assert bench.run(f'{left}; [ "$(wc -l < "$here/asked")" -gt 1 ] || exit 1\nexit 0') == 0
    assert "its device said so" in bench.read("log")
    until(bench.nothing_is_left)


@pytest.mark.parametrize("more", ["", "watchdog_timeout=20\n"])
def test_pacemaker_s_end_of_a_late_agent_reaches_the_device_s(bench: Bench, more: str):
    bench.members(lost=False)
    (bench.folder / "does").write_text("sleep 60")
    with subprocess.Popen(
        [bench.folder / "fence_test_at_once"],
        stdin=subprocess.PIPE,
        env=bench.environment,
        start_new_session=True,
    ) as agent:
        assert agent.stdin is not None
        agent.stdin.write(f"action=off\nnodename=pg2\n{more}".encode())
        agent.stdin.close()
        until(lambda: bench.read("asked"))
        os.killpg(agent.pid, signal.SIGKILL)
    until(bench.nothing_is_left)


def test_a_reboot_ends_when_the_node_is_off_and_then_powers_it_on(bench: Bench):
    does = 'head -n 1 "$here/stdin" >> "$here/actions"'
    waits = 'if grep -q action=on "$here/stdin"; then until [ -e "$here/ended" ]; do sleep 0.05; done; fi'
    assert bench.run(f"{waits}; {does}", "reboot") == 0
    assert bench.read("actions") == "action=off\n"
    (bench.folder / "ended").touch()
    until(bench.nothing_is_left, "the end of the agent")
    assert bench.read("actions") == "action=off\naction=on\n"
