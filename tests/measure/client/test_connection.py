"""Connection strings, and connections with deadlines of our own."""

import asyncio
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.measure.heartbeat.server import PASSWORD, USER, Server, binaries, created
from tests.patience import HANGS_S
from tuchanka.base.errors import InputError
from tuchanka.measure.client.connection import Answer, Deadline, Unreachable, connect
from tuchanka.measure.client.pool import Connections, Pool, surplus
from tuchanka.measure.client.target import Target

PROGRAMS = binaries()
SECRET = "secret-81d0"


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    if PROGRAMS is None:
        pytest.skip("needs PostgreSQL's server programs and a user to run them")
    with created(PROGRAMS) as one:
        yield one


@pytest.mark.parametrize(
    ("conninfo", "tried"),
    [
        ("host=a,b port=1,2", [("a", "", "1", "any"), ("b", "", "2", "any")]),
        (
            "postgresql://u@a:1,b:2/d?target_session_attrs=primary",
            [("a", "", "1", "primary"), ("b", "", "2", "primary")],
        ),
        ("host=a,b port=1", [("a", "", "1", "any"), ("b", "", "1", "any")]),
        ("hostaddr=::1 port=1", [("", "::1", "1", "any")]),
        ("host=a port=1 target_session_attrs=prefer-standby", [("a", "", "1", "standby"), ("a", "", "1", "any")]),
    ],
)
def test_hosts_are_tried_as_libpq_does(
    monkeypatch: pytest.MonkeyPatch, conninfo: str, tried: list[tuple[str, str, str, str]]
):
    for name in ("PGHOST", "PGHOSTADDR", "PGPORT", "PGSERVICE", "PGTARGETSESSIONATTRS"):
        monkeypatch.delenv(name, raising=False)
    found = [(one.host, one.address, one.port, one.attributes) for one in Target.of(conninfo).attempts()]
    assert found == tried


def test_hosts_of_a_uri_need_no_ports():
    target = Target.of("postgresql://pg1,[fd00::2],[fd00::3]:6432/shop")
    assert target.place == "pg1,fd00::2,[fd00::3]:6432"
    assert [to.options.get("port") for _, to in target.every()] == [None, None, "6432"]


def test_libpq_is_given_one_port_for_one_host(tmp_path: Path):
    with pytest.raises(Unreachable, match=r"No such file|too long"):
        asyncio.run(connect(Target.of(f"host={tmp_path},{tmp_path} port=,")))


