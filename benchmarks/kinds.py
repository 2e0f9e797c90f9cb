"""The set-ups of ``setups.py``: each function builds one configuration in a new network, without tuchanka."""

import os
import shlex
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from bed import FOLDER, PATIENCE_S, POSTGRES, SUBNET, Bed, Server, sh

WRITE = "CREATE TABLE IF NOT EXISTS written (t timestamptz); INSERT INTO written VALUES (now())"
ACCOUNT = "dbname=postgres user=postgres"
# A promotion that needs longer didn't work, for those who wait for it.
TAKES_OVER_S = 20.0
KEYS = FOLDER / "keys"
LINE = Path(__file__).resolve().parents[1] / "tests/measure/session/line.py"


@dataclass
class Setup:
    """A set-up that runs: ``asked`` is the connection string for `ready`, ``clients`` that of applications.

    ``heir`` takes over from ``primary``; without one the primary itself comes back. ``lead`` leads clients there, and
    other standbys. ``status`` is what `ready` has to end with; ``before`` happens before the primary is killed.
    """

    asked: str
    clients: str
    primary: Server
    heir: Server | None
    status: int = 0
    lead: Callable[[], None] = field(default=lambda: None)
    before: Callable[[], None] = field(default=lambda: None)
    took_over_s: float | None = None

    def fail_over(self) -> None:
        """Kill the primary, promote its heir, and note how long it took until that commits and has everything."""
        before = self.primary.sql("SELECT count(*) FROM written")
        self.before()
        self.primary.stop("immediate")
        began = time.monotonic()
        if self.heir is None:
            self.primary.start()
            self.lead()
            return
        self.heir.promote()
        self.lead()
        while time.monotonic() - began < TAKES_OVER_S:
            if self.heir.sql(WRITE, "SELECT 'there'", check=False, seconds=TAKES_OVER_S) == "there":
                there = self.heir.sql("SELECT count(*) FROM written")
                self.took_over_s = time.monotonic() - began if int(there) > int(before) else None
                break
            time.sleep(0.1)


def strings(*servers: Server, more: str = ACCOUNT) -> tuple[str, str]:
    """Return the connection strings that name every server: to ask all, and to write."""
    hosts = f"host={','.join(one.name for one in servers)} {more}"
    return hosts, f"{hosts} target_session_attrs=read-write"


def two(bed: Bed, *settings: str, standby: tuple[str, ...] = (), more: str = "") -> tuple[Server, Server]:
    """Make a primary that has been written to, and a standby that streams from it."""
    one, other = bed.host("pg1").create(*settings), bed.host("pg2")
    one.sql(WRITE)
    other.copy(one, *standby, more=more)
    one.until("SELECT count(*) > 0 FROM pg_stat_replication WHERE state = 'streaming'")
    return one, other


def change(server: Server, *settings: str) -> None:
    """Change settings while it runs."""
    server.sql(*(f"ALTER SYSTEM SET {one}" for one in settings), "SELECT pg_reload_conf()")


def pair(bed: Bed) -> Setup:
    one, other = two(bed)
    return Setup(*strings(one, other), one, other)


def only_the_primary_is_named(bed: Bed) -> Setup:
    one, other = two(bed)
    return Setup(strings(one)[0], strings(one, other)[1], one, other)


def cascade(bed: Bed) -> Setup:
    one, other = two(bed)
    last = bed.host("pg3").copy(other)
    return Setup(*strings(one, other, last), one, other)


def synchronous(bed: Bed) -> Setup:
    one, other = two(bed)
    change(one, "synchronous_standby_names = 'pg2'")
    one.until("SELECT count(*) > 0 FROM pg_stat_replication WHERE sync_state = 'sync'")
    return Setup(*strings(one, other), one, other)


def synchronous_both_ways(bed: Bed) -> Setup:
    """The standby has the primary's setting: as a primary it waits for a standby that does not exist."""
    one, other = two(bed, standby=("synchronous_standby_names='*'",))
    change(one, "synchronous_standby_names = '*'")
    return Setup(*strings(one, other), one, other, status=1)


def quorum(bed: Bed) -> Setup:
    wanted = "synchronous_standby_names='ANY 1 (pg1, pg2, pg3)'"
    one, other = two(bed, standby=(wanted,))
    last = bed.host("pg3").copy(one, wanted)
    change(one, "synchronous_standby_names = 'ANY 1 (pg1, pg2, pg3)'")
    one.until("SELECT count(*) = 2 FROM pg_stat_replication WHERE sync_state = 'quorum'")
    way = f"host={other.address} user=postgres application_name=pg3"
    return Setup(*strings(one, other, last), one, other, lead=lambda: change(last, f"primary_conninfo = '{way}'"))


