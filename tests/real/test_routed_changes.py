"""Changes of a cluster with proxies, each in a lab of its own."""

import json
import re
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import UP_S, new_lab
from tests.real.test_routed import EXAMPLE, NODES, PROXIES, TOPOLOGIES, ask, new_routed_lab

pytestmark = [pytest.mark.lab, pytest.mark.long]


@pytest.mark.parametrize("stack", ["patroni"])
def test_apply_moves_the_clients_from_a_vip_to_proxies_and_back(watched: Watched, stack: str, tmp_path: Path) -> None:
    assert watched
    proxied, file = re.sub(r"192\.168\.7[23]\.", "192.168.71.", TOPOLOGIES[stack]), tmp_path / "wanted.toml"
    vip, key = "192.168.71.101", 'primary_vip = {{ name = "shop", address = "{}" }}\n'.format
    file.write_text(re.sub(r"(?m)^proxy = .*\n|^\[services\..*\n(?:.+\n)+", "", proxied) + key(vip))
    with new_lab() as lab:
        lab.run("--topology", str(file), "up", seconds=UP_S)
        for text in (proxied + key(vip), proxied, proxied + key(vip)):
            file.write_text(text)
            lab.run("--topology", str(file), "apply", "--prune", "--yes", "main", seconds=UP_S)
            holders = [node for node in NODES if lab.execute(node, "ip", "address", "show", "to", vip)]
            assert holders == ["pg1"] * (vip in text)
        lab.run("plan")
        lab.run("test", "--fault", "power-off", "--out", str(tmp_path / "run"), seconds=UP_S)
        assert lab.execute("pg2", "ip", "address", "show", "to", vip)


@pytest.mark.parametrize("method", ["logical"])
def test_an_upgraded_pair_survives_the_loss_of_its_primary(watched: Watched, method: str, tmp_path: Path) -> None:
    assert watched
    with new_routed_lab(f"{EXAMPLE}postgresql = 15\n") as lab:
        done = lab.run("--json", "upgrade", "shop", "--to", "17", "--method", method, "--yes", seconds=UP_S)
        assert json.loads(done.stdout)["lost"] == 0
        if method == "logical":
            lab.run("move", "finish", "shop", "--yes", seconds=UP_S)
        lab.run("test", "--fault", "power-off", "--target", "primary", "--out", str(tmp_path), seconds=UP_S)
        kept = "select current_setting('server_version_num')::int / 10000, count(*) from pgbench_accounts"
        assert [ask(lab, host, kept) for host in PROXIES.values()] == 2 * ["17|500000"]
