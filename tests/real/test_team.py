"""Several administrators share one deployment: its lock, its state, its topology and its secret files."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.patience import HANGS_S, until
from tests.real.loopback import BUSY_LOGIN_S, EXAMPLE, Sshd, sshd, sshds, write_ssh_config
from tuchanka.base.instance_paths import PGPASS, SPARE_PGPASS
from tuchanka.services.base import TLS_KEY

# Not `apart`, so that the runs of scripts/test end at about the same time.
pytestmark = pytest.mark.lab

ALL = ("pg1", "pg2", "qw")
OVERRIDE = "--without-majority"
TEXT = EXAMPLE.read_text()
PAIR = TEXT.replace("witness = true", "").replace('[witness]\nname = "qw"\naddress = "10.77.0.13"\nsite = "dc3"', "")


@dataclass
class Administrator:
    """A user with an own state directory, topology file and ssh_config."""

    home: Path
    servers: dict[str, Sshd]
    text: str = TEXT

    def __post_init__(self) -> None:
        self.home.mkdir(exist_ok=True)
        self.file, self.config = self.home / "my.toml", self.home / "ssh_config"
        self.file.write_text(self.text.replace("[network]", 'ssh.config = "ssh_config"\n[network]'))
        self.environment = {**os.environ, "XDG_STATE_HOME": str(self.home / "state")}
        self.reach(*self.servers)

    def reach(self, *names: str, login_s: int = BUSY_LOGIN_S) -> Administrator:
        write_ssh_config(self.config, {name: self.servers[name] for name in names}, login_s)
        return self

    def start(self, *options: str) -> subprocess.Popen[str]:
        argv, pipe = [sys.executable, "-m", "tests.real.administrator", self.file, *options], subprocess.PIPE
        return subprocess.Popen(argv, cwd=ROOT, env=self.environment, stdin=pipe, stdout=pipe, stderr=pipe, text=True)

    def do(self, *lines: str, options: tuple[str, ...] = (), status: int = 0) -> str:
        with self.start(*options) as command:
            said = "".join(command.communicate("".join(f"{line}\n" for line in lines), timeout=HANGS_S))
        assert command.returncode == status, said
        return said

    def tuchanka(self, *words: str | Path) -> subprocess.CompletedProcess[str]:
        argv = [Path(sys.executable).with_name("tuchanka"), *words]
        return subprocess.run(
            argv, env=self.environment, capture_output=True, text=True, timeout=HANGS_S, check=False
        )


def tell(command: subprocess.Popen[str], line: str, answer: str = "done") -> None:
    assert command.stdin
    assert command.stdout
    command.stdin.write(f"{line}\n" if line else "")
    command.stdin.flush()
    assert not answer or command.stdout.readline() == f"{answer}\n", command.communicate()


def state_on(server: Sshd) -> dict[str, bytes]:
    with tarfile.open(server.folder / "var-lib/tuchanka/state.tar") as archive:
        return {member.name: file.read() for member in archive if (file := archive.extractfile(member))}


def log_on(server: Sshd) -> list[str]:
    return [json.loads(text)["what"][0] for name, text in state_on(server).items() if name.startswith("changes/0")]


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[dict[str, Sshd]]:
    with sshds(tmp_path, ALL) as running:
        yield running


@pytest.fixture
def ann(tmp_path: Path, servers: dict[str, Sshd]) -> Administrator:
    """The administrator who has deployed."""
    made = Administrator(tmp_path / "ann", servers)
    made.do("deploy", "change first")
    return made


@pytest.fixture
def bob(tmp_path: Path, ann: Administrator) -> Administrator:
    return Administrator(tmp_path / "bob", ann.servers)


API_CALLS = """
import sys
from tuchanka import api
from tuchanka.api import operating

async def switch_over(*_, **__):
    try:
        servers.restore("pg1")
    except api.DeploymentBusy as busy:
        print(busy.what, flush=True)
    input()
    raise api.InputError("failed")

operating.switch_over, servers = switch_over, api.open_deployment(sys.argv[1])
for _ in range(2):
    try:
        servers.switchover("shop")
    except api.InputError as error:
        print(error, flush=True)
    input()
