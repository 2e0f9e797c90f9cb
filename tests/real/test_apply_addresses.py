"""``apply`` changes VIPs' addresses and opposite limits, and restarts a replica, while clients work."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tests.real.lab import CLUSTER, NODES, UP_S, RealLab, Running, wait_for
from tests.real.pairs import EXAMPLE, PATRONI, RECOMMENDED, start_pair

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

OLD, NEW, OLD_READ, NEW_READ, REPLICA = (f"192.168.89.{host}" for host in (103, 113, 104, 114, 21))
PAIR = (
    f'{RECOMMENDED}standby_vips = ["{OLD_READ}"]\n'
    f'[clusters.{CLUSTER}.replicas.reports]\naddress = "{REPLICA}"\nsite = "dc3"\n'
)
TRIO = EXAMPLE.replace(
    "nodes.tuchanka2b", 'nodes.tuchanka2c = { address = "192.168.89.13", site = "dc3" }\nnodes.tuchanka2b'
)
"""Its standbys replicate through the VIP."""
LIMITS = "settings = { max_connections = 80, max_locks_per_transaction = 100 }\n"
WRITER = """
import select, sys, time, psycopg
connection = None
while not select.select([sys.stdin], [], [], 0.05)[0]:
    try:
        connection = connection or psycopg.connect(sys.argv[1], autocommit=True)
        print(connection.execute("insert into notes default values returning n").fetchone()[0], time.monotonic())
    except psycopg.Error as error:
        print("failed", time.monotonic(), *str(error).split()[:20])
        connection = None
"""


@dataclass(frozen=True)
class Site:
    lab: RealLab
    folder: Path

    def prepare(self) -> None:
        statements = "create role app login password 'secret'; create table notes (n serial); grant all on notes"
        self.lab.sql(self.lab.primary, f"{statements}, notes_n_seq to app")
        (self.folder / "ca.pem").write_text(self.lab.execute(NODES[0], "cat", "/etc/tuchanka/ca.pem") + "\n")

    def locate(self, *hosts: str) -> str:
        verify = f"sslmode=verify-full sslrootcert={self.folder / 'ca.pem'}"
        return f"host={','.join(hosts)} dbname=postgres user=app password=secret connect_timeout=5 {verify}"

    def ask(self, host: str, query: str = "select 1") -> str:
        """Return the answer or the error of a new session."""
        done = self.lab.inside("psql", "-XAtq", "-c", query, self.locate(host))
        return (done.stdout + done.stderr).strip()

    def list_words(self, text: str, *words: str) -> tuple[str, ...]:
        (self.folder / "pair.toml").write_text(text)
        return "--topology", str(self.folder / "pair.toml"), *words

    def plan(self, text: str) -> dict:
        plan = json.loads(self.lab.run(*self.list_words(text, "--json", "plan"), status=1).stdout)
        sys.stdout.write("".join(f"{line}\n" for line in (*plan["steps"], plan["writes"])))
        assert not plan["refusal"]
        return plan

    def start_apply(self, text: str, *options: str) -> Running:
        return self.lab.start(*self.list_words(text, "apply", "--prune", "--yes", CLUSTER, *options))

    def end_apply(self, running: Running, text: str) -> None:
        status = running.end()
        sys.stdout.write(f"{running.output}\n")
        assert (status, running.says("still owed")) == (0, False)
        assert "nothing differs" in self.lab.run(*self.list_words(text, "plan")).stdout

    def find_holders(self, address: str, *nodes: str) -> list[str]:
        """Return the node, and the length of the prefix, wherever the address is."""
        shown = {
            node: self.lab.execute(node, "ip", "-4", "-brief", "address", "show", "to", address) for node in nodes
        }
        return [f"{node}/{word.partition('/')[2]}" for node in nodes for word in shown[node].split() if "/" in word]

    @contextmanager
    def open_transaction(self, host: str) -> Iterator[subprocess.Popen]:
        argv = self.lab.argv_inside("psql", "-XAtq", "-v", "ON_ERROR_STOP=1", self.locate(host))
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as session:
            try:
                assert send(session, "begin") == "done"
                yield session
            finally:
                session.kill()

    @contextmanager
    def write(self, *hosts: str) -> Iterator[list[str]]:
        """Have a client write throughout the block, and lose nothing. The list then has the client's errors."""
        conninfo = f"{self.locate(*hosts)} target_session_attrs=read-write tcp_user_timeout=5000"
        argv, log, errors = self.lab.argv_inside(sys.executable, "-uc", WRITER, conninfo), self.folder / "writes", []
        with log.open("w") as output, subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=output) as writer:
            try:
                wait_for(lambda: any(map(str.isdigit, log.read_text()[:1])), "the first write")
                yield errors
                known = log.read_text().count("\n")
                wait_for(lambda: any(line[0].isdigit() for line in log.read_text().splitlines()[known:]), "a write")
                writer.communicate(timeout=HANGS_S)
            finally:
                writer.kill()
        lines = log.read_text().splitlines()
        errors += (line for line in lines if line.startswith("failed"))
        written = {line.split()[0]: float(line.split()[1]) for line in lines if line[0].isdigit()}
        longest = max(later - earlier for earlier, later in pairwise(written.values()))
        sys.stdout.write(f"{len(written)} writes, longest wait {longest:.2f} s, {len(errors)} errors: {errors[:3]}\n")
        assert written.keys() <= {*self.lab.sql(self.lab.primary, "select n from notes").split()}


