"""The manual's commands deploy the recommended pair to bare servers, which heals after a power loss and says so."""

import json
import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tests.real.bed.__main__ import GATE
from tests.real.bed.driver import BED, Bed
from tests.real.deploy_page import follow_deploy_page
from tests.real.lab import PROGRAM, wait_for
from tests.topologies import spell_out_example

pytestmark = [pytest.mark.lab, pytest.mark.apart]

THROUGH_VIP = "host=10.77.0.101 user=app password=app dbname=postgres connect_timeout=3"
SCHEMA = "create role app login password 'app'; create table orders (id int); alter table orders owner to app"
ORDERS = 100
WEBHOOK = """
import http.server
class Chat(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers["Content-Length"])).decode().strip(), flush=True)
        self.send_response(204)
        self.end_headers()
Chat.timeout = 10
http.server.socketserver.TCPServer(("", 8080), Chat).serve_forever()
"""


@contextmanager
def new_pair_bed(name: str, folder: Path, *more: str, stock: bool = False, stack: str = "pacemaker") -> Iterator[Bed]:
    """Give the example's topology, with its bare servers and ``more``."""
    if os.geteuid() != 0 or not shutil.which("socat"):
        pytest.skip("the servers need root and socat")
    made = Bed(name, folder / "my.toml", "" if stock else stack)
    example = spell_out_example("servers")
    made.file.write_text(example.replace("[network]", f'ssh.config = "{made.config}"\n[network]'))
    try:
        made.run(*BED, "up", "pg1", "pg2", "qw", *more)
        yield made
    finally:
        made.run(*BED, "down")


@pytest.fixture
def bed(tmp_path: Path) -> Iterator[Bed]:
    with new_pair_bed("deployed-pair", tmp_path, stock=True) as made:
        yield made


@pytest.fixture
def chat(bed: Bed) -> Iterator[Path]:
    """The messages of a webhook in the servers' network."""
    bed.file.with_name("chat.url").write_text(f"http://{GATE}:8080/hook\n")
    messages = bed.file.with_name("messages")
    with messages.open("w") as output, bed.start(sys.executable, "-c", WEBHOOK, stdout=output) as server:
        yield messages
        server.kill()


def read_events(chat: Path) -> set[str]:
    return {f"{message['event']} {message['node']}" for message in map(json.loads, chat.read_text().splitlines())}


def list_resolved_machines(chat: Path) -> list[str]:
    """Either node may send an incident: the failed node does if it is back before the first message is due."""
    messages = map(json.loads, chat.read_text().splitlines())
    return [message["machines"] for message in messages if message.get("state") == "closed"]


def run_sql(bed: Bed, *statements: str, check: bool = True) -> str:
    """Commit each statement through the VIP, as a client in the servers' network."""
    psql = ("timeout", str(HANGS_S), "psql", "-XAtq", "--set=ON_ERROR_STOP=1", THROUGH_VIP)
    return bed.run(*psql, *(f"--command={text}" for text in statements), check=check).stdout.strip()


def is_synchronous(bed: Bed) -> bool:
    (cluster,) = bed.json("status")
    return cluster["healthy"] and cluster["instances"][0]["pair"]["mode"] == "synchronous"


def test_a_deployed_pair_keeps_every_commit_and_heals_after_a_power_loss(bed: Bed, chat: Path) -> None:
    follow_deploy_page(bed, Path(PROGRAM).parent, until="Connect")
    assert {"test pg1", "test pg2"} <= read_events(chat)
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
    bed.tuchanka("psql", "shop", "--", "-c", SCHEMA)
    run_sql(bed, *["insert into orders values (1)"] * ORDERS)

    bed.run(*BED, "off", "pg1")
    wait_for(lambda: run_sql(bed, "select pg_is_in_recovery()", check=False) == "f", "the failover", every=1)
    assert run_sql(bed, "insert into orders values (2)", "select count(*) from orders") == str(ORDERS + 1)

    bed.run(*BED, "on", "pg1")
    wait_for(lambda: not bed.tuchanka("exec", "pg1", "--", "true", check=False).returncode, "the boot", every=1)
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
    count = "runuser -u postgres -- psql -p 5432 -Atc 'select pg_is_in_recovery(), count(*) from orders'"
    wait_for(lambda: bed.on("pg1", count) == f"t|{ORDERS + 1}\n", "the rows on the old primary", every=1)
    wait_for(lambda: "pg1" in list_resolved_machines(chat), "the end of the incident", every=1)
    wait_for(lambda: not bed.tuchanka("archive", "status", check=False).returncode, "a complete archive", every=3)
