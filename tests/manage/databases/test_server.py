"""Declared databases and roles on a real server: adoption, drift, a kill, a recovery, locks and secrets."""

import asyncio
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import psycopg
import pytest

from tests.manage.databases.site import ON_EACH_VERSION, Site, find_shop, open_site
from tests.refusals import raises_code
from tuchanka.base.errors import CommandFailed, DeploymentError, MachineError
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.apply.planning.databases import warn_of_other_owners
from tuchanka.manage.databases import establishing
from tuchanka.manage.moves.copying import STEP
from tuchanka.manage.moves.global_objects import let_follow
from tuchanka.node.postgres.psql import psql
from tuchanka.stacks.common.hazards import VANISHED
from tuchanka.topology.databases import format_marker

pytestmark = [pytest.mark.slow, ON_EACH_VERSION]
ORDERS = {"owner": "app", "readers": ["reports"], "writers": ["worker"]}


@pytest.fixture
def site(programs: Path, tmp_path: Path) -> Iterator[Site]:
    with open_site(programs, tmp_path) as opened:
        opened.keys["databases"]["orders"] = {**ORDERS}
        yield opened


def establish(site: Site, monkeypatch: pytest.MonkeyPatch, *primaries: object) -> None:
    """Run the step of ``apply``; each search for the primary gives the next name, or raises the next error."""
    monkeypatch.setattr(establishing, "find_primary_node", AsyncMock(side_effect=primaries))
    deployment = SimpleNamespace(topology=site.topology, path=site.state, machine=lambda _: site.node)
    asyncio.run(establishing.establish_declarations(deployment, "shop", Silent()))


def test_an_application_gets_its_database_and_no_other(site: Site):
    """Its readers and writers can use later tables, unlike in movetokube/postgres-operator#318."""
    site.keys["databases"]["chat"] = {
        "owner": "synapse",
        "locale": "C",
        "encoding": "LATIN1",
        "extensions": ["citext"],
    }
    site.sql("create extension hstore", database="template1")
    site.sql("alter system set log_statement = 'all'", "select pg_reload_conf()")
    site.apply()
    assert site.plan() == []
    assert site.verify() == dict.fromkeys(
        [("synapse", "chat"), *((role, "orders") for role in ("app", "worker", "reports"))], ""
    )
    assert not site.can_log_in("app", "chat")
    assert site.sql("select extname from pg_extension order by 1", database="chat") == [("citext",), ("plpgsql",)]
    assert site.sql("show server_encoding", database="chat") == [("LATIN1",)]
    site.sql(
        "create schema later", "create table later.t (id serial)", "create table t ()", database="orders", role="app"
    )
    with closing(site.connect("worker", "orders")) as worker, closing(site.connect("reports", "orders")) as reader:
        worker.execute("insert into later.t default values")
        assert reader.execute("table later.t").fetchall() == [(1,)]
        for statement in ("delete from later.t", "create table mine ()", "create temporary table mine ()"):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                reader.execute(statement)
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            worker.execute("create table mine ()")
    assert site.plan() == []
    file = site.folder / "app.password"
    assert file.stat().st_mode & 0o777 == 0o600
    written = (site.server.folder / "log").read_text() + (site.state / "databases.json").read_text()
    assert 'create role "app"' in written
    assert file.read_text().strip() not in written
    assert "SCRAM-SHA-256$" not in written


def test_an_existing_database_keeps_its_logins_until_the_take_over(site: Site):
    site.sql("set password_encryption = md5", "create user app password 'old'")
    site.sql(
        "create user other password 'other'", "create user worker password 'old'", "create database orders owner app"
    )
    site.sql("create table t ()", database="orders", role="app")
    site.sql("create table of_postgres ()", database="orders")
    (site.folder / "app.password").write_text("old")
    (site.folder / "worker.password").write_text("new")
    site.apply()
    assert site.list_origins() == {("the database orders", "hand"), ("the role worker", "given")}
    assert site.can_log_in("other", "orders", "other")
    assert site.can_log_in("worker", "orders", "old")
    assert site.sql("table t", database="orders", role="reports") == []
    assert ["public.of_postgres" in warning.what for warning in warn_of_other_owners(site.observe())] == [True]
    site.apply(take_over=True)
    assert site.plan() == []
    assert not site.can_log_in("other", "orders", "other")
    assert site.can_log_in("worker", "orders", "new")


