"""Prints which of the ``HOST:PORT`` arguments accept a client certificate; it runs on a server."""

import socket
import ssl
import sys


def is_accepted(place: str, certificate: str, key: str) -> bool:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.maximum_version = ssl.TLSVersion.TLSv1_2  # the handshake then includes the server's verdict
    context.load_cert_chain(certificate, key)
    host, _, port = place.partition(":")
    try:
        with socket.create_connection((host, int(port)), 60) as plain, context.wrap_socket(plain):
            return True
    except (ssl.SSLError, ConnectionError):
        return False


if __name__ == "__main__":
    sys.stdout.write(" ".join(place for place in sys.argv[3:] if is_accepted(place, *sys.argv[1:3])))
