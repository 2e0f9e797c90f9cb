"""Runs a case's commands against its nodes, and prints JSON: command → exit status and output.

The arguments are the case and an empty directory. It must run as root, in its own mount, network and PID
namespaces.
"""

import json
import os
import shlex
import shutil
import socket
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.manage.adopt.imitation.case import Case, read_cases
from tests.manage.adopt.imitation.node_files import PATRONI_CONFIG, PROGRAMS, UID, files_of, patroni_members
from tests.patience import until

HIDDEN = ("run", "etc/systemd/system", "etc/postgresql", "etc/default", "var/lib/pacemaker", "var/log", "tmp")
"""The directories of this machine that a node doesn't see."""


def boot(case: Case, node: str, work: Path) -> None:
    upper, root, scratch = (work / node / name for name in ("upper", "root", "work"))
    for folder in (root, scratch, upper / "var/lib/etcd", *(upper / hidden for hidden in HIDDEN)):
        folder.mkdir(parents=True, exist_ok=True)
    for hidden in HIDDEN:
        os.setxattr(upper / hidden, "trusted.overlay.opaque", b"y")
    (upper / "tmp").chmod(0o1777)
    for path, text in files_of(case, node).items():
        file = upper / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o755 if text.startswith("#!") else 0o644)
    start = ": > /mock/up; exec sleep 3600"
    if node in case.copies:
        data = upper / case.postgres["data"].lstrip("/")
        for owned in (data, *data.rglob("*")):
            os.chown(owned, UID, UID)
        data.chmod(0o700)
        if case.is_patroni:
            start = (
                f"setpriv --reuid={UID} --regid={UID} --clear-groups /usr/bin/patroni {PATRONI_CONFIG} & "
                f"echo 0::/system.slice/patroni.service > /mock/cgroup; "
                f"mount --bind /mock/cgroup /proc/$!/cgroup; {start}"
            )
    script = (
        f"mount -t overlay overlay -o lowerdir=/,upperdir={upper},workdir={scratch} {root}; "
        f"mount -t proc proc {root}/proc; mount --rbind /dev {root}/dev; echo {node} > /proc/sys/kernel/hostname; "
        f"exec chroot {root} sh -c {shlex.quote(start)}"
    )
    keeper = subprocess.Popen(
        ["unshare", "-m", "-u", "-p", "-f", "sh", "-ec", script],
        env={"PATH": "/usr/sbin:/usr/bin"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
    )
    until((upper / "mock/up").exists, f"the start of {node}")
    (work / f"{node}.pid").write_text(Path(f"/proc/{keeper.pid}/task/{keeper.pid}/children").read_text().split()[0])


def listen(case: Case) -> list[socket.socket]:
    places = [(case.address(node), case.postgres["port"]) for node in case.nodes]
    places += [(witness, 5403)] if (witness := case.get("witness")) else []
    batch = "link set lo up\n" + "".join(f"address add {address} dev lo\n" for address, _ in places)
    subprocess.run(["ip", "-batch", "-"], input=batch, text=True, check=True)
    if case.is_patroni and not case.get("refuses_api"):
        pages = {"/cluster": {"members": patroni_members(case)}, "/config": case.dynamic}

        class Api(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.send_response_only(200)
                self.end_headers()
                self.wfile.write(json.dumps(pages[self.path]).encode())

        threading.Thread(target=ThreadingHTTPServer(("", 8008), Api).serve_forever, daemon=True).start()
    return [socket.create_server(place, backlog=512) for place in places]


def main(case: Case, work: Path) -> None:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "imitation", work], check=True)
    (work / "ssh").write_text((PROGRAMS / "ssh").read_text().replace("IMITATION", str(work)))
    (work / "ssh").chmod(0o755)
    subprocess.run(["mount", "--bind", work / "ssh", str(shutil.which("ssh"))], check=True)
    listening = listen(case)
    for node in case.nodes:
        boot(case, node, work)
    environment = os.environ | {"HOME": str(work), "TMPDIR": str(work), "COLUMNS": "200", "NO_COLOR": "1"}
    results = {}
    for command in dict.fromkeys(("adopt", *case.get("expect", {}))):
        words = (
            ["adopt", *reversed(case.nodes)] if command == "adopt" else ["--topology", "my.toml", *command.split()]
        )
        program = Path(sys.executable).with_name("tuchanka")
        done = subprocess.run(
            [program, *words], cwd=work, env=environment, capture_output=True, text=True, check=False
        )
        results[command] = done.returncode, done.stdout, done.stderr
        if command == "adopt" and not (work / "my.toml").write_text(done.stdout):
            break
    sys.stdout.write(json.dumps(results))
    for server in listening:
        server.close()


if __name__ == "__main__":
    main(read_cases()[sys.argv[1]], Path(sys.argv[2]))