def test_an_administrator_without_the_files_changes_no_password(site: Site):
    site.apply()
    verifiers = site.sql("select rolname, rolpassword from pg_authid where rolname = 'app'")
    site.folder /= "colleague"
    assert (site.plan(), site.verify()) == ([], {})
    site.keys["databases"]["orders"]["readers"] = ["reports", "audit"]
    site.apply(take_over=True)
    assert site.sql("select rolname, rolpassword from pg_authid where rolname = 'app'") == verifiers
    assert [file.name for file in site.folder.glob("*.password")] == ["audit.password"]


@pytest.mark.parametrize("loss", ["drop", "drop and lost state", "recovery to an earlier time"])
def test_a_vanished_database_is_created_again_only_on_purpose(site: Site, loss: str):
    site.apply()
    site.sql("drop database orders")
    assert site.sql(VANISHED.format(marker=format_marker("shop", ""))) == [('server {"vanished": ["orders"]}',)]
    assert site.sql(VANISHED.format(marker=format_marker("other", ""))) == [('server {"vanished": null}',)]
    if loss == "drop and lost state":
        shutil.rmtree(site.state)
    elif loss != "drop":
        site.sql("drop role orders_readers, orders_writers, app, reports, worker")
    site.apply(take_over=True)
    assert site.list_origins() == {("the database orders", "lost")}
    assert site.sql("select from pg_database where datname = 'orders'") == []
    del site.keys["databases"]["orders"]
    site.apply()
    site.keys["databases"]["orders"] = ORDERS
    site.apply()
    assert (site.plan(), {*site.verify().values()}) == ([], {""})


def test_a_dropped_role_comes_back_only_with_a_take_over(site: Site):
    site.apply()
    site.sql("drop role reports")
    site.apply()
    assert site.list_origins() == {("the role reports", "hand")}
    site.apply(take_over=True)
    assert site.can_log_in("reports", "orders")


def test_a_removed_role_loses_its_login_and_its_sessions(site: Site):
    site.apply()
    with closing(site.connect("reports", "orders")) as session:
        site.keys["databases"]["orders"]["readers"] = []
        assert site.list_origins() == {("the role reports", "removed")}
        site.apply()
        with pytest.raises(psycopg.OperationalError):
            session.execute("select pg_sleep(60)")
    assert site.sql("select rolcanlogin from pg_roles where rolname = 'reports'") == [(False,)]


def test_apply_goes_on_after_a_kill_behind_any_statement(site: Site, monkeypatch: pytest.MonkeyPatch):
    render_script = establishing.render_script

    def render_first_statement(changes, find_verifier) -> Iterator[str]:
        """Leave out the statements that earlier runs have made, and end psql after the next one."""
        lines = [*render_script(changes, find_verifier)]
        end = next(index for index, line in enumerate(lines) if line not in made and not line.startswith("\\"))
        made.append(lines[end])
        return iter([*lines[: end + 1], "\\set ON_ERROR_STOP on\nkilled;\n"])

    made: list[str] = []
    site.keys["databases"]["orders"] = {"owner": "app", "readers": ["reports"], "extensions": ["citext"]}
    monkeypatch.setattr(establishing, "render_script", render_first_statement)
    while any(difference.subject != "the declared databases and roles" for difference in site.plan()):
        assert {origin for _, origin in site.list_origins()} == {"topology"}
        assert not site.can_log_in("heartbeat", "orders", "not-for-the-log-5f1c")
        with pytest.raises(CommandFailed, match="killed"):
            site.apply()
    site.apply()
    assert (site.plan(), {*site.verify().values()}) == ([], {""})


def test_the_step_outlasts_a_failover_and_a_lock(site: Site, monkeypatch: pytest.MonkeyPatch):
    site.apply()
    site.keys["roles"]["app"] = {"connection_limit": 5}
    address = {"host": str(site.server.folder), "port": site.server.port, "user": "postgres"}
    with closing(psycopg.connect(**address)) as holder:
        holder.execute("alter role app connection limit 7")
        check, errors = establishing.raise_if_permanent, []

        def release_after_timeout(error: MachineError, instance: str) -> None:
            check(error, instance)
            errors.append(error)
            if isinstance(error, CommandFailed):
                holder.rollback()

        monkeypatch.setattr(establishing, "raise_if_permanent", release_after_timeout)
        establish(site, monkeypatch, DeploymentError("has no primary", code="no-primary"), "pg1", "pg1")
    assert "lock timeout" in str(errors[1])
    assert site.plan() == []