def test_after_an_outage_far_away_the_newest_beat_is_served_first(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("tuchanka.measure.client.pool.connect", lambda _: asyncio.Event().wait())

    async def serve() -> list[bool]:
        connections = Connections(Target.of("host=far"), 16, is_far=True)
        with pytest.raises(Unreachable):
            await connections.take(Deadline(0))
        beats = [asyncio.create_task(connections.take(Deadline(HANGS_S))) for _ in range(3)]
        await asyncio.sleep(0)
        connections.give_back(Mock())
        await asyncio.wait(beats, return_when=asyncio.FIRST_COMPLETED)
        await connections.close()
        return [beat.done() for beat in beats]

    assert asyncio.run(serve()) == [False, False, True]


@pytest.mark.parametrize(("apart_s", "logins"), [(0, 3), (HANGS_S, 1)])
def test_logins_that_wait_are_not_joined_by_one_for_each_beat(
    monkeypatch: pytest.MonkeyPatch, apart_s: float, logins: int
):
    held = Mock(side_effect=lambda _: asyncio.Event().wait())
    monkeypatch.setattr("tuchanka.measure.client.pool.connect", held)

    async def beat() -> None:
        connections = Connections(Target.of("host=paused"), 16, apart_s=apart_s)
        for _ in range(3):
            with pytest.raises(Unreachable):
                await connections.take(Deadline(0.001))
        await connections.close()

    asyncio.run(beat())
    assert held.call_count == logins


@pytest.mark.parametrize("in_an_outage", [False, True])
def test_a_late_connection_counts_only_if_nobody_else_met_silence(
    monkeypatch: pytest.MonkeyPatch, in_an_outage: bool
):
    now, answers = [0.0], asyncio.Event()

    async def connect_at_last(_: Target) -> Mock:
        await answers.wait()
        return Mock()

    monkeypatch.setattr("tuchanka.measure.client.pool.connect", connect_at_last)
    monkeypatch.setattr("tuchanka.measure.client.pool._now", lambda: now[0])

    async def take() -> object:
        pool = Pool(Target.of("host=near"))
        beat = asyncio.create_task(pool.take(Deadline(HANGS_S)))
        await asyncio.sleep(0)
        now[0] += 2 * HANGS_S
        if in_an_outage:
            with pytest.raises(Unreachable):
                await pool.take(Deadline(0))
        answers.set()
        return (await asyncio.gather(beat, return_exceptions=True))[0]

    assert isinstance(asyncio.run(take()), Unreachable) == in_an_outage


def test_a_ticket_is_used_as_by_psql(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.delenv("PGGSSENCMODE", raising=False)
    assert Target.of("host=a").options["gssencmode"] == "prefer"
    assert Target.of("host=a gssencmode=disable").options["gssencmode"] == "disable"
    monkeypatch.setenv("PGGSSENCMODE", "require")
    assert Target.of("host=a").options["gssencmode"] == "require"


def test_a_password_is_nowhere(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("PGPASSWORD", SECRET)
    for conninfo in (f"host=a password={SECRET}", f"postgresql://u:{SECRET}@a/d", "host=a"):
        target = Target.of(conninfo)
        assert SECRET not in f"{target!r} {target.shown} {target.place} {target.options}"
    for wrong in (f"host=a password=x {SECRET}", f"host=a {SECRET}=1", f"postgresql://u:{SECRET}@[::1"):
        with pytest.raises(InputError) as caught:
            Target.of(wrong)
        assert SECRET not in str(caught.value)


def test_a_service_is_that_of_its_own_string_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    services = tmp_path / "services"
    services.write_text("[shop]\nhost=pg7\ntarget_session_attrs=read-write\n[office]\nhost=pg9\n")
    monkeypatch.setenv("PGSERVICEFILE", str(services))
    monkeypatch.delenv("PGSERVICE", raising=False)
    assert Target.of("service=shop").options["host"] == "pg7"
    assert "target_session_attrs" not in Target.of("host=pg8").options or (
        Target.of("host=pg8").options["target_session_attrs"] == "any"
    )
    monkeypatch.setenv("PGSERVICE", "office")
    assert Target.of("service=shop").hosts == ("pg7",)
    assert Target.of("user=app").hosts == ("pg9",)


@given(st.lists(st.floats(0.01, 10.0), min_size=2, max_size=16))
def test_of_many_attempts_the_oldest_stays(ages: list[float]):
    assert 0 < surplus(sorted(ages, reverse=True)) < len(ages)


def test_attempts_of_every_age_are_kept():
    """A login of two seconds gets through while a new attempt begins ten times a second."""
    begun = list[float]()
    for now in (beat / 10 for beat in range(100)):
        if len(begun) == 12:
            begun.pop(surplus([now - one for one in begun]))
        begun.append(now)
    ages = [10.0 - one for one in begun]
    assert any(2.0 < age < 4.0 for age in ages)
    assert min(ages) < 0.2


@pytest.mark.slow
def test_a_login_may_be_slow(server: Server):
    there = f"host=127.0.0.1 port={server.port} user={USER} password={PASSWORD} dbname=postgres"
    server.sql("ALTER SYSTEM SET pre_auth_delay = 2", "SELECT pg_reload_conf()")

    async def twice() -> None:
        (await connect(Target.of(there))).close()
        with pytest.raises(Unreachable, match="no answer within 1 s"):
            await connect(Target.of(f"{there} connect_timeout=1"))

    try:
        asyncio.run(twice())
    finally:
        server.sql("ALTER SYSTEM RESET pre_auth_delay", "SELECT pg_reload_conf()")


@pytest.mark.slow
def test_a_connection_that_somebody_ended_is_noticed_once(server: Server):
    there = f"host=127.0.0.1 port={server.port} user={USER} password={PASSWORD} dbname=postgres"

    async def ended() -> tuple[str, str, str]:
        connections = Connections(Target.of(there), 4)
        taken = [await connections.take(Deadline(HANGS_S)) for _ in range(2)]
        for one in taken:
            connections.give_back(one)
        before = connections.broken()
        await asyncio.to_thread(
            server.sql, "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = 'heartbeat'"
        )
        found = before, connections.broken(), connections.broken()
        await connections.close()
        return found

    before, why, after = asyncio.run(ended())
    assert (before, after) == ("", "")
    assert "terminating connection due to administrator command" in why


@pytest.mark.slow
def test_only_a_warning_about_the_commit_is_one(server: Server):
    async def ask() -> Answer:
        connection = await connect(
            Target.of(f"host={server.folder} port={server.port} user=postgres dbname=postgres")
        )
        try:
            return await connection.ask("DO $$ BEGIN RAISE WARNING 'a trigger talks'; END $$", Deadline(HANGS_S))
        finally:
            connection.close()

    answer = asyncio.run(ask())
    assert (answer.rows, answer.warning) == ([], "")


@pytest.mark.slow
def test_a_name_is_looked_up_each_time(server: Server, monkeypatch: pytest.MonkeyPatch):
    asked = []

    def look_up(name: str, *_: object, **__: object) -> list[tuple[object, ...]]:
        asked.append(name)
        if name != "db.test":
            raise socket.gaierror(-2, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", 0))]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)

    async def twice() -> None:
        account = f"port={server.port} user={USER} password={PASSWORD} dbname=postgres"
        for _ in range(2):
            (await connect(Target.of(f"host=db.test {account}"))).close()
        with pytest.raises(Unreachable, match=r"other.test:\d+: no such host"):
            await connect(Target.of(f"host=other.test {account}"))

    asyncio.run(twice())
    assert asked == ["db.test", "db.test", "other.test"]


def signed(folder: Path, name: str, subject: str) -> None:
    """Make a key and a certificate, of the authority ``ca``, or that authority itself."""
    authority = [] if name == "ca" else ["-CA", folder / "ca.crt", "-CAkey", folder / "ca.key"]
    wanted = ["-subj", f"/CN={subject}", "-addext", f"subjectAltName=DNS:{subject}", "-days", "2", *authority]
    made = ["-keyout", folder / f"{name}.key", "-out", folder / f"{name}.crt"]
    subprocess.run(["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *made, *wanted], check=True)


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("openssl") is None, reason="needs openssl")
def test_a_server_that_wants_a_certificate(server: Server, tmp_path: Path):
    for name, subject in (("ca", "authority"), ("server", "localhost"), ("client", USER)):
        signed(tmp_path, name, subject)
    for name in ("server.key", "server.crt", "ca.crt"):
        shutil.copy(tmp_path / name, server.data)
        shutil.chown(server.data / name, server.data.owner())
    rules = server.data / "pg_hba.conf"
    rules.write_text(f"hostssl postgres {USER} 127.0.0.1/32 cert\n{rules.read_text()}")
    server.sql("ALTER SYSTEM SET ssl = on", "ALTER SYSTEM SET ssl_ca_file = 'ca.crt'", "SELECT pg_reload_conf()")

    async def ask(more: str) -> list[list[str]] | None:
        checked = f"host=localhost sslmode=verify-full sslrootcert={tmp_path}/ca.crt"
        connection = await connect(Target.of(f"{checked} port={server.port} user={USER} dbname=postgres {more}"))
        try:
            return (await connection.ask("SELECT client_dn FROM pg_stat_ssl WHERE ssl", Deadline(HANGS_S))).rows
        finally:
            connection.close()

    assert asyncio.run(ask(f"sslcert={tmp_path}/client.crt sslkey={tmp_path}/client.key")) == [[f"/CN={USER}"]]
    with pytest.raises(Unreachable, match="requires a valid client certificate"):
        asyncio.run(ask(""))


@pytest.mark.slow
def test_a_frozen_server_can_not_hold_up_a_question(server: Server):
    async def ask() -> tuple[float, bool]:
        connection = await connect(
            Target.of(f"host={server.folder} port={server.port} user=postgres dbname=postgres")
        )
        server.freeze()
        try:
            began = time.process_time()
            answer = await connection.ask("SELECT 1", Deadline(0.5))
            connection.close()
            return time.process_time() - began, answer.late
        finally:
            server.thaw()

    worked_s, late = asyncio.run(ask())
    assert late
    assert worked_s < 0.4, "it waits, and does nothing"


@pytest.mark.slow
def test_a_deadline_does_not_count_what_we_slept_through():
    async def sleep_through() -> str:
        deadline = Deadline(0.5)
        ready = asyncio.get_running_loop().create_future()
        asyncio.get_running_loop().call_later(0.01, time.sleep, 1.0)
        asyncio.get_running_loop().call_later(1.05, ready.set_result, "heard")
        async with deadline:
            return str(await ready)

    assert asyncio.run(sleep_through()) == "heard"
