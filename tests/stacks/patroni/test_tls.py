"""TLS for etcd and the REST API: the rendered files, and the host's own etcd with them."""

import http.client
import json
import re
import shutil
import socket
import ssl
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from tests.patience import until
from tests.ports import reserve_port
from tests.refusals import raises_code
from tests.stacks.patroni.clusters import changed, example
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.secrets import certificate_files, role_certificate
from tuchanka.cluster.deployment.system import system_files
from tuchanka.manage.apply.planning.wanted import find_impact
from tuchanka.migrations.servers.r02_etcd_tls import keep_added_settings, read_phases, with_certificates
from tuchanka.node import http_relay
from tuchanka.services import registry
from tuchanka.services.base import ETCD_KEY, PATRONI_CA, PATRONI_CERTIFICATE, PATRONI_KEY
from tuchanka.stacks.patroni import render
from tuchanka.stacks.patroni.names import InstanceNames, Member, members

TOPOLOGY = example()
(CLUSTER,) = TOPOLOGY.clusters
(INSTANCE,) = CLUSTER.instances
VOTERS = members(TOPOLOGY, CLUSTER)
NODE = CLUSTER.nodes[0]
KEY = {"key": "L3NjcmF0Y2g="}


@pytest.mark.parametrize("phase", ["plain", "both", "tls"])
def test_the_phase_of_a_member_is_read_from_its_file(phase: render.Phase) -> None:
    lines = re.findall(r"ETCD_LISTEN_CLIENT_URLS=.*", render.etcd_config(CLUSTER, NODE, VOTERS, phase))
    assert read_phases("\n".join(lines)) == [phase]


def test_a_larger_quota_outlives_the_migration() -> None:
    quota = 'ETCD_QUOTA_BACKEND_BYTES="4294967296"\n'
    plain, final = (render.etcd_config(CLUSTER, NODE, VOTERS, phase) for phase in ("plain", "tls"))
    assert keep_added_settings(final, plain + quota) == final + quota


def test_the_migration_only_adds_to_patroni_yml() -> None:
    before = render.patroni_config(TOPOLOGY, CLUSTER, INSTANCE, NODE, tls=False) + "tags:\n  nofailover: true\n"
    after = with_certificates(before)
    assert after.replace(render.ETCD_CLIENT, "").replace(f"{render.CTL}\n", "") == before != after
    assert with_certificates(after) == after
    with raises_code(DeploymentError, "changed-by-hand"):
        with_certificates(f"{before}ctl:\n  insecure: true\n")


@pytest.mark.parametrize("keys", ["", 'watchdog = "required"', "plain_api = false"])
def test_a_later_version_can_put_every_file_in_force(keys: str) -> None:
    topology = changed(('profile = "default"', keys))
    for machine in topology.machines:
        not_of_stack = {*system_files(topology, machine), *registry.files(topology, machine.name)}
        for path in machine_files(topology, machine.name).keys() - not_of_stack:
            usage = find_impact(topology, machine.name, path)
            assert usage.activation is not None or usage.instance or usage.guard, path


@pytest.mark.parametrize("unit", ["etcd", "patroni@", "vip-manager@"])
def test_a_unit_waits_for_an_address_that_comes_late(unit: str) -> None:
    files = machine_files(TOPOLOGY, NODE.name)
    drop_ins = "".join(file.content for path, file in files.items() if f"/{unit}.service.d/" in path)
    assert "After=network-online.target" in drop_ins
    assert re.search(rf"ExecStartPre=.*until ip .* to {NODE.address} ", drop_ins)


def test_only_etcd_and_patroni_can_read_the_key(tmp_path: Path) -> None:
    node, witness = (certificate_files(StateFolder(tmp_path), TOPOLOGY, VOTERS[index]) for index in (0, -1))
    rights = {path: (node[path].mode, node[path].group) for path in (ETCD_KEY, PATRONI_KEY)}
    assert rights == {ETCD_KEY: (0o640, "etcd"), PATRONI_KEY: (0o640, "postgres")}
    assert PATRONI_KEY not in witness


def test_patroni_hears_no_answer_from_another_server_on_the_port(tmp_path: Path) -> None:
    text = machine_files(TOPOLOGY, NODE.name)[InstanceNames(INSTANCE).pg_isready].content
    text = text.replace(f"{INSTANCE.paths.programs}/pg_isready", "true").replace(
        INSTANCE.paths.sockets, str(tmp_path)
    )

    def ask_with(lock: str) -> int:
        (tmp_path / ".s.PGSQL.5432.lock").write_text(lock)
        return subprocess.run(["sh", "-c", text], capture_output=True, check=False).returncode

    assert ask_with(f"1\n{INSTANCE.paths.data}\n") == 0
    assert ask_with(f"1\n{Path.cwd()}\n") == 2


def install_certificates(folder: Path, member: Member) -> Path:
    """Write the member's certificates into a directory of its own, and return that."""
    own = folder / member.name
    own.mkdir(exist_ok=True)
    for path, file in certificate_files(StateFolder(folder), TOPOLOGY, member).items():
        (own / Path(path).name).write_text(file.content)
    return own


def context_of(own: Path, certificate: str = "", key: str = "") -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=own / Path(PATRONI_CA).name)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    if certificate:
        context.load_cert_chain(own / certificate, own / key)
    return context


def ask(url: str, context: ssl.SSLContext | None = None, body: object = None) -> Any:
    """Return the answer as JSON; ``None`` where the request is refused."""
    opener = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
    )
    try:
        with opener.open(url, None if body is None else json.dumps(body).encode(), 20) as answer:
            return json.load(answer)
    except urllib.error.HTTPError as error:
        error.close()
    except OSError, http.client.HTTPException:
        return None
    return None


