"""Three or more real servers, which only their resource agents start and stop. The test acts as the scheduler.

The scores are in a CIB file, which Pacemaker's own tools edit. The tools that need a daemon are imitated.
"""

import os
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from xml.etree.ElementTree import parse

import pytest

from tests.measure.heartbeat.server import Server, binaries
from tests.patience import HANGS_S, until
from tests.stacks.pacemaker.helpers.node import install_agent
from tuchanka.machines.systems.system import PAF

PROGRAMS = binaries()
needs_trio = pytest.mark.skipif(
    PROGRAMS is None or os.geteuid() != 0 or not Path(PAF).exists(), reason="needs root, PostgreSQL and PAF"
)
NODES = "abc"
TOOLS = {
    **dict.fromkeys(("logger", "journalctl", "corosync-cpgtool"), ""),
    "systemctl": '[ "$1" != show ] || cat "$TRIO/unit"',
    "corosync-cmapctl": "printf 'runtime.members.%s.status\\n' 1 2 3 4 5 6",
    "corosync-quorumtool": 'test -e "$TRIO/inquorate" || echo "Quorate: Yes"',
    "crm_node": 'case $1 in -n | --name) echo "$OCF_RESKEY_CRM_meta_on_node";; *) cat "$TRIO/members";; esac',
    "crm_resource": "echo true",
    "pacemakerd": "echo Pacemaker 2.1.5",
    "crm_master": 'exec crm_attribute --name master-db --node "$OCF_RESKEY_CRM_meta_on_node" "$@"',
    "crm_attribute": 'exec flock "$TRIO" /usr/sbin/crm_attribute "$@"',
    "attrd_updater": """\
eval set -- "$(getopt -o '' -l private,lifetime:,name:,node:,update:,query,delete -- "$@")"
node=$OCF_RESKEY_CRM_meta_on_node
for word; do
    case $last in --name) name=$word;; --node) node=$word;; --update) value=$word;; esac
    last=$word
done
file=$TRIO/$name@$node
case $* in *--delete*) exec rm -f "$file";; *--update*) echo "$value" > "$file"; exit;; esac
test -e "$file" || { echo 'attribute does not exist' >&2; exit 105; }
echo "name=\\"$name\\" host=\\"$node\\" value=\\"$(cat "$file")\\""
""",
}
SETTINGS = "".join(
    f"{name}_S={HANGS_S:.0f}\n" for name in ("FIRST_AID_HANG", "FIRST_AID_SILENT", "PROMOTE_STILL", "DEMOTE_STILL")
)


