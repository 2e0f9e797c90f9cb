"""Gitea and Synapse as servers. They learn of their databases only from the output of ``tuchanka uri --json``.

Each runs in a given network namespace, and serves HTTP on a Unix socket in its own directory.
"""

import base64
import json
import socket
import subprocess
import threading
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from tests.patience import HANGS_S
from tests.real.lab import wait_for
from tests.real.network import confine

USER, PASSWORD = "alice", "not-a-secret-4c1e"


class Application(ABC):
    """A server, and a user of its HTTP API."""

    health_path: str

    def __init__(self, folder: Path, namespace: Path) -> None:
        folder.mkdir()
        self.folder, self.namespace = folder, namespace
        self.socket, self.log = folder / "http.sock", folder / "output.log"
        self.environment = {"PATH": "/usr/local/bin:/usr/bin:/bin", "HOME": str(folder)}
        # On a Unix socket, Synapse expects the client's address from a reverse proxy.
        self.headers = {"Content-Type": "application/json", "X-Forwarded-For": "127.0.0.1"}

    def start(self, *command: str | Path) -> subprocess.Popen[bytes]:
        with self.log.open("ab") as log:
            argv = confine(self.namespace, *command)
            return subprocess.Popen(
                argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.folder, env=self.environment
            )

    def run_tool(self, *command: str | Path) -> None:
        with self.start(*command) as process:
            try:
                assert process.wait(timeout=HANGS_S) == 0, self.log.read_text()[-5000:]
            finally:
                process.kill()

    @contextmanager
    def serve(self, *command: str | Path) -> Iterator[None]:
        """Run the server during the block, in which it must not exit."""

        def is_serving() -> bool:
            assert process.poll() is None, "the application has exited"
            try:
                return self.request("GET", self.health_path)[0] == HTTPStatus.OK
            except FileNotFoundError, ConnectionError:
                return False

        with self.start(*command) as process:
            try:
                wait_for(is_serving, "the application's start", every=0.5)
                yield
                assert process.poll() is None, "the application has exited"
                process.terminate()
                process.wait(timeout=HANGS_S)
            except Exception as error:
                error.add_note(f"{self.log}:\n{self.log.read_text()[-5000:]}")
                raise
            finally:
                process.kill()

    def request(self, method: str, path: str, body: object = None) -> tuple[int, bytes]:
        with closing(HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(HANGS_S)
            connection.sock.connect(str(self.socket))
            connection.request(method, path, None if body is None else json.dumps(body), self.headers)
            response = connection.getresponse()
            return response.status, response.read()

    def create(self, path: str, body: object) -> Any:
        """Return the JSON of a POST that must succeed."""
        status, answer = self.request("POST", path, body)
        assert HTTPStatus(status).is_success, (path, status, answer)
        return json.loads(answer)

    def read(self, path: str) -> Any:
        """Return the JSON of a GET, which is repeated: after a failover, a pool may still have a dead connection."""

        def try_get() -> bytes | None:
            status, answer = self.request("GET", path)
            return answer if status == HTTPStatus.OK else None

        return json.loads(wait_for(try_get, f"an answer to {path}", every=1))

    @abstractmethod
    def try_post(self, text: str) -> bool:
        """Store a text through the API, and return whether the application has acknowledged it."""

    @abstractmethod
    def list_posts(self) -> set[str]:
        """Return the texts that the API shows."""


class Gitea(Application):
    """Its posts are the titles of a repository's issues."""

    health_path = "/api/healthz"
    issues_path = f"/api/v1/repos/{USER}/notes/issues"

    @contextmanager
    def install(self, program: Path, printed: Mapping[str, Any]) -> Iterator[None]:
        """Migrate an empty database, and serve a user's repository during the block."""
        variables = printed["environment"]
        self.environment["PGSSLROOTCERT"] = variables["PGSSLROOTCERT"]  # app.ini has no such key
        template = Path(__file__).with_name("gitea.ini").read_text()
        (self.folder / "app.ini").write_text(template.format(socket=self.socket, **variables))
        gitea = (program, "--work-path", self.folder, "--config", self.folder / "app.ini")
        self.run_tool(*gitea, "migrate")
        account = (f"--username={USER}", f"--password={PASSWORD}", f"--email={USER}@example.org")
        self.run_tool(*gitea, "admin", "user", "create", *account, "--must-change-password=false")
        self.headers["Authorization"] = "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
        with self.serve(*gitea, "web"):
            self.create("/api/v1/user/repos", {"name": "notes", "private": True})
            yield

    def try_post(self, text: str) -> bool:
        return self.request("POST", self.issues_path, {"title": text})[0] == HTTPStatus.CREATED

    @contextmanager
    def keep_posting(self) -> Iterator[None]:
        """Post during the block, without retries. Each post must be acknowledged and stored, and no error logged."""
        is_over, logged = threading.Event(), len(self.log.read_text())
        answers: list[bool] = []

        def post() -> None:
            while not is_over.wait(0.5):
                answers.append(self.try_post("during planned work"))

        def count_issues() -> int:
            status, answer = self.request("GET", self.issues_path.removesuffix("/issues"))
            assert status == HTTPStatus.OK, answer
            return int(json.loads(answer)["open_issues_count"])

        before = count_issues()
        with ThreadPoolExecutor() as pool:
            posting = pool.submit(post)
            try:
                wait_for(lambda: answers, "the first post")
                yield
            finally:
                is_over.set()
        posting.result()
        errors = [line for line in self.log.read_text()[logged:].splitlines() if "[E]" in line]
        assert (errors, answers.count(False), count_issues()) == ([], 0, before + len(answers))

    def list_posts(self) -> set[str]:
        return {issue["title"] for issue in self.read(f"{self.issues_path}?limit=50")}


class Synapse(Application):
    """Its posts are the messages of a room."""

    health_path = "/health"
    room_path = ""

    @contextmanager
    def run(self, python: Path, printed: Mapping[str, Any]) -> Iterator[None]:
        """Serve during the block. Synapse migrates its database at each start."""
        settings = {
            "server_name": "example.org",
            "database": {"name": "psycopg2", "args": {"dsn": printed["libpq"], "cp_min": 2, "cp_max": 5}},
            "listeners": [{"path": str(self.socket), "type": "http", "resources": [{"names": ["client"]}]}],
            "signing_key": "ed25519 a_test " + "A" * 43,
            "macaroon_secret_key": PASSWORD,
            "enable_registration": True,
            "enable_registration_without_verification": True,
            "bcrypt_rounds": 4,
            "rc_message": {"per_second": 100, "burst_count": 100},
            "report_stats": False,
            "trusted_key_servers": [],
            "federation_domain_whitelist": [],
        }
        (self.folder / "homeserver.yaml").write_text(json.dumps(settings))
        with self.serve(python, "-m", "synapse.app.homeserver", "--config-path", "homeserver.yaml"):
            if not self.room_path:
                self.create_room()
            yield

    def create_room(self) -> None:
        account = {"username": USER, "password": PASSWORD, "auth": {"type": "m.login.dummy"}}
        token = self.create("/_matrix/client/v3/register", account)["access_token"]
        self.headers["Authorization"] = f"Bearer {token}"
        room = self.create("/_matrix/client/v3/createRoom", {})["room_id"]
        self.room_path = f"/_matrix/client/v3/rooms/{room}"

    def try_post(self, text: str) -> bool:
        path = f"{self.room_path}/send/m.room.message/{text.encode().hex()}"
        return self.request("PUT", path, {"msgtype": "m.text", "body": text})[0] == HTTPStatus.OK

    def list_posts(self) -> set[str]:
        events = self.read(f"{self.room_path}/messages?dir=b&limit=50")["chunk"]
        return {event["content"]["body"] for event in events if event["type"] == "m.room.message"}