class Etcd:
    """The cluster's three members as processes on loopback, with the rendered files."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ports = {member: (reserve_port(), reserve_port()) for member in VOTERS}
        self.processes: dict[Member, subprocess.Popen[bytes]] = {}

    def start(self, member: Member, phase: render.Phase) -> None:
        self.stop(member)
        own = install_certificates(self.folder, member)
        text = re.sub(r",https?://127.0.0.1:2379", "", render.etcd_config(CLUSTER, member, VOTERS, phase))
        for other, (client, peer) in self.ports.items():
            text = text.replace(f"{other.address}:2379", f"127.0.0.1:{client}")
            text = text.replace(f"{other.address}:2380", f"127.0.0.1:{peer}")
        settings = dict(re.findall(r'^(\w+)="(.*)"', text.replace("/etc/tuchanka", str(own)), re.MULTILINE))
        with (own / "log").open("a") as log:
            environment = settings | {"ETCD_DATA_DIR": str(own / "data")}
            self.processes[member] = subprocess.Popen([shutil.which("etcd") or ""], env=environment, stderr=log)

    def stop(self, member: Member) -> None:
        if process := self.processes.pop(member, None):
            process.kill()
            process.wait()

    def call(self, member: Member, verb: str, body: object, context: ssl.SSLContext | None) -> Any:
        return ask(f"{'https' if context else 'http'}://127.0.0.1:{self.ports[member][0]}/v3/{verb}", context, body)

    def serves_both(self, member: Member, context: ssl.SSLContext) -> bool:
        """Restart a member, and say whether it has escaped the race that ``SERVES_PLAIN`` describes."""
        self.start(member, "both")
        give_up = time.monotonic() + 30  # a start that serves no TLS is repeated like one that serves nothing else
        until(lambda: self.call(member, "kv/put", KEY, context) or time.monotonic() > give_up)
        return all(self.call(member, "kv/put", KEY, way) for way in (context, None))

    def write(self, member: Member, context: ssl.SSLContext | None) -> None:
        until(lambda: self.call(member, "kv/put", KEY, context), f"a write on {member.name}")


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[Etcd]:
    if not shutil.which("etcd"):
        pytest.skip("no etcd on this host")
    made = Etcd(tmp_path)
    yield made
    for member in VOTERS:
        made.stop(member)


@pytest.mark.slow
def test_etcd_takes_writes_in_each_phase_and_at_last_only_with_its_own_certificate(etcd: Etcd) -> None:
    own = install_certificates(etcd.folder, NODE)
    trusted = context_of(own, Path(PATRONI_CERTIFICATE).name, Path(PATRONI_KEY).name)
    for member in VOTERS:
        etcd.start(member, "plain")
    etcd.write(NODE, None)
    for member in VOTERS:
        until(partial(etcd.serves_both, member, trusted), "plain clients beside TLS")
    ids = {known["name"]: known["ID"] for known in etcd.call(NODE, "cluster/member/list", {}, trusted)["members"]}
    for member in VOTERS:
        update = {"ID": ids[member.name], "peerURLs": [f"https://127.0.0.1:{etcd.ports[member][1]}"]}
        until(partial(etcd.call, member, "cluster/member/update", update, trusted))
        if member is NODE:  # it loses power before it has its new file, and then another member is lost
            etcd.start(member, "both")
            etcd.stop(VOTERS[1])
            etcd.write(member, trusted)
            etcd.start(VOTERS[1], "both")
        etcd.start(member, "tls")
        etcd.write(member, trusted)
    for name, text in zip(
        ("role.pem", "role.key"), role_certificate(StateFolder(etcd.folder), TOPOLOGY, "app"), strict=True
    ):
        (own / name).write_text(text)
    strangers = (
        None,
        context_of(own),
        context_of(own, "role.pem", "role.key"),
        context_of(own, "tls.pem", "tls.key"),
    )
    assert [etcd.call(NODE, "kv/put", KEY, context) for context in strangers] == [None] * 4


class Echo(BaseHTTPRequestHandler):
    """Answers with the request's body or path."""

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))) or json.dumps(self.path).encode()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET  # noqa: N815 - http.server's name


@contextmanager
def relayed(own: Path) -> Iterator[int]:
    """Give the port of a server with TLS on 127.0.0.1, and of the relay to it on 127.0.0.2."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(own / Path(PATRONI_CERTIFICATE).name, own / Path(PATRONI_KEY).name)
    with ExitStack() as stack:
        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Echo))
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stack.callback(server.shutdown)
        arguments = ["127.0.0.2", str(server.server_port), str(own / Path(PATRONI_CA).name)]
        relay = stack.enter_context(subprocess.Popen([sys.executable, "-ISB", http_relay.__file__, *arguments]))
        stack.callback(relay.kill)
        yield server.server_port


def test_the_rest_api_answers_plain_http_and_tls_on_one_port(tmp_path: Path) -> None:
    own = install_certificates(tmp_path, NODE)
    with relayed(own) as port:
        assert until(lambda: ask(f"http://127.0.0.2:{port}/primary")) == "/primary"
        assert ask(f"http://127.0.0.2:{port}/config", body="x" * 300_000) == "x" * 300_000
        for context in (None, context_of(own)):
            with socket.create_connection(("127.0.0.2", port)) as raw:
                client = context.wrap_socket(raw, server_hostname=str(NODE.address)) if context else raw
                with client, client.makefile("rb") as answer:
                    client.sendall(b"GET /replica HTTP/1.0\r\n\r\n")
                    if not context:
                        client.shutdown(socket.SHUT_WR)
                    assert answer.read().endswith(b'"/replica"')
