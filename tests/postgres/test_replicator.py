"""How a node logs in at a server, and how it tells its own server from another."""

import pytest

from tests import clock
from tests.postgres.recording import FAILS, RecordingNode, Reply
from tuchanka.base.errors import DeploymentError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Completed
from tuchanka.node.postgres import identity, psql, replicator

PATHS = InstancePaths(17, "shop")


def test_the_password_is_given_back_before_it_is_looked_for():
    node = RecordingNode({"^test -s": FAILS})
    assert not clock.run(replicator.has_password(node, PATHS))
    assert node.find_all("sh -s give| pgpass /|^test -s") == ["sh -s give", " pgpass /", "test -s"]


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        ("7|1|0/3000000|", ""),
        (Completed(2, "", "psql: error: connection failed: FATAL:  wrong password"), "wrong password"),
        (Completed(2, "", "psql: error: connection failed: No route to host"), "No route to host"),
        (FAILS, "no reason was given"),
    ],
)
def test_a_refused_login_says_why(answer: Reply, why: str):
    node = RecordingNode({"^test -e": FAILS, "IDENTIFY_SYSTEM": answer})
    assert (clock.run(replicator.refusal(node, "192.0.2.2", 5432, PATHS)), node.find_all("sslmode")) == (why, [])


@pytest.mark.parametrize(("name", "word"), [("shop", "shop"), ("host=it's", r"dbname='host=it\'s'")])
def test_the_name_of_a_database_is_never_a_connection_string(name: str, word: str):
    assert word in psql.command(5432, name)


def test_psql_is_that_of_the_instance_and_runs_as_its_account():
    assert (psql.command(5432)[0], psql.command(5432, programs="/pg")[0]) == ("psql", "/pg/psql")
    assert psql.as_owner(PATHS) == psql.AS_POSTGRES
    assert "id -u dba" in psql.as_owner(InstancePaths(17, "shop", found={"user": "dba"}))


def test_another_server_on_the_port_is_refused_and_a_replaced_identifier_is_forgotten():
    node = RecordingNode({" identity$": ["", "/other\n"]})
    clock.run(identity.refuse_other_server(node, PATHS, 5432))
    with pytest.raises(DeploymentError, match="/other"):
        clock.run(identity.refuse_other_server(node, PATHS, 5432))
    clock.run(identity.forget_identifier(node, "shop"))
    assert node.provider.commands()[-1] == f"rm -f {identity.RECORDS}/shop"