class Trio:
    """Nodes with one letter as their name; those in ``with_paf`` run the packaged PAF."""

    def __init__(self, home: Path, with_paf: str, nodes: str = NODES) -> None:
        assert PROGRAMS is not None
        self.nodes = nodes
        self.home, self.with_paf, self.parameters = home, with_paf, dict[str, str]()
        self.agent, self.roles = install_agent(home / "agent"), dict[str, str]()
        for name in ("bin", *nodes):
            (home / name).mkdir()
        self.servers = {node: Server(home / node, PROGRAMS) for node in nodes}
        for name, script in TOOLS.items():
            (home / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
            (home / "bin" / name).chmod(0o755)
        elements = "".join(f'<node id="{number}" uname="{node}"/>' for number, node in enumerate(nodes, 1))
        empty = subprocess.check_output(["/usr/sbin/cibadmin", "--empty"], text=True)
        (home / "cib.xml").write_text(empty.replace("<nodes/>", f"<nodes>{elements}</nodes>"))
        (home / "unit").touch()
        (home / "members").write_text(" ".join(nodes))
        self.configure_agent()

    def configure_agent(self, *lines: str) -> None:
        (self.home / "helpers.conf").write_text(SETTINGS + "\n".join(("PAF_ASIDE_S=0", *lines)))

    def create_data(self) -> None:
        first = self.servers["a"]
        command = [
            first.programs / "initdb",
            "-N",
            "-A",
            "trust",
            "--wal-segsize=1",
            "--locale=C",
            "-EUTF8",
            first.data,
        ]
        subprocess.run(command, check=True, capture_output=True, **first.account)
        for node, server in self.servers.items():
            if server is not first:
                subprocess.run(["cp", "-a", first.data, server.data], check=True)
            others = ",".join(str(self.home / other) for other in self.nodes if other != node)
            server.port = first.port
            (server.data / "postgresql.conf").write_text(
                f"port = {server.port}\nlisten_addresses = ''\nunix_socket_directories = '{server.folder}'\n"
                "fsync = off\nshared_buffers = 2MB\nwal_retrieve_retry_interval = 200\nwal_keep_size = 64MB\n"
                f"primary_conninfo = 'host={others} port={server.port} application_name={node} "
                "target_session_attrs=read-write'\n"
            )

    def run(self, node: str, action: str, **meta: str) -> int:
        """Run an action or a notification. The server inherits the output, so that goes to a file."""
        when, _, operation = action.partition("-")
        if when in {"pre", "post"}:
            action, meta = "notify", meta | {"notify_type": when, "notify_operation": operation}
        return self.run_perl(node, PAF if node in self.with_paf else str(self.agent), action, **meta)

    def run_perl(self, node: str, *arguments: str, **meta: str) -> int:
        """Run Perl in the environment of a node's agent."""
        server = self.servers[node]
        meta |= {"on_node": node, "timeout": "600000", "notify": "true", "master_max": "1", "promoted_max": "1"}
        given = {"pghost": server.folder, "pgport": server.port, "pgdata": server.data, "bindir": PROGRAMS}
        given |= {"crm_feature_set": "3.16.2", "CRM_meta_interval": "0", **self.parameters}
        places = ("RUN", "LAST_RECORDS", "IDENTITIES", "REJOIN", "PAIR_SETTINGS", "PAIR_KEPT", "TCP", "FOLLOWING")
        environment = {
            **{f"OCF_RESKEY_{name}": value for name, value in given.items()},
            **{f"OCF_RESKEY_CRM_meta_{name}": value for name, value in meta.items()},
            **{f"TUCHANKA_{name}": server.folder / name.lower() for name in places},
            **dict.fromkeys(("CIB_file", "TUCHANKA_CIB"), self.home / "cib.xml"),
            "PATH": f"{self.home}/bin:/usr/sbin:/usr/bin",
            "HA_SBIN_DIR": self.home / "bin",
            "HA_RSCTMP": server.folder,
            "TRIO": self.home,
            "OCF_ROOT": "/usr/lib/ocf",
            "OCF_RA_VERSION_MAJOR": "1",
            "OCF_RESOURCE_INSTANCE": "db",
            "TUCHANKA_HELPERS_CONF": self.home / "helpers.conf",
            "TUCHANKA_ELECTION_S": "1",
        }
        command = ["env", "-i", *(f"{name}={value}" for name, value in environment.items())]
        command += ["perl", *arguments]
        with (server.folder / "log").open("a") as log:
            return subprocess.run(command, stdout=log, stderr=log, check=False, timeout=HANGS_S).returncode

    def monitor(self, node: str) -> int:
        return self.run(node, "monitor", interval="1000", role=self.roles[node].title())

    def change(self, *, fenced: str = "", **operations: str) -> dict[str, int]:
        """Run a transition with its notifications, and return the actions that failed."""
        lists = {
            role: [node for node in self.nodes if self.roles.get(node) == role] for role in ("promoted", "unpromoted")
        }
        lists |= {"master": lists["promoted"], "slave": lists["unpromoted"], "inactive": []}
        lists["active"] = lists["promoted"] + lists["unpromoted"]
        results = {"demote": "unpromoted", "stop": "", "start": "unpromoted", "promote": "promoted"}
        lists |= {operation: [*operations.get(operation, "")] for operation in results}
        meta = {f"notify_{name}_uname": " ".join(nodes) or " " for name, nodes in lists.items()}
        meta |= {f"notify_{name}_resource": " ".join("db:0" for _ in nodes) or " " for name, nodes in lists.items()}
        self.roles |= dict.fromkeys(fenced, "")
        for operation in filter(lists.get, results):
            for action in (f"pre-{operation}", operation, f"post-{operation}"):
                nodes = lists[operation] if action == operation else filter(self.roles.get, self.nodes)
                for node in (node for node in nodes if node not in fenced):
                    if status := self.run(node, action, **meta):
                        return {f"{action} {node}": status}
                    self.roles[node] = results.get(action, self.roles.get(node, ""))
        return {}

    def read_scores(self) -> dict[str, int]:
        nodes = parse(self.home / "cib.xml").iter("node")  # noqa: S314 - the test wrote it
        score = ".//nvpair[@name='master-db']"
        return {node.attrib["uname"]: int(pair.attrib["value"]) for node in nodes for pair in node.iterfind(score)}

    def read_reason(self, node: str) -> str:
        return re.findall(r"ocf-exit-reason:(.*)", (self.home / node / "log").read_text())[-1]

    def read_postmaster(self, node: str) -> int:
        return int((self.servers[node].data / "postmaster.pid").read_text().split()[0])

    def sql(self, node: str, *statements: str) -> list[tuple[object, ...]]:
        return self.servers[node].sql(*statements, database="postgres")

    def wait_for_standbys(self, primary: str, standbys: str) -> None:
        query = "select application_name, write_lsn = pg_current_wal_lsn() from pg_stat_replication order by 1"
        until(lambda: self.sql(primary, query) == [(node, True) for node in standbys], f"the streams to {standbys}")

    def disconnect(self, node: str) -> None:
        conninfo = f"host=/nowhere application_name={node}"
        self.sql(node, f"alter system set primary_conninfo = '{conninfo}'", "select pg_reload_conf()")
        until(lambda: not self.sql("a", f"select from pg_stat_replication where application_name = '{node}'"))

    def crash(self, node: str) -> None:
        """End a server by an immediate shutdown, which also frees its shared memory."""
        with suppress(FileNotFoundError, ProcessLookupError):
            os.kill(pid := self.read_postmaster(node), signal.SIGQUIT)
            until(lambda: not Path(f"/proc/{pid}/cwd").exists(), "the server's exit")


@contextmanager
def start_trio(with_paf: str = "", nodes: str = NODES) -> Iterator[Trio]:
    """Yield a cluster whose primary is a."""
    home = Path(tempfile.mkdtemp(prefix="tuchanka-pg-"))
    home.chmod(0o755)
    trio = Trio(home, with_paf, nodes)
    try:
        trio.create_data()
        assert trio.change(start=nodes) == {}, (home / "a/log").read_text()
        assert trio.read_scores() == {"a": 1}
        assert trio.change(promote="a") == {}, (home / "a/log").read_text()
        trio.sql("a", "checkpoint")
        trio.wait_for_standbys("a", nodes[1:])
        yield trio
        for node in sorted({*nodes} - {*with_paf}):
            assert not re.findall(r".* at \S+ line \d+.*", (home / node / "log").read_text()), "Perl has warned"
    finally:
        for node in nodes:
            if (lock := home / node / "run/db.lock").exists():  # a start may be running in the background
                subprocess.run(["flock", lock, "true"], check=True, timeout=HANGS_S)
            trio.crash(node)
        shutil.rmtree(home)
