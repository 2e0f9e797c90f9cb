"""The command, by what it answers."""

import http.client
import re
import shutil
import signal
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from tests.conftest import ROOT
from tests.measure.analysis.forged import power_loss
from tests.measure.heartbeat.server import USER, binaries, created
from tests.measure.session.replicated import Measurement, conninfo
from tests.patience import HANGS_S, until
from tests.ports import reserve_port
from tests.ui.serve.served import Served, browsing, needs_chromium, serving
from tuchanka.measure.events.history import FILE, to_json
from tuchanka.ui.cli.main import main
from tuchanka.ui.report.write import write_reports
from tuchanka.ui.serve.page import format_clock
from tuchanka.ui.serve.register import Entry, announce_run, page_address
from tuchanka.ui.serve.web import MOVED

pytestmark = pytest.mark.slow
PROGRAMS = binaries()
HAPROXY = shutil.which("haproxy") or shutil.which("/usr/sbin/haproxy")
MARKUP = "<b>&'\"ö"


def record(folder: Path) -> None:
    folder.mkdir(parents=True)
    (folder / FILE).write_text("".join(f"{to_json(event)}\n" for event in power_loss()))
    write_reports(folder, power_loss(), ())


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    folder = tmp_path_factory.mktemp("page")
    for name in ("before", MARKUP):
        record(folder / "tuchanka-reports" / name)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(folder / "state"))
        patch.delenv("SUDO_USER", raising=False)
        yield folder


@pytest.fixture(scope="module")
def served(home: Path) -> Iterator[Served]:
    with serving(home, "--lab", home / "lab") as page:
        page.wait_for("runs", "before")
        yield page


def key(home: Path, name: str) -> str:
    return Entry(home / "tuchanka-reports" / name).key


@pytest.mark.parametrize("path", ["", "runs", "events/runs", "static/page.js", "compare"])
def test_nothing_without_the_token_and_nothing_but_reading(served: Served, path: str):
    assert served.get(f"/{path}")[0] == served.get(f"/wr%C3%B6ng/{path}")[0] == 403
    assert served.get(path, Host="other.example")[0] == served.get(path, Origin="https://other.example")[0] == 403
    assert served.get(path, "POST")[0] == 405


def test_without_a_lab_it_says_how_to_make_one(served: Served, home: Path):
    assert f"tuchanka up --lab {home}/lab</code>" in served.wait_for("clusters", "there is no lab")
    assert page_address(with_token=True) == f"{served.address}running"


def test_names_stay_text(served: Served):
    _, page = served.get("runs")
    assert "&lt;b&gt;&amp;&#39;&#34;ö" in page
    assert MARKUP not in page


def test_of_a_folder_only_the_report_and_the_evidence_are_served(served: Served, home: Path):
    kept, run = home / "tuchanka-reports/before/evidence", f"run/{key(home, 'before')}"
    kept.mkdir()
    (kept / "said.html").write_text("said")
    (home / "private").write_text("private")
    (kept / "link").symlink_to(home / "private")
    for name, kind in (("report.html", "text/html"), ("evidence/said.html", "text/plain")):
        with served.open(f"{run}/{name}") as answer:
            assert (answer.status, answer.headers.get_content_type()) == (200, kind)
            assert answer.headers["Content-Security-Policy"].startswith("sandbox;")
    for name in (FILE, "evidence", "evidence/link", "evidence/../../../private", "evidence/%00"):
        assert served.get(f"{run}/{name}")[0] == 404


def test_the_link_of_a_moved_run_says_what_has_happened(served: Served, tmp_path: Path):
    record(folder := tmp_path / "moved")
    with announce_run(folder):
        served.wait_for("runs", Entry(folder).key)
        folder.rename(tmp_path / "elsewhere")
        assert served.get(f"run/{Entry(folder).key}/report.html") == (404, MOVED)
    until(lambda: Entry(folder).key not in served.get("runs")[1])


