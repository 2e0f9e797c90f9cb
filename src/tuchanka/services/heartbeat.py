"""The database that the heartbeat writes to: every instance has it, so that every fault can be measured."""

from collections.abc import Mapping

from tuchanka.base.connections import HIDE_PASSWORDS
from tuchanka.base.instance_paths import HEARTBEAT
from tuchanka.base.quoting import identifier
from tuchanka.services.base import Service, Sql
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology

DATABASE = USER = HEARTBEAT
"""The names without a prefix; ``InstancePaths.heartbeat`` has the name in a given instance."""

# One row per beat. ``written_mono`` is the recorder's own CLOCK_MONOTONIC when it sent the row: the age of what a
# reader sees is then a difference on one clock, whatever the nodes' clocks say.
CREATE_TABLE = """\
CREATE TABLE IF NOT EXISTS public.beat (
    run          text             NOT NULL,
    seq          bigint           NOT NULL,
    written_mono double precision NOT NULL,
    written_at   timestamptz      NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (run, seq)
)"""

PASSWORD = "heartbeat"  # noqa: S105 - the name of a secret


def grants(user: str) -> tuple[str, ...]:
    """Return the GRANT statements that ``user`` needs to run the heartbeat, tuchanka's test client."""
    return (
        f"GRANT SELECT, INSERT ON public.beat TO {identifier(user)}",
        f"GRANT pg_read_all_stats TO {identifier(user)}",
    )


class Heartbeat(Service):
    """A role, a database and a table; the recorder itself runs beside the lab."""

    name = "heartbeat"

    def used(self, topology: Topology) -> bool:
        """Return true: every topology has the heartbeat test client's database, so that outages can be measured."""
        return True

    def secrets(self, topology: Topology) -> tuple[str, ...]:
        """Return the name of the secret to generate: the password with which the heartbeat test client logs in."""
        return (PASSWORD,)

    def sql(self, instance: Instance, secrets: Mapping[str, str]) -> tuple[Sql, ...]:
        """Return the SQL that creates the role, the database and the table of the heartbeat test client."""
        name = instance.paths.heartbeat
        role = (
            f"create role {name} with login password '{secrets[PASSWORD]}';\ncreate database {name} owner {name};\n"
        )
        table = (CREATE_TABLE, *grants(name))
        return Sql("postgres", HIDE_PASSWORDS + role), Sql(name, "".join(f"{statement};\n" for statement in table))
