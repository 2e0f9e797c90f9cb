"""Sends a machine's latest report to a client with a certificate of the deployment. No request is read.

systemd starts the program for each connection. It is installed by itself, and works with Python 3.9.
"""

import os
import socket
import ssl
import sys
import time
from pathlib import Path

OLDEST_S, CLIENT_S = 900, 10
UNPRIVILEGED = 65534


def main() -> None:
    """Read the files that the arguments name, give up root's privileges, and answer on the standard input."""
    path, authority, certificate, key = sys.argv[1:]
    report = Path(path)
    text = report.read_bytes() if report.exists() and time.time() - report.stat().st_mtime < OLDEST_S else b""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(authority)
    context.load_cert_chain(certificate, key)
    if os.getuid() == 0:
        os.setgroups([])
        os.setgid(UNPRIVILEGED)
        os.setuid(UNPRIVILEGED)
    plain = socket.socket(fileno=0)
    plain.settimeout(CLIENT_S)
    try:
        with context.wrap_socket(plain, server_side=True) as connection:
            connection.sendall(text)
    except OSError as error:
        sys.stderr.write(f"a client got no answer: {error}\n")


if __name__ == "__main__":
    main()