def test_runs_are_compared_and_no_run_is_added(served: Served, home: Path):
    asked, listed = f"compare?run={key(home, MARKUP)}&run={key(home, 'before')}", served.get("runs")
    until(lambda: served.get(asked)[0] != 202)
    assert "ö beside before" in served.get(asked)[1]
    assert served.get("runs")[1].partition("<main>")[2] == listed[1].partition("<main>")[2]


def test_a_damaged_run_says_so_and_hides_no_other(served: Served, tmp_path: Path):
    (tmp_path / FILE).write_text("something else\n")
    with announce_run(tmp_path):
        served.wait_for("running", "not an event of a history")
        assert "took no writes" in served.wait_for("runs", "be read")
        (tmp_path / FILE).unlink()
    served.wait_for("running", "Nothing runs now")


@pytest.mark.skipif(PROGRAMS is None, reason="needs PostgreSQL's server programs and a user to run them")
def test_a_measurement_from_its_beats_to_its_report(served: Served, tmp_path: Path):
    assert PROGRAMS
    with created(PROGRAMS) as server:
        server.sql(f"GRANT CREATE ON DATABASE postgres TO {USER}", database="postgres")
        with Measurement(tmp_path, conninfo(server), "--name", MARKUP) as measurement:
            assert MARKUP not in served.wait_for("running", '" class="acknowledged"/>')
            server.crash()
            served.wait_for("running", "without a write")
            server.start()
            served.wait_for("running", "<td>outage of ")
            measurement.end()
            served.wait_for("running", f'<iframe src="run/{Entry(measurement.out).key}/report.html"')
            assert re.search(r"live page: http://127.0.0.1:\d+/TOKEN/running", measurement.printed)


@pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")
def test_tls_and_an_end_while_somebody_looks(home: Path, tmp_path: Path):
    make = "openssl req -x509 -newkey ed25519 -nodes -keyout key -out crt -subj /CN=page"
    argv = [*make.split(), "-addext", "subjectAltName=IP:127.0.0.1"]
    subprocess.run(argv, cwd=tmp_path, capture_output=True, check=True, timeout=HANGS_S)
    with serving(home, "--runs-only", "--certificate", tmp_path / "crt", "--key", tmp_path / "key") as page:
        address, trust = urlsplit(page.address), ssl.create_default_context(cafile=tmp_path / "crt")
        assert address.scheme == "https"
        with closing(http.client.HTTPSConnection(address.netloc, context=trust, timeout=HANGS_S)) as connection:
            connection.request("GET", f"{address.path}events/runs")
            with connection.getresponse() as events:
                assert events.readline().startswith(b"data: ")
                page.process.terminate()
                events.read()
        page.process.wait(HANGS_S)


@needs_chromium
@pytest.mark.skipif(not (HAPROXY and shutil.which("openssl")), reason="needs haproxy and openssl")
@pytest.mark.usefixtures("home")
@pytest.mark.parametrize("prefix", ["", "/api/monitor"])
def test_the_page_is_live_behind_the_reverse_proxy_of_the_manual(tmp_path: Path, prefix: str):
    make = "openssl req -x509 -newkey rsa:2048 -nodes -keyout page.pem.key -out page.pem -subj /CN=page.test"
    subprocess.run(make.split(), cwd=tmp_path, capture_output=True, check=True, timeout=HANGS_S)
    front, back = reserve_port(), reserve_port()
    manual = (ROOT / "docs/monitor.md").read_text().partition("## Watch in a browser")[2]
    config = manual.partition("```text\n")[2].partition("```")[0].replace("/etc/haproxy", str(tmp_path))
    if prefix:
        config += f"    http-request deny unless {{ path_beg {prefix}/ }}\n"
        config += f"    http-request replace-path {prefix}(/.*) \\1\n"
    (tmp_path / "haproxy.cfg").write_text(config.replace(":443", f"127.0.0.1:{front}").replace(":8750", f":{back}"))
    options = ("--runs-only", "--listen", f"127.0.0.1:{back}", "--url", f"https://page.test:{front}{prefix}")

    def is_listening() -> bool:
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", front)) == 0

    with (
        serving(tmp_path, *options) as page,
        browsing() as tab,
        subprocess.Popen([HAPROXY, "-db", "-f", tmp_path / "haproxy.cfg"]) as proxy,
    ):
        try:
            until(is_listening)
            assert tab.goto(f"https://page.test:{front}{prefix}/runs").status == 403
            tab.goto(f"{page.address}runs")
            tab.wait_for_selector("#link:has-text('live')")
            record(tmp_path / "meanwhile")
            (tmp_path / "tuchanka-reports").mkdir()
            (tmp_path / "meanwhile").rename(tmp_path / "tuchanka-reports/meanwhile")
            tab.click("li:has-text('meanwhile') a")
            tab.wait_for_selector("h1:has-text('took no writes')")
            tab.goto(f"{page.address}runs")
            tab.wait_for_selector("#link:has-text('live')")
        finally:
            proxy.terminate()
        tab.wait_for_selector("#stale")
        last_heard = tab.text_content("#heard")
    assert last_heard in {format_clock(time.time() - age_s) for age_s in range(int(4 * HANGS_S))}


