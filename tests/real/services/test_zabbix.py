"""A real Zabbix server that watches the pair."""

import pytest

from tests.real.lab import NODES, wait_for
from tests.real.services.lab import LabWithServices

pytestmark = [pytest.mark.lab, pytest.mark.apart]

SERVER, ANOTHER = "depot", "vault"
ALARMS = """\
select count(distinct i.itemid) from items i join history_uint h using (itemid)
where i.key_ like 'tuchanka.alarm[%' and h.value = 0
"""
HOSTS = "select host from hosts where flags = 0 and status = 0 order by 1"
PROBLEMS = "select name from problem where r_eventid is null and source = 0"
HISTORY = "select to_timestamp(clock), value, name from events where source = 0 order by eventid"
KEY = "/etc/tuchanka/zabbix/agent.psk"


def ask(lab: LabWithServices, sql: str) -> str:
    """Ask the database of the server."""
    return lab.feed(SERVER, "cd / && setpriv --reuid=zabbix --clear-groups psql -XAt zabbix", sql).strip()


def get(lab: LabWithServices, machine: str, *words: str) -> str:
    """Ask the agent of a node as the server does, from a machine."""
    command = f"zabbix_get -s tuchanka2a -k agent.ping {' '.join(words)} 2>&1"
    return lab.execute(machine, "sh", "-c", command, status=None).strip()


def test_it_knows_every_machine_and_no_alarm_is_on(pair: LabWithServices) -> None:
    wait_for(lambda: int(ask(pair, ALARMS) or 0) >= 10, "the alarms in Zabbix", every=1)
    assert ask(pair, HOSTS).split() == ["depot", "services", "tuchanka2a", "tuchanka2b", "vault", "witness"]
    # One of the tests before may just have ended.
    try:
        wait_for(lambda: ask(pair, PROBLEMS) == "", "the end of every problem", every=1)
    finally:
        print(ask(pair, HISTORY), pair.run("alarms", status=None).stdout, sep="\n")  # noqa: T201 - shown after a failure


def test_an_agent_answers_the_server_alone_and_only_with_the_key(pair: LabWithServices) -> None:
    with_key = ("--tls-connect", "psk", "--tls-psk-identity", "tuchanka", "--tls-psk-file", KEY)
    assert get(pair, SERVER, *with_key) == "1"
    assert "1" not in get(pair, SERVER).split()
    assert "1" not in get(pair, ANOTHER, *with_key).split()


@pytest.mark.long
def test_a_problem_ends_when_its_series_has_vanished(pair: LabWithServices) -> None:
    """``NotReady`` has no series for a node that is off."""
    standby = next(node for node in NODES if pair.sql(node, "select pg_is_in_recovery()") == "t")
    problem = f"{standby} is not ready"
    pair.sql(standby, "select pg_wal_replay_pause()")
    wait_for(lambda: problem in ask(pair, PROBLEMS), "the problem", every=2)
    pair.run("power-off", standby)
    wait_for(lambda: problem not in ask(pair, PROBLEMS), "the end of the problem", every=2)
    pair.run("restore", standby)
