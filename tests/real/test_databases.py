"""Declared databases and roles in a cluster's life: the pooler, a failover, a recovery, an upgrade and a move."""

import asyncio
import json
from functools import partial
from pathlib import Path
from urllib.parse import quote

import pytest

from tests.real.lab import CLUSTER, INSTANCE, NODES, UP_S, VIPS, RealLab, machine, new_lab, wait_for
from tests.real.pairs import PATRONI, RECOMMENDED

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

TABLE = f"clusters.{CLUSTER}.instances"
SERVICES = f"""\
proxy = {{ machines = {json.dumps(NODES)}, pooling = "transaction" }}
extensions = ["pg_cron"]
jobs = [{{ name = "tidy", schedule = "5 * * * *", database = "orders", command = "select 1" }}]
"""
ORDERS = f'[{TABLE}.{INSTANCE}.databases.orders]\nowner = "app"\nreaders = ["reports"]\n'
CHAT = f"""\
[{TABLE}.{INSTANCE}.databases."my chat"]
owner = "o'Neil, #1"
client_networks = ["10.1.0.0/16"]
locale = "C"
extensions = ["citext"]
[{TABLE}.{INSTANCE}.roles."o'Neil, #1"]
password_file = "chat.secret"
connection_limit = 10
"""
CHAT_PASSWORD = "p@ss:'wörd' /\\#?%"
LIMIT = f"[{TABLE}.{INSTANCE}.roles.app]\nconnection_limit = 30\n"
SHOW_LIMIT = "select rolconnlimit from pg_roles where rolname = user"
MIGRATION = "create schema {0}; create table {0}.t as select 1"
GATEWAY, OUTSIDE, REPLICA, TARGET_VIP = "192.168.89.254", "10.1.0.5", "192.168.89.21", "192.168.89.105"
NEIGHBOURS = f"""\
[{TABLE}.target]
port = 5433
primary_vip = "{TARGET_VIP}"
[clusters.{CLUSTER}.replicas]
copy = {{ address = "{REPLICA}", site = "dc3" }}
[services]
depot = {{ address = "192.168.89.250", site = "dc3", runs = ["kdc", "directory"] }}
[accounts]
groups.analysts = ["orders_readers"]
people.alice = ["analysts"]
"""
FAR_ORDERS = f'{ORDERS}client_networks = ["10.1.0.0/16"]\n'


class Administrator:
    """Edits one topology file, beside which the password files are generated."""

    def __init__(self, lab: RealLab, folder: Path) -> None:
        self.lab, self.file = lab, folder / "my.toml"

    def run(self, text: str, *words: str, status: int = 0) -> str:
        self.file.write_text(text)
        return self.lab.run("--topology", str(self.file), *words, status=status, seconds=UP_S).stdout

    def apply(self, text: str, *options: str, status: int = 0) -> str:
        return self.run(text, "apply", "--yes", CLUSTER, *options, status=status)

    def find_uri(self, *options: str, instance: str = INSTANCE) -> str:
        return json.loads(self.lab.run("--json", "uri", instance, *options).stdout)["libpq"]

    def ask(self, uri: str, query: str) -> str:
        """Return the answer or the error."""
        done = self.lab.inside("timeout", "30", "psql", "-XAtqw", "-d", uri, "-c", query)
        return (done.stdout + done.stderr).strip()

    def check_orders(self, schema: str, instance: str = INSTANCE) -> None:
        """Run a migration as the owner; the reader sees its table and the first migration's, and can't write."""
        owner = self.find_uri("--database=orders", instance=instance)
        reader = self.find_uri("--user=reports", instance=instance)
        wait_for(lambda: self.ask(owner, "select user") == "app", "a login of the owner", every=1)
        assert self.ask(owner, MIGRATION.format(schema)) == ""
        query = f"table {schema}.t union all table first.t"
        wait_for(lambda: self.ask(reader, query) == "1\n1", "the reader's rows", every=1)
        assert "permission denied" in self.ask(reader, "delete from first.t")

    def ask_from_outside(self, address: str, uri: str, query: str) -> str:
        """Ask the server at ``address`` from a network that only the declared database admits."""
        device = json.loads(self.lab.inside("ip", "-j", "route", "get", address).stdout)[0]["dev"]
        self.lab.inside("ip", "route", "add", address, "dev", device, "src", OUTSIDE).check_returncode()
        answer = self.ask(uri, query)
        self.lab.inside("ip", "route", "del", address).check_returncode()
        return answer

    def check_readers(self, schema: str, instance: str = INSTANCE, vip: str = VIPS[INSTANCE]) -> None:
        """Run a migration; a reader from outside sees its table, also on the replica, and so does a person."""
        self.check_orders(schema, instance)
        query = f"select inet_client_addr() from {schema}.t"  # noqa: S608
        for address, *options in ((vip,), (REPLICA, "--replica=copy")):
            ask = partial(self.ask_from_outside, address)
            uri = self.find_uri("--user=reports", *options, instance=instance)
            wait_for(lambda ask=ask, uri=uri: ask(uri, query) == OUTSIDE, f"the table at {address}", every=2)
            assert "no pg_hba.conf entry" in ask(f"{uri}&dbname=postgres", "select")
        password = json.loads((self.lab.folder / "secrets/secrets.json").read_text())["person alice"]
        person = f"{self.find_uri('--user=alice', '--database=orders', instance=instance)}&password={quote(password)}"
        wait_for(lambda: self.ask(person, f"table {schema}.t") == "1", "the rows of the person", every=2)
        assert "permission denied" in self.ask(person, "delete from first.t")


