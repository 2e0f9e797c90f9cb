"""A node in a directory: the shipped agents among imitated programs and keepers."""

import os
import pwd
import socket
import struct
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import tuchanka.node
from tests.patience import HANGS_S

SOURCES = Path(tuchanka.node.__file__).with_name("agent")
SHUT_DOWN, IN_RECOVERY, IN_PRODUCTION = 1, 5, 6
PROGRAMS = {
    **dict.fromkeys(("logger", "journalctl", "pg_isready", "pg_waldump", "ip"), ""),
    "pg_ctl": "case $* in promote*) cp promoted data/global/pg_control; rm data/standby.signal;; esac",
    "crm_attribute": "case $* in *--query*) cat score;; *--update=*) for w; do :; done; echo ${w#*=} > score;; esac",
    "attrd_updater": 'echo "value=\\"$(cat peer-lsn)\\""',
}


def pack_control(state: int, system: int = 7, checkpoint: int = 100, redo: int = 100) -> bytes:
    """Return the beginning of a pg_control on timeline 1."""
    return struct.pack("=Q8xi12xQQI", system, state, checkpoint, redo, 1)


def install_agent(folder: Path) -> Path:
    """Copy the agent's files into a folder, and return the agent. It does not call the host's systemd."""
    folder.mkdir(parents=True, exist_ok=True)
    for source in (*SOURCES.glob("*.p[lm]"), SOURCES / "metadata.xml"):
        (folder / source.name.replace("run_server.pl", "run-server")).write_text(source.read_text())
    (folder / "own_unit.pl").write_text("sub OwnUnit::move_in_background { } 1;")
    return folder / "pgsqlms.pl"


class Node:
    """The node a, with a standby of the instance db. Each imitated program logs its call."""

    def __init__(self, home: Path) -> None:
        self.home, self.folder = home, home / "resource.d/tuchanka"
        install_agent(self.folder)
        (self.folder / "read_wal.pl").write_text(r'print "read_wal: end 0/28 0/64\n";')
        for name, script in PROGRAMS.items():
            self.imitate(name, script)
        texts = {"data/PG_VERSION": "17\n", "data/standby.signal": "", "score": "0\n", "peer-lsn": "1#100"}
        for name, content in (texts | {"calls": ""}).items():
            self.write(name, content)
        self.write("data/global/pg_control", pack_control(IN_RECOVERY))
        self.write("promoted", pack_control(IN_PRODUCTION))
        places = {"HOME": "", "OCF_ROOT": "", "HA_RSCTMP": "", "HA_SBIN_DIR": "bin", "OCF_RESKEY_bindir": "bin"}
        places |= {"OCF_RESKEY_pgdata": "data", "OCF_RESKEY_datadir": "data", "OCF_RESKEY_pghost": ""}
        own = ("HELPERS_CONF", "RUN", "LOG", "IDENTITIES", "TCP", "LAST_RECORDS", "PAIR_SETTINGS", "PAIR_KEPT")
        places |= {f"TUCHANKA_{name}": name.lower() for name in (*own, "PAIR_RUN", "CIB")}
        self.environment = {name: str(home / place) for name, place in places.items()} | {
            "PATH": f"{home}/bin:{os.environ['PATH']}",
            "TUCHANKA_PAIR_PL": str(self.folder / "pair.pl"),
            "HA_debug": "0",
            "HA_LOGFACILITY": "daemon",
            "OCF_RA_VERSION_MAJOR": "1",
            "OCF_RESOURCE_INSTANCE": "db",
            "OCF_RESKEY_pgport": "5432",
            "OCF_RESKEY_system_user": pwd.getpwuid(os.geteuid()).pw_name,
            "OCF_RESKEY_CRM_meta_on_node": "a",
            "OCF_RESKEY_CRM_meta_timeout": "600000",
        }

    def write(self, name: str, content: str | bytes = "") -> Path:
        path = self.home / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return path

    def read(self, name: str) -> str:
        return (self.home / name).read_text()

    def imitate(self, name: str, script: str) -> None:
        self.write(f"bin/{name}", f'#!/bin/sh\ncd {self.home}\necho "{name} $*" >> calls\n{script}\n').chmod(0o755)

    def run(
        self, *words: str, program: str = "pgsqlms.pl", stdin: str = "", **variables: str
    ) -> subprocess.CompletedProcess[str]:
        command, environment = ["perl", str(self.folder / program), *words], self.environment | variables
        return subprocess.run(
            command, env=environment, input=stdin, capture_output=True, text=True, check=False, timeout=HANGS_S
        )

    @contextmanager
    def run_keeper(self, *answers: str) -> Iterator[list[str]]:
        """Yield the requests that the keeper of db gets. It repeats its last answer; an empty answer is a hang-up."""
        requests: list[str] = []

        def serve() -> None:
            while True:
                with listener.accept()[0] as agent:
                    if not (request := agent.recv(100).decode()):
                        return
                    requests.append(request)
                    answer = answers[: len(requests)][-1]
                    agent.sendall(f"{answer}\n".encode() if answer else b"")

        # The path of a socket must be short.
        with tempfile.TemporaryDirectory() as folder, socket.socket(socket.AF_UNIX) as listener:
            self.environment["TUCHANKA_PAIR_RUN"] = folder
            Path(folder, "db").mkdir()
            listener.bind(f"{folder}/db/socket")
            listener.listen()
            thread = threading.Thread(target=serve, daemon=True)
            thread.start()
            try:
                yield requests
            finally:
                with socket.socket(socket.AF_UNIX) as last:
                    last.connect(f"{folder}/db/socket")
                thread.join(HANGS_S)