"""


def test_the_api_holds_the_lock_only_during_a_call(ann: Administrator, bob: Administrator) -> None:
    argv, pipe = [sys.executable, "-c", API_CALLS, ann.file], subprocess.PIPE
    with subprocess.Popen(argv, env=ann.environment, stdin=pipe, stdout=pipe, stderr=pipe, text=True) as program:
        tell(program, "", "another call of this process is working on this deployment")
        assert "'tuchanka switchover' of" in bob.do(status=3)
        tell(program, "continue", "failed")
        bob.do("change second")
        tell(program, "continue", "another call of this process is working on this deployment")
        program.communicate("\n\n", timeout=HANGS_S)
    assert log_on(ann.servers["pg1"]) == ["first", "second"]


def test_a_suspended_command_stops_and_overwrites_nothing(ann: Administrator, bob: Administrator) -> None:
    pg1 = ann.servers["pg1"]
    with ann.reach(*ALL, login_s=20).start() as sleeper:  # the servers end the lock after twice that time
        tell(sleeper, "", "locked")
        tell(sleeper, "change stale")
        tell(sleeper, "wait", answer="")
        sleeper.send_signal(signal.SIGSTOP)
        try:
            for server in ann.servers.values():
                until(lambda s=server: not s.console("sleep 0.5; pgrep -f '[k]eeper' || true"), "the lock's end")
            assert "resume or kill it" in ann.do(status=3)
            bob.do("renew", "change renewal")
            renewed = state_on(pg1)
        finally:
            sleeper.send_signal(signal.SIGCONT)
        assert "lock was lost" in sleeper.communicate(timeout=HANGS_S)[1]
    ann.do("run pg1 true")
    assert state_on(pg1) == state_on(ann.servers["pg2"]) == renewed


def test_the_side_with_the_witness_has_the_lock(ann: Administrator, bob: Administrator) -> None:
    with ann.reach("pg1", "qw").start() as command:
        tell(command, "", "locked")
        assert "only 1 of 3 machines" in bob.reach("pg2").do(status=3)
        assert "qw: 'tuchanka apply' of root" in bob.reach("pg2", "qw").do(status=3)
        tell(command, "change second")
        command.communicate()
    assert "the witness has recorded state version 2, but the reachable nodes have only version 1" in bob.do(status=3)
    ann.reach("pg2", "qw").do("run pg2 true")  # her copy is the newest state
    bob.do("change third")
    assert log_on(ann.servers["pg2"]) == ["first", "second", "third"]
    (record,) = (file for file in (ann.servers["qw"].folder / "var-lib/tuchanka").rglob("*") if file.is_file())
    assert record.read_bytes() == state_on(ann.servers["pg2"])["version"]


def test_a_node_may_restart_and_be_wiped_but_a_state_that_has_changed_is_kept(
    ann: Administrator, bob: Administrator
) -> None:
    pg1, pg2 = ann.servers["pg1"], ann.servers["pg2"]
    with ann.start() as command, ExitStack() as stack:
        tell(command, "", "locked")
        pg2.power_off()
        pg2 = stack.enter_context(sshd(pg2.folder.parent, "pg2", "rm -r /var/lib/tuchanka", pg2.port))
        tell(command, "change second")
        tell(command, "run pg1 true")
        tell(command, "run pg2 true")
        assert log_on(pg2) == ["first", "second"]
        pg1.console("cd /tmp; echo 9 other hash > version; tar --create --file /var/lib/tuchanka/state.tar version")
        said = command.communicate("change third\nrun pg2 touch /run/acted\n", timeout=HANGS_S)[1]
        assert "another command has changed the lock or the state on pg1" in said
        assert state_on(pg1) == {"version": b"9 other hash\n"}
        assert "acted" not in pg2.console("ls /run")
        assert "these servers belong to different deployments" in bob.do(status=3)


FORCED_START = """
import sys
from pathlib import Path
from tuchanka.api.call import Call
from tuchanka.api.opening import lock_servers
from tuchanka.api.running import run
from tuchanka.cluster.contract.restore import Restore
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.operations.forced_start import describe_standalone
from tuchanka.manage.procedure.tasks import carry_out

with lock_servers(Call(None, Path(sys.argv[1]), "restore", "restore", bool(sys.argv[2:]))) as servers:
    plan = Restore((), lambda _: servers.machine("pg1").run(["sh", "-c", "echo started >> /run/acted"]))
    procedure = describe_standalone(servers, servers.topology.clusters[0], "pg1", plan, Silent())
    run(carry_out(servers, procedure, Silent()))