def lose_primary_during_apply(admin: Administrator, text: str) -> None:
    """Make the change of a role wait for a lock, and cut the primary's power; the standby gets the change."""
    lab, primary = admin.lab, admin.lab.primary
    holding = "begin; alter role app connection limit 7; select pg_sleep(600)"
    lab.execute(primary, "systemd-run", "--uid=postgres", "psql", "-c", holding)
    admin.file.write_text(text)
    apply = lab.start("--topology", str(admin.file), "apply", "--yes", CLUSTER)
    waiting = "select count(*) from pg_stat_activity where wait_event = 'transactionid'"
    apply.wait_for(lambda: lab.sql(primary, waiting) != "0", "the wait for the lock")
    asyncio.run(machine(lab, primary).power_off())
    assert apply.end() in {0, 3}, apply.output
    assert apply.says("✓", "logins"), apply.output


@pytest.mark.parametrize("cluster", [RECOMMENDED, PATRONI], ids=["pacemaker", "patroni"])
def test_applications_work_through_the_pooler_a_failover_and_a_recovery(cluster: str, tmp_path: Path) -> None:
    first = cluster + SERVICES + ORDERS
    with new_lab() as lab:
        admin = Administrator(lab, tmp_path)
        admin.run(first, "up")
        assert lab.sql(lab.primary, "select count(*) from pg_stat_activity where usename = 'reports'") == "0"
        assert admin.ask(admin.find_uri(), "select user, current_database()") == "app|orders"
        admin.check_orders("first")
        assert lab.sql(lab.primary, "select database from cron.job where jobname = 'tidy'") == "orders"
        lab.run("archive", "backup", INSTANCE, seconds=UP_S)
        before_chat = lab.sql(lab.primary, "select pg_current_wal_insert_lsn()")

        (tmp_path / "chat.secret").write_text(f"{CHAT_PASSWORD}\n")
        assert "the database my chat" in admin.run(first + CHAT, "plan", status=1)
        admin.apply(first + CHAT)
        assert admin.ask(admin.find_uri("--database=my chat"), "select 'a'::citext = 'A'") == "t"
        intruder = admin.find_uri("--database=my chat", "--user=app", "--unpooled")
        assert "permission denied for database" in admin.ask(intruder, "select 1")
        assert lab.sql(lab.primary, "select count(*) from pg_hba_file_rules where address = '10.1.0.0'") == "1"

        old_uri = admin.find_uri("--database=orders")
        (tmp_path / "app.password").write_text("rotated-b71f\n")
        admin.apply(first + CHAT, status=1)
        assert admin.ask(old_uri, "select 1") == "1"
        admin.apply(first + CHAT, "--take-over")
        assert "authentication failed" in admin.ask(old_uri, "select 1")

        first += LIMIT
        lose_primary_during_apply(admin, first + CHAT)
        admin.check_orders("second")
        assert admin.ask(admin.find_uri("--database=orders"), SHOW_LIMIT) == "30"
        lab.run("up", seconds=UP_S)
        admin.run(first + CHAT, "plan")
        for secret in (CHAT_PASSWORD, "rotated-b71f", "SCRAM-SHA-256$"):
            journals = [lab.execute(node, "journalctl", "--no-pager") for node in NODES]
            logs = [file.read_text() for file in lab.folder.rglob("*.log")]
            assert logs
            assert not any(secret in text for text in (*journals, *logs))

        lab.sql(lab.primary, 'drop database "my chat" with (force)')
        wait_for(
            lambda: "has lost the declared database" in lab.run("status", status=None).stdout, "the finding", every=2
        )
        lab.run("archive", "restore", INSTANCE, "--yes", "--lsn", before_chat, seconds=UP_S)
        assert admin.ask(admin.find_uri("--database=orders"), "select 1") == "1"
        assert "authentication failed" in admin.ask(old_uri, "select 1")
        assert "has vanished" in admin.apply(first + CHAT, "--take-over", status=1)
        assert lab.sql(lab.primary, "select count(*) from pg_database where datname = 'my chat'") == "0"
        admin.file.write_text(first)
        lab.refuse("--topology", str(admin.file), "apply", "--yes", CLUSTER, code="needs-prune")
        admin.apply(first, "--prune")
        admin.check_orders("third")
        lab.run("status")


def test_readers_keep_their_access_through_an_upgrade_and_a_move(tmp_path: Path) -> None:
    old, new = (f"{RECOMMENDED}postgresql = {version}\n{NEIGHBOURS}" for version in (15, 17))
    moved, move = FAR_ORDERS.replace(INSTANCE, "target"), f"{INSTANCE}.orders"
    with new_lab() as lab:
        admin = Administrator(lab, tmp_path)
        admin.run(old + FAR_ORDERS, "up")
        lab.inside("ip", "address", "add", OUTSIDE, "dev", "lo").check_returncode()
        for name in (*NODES, "copy"):
            lab.execute(name, "ip", "route", "add", OUTSIDE, "via", GATEWAY)
        admin.check_readers("first")

        lab.run("upgrade", INSTANCE, "--to", "17", "--budget", "30", "--yes", seconds=UP_S)
        lab.run("move", "finish", INSTANCE, "--yes")
        admin.apply(new + FAR_ORDERS)  # for the replica
        admin.check_readers("second")
        admin.run(new + FAR_ORDERS, "plan")

        lab.run("move", "start", move, "--to", "target", seconds=UP_S)
        lab.refuse("move", "cut", move, code="cutover-would-lock-out")
        admin.apply(new + FAR_ORDERS + moved)
        lab.run("move", "cut", move, "--budget", "30", seconds=UP_S)
        lab.run("move", "finish", move, "--yes")
        admin.check_readers("third", "target", TARGET_VIP)
        admin.apply(new + moved, "--prune")
        admin.check_orders("fourth", "target")
        admin.run(new + moved, "plan")
        lab.run("status")
