from fastapi.testclient import TestClient
from shop import app


def test_a_request_succeeds_after_a_crash(pg_pair, monkeypatch):
    monkeypatch.setenv("DATABASE_URL", pg_pair.url)
    with TestClient(app) as client:  # runs the lifespan, which connects
        assert client.put("/orders/1").status_code == 201
        pg_pair.failover("crash")
        assert client.put("/orders/2").status_code == 201
