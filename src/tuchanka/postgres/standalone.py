"""Derives the configuration and the roles of a server outside any cluster from those of a cluster's copy. Pure."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import PurePosixPath

from tuchanka.base.quoting import identifier, literal
from tuchanka.node.slots.rules import SLOT_PARAMETERS
from tuchanka.topology.inheritance import OF_ARCHIVE

ASSIGNMENT = re.compile(r"^[ \t]*([A-Za-z_][\w.$]*)[ \t=]+(?:'((?:[^'\\\n]|''|\\.)*)'|([^\s#']+))", re.MULTILINE)
OF_REPLICATION = frozenset(
    {
        *("primary_conninfo", "primary_slot_name", "restore_command", "recovery_min_apply_delay"),
        *("synchronous_standby_names", *SLOT_PARAMETERS),
        *(
            f"recovery_target{end}"
            for end in ("", "_action", "_inclusive", "_lsn", "_name", "_time", "_timeline", "_xid")
        ),
    }
)
"""With these parameters, a server would wait for or follow the cluster's other copies."""
OF_FAILOVER = frozenset(
    {"authentication_timeout", "wal_receiver_timeout", "wal_retrieve_retry_interval", "wal_sender_timeout"}
    | {"hot_standby_feedback"}
)
OWN_PATH = re.compile(r"/(etc|usr/lib|run|var/lib)/tuchanka/")
FORMER = "former-cluster-"
"""Precedes the names of the certificates and keys that a server keeps when it leaves a deployment."""
# A role that owns anything, or has privileges in another database, stays without a login.
RETIRE_ROLE = """\
select format('alter role %I nologin password null', rolname), format('comment on role %I is null', rolname)
  from pg_roles where rolname = {name} \\gexec
select format('drop owned by %I', rolname), format('drop role %I', rolname) from pg_roles role
 where rolname = {name} and not exists (select from pg_shdepend where refobjid = role.oid and (deptype <> 'a'
   or dbid not in (0, (select oid from pg_database where datname = current_database())))) \\gexec
"""


def parse_assignments(text: str) -> Iterator[tuple[str, str]]:
    """Yield the name and the value of each line of a configuration file; a value keeps its escapes."""
    yield from ((name.lower(), quoted or bare) for name, quoted, bare in ASSIGNMENT.findall(text))


def render_settings(settings: Mapping[str, str]) -> str:
    """Return a configuration file with values as ``parse_assignments`` yields them."""
    return "".join(f"{name} = '{value}'\n" for name, value in settings.items())


def drop_cluster_settings(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the settings that make sense without the cluster. An archive_command of the server's owner stays."""
    dropped = {*OF_REPLICATION, *OF_FAILOVER}
    if OWN_PATH.match(settings.get("archive_command", "")):
        dropped |= OF_ARCHIVE
    if settings.get("log_destination") == "syslog":
        dropped |= {"log_destination", "syslog_ident"}
    return {name: value for name, value in settings.items() if name not in dropped}


def relocate_own_files(settings: Mapping[str, str], directory: str) -> dict[str, str]:
    """Return each parameter that names a file of tuchanka → the path of that file's copy in the directory."""
    return {
        name: f"{directory}/{FORMER}{PurePosixPath(value).name}"
        for name, value in settings.items()
        if name.endswith("file") and OWN_PATH.match(value)
    }


def has_former_certificate(settings: Mapping[str, str]) -> bool:
    """Say whether the server's certificate is from a deployment that has ended, so that it can't be renewed."""
    return PurePosixPath(settings.get("ssl_cert_file", "")).name.startswith(FORMER)


def drop_cluster_rules(text: str, roles: Collection[str]) -> str:
    """Return pg_hba.conf without its comments, the rules for proxies, and the rules that admit only these roles."""
    lines = re.sub(r"\\\n|# A proxy hides(.+\n)+", "", text).splitlines()
    rules = [line for line in lines if line.strip() and not line.lstrip().startswith("#")]
    return "".join(f"{rule}\n" for rule in rules if not _is_only_for(rule, roles))


def _is_only_for(rule: str, roles: Collection[str]) -> bool:
    users = "".join(rule.split()[2:3])
    return all(user.strip('"') in roles for user in users.split(","))


def render_retirement(roles: Iterable[str], heartbeat: str) -> str:
    """Return the repeatable SQL that drops the cluster's roles, and the database of its ``heartbeat``."""
    database = f"drop database if exists {identifier(heartbeat)} with (force);\n"
    return database + "".join(RETIRE_ROLE.format(name=literal(role)) for role in roles)
