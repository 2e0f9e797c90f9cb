"""Three clusters made by hand on stock servers, reached by SSH alone.

With KEEP_BEDS=1 a bed that is there is used as it is, and stays.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.patience import until
from tests.real.bed.__main__ import KEPT
from tests.real.lab import PROGRAM
from tests.real.network import confine, is_client
from tests.refusals import check_json_error
from tuchanka.machines.providers.paths import LabPaths
from tuchanka.topology.load import load

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

ROOT = Path(__file__).parents[2]
BED = (sys.executable, "-m", "tests.real.bed")
SERVERS = {"pair": "srv1:12 srv2:12", "trio": "db1 db2 db3 arbiter", "pat": "pat1 pat2 pat3"}
SCRIPTS = {"pair": "pair.sh", "trio": "trio.sh", "pat": "patroni.sh"}
# Files, the configuration's version, and the next transaction id of each server: a row that changes takes one.
FINGERPRINT = """
find /etc /usr /opt /root /home /tmp /var/lib/corosync /var/lib/pacemaker/cib \
    -type f -printf '%p %s %C@\\n' | sort | cksum
cibadmin --query | head -n 1 | grep -o ' epoch="[0-9]*"'
etcdctl get /postgresql-common/17-main/config --write-out=fields | grep ModRevision
find /var/lib/postgresql -name '*.conf' -exec cksum {} +
for file in $(find /var/lib/postgresql -name postmaster.pid); do
    runuser -u postgres -- psql -h $(sed -n 5p $file) -p $(sed -n 4p $file) -Atc 'select pg_current_snapshot()'
done
"""
BAR = "nft 'table inet own { chain in { type filter hook input priority 0; tcp dport %d iif != lo %s drop; }; }'"
NEW = "tcp flags == syn"
UNBAR = "nft delete table inet own"
HOSTS, HOSTS_BACK = "sed -i.was '%s' /etc/hosts", "mv /etc/hosts.was /etc/hosts"
PROPERTY = "crm_attribute --name %s --update %s"
TARGET = "crm_resource --resource ipmi_db3 --set-parameter pcmk_host_list --parameter-value %s"
DEMOTE = """cibadmin --modify --xml-text '<op id="pgsqld-demote-interval-0s" timeout="%s"/>'"""
TTL = "patronictl -c /etc/patroni/17-main.yml edit-config --force -s ttl=%d"
VALUE = "sed -i '/VALUE/s/%s/%s/' /etc/patroni/17-main.vip; systemctl restart vip-manager@17-main"
MISTAKES = {
    "pair": [
        (HOSTS % "s/.* srv2$/127.0.1.1 srv2/", HOSTS_BACK, "srv2 of corosync.conf is 127.0.1.1 on srv2"),
        (
            PROPERTY % ("stonith-watchdog-timeout", "5s"),
            PROPERTY % ("stonith-watchdog-timeout", "10s"),
            "fencing outlasts the watchdog",
        ),
        (PROPERTY % ("dc-deadtime", "1s"), "crm_attribute --name dc-deadtime --delete", "first election"),
        (DEMOTE % "20s", DEMOTE % "120s", "demote includes a stop"),
    ],
    "trio": [
        (HOSTS % "/arbiter/d", HOSTS_BACK, "the witness arbiter can't be resolved on db3"),
        (TARGET % "db3", TARGET % "db3.example.com", "ipmi_db3 targets db3, which is not a node of the cluster"),
        (PROPERTY % ("no-quorum-policy", "ignore"), "crm_attribute --name no-quorum-policy --delete", "=ignore"),
        (PROPERTY % ("stonith-enabled", "false"), "crm_attribute --name stonith-enabled --delete", "no fencing"),
        ("systemctl enable corosync-qdevice", "systemctl disable corosync-qdevice", "starts at boot on db3"),
        (BAR % (5433, NEW), UNBAR, "db1 and db2 can't reach port 5433 of db3"),
    ],
    "pat": [
        (TTL % 25, TTL % 30, "lease over two tries"),
        (VALUE % ("pat3", "pat-3"), VALUE % ("pat-3", "pat3"), "vip-manager on pat3 has the value pat-3"),
        (BAR % (8008, NEW), UNBAR, "pat1 and pat2 can't reach port 8008 of pat3"),
    ],
}
"""What is done on the last node, what undoes it, and what 'check' says."""


@dataclass(frozen=True)
class Bed:
    name: str
    file: Path
    installed: str = ""
    """The stack whose packages new servers already have; without one, they are stock servers."""

    @property
    def nodes(self) -> list[str]:
        return [server.partition(":")[0] for server in SERVERS[self.name].split() if server != "arbiter"]

    @property
    def config(self) -> Path:
        return KEPT.with_name(self.name) / "ssh_config"

    @property
    def environment(self) -> dict[str, str]:
        own = {"BED": self.name, "INSTALLED": self.installed, "XDG_STATE_HOME": str(self.file.parent)}
        return {**os.environ, **own, "PGPASSWORD": "beats123"}

    def argv(self, *command: str | Path, inside: bool = True) -> list[str]:
        """Return the command in the servers' network, or else in one from which only SSH to the bastion leads out."""
        if command[: len(BED)] == BED:  # it makes the network, and contacts no server's address
            return [*map(str, command)]
        return confine(LabPaths(self.config.parent).namespace_file if inside else None, *command)

    def start(self, *command: str | Path, **options: Any) -> subprocess.Popen[str]:
        """Start a command in the servers' network, with the options of ``Popen``."""
        return subprocess.Popen(self.argv(*command), cwd=ROOT, text=True, **{"env": self.environment, **options})

    def start_tuchanka(self, *words: str, **options: Any) -> subprocess.Popen[str]:
        """Start the program; its progress can be read from ``stderr``."""
        pipes = {"stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE}
        return self.start(PROGRAM, "--topology", self.file, *words, **pipes, **options)

    def run(self, *argv: str | Path, check: bool = True, inside: bool = True) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            self.argv(*argv, inside=inside),
            env=self.environment,
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=3600,
            check=False,
        )
        assert "Traceback" not in done.stderr
        assert not (check and done.returncode), done.stdout + done.stderr
        return done

    def on(self, node: str, script: str) -> str:
        return self.run(*BED, "console", node, "sh", "-c", f"cd /; {script}").stdout

    def tuchanka(self, *words: str, check: bool = True, inside: bool = False) -> subprocess.CompletedProcess[str]:
        """Run the program. It has to manage with SSH alone, unless it is a client or is put ``inside``."""
        inside = inside or is_client(words)
        return self.run(PROGRAM, "--topology", self.file, *words, check=check, inside=inside)

    def json(self, *words: str) -> Any:
        return json.loads(self.tuchanka(*words, "--json", check=False).stdout)

    def refuse(self, *words: str, code: str) -> str:
        """Run a command that has to fail with this error code, and return the message."""
        return check_json_error(self.tuchanka("--json", *words, check=False).stderr, code)

    def adopt(self) -> subprocess.CompletedProcess[str]:
        return self.tuchanka("adopt", "--ssh-config", str(self.config), *self.nodes, check=False)

    @contextmanager
    def meanwhile(self, node: str, do: str, undo: str) -> Iterator[None]:
        self.on(node, do)
        try:
            yield
        finally:
            self.on(node, undo)