def test_a_change_that_postgresql_refuses_is_not_retried(site: Site, monkeypatch: pytest.MonkeyPatch):
    site.keys["roles"]["app"] = {"settings": {"shared_buffers": "1GB"}}
    with raises_code(DeploymentError, "database-change-failed", "shared_buffers"):
        establish(site, monkeypatch, "pg1")


def test_a_change_without_effect_ends_with_an_error(site: Site, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(establishing, "psql_long", AsyncMock())
    with raises_code(DeploymentError, "database-change-failed", "the role app"):
        site.apply()


def test_what_cannot_be_changed_stays_in_the_plan(site: Site):
    site.apply()
    site.keys["databases"]["orders"]["encoding"] = "LATIN1"
    site.keys["roles"]["app"] = {"member_of": ["pg_monitr"]}
    site.apply(take_over=True)
    assert site.list_origins() == {("the database orders", "required"), ("the role app", "required")}
    del site.keys["databases"]["orders"]["encoding"], site.keys["roles"]["app"]
    site.sql("alter database orders allow_connections false")
    site.apply(take_over=True)
    assert site.list_origins() == {("the database orders", "required")}


def test_the_closed_side_of_a_move_is_left_alone(site: Site):
    site.apply()
    site.sql("revoke all on database orders from orders_readers")
    asyncio.run(psql(site.node, find_shop(site.topology).port, let_follow(["orders"]), programs="bin"))
    assert (site.plan(), site.verify()) == ([], {})


def test_the_tables_of_a_move_get_no_warning(site: Site):
    site.apply()
    site.sql("create schema tuchanka_move", STEP, database="orders")
    assert [*warn_of_other_owners(site.observe())] == []


def test_the_verification_finds_what_the_comparison_does_not(site: Site):
    site.keys["roles"]["app"] = {"connection_limit": 1}
    site.apply()
    site.sql("create table t ()", database="orders", role="app")
    site.sql("alter role worker valid until '2000-01-01'", "alter role reports noinherit")
    site.sql("revoke orders_readers from reports", "grant orders_readers to reports")
    site.sql("grant connect on database orders to reports")
    with closing(site.connect("app", "orders")):
        problems = site.verify()
    assert problems["app", "orders"] == ""
    assert problems["reports", "orders"] == "lacks SELECT on public.t"
    assert "password authentication failed" in problems["worker", "orders"]
    assert (site.folder / "worker.password").read_text().strip() not in str(problems)


def test_a_failed_change_of_a_password_logs_no_secret(site: Site, monkeypatch: pytest.MonkeyPatch):
    """As in cloudnative-pg#9799. The library passwordcheck refuses a password that is the role's name."""
    site.sql(
        "alter system set log_statement = 'all'", "alter role postgres set session_preload_libraries = passwordcheck"
    )
    site.sql("alter system set log_min_duration_statement = 0", "select pg_reload_conf()")
    (site.folder / "app.password").write_text("app")
    with raises_code(DeploymentError, "database-change-failed", "must not equal user name") as refusal:
        establish(site, monkeypatch, "pg1")
    log = (site.server.folder / "log").read_text()
    assert "must not equal user name" in log
    assert "SCRAM-SHA-256$" not in f"{log}{refusal.value}{refusal.value.__cause__.output}"
    assert site.sql("select from pg_roles where rolname = 'app'") == []


def test_a_password_is_set_exactly_as_it_is_in_its_file(site: Site):
    """As in cloudfoundry/postgres-release#29."""
    password = "a!b!! !$ ${HOME} `id` :'x' \\! \"%s\";"
    (site.folder / "app.password").write_text(f"{password}\n")
    site.apply()
    assert site.can_log_in("app", "orders", password)
    assert site.verify()["app", "orders"] == ""


def test_an_extension_may_precede_the_extension_that_it_needs(site: Site):
    """As in zalando/postgres-operator#2198."""
    site.keys["databases"]["orders"]["extensions"] = ["earthdistance", "cube"]
    site.apply()
    assert site.plan() == []
    assert site.sql("select earth() > 0", database="orders", role="reports") == [(True,)]
