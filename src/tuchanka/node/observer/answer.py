"""Sends a machine's latest report, or its exporters' output, to a client with a certificate of the deployment.

The client chooses by ALPN, so no request is read. systemd starts the program for each connection. It is installed
by itself, and works with Python 3.9.
"""

import os
import socket
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from pathlib import Path

OLDEST_S, CLIENT_S = 900, 10
UNPRIVILEGED = 65534
WORKLOAD, EXPORTERS, SCRAPE_S = "tuchanka-workload", "/run/tuchanka-exporters", 5


def scrape_exporters(directory: str = EXPORTERS) -> str:
    """Return a section for each exporter's socket in the directory, which is empty without a timely answer."""
    paths = sorted(Path(directory).glob("*"))
    with ThreadPoolExecutor() as pool:
        return "".join(pool.map(_scrape_exporter, paths))


def _scrape_exporter(path: Path) -> str:
    with socket.socket(socket.AF_UNIX) as plain:
        try:
            plain.settimeout(SCRAPE_S)
            plain.connect(str(path))
            connection = HTTPConnection("localhost")
            connection.sock = plain
            connection.request("GET", "/metrics")
            with connection.getresponse() as response:
                text = response.read().decode(errors="replace") if response.status == 200 else ""
        except (OSError, HTTPException):  # the monitor shows an empty section as an exporter that is down
            text = ""
    return f"@@{path.name}\n{text}\n"


def main() -> None:
    """Read the files that the arguments name, give up root's privileges, and answer on the standard input."""
    path, authority, certificate, key = sys.argv[1:]
    report = Path(path)
    text = report.read_bytes() if report.exists() and time.time() - report.stat().st_mtime < OLDEST_S else b""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(authority)
    context.load_cert_chain(certificate, key)
    context.set_alpn_protocols([WORKLOAD])
    if os.getuid() == 0:
        os.setgroups([])
        os.setgid(UNPRIVILEGED)
        os.setuid(UNPRIVILEGED)
    plain = socket.socket(fileno=0)
    plain.settimeout(CLIENT_S)
    try:
        with context.wrap_socket(plain, server_side=True) as connection:
            connection.sendall(scrape_exporters().encode() if connection.selected_alpn_protocol() else text)
    except OSError as error:
        sys.stderr.write(f"a client got no answer: {error}\n")


if __name__ == "__main__":
    main()