def test_what_keeps_it_from_starting_is_one_line(served: Served, home: Path, capsys: pytest.CaptureFixture[str]):
    for arguments, status, words in (
        (["--listen", urlsplit(served.address).netloc], 3, "can't listen on this address"),
        (["--listen", "127.0.0.1:0", "--certificate", str(home / "none")], 2, "can't be used"),
        (["--key", "key"], 2, "--key needs --certificate"),
    ):
        assert main(["serve", "--runs-only", *arguments]) == status
        (line,) = capsys.readouterr().err.splitlines()
        assert words in line


@pytest.mark.long
@needs_chromium
def test_by_keyboard_on_a_phone(served: Served, home: Path, tmp_path: Path):
    with browsing() as tab:
        tab.set_viewport_size({"width": 400, "height": 800})
        tab.goto(served.address)
        for pressed in ("Tab", "Tab", "Tab", "Tab", "Enter"):
            tab.keyboard.press(pressed)
        tab.wait_for_selector("#toast:has-text('Copied')")
        assert tab.evaluate("navigator.clipboard.readText()").endswith(f"tuchanka up --lab {home}/lab")
        tab.goto(f"{served.address}runs")
        for name in ("before", MARKUP):
            tab.locator(f"[value='{key(home, name)}']").press("Space")
        (tmp_path / FILE).touch()
        with announce_run(tmp_path):  # a new first line moves no tick to another run
            tab.wait_for_selector(".pill:has-text('running')")
            assert tab.evaluate("document.documentElement.scrollWidth") == 400
            tab.get_by_role("button", name="Compare").press("Enter")
            tab.wait_for_selector("h1:has-text('2 trials compared'):has-text('before'):has-text('ö')")
            (tmp_path / FILE).unlink()
        boxes = [dot.bounding_box() for dot in tab.locator("circle.dot").all()]
        assert [box and 0 < box["x"] < 392 and box["y"] < 800 for box in boxes] == [True, True]


@pytest.mark.long
@needs_chromium
@pytest.mark.usefixtures("home")
def test_a_page_says_that_it_is_cut_off_and_catches_up(tmp_path: Path):
    same = ("--runs-only", "--token-file", tmp_path / "token")
    with browsing() as tab:
        with serving(tmp_path, *same) as first:
            tab.goto(f"{first.address}runs")
            tab.wait_for_selector("#link:has-text('live')")
            first.process.send_signal(signal.SIGSTOP)  # as after a sleep: the connection is there, and says nothing
            try:
                tab.wait_for_selector("#stale")
            finally:
                first.process.send_signal(signal.SIGCONT)
            tab.wait_for_selector("#stale", state="hidden")
        tab.wait_for_selector("#stale")
        record(tmp_path / "tuchanka-reports/meanwhile")
        with serving(tmp_path, *same, "--listen", urlsplit(first.address).netloc):
            tab.wait_for_selector("text=meanwhile")
            assert tab.is_hidden("#stale")
