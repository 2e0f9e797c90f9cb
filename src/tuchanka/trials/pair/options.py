"""How the servers of a pair are configured. Pure."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from tuchanka.base.errors import InputError
from tuchanka.trials.pair.stream import HOST

DEFAULTS = {
    "fsync": "off",
    "shared_buffers": "32MB",
    "max_connections": "200",
    "dynamic_shared_memory_type": "mmap",  # in the data directory, so that it is removed with it
    "autovacuum": "off",
    "wal_keep_size": "1GB",
    "wal_retrieve_retry_interval": "50ms",
}
RESERVED = re.compile(
    r"port|listen_addresses|unix_socket_\w+|data_directory|\w+_file|include\w*|ssl|hot_standby"
    r"|primary_\w+|recovery_target\w*|synchronous_standby_names"
)
ICU = "icu:"


@dataclass(frozen=True, slots=True)
class ServerOptions:
    """The user's ``settings`` for both servers, the ``locale`` of the databases, and whether clients need TLS."""

    settings: Mapping[str, object] = field(default_factory=dict)
    locale: str = "C"
    tls: bool = False

    def __post_init__(self) -> None:
        for name, value in self.settings.items():
            if not re.fullmatch(r"[A-Za-z_][\w.]*", name) or not str(value).isprintable():
                raise InputError(f"{name!r} is not a valid setting", hint="use a form such as wal_level=logical")
            if RESERVED.fullmatch(name.lower()):
                hint = "use the option for TLS" if name.startswith("ssl") else "omit this setting"
                raise InputError("is managed by the pair", where=name, hint=hint)

    def render_settings(self) -> str:
        """Return the lines for postgresql.conf."""
        escapes = str.maketrans({"'": "''", "\\": "\\\\"})
        settings = {**DEFAULTS, **self.settings}
        return "".join(f"{name} = '{str(value).translate(escapes)}'\n" for name, value in settings.items())

    def render_hba(self, admin: str) -> str:
        """Return pg_hba.conf. Any local user can reach a port, but only the servers' account can reach a socket."""
        return (
            "local all all trust\n"
            f"host {admin},replication {admin} {HOST}/32 scram-sha-256\n"
            f"{'hostssl' if self.tls else 'host'} all,replication all {HOST}/32 md5\n"  # md5 includes SCRAM
        )

    def list_locale_options(self) -> list[str]:
        """Return initdb's options for the locale."""
        if self.locale.startswith(ICU):
            return ["--locale=C", "--locale-provider=icu", f"--icu-locale={self.locale.removeprefix(ICU)}"]
        return [f"--locale={self.locale}", "--lc-messages=C"]
