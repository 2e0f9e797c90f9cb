"""The guard's requests to etcd and to the other nodes' Patroni.

Sources: etcd, "Why gRPC gateway"; Patroni, "Patroni REST API".
"""

import base64
import json
import ssl
from contextlib import closing
from http.client import HTTPException, HTTPSConnection
from typing import Any
from urllib.parse import urlsplit

from tuchanka.node.guard.settings import GuardSettings

ANSWER_S = 2.0
LEASE_S = 5
"""A node counts as fit for so long after its guard last said so."""
FAILURES = (OSError, HTTPException, ValueError)


class EtcdUnreachable(Exception):
    """No member of etcd gave an answer."""


def ask_patroni(settings: GuardSettings, url: str) -> dict[str, Any]:
    """Return a Patroni's status; it is empty if that Patroni does not answer."""
    try:
        with closing(_connect(settings, urlsplit(url).netloc)) as connection:
            connection.request("GET", "/patroni")
            return dict(json.load(connection.getresponse()))
    except FAILURES:
        return {}


class Etcd:
    """Keeps one connection, and tries the other members in turn. Each method may raise ``EtcdUnreachable``."""

    def __init__(self, settings: GuardSettings) -> None:
        self._settings = settings
        self._members = list(settings.etcd)
        self._connection: HTTPSConnection | None = None
        self._lease = ""

    def read_keys(self, prefix: str) -> dict[str, str]:
        """Return the keys below a prefix that ends with a slash, without that prefix, and their values."""
        pairs = self._call("kv/range", key=_encode(prefix), range_end=_encode(f"{prefix[:-1]}0")).get("kvs", ())
        return {_decode(pair["key"]).removeprefix(prefix): _decode(pair.get("value", "")) for pair in pairs}

    def write_key(self, key: str, value: str) -> None:
        """Store a key that does not expire."""
        self._call("kv/put", key=_encode(key), value=_encode(value))

    def announce(self, *, is_fit: bool) -> None:
        """Create, renew or remove the leased etcd key that says this node's standby is fit to take over.

        A renewed lease does not grow the store.
        """
        if not is_fit:
            lease, self._lease = self._lease, ""
            if lease:
                self._call("lease/revoke", ID=lease)
        elif not self._lease or not self._call("lease/keepalive", ID=self._lease).get("result", {}).get("TTL"):
            lease = self._call("lease/grant", TTL=str(LEASE_S))["ID"]
            self._call("kv/put", key=_encode(self._settings.fit_keys + self._settings.node), lease=lease)
            self._lease = lease

    def _call(self, method: str, **fields: str) -> dict[str, Any]:
        """Return etcd's answer to a v3 JSON request, trying each member in turn; or raise ``EtcdUnreachable``."""
        why = ""
        for _ in range(len(self._members) + 1):
            try:
                self._connection = self._connection or _connect(self._settings, self._members[0])
                self._connection.request("POST", f"/v3/{method}", json.dumps(fields).encode())
                answer = dict(json.load(self._connection.getresponse()))
                if "header" in answer.get("result", answer):
                    return answer
                why = str(answer.get("message") or answer.get("error"))
            except FAILURES as error:
                why = str(error)
            if self._connection:
                self._connection.close()
            self._connection, self._members = None, [*self._members[1:], self._members[0]]
        raise EtcdUnreachable(why)


def _connect(settings: GuardSettings, place: str) -> HTTPSConnection:
    """Return an HTTPS connection to ``place`` (host:port); certificates are read anew, as ``apply`` renews them."""
    context = ssl.create_default_context(cafile=settings.authority)
    context.load_cert_chain(settings.certificate, settings.key)
    return HTTPSConnection(place, timeout=ANSWER_S, context=context)


def _encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _decode(text: str) -> str:
    return base64.b64decode(text).decode()