"""


def test_a_forced_start_depends_on_no_write_of_the_state(ann: Administrator) -> None:
    def start(*options: str) -> bytes:
        """Return the version of the state on pg1 afterwards."""
        argv = [sys.executable, "-c", FORCED_START, ann.file, *options]
        subprocess.run(argv, env=ann.environment, timeout=HANGS_S, check=True)
        return state_on(pg1)["version"]

    pg1, pg2 = ann.servers["pg1"], ann.servers["pg2"]
    deployed = state_on(pg1)["version"]
    recorded = start()
    assert recorded != deployed
    ann.reach("pg1", "qw")  # a witness that knows of a newer state would stop a later repair on pg2
    assert start() == recorded
    ann.reach("pg1")  # the absent machines may have a newer state, which has to stay the newest
    assert start(OVERRIDE) == recorded
    ann.reach(*ALL)
    for node in (pg1, pg2):
        node.console("mkdir /var/lib/tuchanka/state.tar.new")
    assert [start(), start()] == [recorded, recorded]
    assert pg1.console("cat /run/acted").split() == ["started"] * 5
    assert "state.tar.new" in ann.do("change second", "run pg1 true", status=3)


def test_a_pair_without_a_witness_needs_the_override(tmp_path: Path, servers: dict[str, Sshd]) -> None:
    ann, bob = (Administrator(tmp_path / name, servers, PAIR) for name in ("ann", "bob"))
    ann.do("deploy", "change first")
    with ann.start() as command:  # as 'fence pg2' does
        tell(command, "", "locked")
        servers["pg2"].power_off()
        for line in ("change second", "run pg1 true", "change third", "run pg1 true"):
            tell(command, line)
        assert command.communicate()[1] == ""
    refused = bob.tuchanka("--topology", bob.file, "forget")
    assert (refused.returncode, OVERRIDE in refused.stderr) == (3, True)
    assert bob.tuchanka("--topology", bob.file, "forget", OVERRIDE).returncode == 0
    with sshd(tmp_path, "pg2") as servers["pg2"]:
        assert "continuing as requested" in bob.reach("pg2").do("change forced", options=(OVERRIDE,))
        ann.reach("pg1", "pg2").do()
    assert log_on(servers["pg1"]) == log_on(servers["pg2"])
    assert log_on(servers["pg1"])[-1] == "forced"


def test_deployments_of_one_name_share_a_witness_and_nothing_else(tmp_path: Path, ann: Administrator) -> None:
    with sshds(tmp_path / "others", ["pg1", "pg2"]) as others, ann.start() as command:
        tell(command, "", "locked")
        before = state_on(ann.servers["pg1"])["secrets/secrets.json"]
        second = Administrator(tmp_path / "second", others | {"qw": ann.servers["qw"]})
        second.environment = ann.environment
        second.reach("pg1", "qw").do("run pg1 true")
        assert not (others["pg1"].folder / "var-lib/tuchanka").exists()
        second.reach(*ALL).do("deploy", "change other")
        assert "other" in second.tuchanka("--topology", second.file, "plan", "--log").stdout
        command.communicate("change second\n")
    assert (log_on(ann.servers["pg1"]), log_on(others["pg1"])) == (["first", "second"], ["other"])
    assert state_on(ann.servers["pg1"])["secrets/secrets.json"] == before
    assert state_on(others["pg1"])["secrets/secrets.json"] != before


def test_a_copy_of_an_earlier_version_restores_a_state_that_the_nodes_have_lost(ann: Administrator) -> None:
    (copy,) = (ann.home / "state/tuchanka/on.servers").iterdir()
    (copy / "routes").unlink()
    copy.rename(copy.with_name("prod"))
    before = state_on(ann.servers["pg1"])
    shutil.rmtree(ann.servers["qw"].folder / "var-lib/tuchanka")
    for name in ("pg1", "pg2"):
        ann.servers[name].console("rm /var/lib/tuchanka/state.tar")
    ann.do()
    assert state_on(ann.servers["pg2"]) == before


def test_a_colleague_gets_the_newest_topology(ann: Administrator, bob: Administrator) -> None:
    ann.file.write_text(ann.file.read_text() + 'settings.work_mem = "8MB"\n')
    ann.reach("pg2", "qw").do("change second")
    got = bob.tuchanka("topology", "--from", "pg1", "--ssh-config", bob.config)
    assert got.stdout == ann.file.read_text().replace('"ssh_config"', f'"{bob.config}"'), got.stderr
    assert "specify a node" in bob.tuchanka("topology", "--from", "qw", "--ssh-config", bob.config).stderr


def test_commands_without_the_lock_store_no_secret(ann: Administrator, bob: Administrator) -> None:
    ann.do("take-over")
    state = state_on(ann.servers["pg1"])
    keys = [state[f"secrets/{name}.key"].splitlines()[1] for name in ("ca", "pg2")]
    secrets = [*keys, *map(str.encode, json.loads(state["secrets/secrets.json"]).values()), b"=bound", b"t0ken"]
    assert bob.tuchanka("topology", "--from", "pg1", "--ssh-config", bob.config).returncode == 0
    assert bob.tuchanka("--topology", bob.file, "status").returncode in {1, 3}  # there is no cluster

    ann.servers["pg2"].console(f"echo >> {SPARE_PGPASS}")
    planned = bob.tuchanka("--topology", bob.file, "--json", "plan")
    assert planned.stdout, planned.stderr
    differing = {entry["subject"] for entry in json.loads(planned.stdout)["differences"]}
    assert differing & {SPARE_PGPASS, PGPASS, TLS_KEY} == {SPARE_PGPASS}
    stored = b"".join(file.read_bytes() for file in bob.home.rglob("*") if file.is_file())
    assert state["secrets/ca.pem"] in stored
    assert [secret for secret in secrets if secret in stored] == []

    assert bob.tuchanka("--topology", bob.file, "roles", "certificate", "app", "--into", bob.home).returncode == 0
    changed = state_on(ann.servers["pg1"])
    assert changed["secrets/role-app.pem"] == (bob.home / "app.pem").read_bytes()
    assert [name for name in state if changed[name] != state[name]] == ["version"]


SECRET_FILES = """
[clusters.prod.fencing]
levels = ["device", "watchdog"]
[clusters.prod.fencing.devices]
pg1 = { agent = "fence_ipmilan", parameters = { ip = "10.77.0.111" }, password_file = "bmc1" }
pg2 = { agent = "fence_ipmilan", parameters = { ip = "10.77.0.112" }, password_file = "bmc2" }
[archive]
endpoint = "s3.example.com"
bucket = "pg-wal"
key_file = "s3"
passphrase_file = "passphrase"
ca_file = "ca"
[accounts.directory]
host = "10.77.0.20"
base = "dc=example,dc=com"
login = "uid={},ou=people,dc=example,dc=com"
reader = "cn=reader,dc=example,dc=com"
password_file = "reader"
ca_file = "ca"
[accounts.kerberos]
realm = "EXAMPLE.COM"
kdcs = ["10.77.0.20"]
keytab_file = "keytab"
"""


def test_a_colleague_needs_no_file_that_the_nodes_have(tmp_path: Path, servers: dict[str, Sshd]) -> None:
    ann, bob = (Administrator(tmp_path / name, servers, TEXT + SECRET_FILES) for name in ("ann", "bob"))
    files = {"bmc1": "one", "bmc2": "t w=o", "s3": "key\nse=cret", "passphrase": "phrase", "reader": "word"}
    for name, text in (files | {"keytab": "\x05\x02\x00keys"}).items():
        (ann.home / name).write_text(text)
    openssl = ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=ca", "-keyout", os.devnull]
    subprocess.run([*openssl, "-out", ann.home / "ca"], check=True, capture_output=True)
    own = ann.do("deploy", "secrets pg1", "secrets pg2", "install")
    assert bob.do("run pg1 true", "secrets pg1", "secrets pg2", "run pg1 true") == own
    checked = bob.tuchanka("--topology", bob.file, "--debug", "check")
    assert checked.returncode == 0, checked.stdout
    kept = b"".join(file.read_bytes() for file in bob.home.rglob("*") if file.is_file())
    assert b"se=cret" not in kept + checked.stderr.encode()
    bob.file.write_text(bob.file.read_text().replace('"bmc2"', '"misspelled"'))
    assert "misspelled can't be read" in " ".join(bob.tuchanka("--topology", bob.file, "check").stdout.split())