@pytest.fixture(scope="module", params=SERVERS)
def bed(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bed]:
    if os.geteuid() != 0 or not shutil.which("socat"):
        pytest.skip("the servers need root and socat")
    made, keep = Bed(request.param, tmp_path_factory.mktemp("bed") / "my.toml"), os.environ.get("KEEP_BEDS")
    try:
        if not (keep and made.config.exists()):
            made.run(*BED, "up", *SERVERS[made.name].split())
            made.run(ROOT / "tests/real/bed" / SCRIPTS[made.name], made.config)

        def healthy() -> bool:
            adopted = made.adopt()
            made.file.write_text(adopted.stdout)
            return not (adopted.returncode or adopted.stderr) and made.json("status")[0]["healthy"]

        until(healthy, "a healthy cluster")
        yield made
    finally:
        if not keep:
            made.run(*BED, "down")


def roles(bed: Bed) -> dict[str, str]:
    return {copy["node"]: copy["role"] for copy in bed.json("status")[0]["instances"][0]["copies"]}


def test_status_agrees_with_the_stack(bed: Bed) -> None:
    if bed.name == "pat":
        listed = json.loads(bed.on("pat1", "patronictl -c /etc/patroni/17-main.yml list -f json"))
        theirs = [(member["Role"], member["Member"]) for member in listed]
    else:
        theirs = re.findall(r"pgsqlms\):\s+(\w+) (\w+)", bed.on(bed.nodes[0], "crm_mon --one-shot --show-detail"))
    words = {"Leader": "primary", "Promoted": "primary", "Replica": "standby", "Unpromoted": "standby"}
    assert roles(bed) == {node: words[role] for role, node in theirs}


