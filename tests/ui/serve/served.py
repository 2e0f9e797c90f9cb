"""``tuchanka serve`` as a process, and those who look at it: a plain client, and Chromium."""

import http.client
import json
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import pytest

from tests.patience import HANGS_S

if TYPE_CHECKING:
    from playwright.sync_api import Page

PROGRAM = Path(sys.executable).with_name("tuchanka")
CHROMIUM = shutil.which("chromium")
OFFLINE = ["--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"]
OFFLINE += ["--host-resolver-rules=MAP page.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
needs_chromium = pytest.mark.skipif(CHROMIUM is None, reason="needs Debian's chromium")


@dataclass
class Served:
    address: str
    process: subprocess.Popen[str]

    @contextmanager
    def open(self, path: str, method: str = "GET", **headers: str) -> Iterator[http.client.HTTPResponse]:
        """Ask for a path below the token, or for one that begins with a slash."""
        parts = urlsplit(self.address)
        with closing(http.client.HTTPConnection(parts.netloc, timeout=HANGS_S)) as connection:
            connection.request(method, path if path.startswith("/") else parts.path + path, headers=headers)
            with connection.getresponse() as answer:
                yield answer

    def get(self, path: str, method: str = "GET", **headers: str) -> tuple[int, str]:
        with self.open(path, method, **headers) as answer:
            return answer.status, answer.read().decode()

    def wait_for(self, view: str, words: str) -> str:
        """Follow a view's events until it has these words, and return it."""
        parts: dict[str, str] = {}
        end = time.monotonic() + HANGS_S
        with self.open(f"events/{view}") as events:
            while words not in (shown := "".join(parts.values())):
                line = events.readline()
                assert line, f"the events ended with {shown}"
                assert time.monotonic() < end, shown
                parts |= json.loads(line.removeprefix(b"data:").strip() or "{}")
        return shown


@contextmanager
def serving(folder: Path, *arguments: str | Path) -> Iterator[Served]:
    """Have it run in a folder; it has to end well, and without a complaint."""
    argv = [PROGRAM, "serve", "--listen", "127.0.0.1:0", *arguments]
    with subprocess.Popen(argv, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout
            yield Served(process.stdout.readline().strip(), process)
        finally:
            process.terminate()
            _, errors = process.communicate(timeout=HANGS_S)
            assert (process.returncode, errors) == (0, "")


@contextmanager
def browsing() -> Iterator[Page]:
    """Give a tab in which no script may fail. It accepts any certificate, and is not in the server's time zone."""
    from playwright.sync_api import sync_playwright  # noqa: PLC0415 - few tests need it

    with (
        sync_playwright() as driver,
        closing(driver.chromium.launch(executable_path=CHROMIUM, args=["--disable-gpu", *OFFLINE])) as browser,
    ):
        permissions = ["clipboard-read", "clipboard-write"]
        tab = browser.new_context(
            permissions=permissions, ignore_https_errors=True, timezone_id="Asia/Kathmandu"
        ).new_page()
        tab.set_default_timeout(HANGS_S * 1000)
        errors: list[object] = []
        tab.on("pageerror", lambda error: errors.append(error))  # noqa: PLW0108 - Playwright marks the function
        yield tab
        assert errors == []