def delayed(bed: Bed) -> Setup:
    one, other = two(bed, standby=("recovery_min_apply_delay=1h",))
    return Setup(*strings(one, other), one, other, status=1)


def paused(bed: Bed) -> Setup:
    one, other = two(bed)
    other.sql("SELECT pg_wal_replay_pause()")
    return Setup(*strings(one, other), one, other, status=1)


def hot_standby_off(bed: Bed) -> Setup:
    one, other = two(bed)
    other.stop()
    other.configure("hot_standby=off").start()
    one.until("SELECT count(*) > 0 FROM pg_stat_replication WHERE state = 'streaming'")
    return Setup(*strings(one, other), one, other)


def waits_for_a_restart(bed: Bed) -> Setup:
    """It would take over today, and after its next restart it is no standby any more."""
    one, other = two(bed)
    change(other, "max_connections = 50")
    other.until("SELECT bool_or(pending_restart) FROM pg_settings")
    return Setup(*strings(one, other), one, other, status=1)


def _pooler(bed: Bed, mode: str) -> Setup:
    """PgBouncer leads to the primary; the standby is named by itself."""
    one, other = two(bed)
    pooler = bed.host("pooler")
    file = pooler.folder / "ini"

    def lead(to: Server) -> None:
        file.write_text(
            f"[databases]\n* = host={to.address}\n[pgbouncer]\nlisten_addr=*\nlisten_port=5432\nauth_type=trust\n"
            f"unix_socket_dir=\nauth_file={pooler.folder}/users\npool_mode={mode}\npidfile={pooler.folder}/pid\n"
            f"logfile={pooler.folder}/log\nserver_login_retry=0.2\nserver_fast_close=1\n"
        )

    def follow() -> None:
        lead(other)
        pooler.run("kill", "-HUP", (pooler.folder / "pid").read_text().strip())

    lead(one)
    (pooler.folder / "users").write_text('"postgres" ""\n')
    pooler.run("pgbouncer", "-q", "-d", file)
    return Setup(strings(pooler, other)[0], strings(pooler)[0], one, other, lead=follow)


def pgbouncer_session(bed: Bed) -> Setup:
    return _pooler(bed, "session")


def pgbouncer_transaction(bed: Bed) -> Setup:
    return _pooler(bed, "transaction")


def pgbouncer_statement(bed: Bed) -> Setup:
    return _pooler(bed, "statement")


def haproxy(bed: Bed) -> Setup:
    """One port leads to the primary, another to the standby; only the proxy is named."""
    one, other = two(bed)
    proxy = bed.host("proxy")
    (proxy.folder / "cfg").write_text(
        "defaults\n mode tcp\n timeout connect 1s\n timeout client 1h\n timeout server 1h\n"
        "listen writes\n bind :5000\n"
        " default-server check inter 300ms fall 2 rise 1 on-marked-down shutdown-sessions\n"
        f" server pg1 {one.address}:5432\n server pg2 {other.address}:5432 backup\n"
        f"listen reads\n bind :5001\n server pg2 {other.address}:5432\n"
    )
    proxy.run("haproxy", "-D", "-f", proxy.folder / "cfg")
    return Setup(
        f"host=proxy,proxy port=5000,5001 {ACCOUNT}", f"host=proxy port=5000 {ACCOUNT}", one, other, lead=lambda: None
    )


def name_with_several_addresses(bed: Bed) -> Setup:
    one, other = two(bed)
    bed.call("db", one.address, other.address)
    return Setup(f"host=db {ACCOUNT}", f"host=db {ACCOUNT} target_session_attrs=read-write", one, other)


def vip(bed: Bed) -> Setup:
    one, other = two(bed)
    address = f"{SUBNET}.100"
    bed.move(address, one)
    bed.call("vip", address)
    hosts = f"host=vip,pg1,pg2 {ACCOUNT}"
    return Setup(hosts, f"host=vip {ACCOUNT}", one, other, lead=lambda: bed.move(address, other))


