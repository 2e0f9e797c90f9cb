"""The tables of the applications' databases and roles in an instance."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, Literal

from tuchanka.topology.key import Key


@dataclass(frozen=True, slots=True)
class Database:
    """A declared database. Its ``readers`` and ``writers`` get their privileges as members of two group roles."""

    name: str
    owner: Annotated[str, Key("the role that owns the database, and runs the application's migrations", "SqlName")]
    writers: Annotated[
        tuple[str, ...], Key("the roles that may read and change the rows of the owner's tables", "SqlName")
    ] = ()
    readers: Annotated[tuple[str, ...], Key("the roles that may read the owner's tables", "SqlName")] = ()
    client_networks: Annotated[
        tuple[str, ...],
        Key(
            "the networks from which these roles may log in to this database, in addition to the instance's "
            "`client_networks`",
            "AnyClientNetwork",
        ),
    ] = ()
    extensions: Annotated[tuple[str, ...], Key("the extensions that are created in the database", "Extension")] = ()
    locale: Annotated[
        str | None, Key("the locale with which the database is created; by default the instance's", "Locale")
    ] = None
    encoding: Annotated[
        str | None, Key("the encoding with which the database is created; by default the instance's", "Encoding")
    ] = None
    pooling: Annotated[
        Literal["transaction", "session"],
        Key("how long a client of PgBouncer keeps its server connection; `session` ends at a switchover"),
    ] = "transaction"
    pool_size: Annotated[
        int | None,
        Key(
            "PgBouncer's server connections for all roles of this database together, on each proxy; by default "
            "`proxy.pool_size` for each role",
            least=1,
            most=10000,
        ),
    ] = None

    @property
    def logins(self) -> tuple[str, ...]:
        """The names of the owner, the writers and the readers, each once."""
        return tuple(dict.fromkeys((self.owner, *self.writers, *self.readers)))

    @property
    def has_own_pool(self) -> bool:
        """Whether PgBouncer treats this database differently from the instance's others."""
        return self.pooling != "transaction" or self.pool_size is not None

    @property
    def reader_group(self) -> str:
        """The name of the role that has the readers' privileges."""
        return f"{self.name}_readers"

    @property
    def writer_group(self) -> str:
        """The name of the role that has the writers' privileges."""
        return f"{self.name}_writers"


@dataclass(frozen=True, slots=True)
class Role:
    """A declared role with a login. A role that only a database names has the defaults."""

    name: str
    password_file: Annotated[
        str,
        Key(
            "a file with the role's password, which `apply` generates for a new role; by default `ROLE.password` "
            "beside the topology",
            "FileOrVariable",
            default=None,
        ),
    ] = ""
    member_of: Annotated[
        tuple[str, ...], Key("the roles whose privileges this role gets, such as `pg_monitor`", "SqlName")
    ] = ()
    settings: Annotated[
        Mapping[str, str],
        Key("the PostgreSQL parameters of the role's sessions", "ParameterValue", names="ParameterName", default={}),
    ] = field(default_factory=dict)
    connection_limit: Annotated[
        int | None, Key("the most connections that the role may have; by default any number", least=1, most=262143)
    ] = None


def format_marker(instance: str, database: str) -> str:
    """Return the comment on a database's group of readers, which outlasts the database and proves that it existed.

    It names the instance, because ``move`` copies all roles with their comments to another instance.
    """
    return f"tuchanka: the readers of {instance}/{database}"
