"""Servers that are one sshd each on a port of loopback, with their own processes, /etc, /run, /tmp and /var/lib.

They start in a fraction of a second and have no cluster. The account is ``admin``, with sudo. Needs root.
"""

import subprocess
from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.patience import HANGS_S, until
from tests.ports import reserve_port

START = Path(__file__).with_name("loopback.sh")
EXAMPLE = Path(__file__).parents[2] / "tests/servers.toml"
NOWHERE = "  ProxyCommand false\n"
BUSY_LOGIN_S = 120
"""These servers share the processors and the disk with labs. The timeouts for a silent peer grow with this value."""


@dataclass(frozen=True)
class Sshd:
    """A running server: ``way`` has the lines of an ssh_config, and ``folder / "var-lib"`` is its /var/lib."""

    folder: Path
    way: str
    port: int
    process: subprocess.Popen[bytes]

    def console(self, script: str) -> str:
        """Run a script as root on the server, not by SSH."""
        (first,) = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        enter = ["nsenter", f"--target={first}", "--mount", "--pid", "--uts", "sh", "-ec", script]
        return subprocess.run(enter, capture_output=True, text=True, timeout=HANGS_S, check=True).stdout

    def power_off(self) -> None:
        self.process.kill()
        self.process.wait()


@contextmanager
def sshd(folder: Path, name: str, setup: str = "", port: int = 0) -> Iterator[Sshd]:
    """Give a server; ``setup`` is a bash script that runs on it before sshd starts."""
    own = folder / name
    (own / "var-lib").mkdir(parents=True, exist_ok=True)
    for key in (own / "host", own / "user"):
        if not key.exists():
            subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    (own / "known_hosts").write_text("* " + (own / "host.pub").read_text())
    (own / "setup").write_text(setup)
    port = port or reserve_port()
    way = f"  HostName 127.0.0.1\n  Port {port}\n  User admin\n  IdentityFile {own}/user\n  IdentitiesOnly yes\n"
    spaces = ["unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]
    argv = ["setpriv", "--pdeathsig", "KILL", *spaces, "sh", START, own, name, str(port)]
    with (own / "log").open("w") as log:
        process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    server = Sshd(own, f"{way}  UserKnownHostsFile {own}/known_hosts\n", port, process)
    try:
        until(lambda: process.poll() is not None or "Server listening" in (own / "log").read_text(), "sshd")
        assert process.poll() is None, (own / "log").read_text()
        yield server
    finally:
        server.power_off()


@contextmanager
def sshds(folder: Path, names: Collection[str]) -> Iterator[dict[str, Sshd]]:
    with ExitStack() as stack:
        yield {name: stack.enter_context(sshd(folder, name)) for name in names}


def write_ssh_config(file: Path, servers: Mapping[str, Sshd], login_s: int = BUSY_LOGIN_S) -> Path:
    """Write a configuration by which these servers are reached, and no other host."""
    hosts = "".join(f"Host {name}\n{server.way}  ProxyCommand none\n" for name, server in servers.items())
    file.write_text(f"{hosts}Host *\n{NOWHERE}  ConnectTimeout {login_s}\n")
    return file
