"""What would take a port at the next boot, found by the real script in the files of a machine."""

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest

from tuchanka.stacks.common.port_claims import claims_command, read_claims

MAIN, UNIT = "etc/postgresql/17/main/", "etc/systemd/system/own.service"
DOCKER = '{"PortBindings":{"5432/tcp":[{"HostPort":"5432"}]},"RestartPolicy":{"Name":"%s"}}'
CONTAINER = "var/lib/docker/containers/0123456789abcdef/hostconfig.json"


def claimed(root: Path, enabled: str, files: Mapping[str, str]) -> list[int]:
    for path, text in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text + "\n")
    wants = root / "etc/systemd/system/multi-user.target.wants"
    wants.mkdir(parents=True, exist_ok=True)
    if enabled:
        (wants / enabled).symlink_to(f"../{enabled}")
    command = claims_command([5432, 2379], "/etc/postgresql/17/shop").partition(" sh ")[2]
    environment = {**os.environ, "CLAIMS_ROOT": str(root)}
    done = subprocess.run(["sh", "-c", f"sh {command}"], env=environment, capture_output=True, text=True, check=True)
    assert not done.stderr
    return [claim.port for claim in read_claims(done.stdout)]


@pytest.mark.parametrize(
    ("enabled", "files", "port"),
    [
        (
            "postgresql.service",
            {f"{MAIN}postgresql.conf": "port = 5432 # x", f"{MAIN}start.conf": "# manual\nauto"},
            5432,
        ),
        ("postgresql.service", {f"{MAIN}postgresql.conf": "#port = 5433"}, 5432),
        (
            "postgresql.service",
            {f"{MAIN}postgresql.conf": "port = 5433", f"{MAIN}conf.d/a.conf": "port='5432'"},
            5432,
        ),
        ("postgresql@17-main.service", {f"{MAIN}postgresql.conf": "", f"{MAIN}start.conf": "manual"}, 5432),
        ("pgbouncer.service", {"etc/pgbouncer/pgbouncer.ini": "listen_port = 5432"}, 5432),
        ("haproxy.service", {"etc/haproxy/haproxy.cfg": "listen db\n  bind *:5432 ssl"}, 5432),
        ("nginx.service", {"etc/nginx/streams-enabled/db": "  listen 5432;"}, 5432),
        ("own.socket", {"etc/systemd/system/own.socket": "ListenStream=0.0.0.0:5432"}, 5432),
        ("own.service", {UNIT: "ExecStart=/opt/pg/bin/postgres -D /srv/pg", "srv/pg/postgresql.conf": ""}, 5432),
        ("own.service", {UNIT: "ExecStart=/usr/local/bin/etcd"}, 2379),
        ("own.service", {UNIT: "ExecStart=/usr/bin/etcd --listen-client-urls=https://10.0.0.1:2379"}, 2379),
        ("own.service", {UNIT: "ExecStart=/usr/bin/podman run -p 5432:5432 postgres"}, 5432),
        ("docker.service", {CONTAINER: DOCKER % "always"}, 5432),
    ],
)
def test_what_is_enabled_claims_its_port(enabled: str, files: Mapping[str, str], port: int, tmp_path: Path):
    assert claimed(tmp_path / "enabled", enabled, files) == [port]
    assert claimed(tmp_path / "disabled", "", files) == []


@pytest.mark.parametrize(
    ("enabled", "files"),
    [
        ("postgresql.service", {f"{MAIN}postgresql.conf": "port = 5432", f"{MAIN}start.conf": "manual"}),
        ("postgresql.service", {f"{MAIN}postgresql.conf": "port = 54321"}),
        ("postgresql.service", {"etc/postgresql/17/shop/postgresql.conf": "port = 5432"}),
        ("pgbouncer.service", {"etc/pgbouncer/pgbouncer.ini": "db = port=5432\nlisten_port = 6432"}),
        ("haproxy.service", {"etc/haproxy/haproxy.cfg": "  bind *:5000\n  server a 10.0.0.1:5432\n# bind :5432"}),
        ("own.service", {UNIT: "ExecStart=/usr/bin/exporter --dsn postgres://localhost:5432/"}),
        ("own.service", {UNIT: "Environment=PGPORT=5432\nExecStart=/usr/bin/pg_receivewal --port=5432"}),
        ("own.service", {UNIT: "ExecStart=/opt/pg/bin/postgres -D /srv/pg", "srv/pg/postgresql.conf": "port = 5433"}),
        ("docker.service", {CONTAINER: DOCKER % "no"}),
    ],
)
def test_clients_of_the_port_and_servers_on_others_claim_nothing(
    enabled: str, files: Mapping[str, str], tmp_path: Path
):
    assert claimed(tmp_path, enabled, files) == []
