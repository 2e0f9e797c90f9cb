"""The default access to a real server and a real proxy: drivers verify them, and ``plan`` finds their clients."""

import asyncio
import json
import os
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.manage.apply.test_timeouts import plan_between
from tests.patience import HANGS_S
from tests.real.lab import PROGRAM
from tests.services.drivers import list_commands
from tests.services.proxy_bed import NODES, POOLED, PORTS, UNPOOLED, ProxyBed, can_query, connect
from tests.topology.test_endpoint import ROUTED
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.secrets import certificate_files
from tuchanka.machines.providers.machine import Executor
from tuchanka.manage.apply import lockouts
from tuchanka.topology.load import parse

pytestmark = pytest.mark.slow

ONE_PROXY = ROUTED.replace('["proxy1", "proxy2"]', '["proxy1"]')
"""node-postgres accepts only one host."""
NODE_POSTGRES = ("pg@npm:pg@8.23.1", "old-pg@npm:pg@8.8.0")
QUERY_JS = """
const client = new (require(process.argv[1]).Client)({ connectionString: process.argv[2] });
client.connect().then(() => client.query(process.argv[3])).then(({ rows }) => console.log(rows[0].who))
  .finally(() => client.end());
"""
WHO = "select current_user::text as who"


@pytest.fixture(scope="session")
def node_modules(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """It is installed before the bed leaves the host's network."""
    if not shutil.which("npm"):
        pytest.skip("needs npm")
    folder = tmp_path_factory.mktemp("npm")
    subprocess.run(["npm", "install", "--silent", "--ignore-scripts", "--prefix", folder, *NODE_POSTGRES], check=True)
    return folder / "node_modules"


def run_drivers(printed: dict[str, str], node_modules: Path) -> dict[str, str]:
    """Return what each driver says, given the strings as they were printed."""
    commands = list_commands(printed, WHO)
    for name in (package.partition("@")[0] for package in NODE_POSTGRES):
        commands[name] = ["node", "-e", QUERY_JS, str(node_modules / name), printed["uri"], WHO]
    options = {"env": os.environ | {"PGPASSWORD": "app"}, "capture_output": True, "text": True, "timeout": HANGS_S}
    answers = {name: subprocess.run(argv, check=False, **options) for name, argv in commands.items()}
    return {name: done.stderr if done.returncode else done.stdout.strip() for name, done in answers.items()}


def print_uri(bed: ProxyBed, folder: Path, *options: str) -> dict[str, str]:
    (folder / "t.toml").write_text(ONE_PROXY)
    argv = [PROGRAM, "--json", "--lab", bed.state.path, "--topology", folder / "t.toml", "uri", "shop", *options]
    return json.loads(subprocess.check_output([*argv, "--user=app", "--database=app"]))


def test_drivers_take_the_printed_strings_and_refuse_another_ca(bed: ProxyBed, node_modules: Path, tmp_path: Path):
    topology = parse(ONE_PROXY, "t")
    bed.start(topology)
    pooled, unpooled = print_uri(bed, tmp_path), print_uri(bed, tmp_path, "--unpooled")
    for printed in (pooled, unpooled):
        answers = run_drivers(printed, node_modules)
        assert answers == dict.fromkeys(answers, "app")
    stranger = StateFolder(tmp_path)
    certificate_files(stranger, topology, topology.machine("pg1"))
    bed.certify_server(stranger.secrets / "pg1.pem", stranger.secrets / "pg1.key")
    bed.server.reload()
    for driver, answer in run_drivers(unpooled, node_modules).items():
        assert "certifica" in answer.lower() or "PKIX" in answer, (driver, answer)


@pytest.mark.parametrize("keys", ["", 'hba = ["host all all all scram-sha-256"]'], ids=["default", "generic hba"])
def test_plaintext_and_the_superuser_are_refused_on_every_path(bed: ProxyBed, keys: str):
    bed.start(parse(ROUTED + keys, "t"))
    for port, more in ((5432, {"host": NODES["pg1"]}), *((port, {}) for port in PORTS)):
        assert can_query(port, **more)
        assert not can_query(port, sslmode="disable", **more)
        assert not can_query(port, user="postgres", **more)


@dataclass
class BedMachine(Executor):
    """Runs a machine's commands on the host, with the bed's sockets. Only pg1 has a server."""

    name: str
    bed: ProxyBed

    async def command(self, argv: Sequence[str]) -> list[str]:
        sockets = str(self.bed.folder) if self.name == "pg1" else "/nonexistent"
        places = {"/run/postgresql": sockets, "/run/proxy-pgbouncer-shop": self.bed.names.console}
        return [places.get(word.removeprefix("/var"), word) for word in argv]

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        options = {"input": stdin, "user": user, "cwd": "/", "timeout": timeout, "capture_output": True}
        done = await asyncio.to_thread(subprocess.run, await self.command(argv), check=False, **options)
        return done.returncode, done.stdout, done.stderr


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ('ssl = "on"\nprivileged_clients = true\nclient_networks = ["192.168.0.0/16"]', []),
        (
            "privileged_clients = true",
            [
                "pg1: hr from 192.168.71.200 (payroll) to app without",
                "proxy1: app from 192.168.71.200 to app without",
            ],
        ),
        ('ssl = "on"', ["pg1: postgres from 192.168.71.200 to app with TLS"]),
        (
            'ssl = "on"\nclient_networks = []\nhba = ["host all +staff,postgres all md5"]',
            ["pg1: app from 192.168.71.21 "],
        ),
        (
            'ssl = "on"\nclient_networks = ["10.0.0.0/8"]',
            ["pg1: hr ", "pg1: postgres ", "proxy1: 192.168.71.200 on port 5632", "proxy1: app "],
        ),
    ],
    ids=["wider", "plaintext", "superuser", "role", "address"],
)
def test_the_plan_names_the_clients_that_it_would_lock_out(
    bed: ProxyBed, monkeypatch: pytest.MonkeyPatch, keys: str, expected: list[str]
):
    applied, desired = parse(f'{ROUTED}ssl = "on"\nprivileged_clients = true\n', "t"), parse(ROUTED + keys, "t")
    applied_files = SimpleNamespace(topology=applied)
    machines = SimpleNamespace(topology=desired, machine=lambda name: BedMachine(name, bed))
    monkeypatch.setattr(lockouts, "with_topology", lambda *_: machines)
    bed.start(applied)
    with (
        connect(5432, NODES["pg1"], "hr", sslmode="disable", application_name="payroll"),
        connect(5432, NODES["pg1"], "postgres"),
        connect(POOLED, sslmode="disable") as pooled,
        connect(UNPOOLED),
    ):
        pooled.execute("select")
        plan = asyncio.run(
            lockouts.add_lockouts(applied_files, desired, plan_between(applied, desired), take_over=False)
        )
    assert not plan.unseen
    named = [
        f"{client.where}:{client.what.partition(':')[2]}" for client in plan.lockouts if client.where != "proxy2"
    ]
    assert all(line.startswith(tuple(expected)) for line in named), named
    assert all(any(line.startswith(start) for line in named) for start in expected), named
