"""Connection strings of every kind reach libpq and the application, and their secrets reach no report."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from psycopg.conninfo import conninfo_to_dict

from tuchanka.base.errors import InputError
from tuchanka.measure.application.environment import environment_for, format_url, mask_secrets
from tuchanka.measure.client.target import Target

TEXT = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\0"), min_size=1)


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("jdbc:postgresql:shop", "dbname=shop"),
        ("jdbc:postgresql://[::1]:5433/", "host=::1 port=5433"),
        (
            "jdbc:postgresql://pg1,pg2:5433/shop?user=app&password=a%26b&targetServerType=primary&prepareThreshold=0",
            "host=pg1,pg2 port=5432,5433 dbname=shop user=app password=a&b target_session_attrs=read-write",
        ),
        (
            "jdbc:postgresql://pg1/shop?ssl=true&connectTimeout=3",
            "host=pg1 dbname=shop sslmode=verify-full connect_timeout=3",
        ),
        ("postgresql+psycopg2://app:a%40b@pg1:5433/shop", "host=pg1 port=5433 dbname=shop user=app password=a@b"),
        ("postgresql+psycopg://app@/shop?host=pg1:1&host=pg2:2", "host=pg1,pg2 port=1,2 dbname=shop user=app"),
        ("postgresql+psycopg:///shop?host=pg1,pg2&port=1,2", "host=pg1,pg2 port=1,2 dbname=shop"),
        ("postgresql+asyncpg://pg1/shop?ssl=require", "host=pg1 dbname=shop sslmode=require"),
    ],
)
def test_the_urls_of_jdbc_and_sqlalchemy(url: str, expected: str):
    assert conninfo_to_dict(Target.of(url).conninfo) == conninfo_to_dict(expected)
    assert environment_for(url)["DATABASE_URL"] == url


@pytest.mark.parametrize("url", ["jdbc:mysql://pg1/?password=hush", "jdbc:postgresql://app:hush@pg1/shop"])
def test_a_wrong_url_is_refused_without_its_password(url: str):
    with pytest.raises(InputError) as error:
        Target.of(url)
    assert "hush" not in str(error.value)


@given(
    st.sampled_from(["", "jdbc:postgresql:", "jdbc:postgresql://", "postgresql+x://", "postgresql://"]),
    st.lists(st.sampled_from([*":/?&=@,[]%' \\", "%00", "%ff", "host", "port", "connect_timeout", "²"]) | st.text()),
)
def test_any_connection_string_is_read_or_refused(scheme: str, pieces: list[str]):
    try:
        target = Target.of(scheme + "".join(pieces))
        assert target.place + target.shown
        target.each()
        environment_for(target.conninfo)
    except InputError as error:
        assert "\n" not in str(error)  # noqa: PT017 - either outcome is right


@given(st.sampled_from(["pg1", "::1", "pg1,pg2", "/run/postgresql"]), TEXT, TEXT, TEXT)
def test_libpq_reads_the_url_as_it_was_meant(host: str, user: str, password: str, database: str):
    values = {"host": host, "port": "5433", "user": user, "password": password, "dbname": database}
    assert conninfo_to_dict(format_url(values)) == values


def test_inherited_variables_do_not_lead_away_from_our_own_server(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("PGHOSTADDR", "192.0.2.1")
    found = environment_for("host=pg1 port=5433 user=app password=hush dbname=shop", own_server=True)
    assert "PGHOSTADDR" not in found
    assert (found["PGHOST"], found["PGPORT"], found["PGPASSWORD"]) == ("pg1", "5433", "hush")
    assert found["DATABASE_URL"] == "postgresql://app:hush@pg1:5433/shop"
    assert "PGHOSTADDR" in environment_for("host=pg1")


@pytest.mark.parametrize(
    "command",
    [
        "PGPASSWORD=hush psql",
        "API_TOKEN='hush hush' failover",
        "psql 'host=pg1 password=hush'",
        "app postgresql://app:hush@pg1/shop",
        "cloud --client-secret hush failover",
        "curl -u admin:hush pg1:8008/switchover",
        "curl -H 'Authorization: Bearer hush' pg1",
        "curl -H 'X-Api-Key: hush' pg1",
        """curl -d '{"password": "hush"}' pg1""",
        "password: hush",
        "DB_PASSWORD = hush",
        "DB_PASSWORD= hush",
        "config['password'] = 'hush hush'",
        "{ password => 'hush' }",
        '"secret" : hush',
        "sshpass -p hush ssh pg1",
    ],
)
def test_a_secret_in_a_command_is_masked(command: str):
    assert "hush" not in mask_secrets(command)


def test_an_ordinary_command_is_kept():
    command = "psql -p 5432 -U app --no-password -c 'select 1' && patronictl switchover shop --force"
    assert mask_secrets(command) == command