def _two_with_tls(bed: Bed) -> tuple[Server, Server]:
    """Make a pair with certificates, and one for a client, in ``KEYS``."""
    KEYS.mkdir()
    for name, subject in (("ca", "authority"), ("server", "pg1"), ("client", "postgres")):
        signer = () if name == "ca" else ("-CA", f"{KEYS}/ca.crt", "-CAkey", f"{KEYS}/ca.key")
        names = ("-subj", f"/CN={subject}", "-addext", "subjectAltName=DNS:pg1,DNS:pg2", "-days", "2")
        made = ("-newkey", "rsa:2048", "-nodes", "-keyout", f"{KEYS}/{name}.key", "-out", f"{KEYS}/{name}.crt")
        sh("openssl", "req", "-x509", *made, *names, *signer)
    sh("chown", "postgres", KEYS / "server.key")
    files = {"ssl_cert_file": "server.crt", "ssl_key_file": "server.key", "ssl_ca_file": "ca.crt"}
    return two(bed, "ssl=on", *(f"{name}='{KEYS / file}'" for name, file in files.items()))


def _admit(rule: str, *servers: Server) -> None:
    """Let clients in by this line of pg_hba.conf alone."""
    for server in servers:
        (server.data / "pg_hba.conf").write_text(f"local all all trust\nhost replication all all trust\n{rule}\n")
        server.sql("SELECT pg_reload_conf()")


def client_certificates(bed: Bed) -> Setup:
    """Every login needs a client certificate, and each server's certificate is verified."""
    one, other = _two_with_tls(bed)
    _admit("hostssl all all all cert", one, other)
    certificate = f"sslcert={KEYS}/client.crt sslkey={KEYS}/client.key sslrootcert={KEYS}/ca.crt sslmode=verify-full"
    return Setup(*strings(one, other, more=f"{ACCOUNT} {certificate}"), one, other)


def _far(one: Server, other: Server, round_trip_s: float, more: str = "") -> Setup:
    for server in (one, other):
        _begin(server, sys.executable, LINE, server.address, 6432, server.address, 5432, round_trip_s, user=())
        server.wait_for_port(6432)
    return Setup(*strings(one, other, more=f"{ACCOUNT} port=6432 {more}"), one, other)


def slow_line(bed: Bed) -> Setup:
    """A round trip takes 300 ms."""
    return _far(*two(bed), 0.3)


def slow_line_with_tls(bed: Bed) -> Setup:
    """A round trip takes 160 ms, and with TLS and a password a login needs many."""
    one, other = _two_with_tls(bed)
    one.sql("SET password_encryption = 'scram-sha-256'", "ALTER ROLE postgres PASSWORD 'public'")
    _admit("hostssl all all all scram-sha-256", one, other)
    return _far(one, other, 0.16, "sslmode=require password=public")


def slow_login(bed: Bed) -> Setup:
    """A login takes two seconds, as with a directory that is far away."""
    one, other = two(bed)
    return Setup(*strings(one, other, more=f"{ACCOUNT} options=-cpost_auth_delay=2"), one, other)


def dns(bed: Bed) -> Setup:
    """A name server says who the primary is, as those of services do."""
    one, other = two(bed)
    names = bed.host("dns")
    zone, resolver, pid = (names.folder / name for name in ("zone", "resolv.conf", "pid"))

    def follow() -> None:
        zone.write_text(f"{other.address} db.test\n")
        sh("kill", "-HUP", pid.read_text().strip())

    zone.write_text(f"{one.address} db.test\n")
    only = ("--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--local=/test/")
    names.run("dnsmasq", *only, f"--addn-hosts={zone}", f"--pid-file={pid}", user=())
    resolver.write_text(f"nameserver {names.address}\n")
    sh("mount", "--bind", resolver, "/etc/resolv.conf")
    return Setup(f"host=db.test,pg2 {ACCOUNT}", f"host=db.test {ACCOUNT}", one, other, lead=follow)


def ipv6(bed: Bed) -> Setup:
    one, other = two(bed)
    sh("ip", "address", "add", "fd00::254/64", "dev", "hosts", "nodad")
    for number, server in enumerate((one, other), 1):
        sh("ip", "-n", server.name, "address", "add", f"fd00::{number}/64", "dev", "eth0", "nodad")
    _admit("host all all fd00::/64 trust", one, other)
    uri = "postgresql://postgres@[fd00::1],[fd00::2]/postgres"
    return Setup(uri, f"{uri}?target_session_attrs=read-write", one, other)


