"""The program ``webhook.py URL_FILE TYPE`` posts its input. As a process, it can be killed during a DNS lookup."""

import base64
import sys
from contextlib import closing
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from urllib.parse import unquote, urlsplit


def post_body(url: str, body: bytes, content_type: str) -> str:
    """Return why the request has failed, without the URL's secrets; empty on success. No redirect is followed."""
    parts = urlsplit(url)
    login, _, host = parts.netloc.rpartition("@")
    headers = {"Content-Type": content_type, "User-Agent": "tuchanka"}
    if login:
        headers["Authorization"] = f"Basic {base64.b64encode(unquote(login).encode()).decode()}"
    try:
        with closing((HTTPSConnection if parts.scheme == "https" else HTTPConnection)(host)) as connection:
            connection.request("POST", (parts.path or "/") + (parts.query and f"?{parts.query}"), body, headers)
            status = connection.getresponse().status
    except (OSError, HTTPException, ValueError) as error:
        return f"the request to the webhook failed ({getattr(error, 'strerror', '') or type(error).__name__})"
    return "" if status // 100 == 2 else f"the webhook answered with HTTP status {status}"


if __name__ == "__main__":
    sys.exit(
        post_body(Path(sys.argv[1]).read_text(encoding="utf-8").strip(), sys.stdin.buffer.read(), sys.argv[2]) or 0
    )
