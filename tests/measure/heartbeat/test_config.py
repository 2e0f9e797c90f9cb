from tuchanka.measure.heartbeat.config import Config, InstanceConfig, Probe, Reader, ranges_query
from tuchanka.services.heartbeat import grants

INSTANCE = InstanceConfig(
    name="krogan2",
    port=5432,
    database="heartbeat",
    user="heartbeat",
    password="hush-4711",
    primary="192.168.89.103",
    readers=(Reader("krogan2s1", "192.168.89.104"),),
    probes=(Probe("tuchanka2a", "192.168.89.11"), Probe("tuchanka2b", "192.168.89.12")),
)
CONFIG = Config(run="trial-1", instances=(INSTANCE,))


def test_the_password_is_not_in_the_repr() -> None:
    assert "hush" not in repr(CONFIG)


def test_sql_is_quoted() -> None:
    assert [statement.endswith(' TO "a""b"') for statement in grants('a"b')] == [True, True]
    assert r"E'x\' OR true'" in ranges_query("x' OR true")
