"""Sites in different subnets, with a proxy in each. The tests share a lab; ``SWITCHOVERS=50`` makes one longer."""

import json
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import UP_S, RealLab, new_lab, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

EXAMPLE = Path(__file__).parents[2] / "examples/routed.toml"
NODES = {"pg1": "192.168.71.11", "pg2": "192.168.72.12"}
PROXIES = {"proxy1": "192.168.71.21", "proxy2": "192.168.72.22"}
PAUSE = "proxy-pause@shop.service"


def as_client(lab: RealLab, *argv: str) -> list[str]:
    return [
        "nsenter",
        f"--net={lab.paths.namespace_file}",
        "env",
        "PGUSER=app",
        "PGPASSWORD=app",
        "PGDATABASE=app",
        *argv,
    ]


def ask(lab: RealLab, host: str, query: str) -> str:
    psql = as_client(lab, "timeout", "60", "psql", "-XAtq", "-h", host, "-c", query)
    return subprocess.run(psql, capture_output=True, text=True, check=False).stdout.strip()


def find_primary(lab: RealLab) -> str:
    (instance,) = json.loads(lab.run("--json", "status", status=None).stdout)[0]["instances"]
    return next(copy["node"] for copy in instance["copies"] if copy["role"] == "primary")


def is_paused(lab: RealLab, proxy: str) -> bool:
    return not lab.run("exec", proxy, "--", "systemctl", "is-active", "-q", PAUSE, status=None).returncode


@pytest.fixture(scope="module")
def routed(watched: Watched) -> Iterator[RealLab]:
    assert watched
    with new_lab() as lab:
        lab.run("--topology", str(EXAMPLE), "up", seconds=UP_S)
        lab.run(
            "psql", "shop", "--", "-c", "create role app login password 'app'", "-c", "create database app owner app"
        )
        subprocess.run(as_client(lab, "pgbench", "-iq", "-s", "5", "-h", PROXIES["proxy1"]), check=True)
        yield lab


def test_the_nodes_answer_role_checks_across_the_router(routed: RealLab) -> None:
    def find_passing(path: str) -> list[str]:
        curl = ("curl", "--fail", "--silent", "--noproxy", "*", "--output", "/dev/null")
        asked = {node: as_client(routed, *curl, f"http://{address}:8008{path}") for node, address in NODES.items()}
        return [node for node, argv in asked.items() if not subprocess.run(argv, check=False).returncode]

    assert find_passing("/primary") == ["pg1"]
    assert find_passing("/replica") == find_passing("/replica?lag=1GB") == find_passing("/sync") == ["pg2"]
    assert find_passing("/read-only") == find_passing("/health") == ["pg1", "pg2"]
    pinged = routed.run("exec", "pg1", "--", "ping", "-qc", "3", "-i", "0.2", NODES["pg2"]).stdout
    assert float(re.findall(r"= ([\d.]+)/", pinged)[0]) >= 20


def test_no_client_gets_an_error_in_a_switchover(routed: RealLab, tmp_path: Path) -> None:
    with tempfile.TemporaryFile("w+") as output:
        bench = ("pgbench", "-nN", "-c", "25", "-R", "25", "-T", "3600", "-M", "extended")
        clients = [
            subprocess.Popen(as_client(routed, *bench, "-h", host), stdout=output, stderr=output, cwd=tmp_path)
            for host in PROXIES.values()
        ]
        try:
            for _ in range(int(os.environ.get("SWITCHOVERS", "2"))):
                routed.run("switchover", "shop", "--prewarm", "0")
            assert [client.poll() for client in clients] == [None, None]
        finally:
            for client in clients:
                client.kill()
                client.wait()
        output.seek(0)
        assert not re.findall(r".*(?:error|abort).*", output.read())


def test_a_long_transaction_makes_the_switchover_refuse(routed: RealLab) -> None:
    before = find_primary(routed)
    with subprocess.Popen(as_client(routed, "psql", "-Xq", "-h", PROXIES["proxy2"]), stdin=subprocess.PIPE) as psql:
        assert psql.stdin
        psql.stdin.write(b"begin; lock pgbench_branches;\n")
        psql.stdin.flush()
        locks = "select count(*) from pg_locks where mode = 'AccessExclusiveLock' and locktype = 'relation'"
        wait_for(lambda: ask(routed, PROXIES["proxy1"], locks) == "1", "the transaction")
        refused = routed.run("switchover", "shop", "--prewarm", "0", status=None)
        assert "a transaction through proxy2 outlasted 5 s" in " ".join(refused.stderr.split())
        assert [ask(routed, host, "select 1") for host in PROXIES.values()] == ["1", "1"]
    assert find_primary(routed) == before


@pytest.mark.parametrize("after_s", [0, 0.6])
def test_the_proxies_resume_if_the_command_is_killed(routed: RealLab, after_s: float) -> None:
    running = routed.start("switchover", "shop", "--prewarm", "0")
    running.wait_for(lambda: is_paused(routed, "proxy1"), "the pause")
    time.sleep(after_s)
    running.kill()
    for proxy, host in PROXIES.items():
        wait_for(lambda: ask(routed, host, "select 1") == "1", f"an answer through {proxy}")  # noqa: B023
    routed.run("up", seconds=UP_S)


@pytest.mark.parametrize("fault", ["split-sites", "power-off"])
def test_a_failover_through_the_proxies_loses_nothing(routed: RealLab, fault: str, tmp_path: Path) -> None:
    routed.run("test", "--fault", fault, "--target", "primary", "--out", str(tmp_path), seconds=UP_S)
    (trial,) = json.loads((tmp_path / "summary.json").read_text())["trials"]
    checks = {check["name"]: check["outcome"] for check in trial["checks"]}
    assert checks["commits"] == checks["one history"] == "kept"
