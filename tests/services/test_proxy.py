"""Which proxies are checked when a cluster starts."""

from pathlib import Path

import pytest

from tests import clock
from tests.fake_machines import FakeProvider
from tests.topology.test_endpoint import ROUTED
from tuchanka.cluster.deployment import service_health
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.node.proxy.names import CONTROL
from tuchanka.services.proxy.service import SECRET, render_lookup
from tuchanka.topology.load import parse


def test_no_log_of_statements_gets_the_password_of_pgbouncer():
    instance, secrets = parse(ROUTED, "routed.toml").clusters[0].instances[0], {SECRET: "sesame"}
    sql = render_lookup(instance, secrets)
    assert ("sesame" in sql, "SCRAM-SHA-256$" in sql, render_lookup(instance, secrets)) == (False, True, sql)


@pytest.mark.parametrize("started", [0, 1])
def test_a_proxy_is_checked_only_for_the_started_clusters(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, started: int
) -> None:
    topology, scripts = parse(ROUTED, "routed.toml"), []

    async def record(_lab: Lab, _name: str, checks: tuple[str, ...]) -> tuple[str, ...]:
        scripts.extend(checks)
        return ()

    monkeypatch.setattr(service_health, "_run_checks", record)
    lab = Lab(StateFolder(tmp_path), topology, FakeProvider())
    clock.run(service_health.serve(lab, "proxy1", topology.clusters[:started], lambda _: None))
    assert sum(f"{CONTROL} shop" in script for script in scripts) == started