def gssapi(bed: Bed) -> Setup:
    """Every login needs a Kerberos ticket, which also encrypts the connection."""
    kdc = bed.host("kdc")
    config, keytab = kdc.folder / "krb5.conf", kdc.folder / "keytab"
    config.write_text(
        '[libdefaults]\ndefault_realm = TEST\ndns_canonicalize_hostname = false\nqualify_shortname = ""\n'
        f"[realms]\nTEST = {{\nkdc = {kdc.address}\ndatabase_name = {kdc.folder}/principal\n"
        f"key_stash_file = {kdc.folder}/stash\n}}\n"
    )
    os.environ.update(
        KRB5_CONFIG=str(config),
        KRB5_KDC_PROFILE=str(config),
        KRB5CCNAME=f"{kdc.folder}/tickets",
        KRB5RCACHEDIR=str(kdc.folder),
    )
    kdc.run("kdb5_util", "create", "-s", "-P", "public")
    for principal in ("postgres", "postgres/pg1", "postgres/pg2"):
        kdc.run("kadmin.local", "addprinc", "-randkey", principal)
        kdc.run("kadmin.local", "ktadd", "-k", keytab, principal)
    kdc.run("krb5kdc", user=())
    sh("kinit", "-k", "-t", keytab, "postgres")
    one, other = two(bed, f"krb_server_keyfile='{keytab}'")
    _admit("hostgssenc all all all gss include_realm=0", one, other)
    return Setup(*strings(one, other, more=f"{ACCOUNT} gssencmode=require"), one, other)


def vip_and_power_loss(bed: Bed) -> Setup:
    """The primary's host says nothing any more, not even that connections have ended."""
    setup = vip(bed)

    def unplug() -> None:
        setup.primary.link("down")
        time.sleep(3)

    return replace(setup, before=unplug)


def cut_link_and_hidden_wal(bed: Bed) -> Setup:
    """As at a service that refuses the functions for positions in the WAL."""
    setup = account_without_rights(bed)
    assert setup.heir
    functions = "pg_current_wal_lsn, pg_current_wal_flush_lsn, pg_current_wal_insert_lsn"
    setup.primary.sql(f"REVOKE EXECUTE ON FUNCTION {functions} FROM PUBLIC")
    setup.heir.until("SELECT to_regrole('app') IS NOT NULL")
    sh("ip", "-n", setup.primary.name, "route", "add", "blackhole", f"{setup.heir.address}/32")
    setup.primary.sql(WRITE)
    return replace(setup, status=1)


def account_that_only_reads(bed: Bed) -> Setup:
    one, other = two(bed)
    one.sql("CREATE ROLE watch LOGIN IN ROLE pg_monitor", "ALTER ROLE watch SET default_transaction_read_only = on")
    return Setup(strings(one, other, more="dbname=postgres user=watch")[0], strings(one, other)[1], one, other)


def account_without_rights(bed: Bed) -> Setup:
    one, other = two(bed)
    one.sql("CREATE ROLE app LOGIN")
    return Setup(strings(one, other, more="dbname=postgres user=app")[0], strings(one, other)[1], one, other)


def subscriber(bed: Bed) -> Setup:
    one, other = bed.host("pg1").create(), bed.host("reports").create()
    one.sql(WRITE, "CREATE TABLE t (i int PRIMARY KEY)", "CREATE PUBLICATION p FOR TABLE t")
    way = f"host={one.address} {ACCOUNT}"
    other.sql("CREATE TABLE t (i int PRIMARY KEY)", f"CREATE SUBSCRIPTION reports CONNECTION '{way}' PUBLICATION p")
    one.until("SELECT count(*) > 0 FROM pg_stat_replication WHERE state = 'streaming'")
    return Setup(*strings(one), one, None, status=1)


def _stored(bed: Bed, name: str) -> Setup:
    """A program stores WAL, and no standby is there."""
    one, store = bed.host("pg1").create(), bed.host("store")
    one.sql(WRITE, "SELECT pg_create_physical_replication_slot('stored')")
    way = f"host={one.address} user=postgres application_name={name}"
    _begin(store, bed.programs / "pg_receivewal", "--slot", "stored", "-D", store.folder, "-d", way)
    one.until("SELECT count(*) > 0 FROM pg_stat_replication WHERE state = 'streaming'")
    return Setup(*strings(one), one, None, status=1)


def pg_receivewal(bed: Bed) -> Setup:
    return _stored(bed, "pg_receivewal")


def barman(bed: Bed) -> Setup:
    """Barman's stream is pg_receivewal under another name."""
    return _stored(bed, "barman_receive_wal")


