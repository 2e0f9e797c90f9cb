"""The members of etcd and the other nodes' Patroni, as patroni-guard reaches them by HTTPS."""

import io
import json
from base64 import b64decode, b64encode
from typing import Any
from unittest.mock import Mock

import pytest

from tuchanka.node.guard import peers
from tuchanka.node.guard.settings import GuardSettings

SETTINGS = GuardSettings(
    *("a", "data", "sockets", 5432, "patroni@shop", "vip-manager@shop", "192.0.2.9"),
    *(["etcd1", "etcd2"], "/shop/", "/fit/", "ca.pem", "a.pem", "a.key"),
)


class Connection:
    """Stands for ``HTTPSConnection``."""

    def __init__(self, network: FakePeers, place: str, context: Mock) -> None:
        self.place, self.is_open, self._network, self._answer = place, True, network, b""
        context.load_cert_chain.assert_called_once_with(SETTINGS.certificate, SETTINGS.key)

    def request(self, _verb: str, path: str, body: bytes = b"{}") -> None:
        if self.place in self._network.down:
            raise ConnectionRefusedError("refused")
        is_leaderless = self.place in self._network.leaderless
        answer = {"message": "no leader"} if is_leaderless else self._network.answer(path, json.loads(body))
        self._answer = json.dumps(answer).encode()

    def getresponse(self) -> io.BytesIO:
        return io.BytesIO(self._answer)

    def close(self) -> None:
        self.is_open = False


class FakePeers:
    """``leases`` maps a lease to its key, and ``calls`` has the last word of each path."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.keys, self.leases, self.calls = dict[str, str](), dict[str, str](), list[str]()
        self.down, self.leaderless, self.connections = set[str](), set[str](), list[Connection]()
        monkeypatch.setattr(peers, "ssl", Mock(create_default_context=lambda **_: Mock()))
        monkeypatch.setattr(peers, "HTTPSConnection", self._connect)

    def _connect(self, place: str, context: Mock, **_: object) -> Connection:
        if "certificate" in self.down:
            raise FileNotFoundError("no certificate")
        self.connections.append(Connection(self, place, context))
        return self.connections[-1]

    def answer(self, path: str, fields: dict[str, str]) -> dict[str, Any]:
        self.calls.append(path.rpartition("/")[2])
        answer: dict[str, Any] = {"header": {}}
        key, end = (b64decode(fields.get(name, "")).decode() for name in ("key", "range_end"))
        match path:
            case "/patroni":
                return {"state": "running"}
            case "/v3/kv/range":
                found = ((name, value) for name, value in self.keys.items() if key <= name < end)
                answer["kvs"] = [{"key": _encode(name), "value": _encode(value)} for name, value in found]
            case "/v3/kv/put":
                self.keys[key] = b64decode(fields.get("value", "")).decode()
                self.leases |= {fields["lease"]: key} if "lease" in fields else {}
            case "/v3/lease/grant":
                answer["ID"] = str(len(self.calls))
            case "/v3/lease/keepalive":
                return {"result": answer | ({"TTL": "5"} if fields["ID"] in self.leases else {})}
            case "/v3/lease/revoke":
                del self.keys[self.leases.pop(fields["ID"])]
        return answer


def _encode(text: str) -> str:
    return b64encode(text.encode()).decode()
