"""Gitea and Synapse on the databases of one topology. The test's own SQL only checks; it sets nothing up."""

# ruff: noqa: S608

import json
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.real.applications.programs import MIGRATED_TABLE, OLDER_SYNAPSE, SYNAPSE, ensure_gitea, ensure_synapse
from tests.real.applications.servers import Application, Gitea, Synapse
from tests.real.lab import CLUSTER, INSTANCE, UP_S, RealLab, new_lab, wait_for
from tests.real.pairs import RECOMMENDED

pytestmark = [
    pytest.mark.lab,
    pytest.mark.long,
    pytest.mark.apart,
    pytest.mark.skipif(not shutil.which("micromamba"), reason="Gitea needs micromamba"),
]

TOPOLOGY = f"""{RECOMMENDED}
[clusters.{CLUSTER}.instances.{INSTANCE}.databases.forge]
owner = "gitea"
readers = ["reports"]

[clusters.{CLUSTER}.instances.{INSTANCE}.databases.chat]
owner = "synapse"
readers = ["reports"]
locale = "C"
"""
POSTS = {
    "forge": "select name from issue",
    "chat": "select json::json #>> '{content,body}' from event_json where json::json ->> 'type' = 'm.room.message'",
}
TABLES = "pg_class where relnamespace = 'public'::regnamespace and relkind = 'r'"
BEFORE, UPGRADED, AFTER = "before the upgrade", "after the upgrade: привет", "after the failover"


def read_settings(lab: RealLab, database: str, *options: str) -> dict[str, Any]:
    printed: dict[str, Any] = json.loads(lab.run("--json", "uri", INSTANCE, "--database", database, *options).stdout)
    assert "sslmode=verify-full" in printed["libpq"]
    assert printed["environment"]["PGSSLMODE"] == "verify-full"
    return printed


def ask(lab: RealLab, uri: str, query: str) -> str:
    """Return the answer or the error."""
    done = lab.inside("env", "PGCLIENTENCODING=UTF8", "psql", "-XAtqw", "-d", uri, "-c", query)
    return (done.stdout + done.stderr).strip()


@contextmanager
def start_cluster(file: Path) -> Iterator[tuple[RealLab, Gitea, Synapse]]:
    """Build a lab from nothing but the file, and give both applications empty directories."""
    # Not below pytest's folder, where a socket's path could be too long.
    with new_lab() as lab, tempfile.TemporaryDirectory(prefix="tuchanka-apps-") as folder:
        lab.run("--topology", str(file), "up", seconds=UP_S)
        namespace = lab.paths.namespace_file
        yield lab, Gitea(Path(folder, "gitea"), namespace), Synapse(Path(folder, "synapse"), namespace)


def post(text: str, *applications: Application) -> None:
    for application in applications:
        assert application.try_post(text), type(application).__name__


def check_posts(lab: RealLab, gitea: Gitea, synapse: Synapse, posts: set[str]) -> None:
    """Each application shows these posts. The reader finds them too, and may read every table and write none."""
    for database, application in (("forge", gitea), ("chat", synapse)):
        assert application.list_posts() == posts
        ask_as_reader = partial(ask, lab, read_settings(lab, database, "--user=reports")["libpq"])
        assert set(ask_as_reader(POSTS[database]).splitlines()) == posts
        unreadable = "not has_table_privilege(oid, 'select')"
        writable = "has_table_privilege(oid, 'insert, update, delete, truncate')"
        assert ask_as_reader(f"select relname from {TABLES} and ({unreadable} or {writable})") == ""
        assert "permission denied for schema public" in ask_as_reader("create table notes ()")


def check_separation(lab: RealLab) -> None:
    for owner, database in (("gitea", "chat"), ("synapse", "forge")):
        uri = read_settings(lab, database, "--user", owner)["libpq"]
        assert f'permission denied for database "{database}"' in ask(lab, uri, "select 1")


def test_two_applications_migrate_survive_a_failover_and_run_on_a_second_cluster(tmp_path: Path) -> None:
    gitea_program, older_python, python = ensure_gitea(), ensure_synapse(OLDER_SYNAPSE), ensure_synapse(SYNAPSE)
    file = tmp_path / "applications.toml"
    file.write_text(TOPOLOGY)

    with start_cluster(file) as (lab, gitea, synapse), gitea.install(gitea_program, read_settings(lab, "forge")):
        chat = read_settings(lab, "chat")
        ask_as_reader = partial(ask, lab, read_settings(lab, "chat", "--user=reports")["libpq"])
        with synapse.run(older_python, chat):
            post(BEFORE, gitea, synapse)
            assert "does not exist" in ask_as_reader(f"table {MIGRATED_TABLE}")

        with synapse.run(python, chat):
            assert ask_as_reader(f"select count(*) from {MIGRATED_TABLE}").isdigit()
            assert "permission denied for table" in ask_as_reader(f"delete from {MIGRATED_TABLE}")
            post(UPGRADED, gitea, synapse)
            check_posts(lab, gitea, synapse, {BEFORE, UPGRADED})
            check_separation(lab)
            lab.run("--topology", str(file), "plan")  # exits with 0: the migrations have caused no drift

            primary, standby = lab.primary, lab.standby
            lab.run("power-off", primary)
            for application in (gitea, synapse):
                wait_for(partial(application.try_post, AFTER), "a post after the failover", every=1)
            assert lab.primary == standby
            check_posts(lab, gitea, synapse, {BEFORE, UPGRADED, AFTER})
            check_separation(lab)

    with start_cluster(file) as (lab, gitea, synapse), gitea.install(gitea_program, read_settings(lab, "forge")):
        second_chat = read_settings(lab, "chat")
        assert second_chat["pgpass"] == chat["pgpass"]
        with synapse.run(python, second_chat):
            post(BEFORE, gitea, synapse)
            check_posts(lab, gitea, synapse, {BEFORE})
            check_separation(lab)