def test_reading_changes_nothing(bed: Bed) -> None:
    before = [bed.on(node, FINGERPRINT) for node in bed.nodes]
    assert all(re.search(r"(epoch|ModRevision).*\n\d+:\d+:", text, re.DOTALL) for text in before)
    assert bed.adopt().stdout == bed.file.read_text()
    said = {
        "status": "healthy",
        "alarms": "alarm",
        "metrics": "tuchanka_vip_nodes",
        "diagram --live": "<svg",
        "check": "warning",
        "timing": "together",
        "plan": "nothing differs",
        "explain --since 1d": "promotion",
        "explain --since 0s": "no promotion",
    }
    for command, word in said.items():
        assert word in bed.tuchanka(*command.split(), check=False).stdout
    assert [bed.on(node, FINGERPRINT) for node in bed.nodes] == before
    for kept in (bed.file, *bed.file.parent.rglob("*.log")):
        assert not re.search("calvin|streams123|rep-pass", kept.read_text())


def test_mistakes_are_found(bed: Bed, tmp_path: Path) -> None:
    before, anew = bed.tuchanka("check", "--json", check=False).stdout, Bed(bed.name, tmp_path / "anew.toml")
    for do, undo, finding in MISTAKES[bed.name]:

        def found(finding: str = finding) -> bool:
            anew.file.write_text(anew.adopt().stdout)
            return finding in anew.tuchanka("check", "--json", check=False).stdout

        assert finding not in before
        with bed.meanwhile(bed.nodes[-1], do, undo):
            until(found, finding)


@pytest.mark.parametrize(
    ("do", "undo", "said"),
    [
        ("mv /etc/sudoers.d/admin /root", "mv /root/admin /etc/sudoers.d", "sudo is refused"),
        (BAR % (22, ""), UNBAR, "can't be reached by SSH"),
    ],
    ids=["sudo", "ssh"],
)
def test_a_node_that_lets_nobody_in_is_one_line(bed: Bed, do: str, undo: str, said: str) -> None:
    node = bed.nodes[-1]
    with bed.meanwhile(node, do, undo):
        (state,), adopted = bed.json("status"), bed.adopt()
    (problem,) = state["problems"]
    assert problem.startswith(f"{node}: {said}")
    assert [seen["name"] for seen in state["nodes"] if seen["silent"]] == [node]
    assert adopted.returncode == 1
    assert said in adopted.stderr
    assert f"{node} = {{ address" in adopted.stdout


def test_nothing_stays_on_a_node_whose_connection_is_cut_without_a_word(bed: Bed) -> None:
    node, ours = bed.nodes[-1], "grep -lsz '^TUCHANKA_RUN=' /proc/[0-9]*/environ; pgrep -f '[k]eeper '; true"
    with bed.start_tuchanka("mon") as watching:
        try:
            until(lambda: bed.on(node, ours), "the connection")
            with bed.meanwhile(node, BAR % (22, ""), UNBAR):
                until(lambda: not bed.on(node, ours), "the end of all that is ours")
        finally:
            watching.terminate()


def test_a_power_loss_is_measured_and_explained(bed: Bed, tmp_path: Path) -> None:
    instance = load(bed.file).clusters[0].instances[0]
    if bed.name == "pair" and roles(bed)["srv1"] == "primary":  # nobody would take over from the tie breaker
        bed.on("srv1", "crm_resource -r pgsqld-clone --move --promoted --node srv2")
        until(lambda: roles(bed) == {"srv1": "standby", "srv2": "primary"}, "the switchover")
        bed.on("srv1", "crm_resource -r pgsqld-clone --clear")
    until(lambda: bed.json("status")[0]["healthy"], "a healthy cluster")
    primary = next(node for node, role in roles(bed).items() if role == "primary")
    psql = f"runuser -u postgres -- psql -h {instance.paths.sockets} -p {instance.port} -c"
    bed.on(primary, f"{psql} \"drop user if exists beats; create user beats superuser password 'beats123'\"")
    for node in bed.nodes:
        bed.on(
            node,
            f"echo host all beats all md5 >> {instance.paths.config}/pg_hba.conf; {psql} 'select pg_reload_conf()'",
        )
    login = f"{instance.name} user=beats dbname=postgres"
    assert re.search(rf"{primary} +primary", bed.tuchanka("ready", login, check=False).stdout)
    cut = " ".join((*BED, "off", primary))
    options = ("--yes", "--duration", "50s", "--run", cut, "--out", str(tmp_path / "run"))
    measured = bed.tuchanka("measure", login, *options, check=False)
    sys.stdout.write(f"{measured.stdout}predicted: {bed.json('timing')['predicted']['power-off']}\n")
    assert (tmp_path / "run/report.html").exists(), measured.stderr
    (successor,) = until(lambda: {*bed.json("status")[0]["vips"][0]["nodes"]} - {primary}, "the failover")
    told = [(line["who"], line["what"]) for line in bed.json("explain", "--since", "1h")[0]["happened"]]
    assert (successor, "declared a silent node lost") in told
    assert (successor, f"is the new primary of {instance.name}") in told
    assert (successor, "has the primary's VIP") in told