def send(session: subprocess.Popen, statement: str) -> str:
    session.stdin.write(f"{statement};\n\\echo done\n")
    session.stdin.flush()
    return session.stdout.readline().strip()


@contextmanager
def start_site(text: str, folder: Path) -> Iterator[Site]:
    with start_pair(text, folder) as lab:
        site = Site(lab, folder)
        site.prepare()
        yield site


def change_addresses(site: Site, text: str, *nodes: str) -> str:
    """A transaction at each address spans the change, and a client that knows both addresses reconnects once."""
    changed = text.replace(OLD, NEW).replace(OLD_READ, NEW_READ)
    assert f"clients of {OLD} are cut off until they connect to {NEW}" in site.plan(changed)["writes"][CLUSTER]
    with site.write(OLD, NEW) as errors, site.open_transaction(OLD) as at_old:
        running = site.start_apply(changed)
        running.wait_for(lambda: running.says("✓", "new VIP"), "the new address")
        wait_for(lambda: "refused" in site.ask(OLD), "the refusal at the old address", every=0.3)
        with site.open_transaction(NEW) as at_new:
            assert send(at_old, "insert into notes values (-1); commit") == "done"
            site.end_apply(running, changed)
            assert send(at_new, "insert into notes values (-2); commit") == "done"
    assert len(errors) == 1, errors
    assert site.ask(NEW, "select count(*) from notes where n < 0") == "2"
    assert (site.find_holders(OLD, *nodes), site.find_holders(NEW, *nodes)) == ([], [f"{site.lab.primary}/24"])
    return changed


def change_limits(site: Site, text: str, *servers: str) -> str:
    """One limit rises and one falls. A transaction on a replica spans the beginning of its restart."""
    changed = text.replace("primary_vip =", f"{LIMITS}primary_vip =")
    has_replica = "reports" in servers
    assert has_replica == any("drain and restart" in step for step in site.plan(changed)["steps"])
    with site.write(OLD), ExitStack() as sessions:
        reader = sessions.enter_context(site.open_transaction(REPLICA)) if has_replica else None
        running = site.start_apply(changed)
        if reader:
            running.wait_for(lambda: running.says("✓", "restart", NODES[0]), "the primary's restart")
            wait_for(lambda: "shutting down" in site.ask(REPLICA), "the drain of the replica", every=0.5)
            assert send(reader, "commit") == "done"
        site.end_apply(running, changed)
    limits = "select current_setting('max_connections'), current_setting('max_locks_per_transaction')"
    assert {site.lab.sql(name, limits) for name in servers} == {"80|100"}
    return changed


def test_a_pair_gets_other_addresses_and_limits_and_then_loses_its_vips(tmp_path: Path) -> None:
    with start_site(PAIR, tmp_path) as site:
        text = change_addresses(site, change_limits(site, PAIR, *NODES, "reports"), *NODES)
        assert (site.ask(NEW_READ, "select pg_is_in_recovery()"), site.find_holders(OLD_READ, *NODES)) == ("t", [])
        text = "".join(line for line in text.splitlines(keepends=True) if NEW not in line and NEW_READ not in line)
        assert f"clients of {NEW} are cut off until they use another endpoint" in site.plan(text)["writes"][CLUSTER]
        with site.write("192.168.89.11", "192.168.89.12") as errors:
            site.end_apply(site.start_apply(text), text)
        assert (errors, site.find_holders(NEW, *NODES)) == ([], [])


def test_standbys_that_follow_the_vip_survive_a_killed_change_with_a_failover_and_its_revert(tmp_path: Path) -> None:
    with start_site(TRIO, tmp_path) as site, site.write(OLD, NEW):
        lab, primary = site.lab, site.lab.primary
        running = site.start_apply(TRIO.replace(OLD, NEW))
        running.wait_for(lambda: running.says("✓", "share"), "the change of the CIB")
        running.kill()
        lab.run("power-off", primary)
        wait_for(lambda: site.ask(NEW, "insert into notes default values returning 1") == "1", "a commit", every=1)
        lab.run("restore", primary, seconds=UP_S)
        site.end_apply(site.start_apply(TRIO, "--revert"), TRIO)
        nodes = (*NODES, "tuchanka2c")
        assert (site.find_holders(NEW, *nodes), site.find_holders(OLD, *nodes)) == ([], [f"{lab.primary}/24"])
        assert {lab.sql(node, "select sender_host from pg_stat_wal_receiver") for node in nodes} == {"", OLD}


def test_patroni_gets_another_address_and_other_limits(tmp_path: Path) -> None:
    with start_site(PATRONI, tmp_path) as site:
        change_addresses(site, change_limits(site, PATRONI, *NODES), *NODES)