def base_backup_under_way(bed: Bed) -> Setup:
    one, other = two(bed)
    one.sql("CREATE TABLE fat AS SELECT generate_series(1, 1000000)")
    store = bed.host("store")
    way = f"host={one.address} user=postgres application_name=nightly"
    slowly = ("--max-rate=1M", "-c", "fast", "-X", "none")
    _begin(store, bed.programs / "pg_basebackup", "-D", store.folder / "copy", *slowly, "-d", way)
    one.until("SELECT count(*) > 0 FROM pg_stat_replication WHERE state = 'backup'")
    return Setup(*strings(one, other), one, other)


def standby_of_another_cluster(bed: Bed) -> Setup:
    one, foreign = bed.host("pg1").create(), bed.host("else1").create()
    one.sql(WRITE)
    foreign.sql("CREATE TABLE written (t timestamptz)")
    other = bed.host("else2").copy(foreign)
    return Setup(*strings(one, other), one, other, status=1)


def standby_of_the_old_primary(bed: Bed) -> Setup:
    """The standby follows a server that is no longer in the connection string."""
    old, new = two(bed)
    left = bed.host("pg3").copy(old)
    new.promote()
    new.until("SELECT NOT pg_is_in_recovery()")
    new.sql(WRITE)
    return Setup(*strings(new, left), new, left, status=1)


def cut_link(bed: Bed) -> Setup:
    """Clients reach both, and these don't reach each other."""
    one, other = two(bed)
    sh("ip", "-n", one.name, "route", "add", "blackhole", f"{other.address}/32")
    one.sql(WRITE)
    return Setup(*strings(one, other), one, other, status=1)


def failing_archive(bed: Bed) -> Setup:
    """The standby could take over; but the primary's disk fills up."""
    one, other = two(bed, "archive_mode=on", "archive_command='false'")
    one.sql("SELECT pg_switch_wal()")
    one.until(
        "SELECT failed_count > 0 AND now() - stats_reset > '62 s' FROM pg_stat_archiver", seconds=2 * PATIENCE_S
    )
    return Setup(*strings(one, other), one, other, status=1)


def lost_slot(bed: Bed) -> Setup:
    """A client can't go on; the standby could take over. PostgreSQL 12 keeps WAL for a slot without a limit."""
    limit = ("max_slot_wal_keep_size='16MB'",) if bed.version > 12 else ()
    one, other = two(bed, *limit, "max_wal_size='32MB'", "min_wal_size='32MB'")
    one.sql("SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')")
    for _ in range(5):
        one.sql(WRITE, "SELECT pg_switch_wal()")
        one.until("SELECT bool_and(flush_lsn >= pg_current_wal_flush_lsn()) FROM pg_stat_replication")
        one.sql("CHECKPOINT")
    return Setup(*strings(one, other), one, other, status=len(limit))


def no_stream(bed: Bed) -> Setup:
    """The standby has a wrong password, or any other reason to receive nothing."""
    one, other = two(bed)
    change(other, f"primary_conninfo = 'host={one.address} user=nobody'")
    other.until("SELECT count(*) = 0 FROM pg_stat_wal_receiver")
    one.sql(WRITE)
    return Setup(*strings(one, other), one, other, status=1)


def _begin(host: Server, *argv: object, user: Sequence[str] = POSTGRES) -> None:
    """Begin something on a host; it ends with the network."""
    words = shlex.join(map(str, argv))
    sh(*host.command("sh", "-c", f"setsid {words} > {host.folder}/output 2>&1 < /dev/null &", user=user))


SETUPS: dict[str, Callable[[Bed], Setup]] = {
    one.__name__.replace("_", "-"): one
    for one in (
        *(pair, only_the_primary_is_named, cascade, synchronous, synchronous_both_ways, quorum, delayed, paused),
        *(hot_standby_off, waits_for_a_restart, pgbouncer_session, pgbouncer_transaction, pgbouncer_statement),
        *(haproxy, name_with_several_addresses, vip, client_certificates, account_that_only_reads),
        *(account_without_rights, subscriber, pg_receivewal, barman, base_backup_under_way),
        *(standby_of_another_cluster, standby_of_the_old_primary, cut_link, failing_archive, lost_slot, no_stream),
        *(slow_line, slow_line_with_tls, slow_login, dns, ipv6, gssapi, vip_and_power_loss, cut_link_and_hidden_wal),
    )
}
