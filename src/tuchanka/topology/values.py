"""The scalar values of a topology file: what is accepted, checked here once for every place that uses them.

Values end up in configuration files and shell scripts that root runs. So each type accepts a small alphabet
in which nothing has a meaning to a shell, to PostgreSQL's or corosync's configuration, or to a path.
A validator raises ``ValueError(what, hint)``.
"""

import math
import re
import unicodedata
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Network, IPv6Network
from pathlib import Path
from typing import Annotated, Any

from pydantic import AfterValidator, BeforeValidator, Field, ValidationInfo, WithJsonSchema

from tuchanka.topology.body_template import check_template
from tuchanka.topology.durations import DURATION, read_duration, read_wait
from tuchanka.topology.matching import Matching, require_text
from tuchanka.topology.storage import read_archive_directory, read_directory
from tuchanka.topology.variables import REFERENCE

UNITS = {"k": 2**10, "K": 2**10, "M": 2**20, "G": 2**30, "T": 2**40}
"""As in PostgreSQL, 1MB is 1024kB."""

CONTROLLED = frozenset(
    {
        "archive_cleanup_command",
        "archive_command",
        "archive_library",
        "archive_mode",
        "archive_timeout",
        "client_min_messages",
        "cluster_name",
        "config_file",
        "data_directory",
        "db_user_namespace",
        "default_transaction_isolation",
        "default_transaction_read_only",
        "external_pid_file",
        "hba_file",
        "hot_standby",
        "ident_file",
        "listen_addresses",
        "log_min_messages",
        "log_timezone",
        "password_encryption",
        "port",
        "primary_conninfo",
        "primary_slot_name",
        "promote_trigger_file",
        "recovery_end_command",
        "recovery_min_apply_delay",
        "restart_after_crash",
        "restore_command",
        "search_path",
        "standby_mode",
        "synchronous_standby_names",
        "syslog_facility",
        "syslog_ident",
        "syslog_sequence_numbers",
        "syslog_split_messages",
        "timezone",
        "unix_socket_directories",
        "unix_socket_group",
        "unix_socket_permissions",
        "update_process_title",
        "wal_level",
        "wal_receiver_status_interval",
        "wal_receiver_timeout",
        "wal_retrieve_retry_interval",
        "wal_sender_timeout",
    }
)
"""PostgreSQL parameters that follow from other keys of the topology, or that cluster or measurement rely on.

The measurement finds the servers' lines in the journal by program and text, sees warnings, and finds processes by
their titles; the cluster and the recorder connect through the socket and find their table by its plain name.
"""

_SET_BY_KEY = {
    "recovery_min_apply_delay": 'delay in [clusters.NAME.replicas.NAME], such as delay = "4h"',
    "port": "port in the instance's table",
    "synchronous_standby_names": "synchronous in the instance's table",
    **dict.fromkeys(("timezone", "log_timezone"), "timezone at the top of the file"),
    **dict.fromkeys(("archive_command", "archive_mode", "archive_timeout", "restore_command"), "the table [archive]"),
}

LOG_FILES = frozenset({"log_destination", "logging_collector"})
"""Parameters to which tuchanka adds the journal. They mean something else on adopted servers, and are not adopted."""

SECRET_NAME = "passw|passphrase|secret|token|key|community|conninfo|command"  # noqa: S105
"""What is called so may hold a secret, and its value doesn't leave the server."""

EXISTING = "existing"
"""True in the context of a validation where the topology is that of an existing lab or run: it is taken as it is."""

DIRECTIVES = frozenset({"include", "include_dir", "include_if_exists"})
"""Words of postgresql.conf that look like parameters and read other files."""

_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
_WITH_A_LETTER = re.compile(r".*[a-z-].*")
_DOMAIN = re.compile(rf"{_LABEL.pattern}(\.{_LABEL.pattern})*")
_BYTE = r"(25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])"
_IPV4 = re.compile(rf"({_BYTE}\.){{3}}{_BYTE}")
_SUBNET = re.compile(rf"{_IPV4.pattern}/([89]|1[0-9]|2[0-9])")
_TOPOLOGY_NAME = re.compile(r"[a-z][a-z0-9-]{0,31}")
_INSTANCE = re.compile(r"[a-z_][a-z0-9_]{0,39}")
_LOCALE = re.compile(r"(C|POSIX|[a-z]{2,3}(_[A-Z]{2})?)(\.[A-Za-z0-9-]{1,16})?(@[a-z]{1,16})?")
_TIMEZONE = re.compile(r"[A-Za-z][A-Za-z0-9_+-]{0,31}(/[A-Za-z0-9_+-]{1,31}){0,2}")
_SIZE = re.compile(r"([1-9][0-9]{0,6}) ?([kKMGT])(i?B)?")
_PARAMETER = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,62}(\.[A-Za-z_][A-Za-z0-9_]{0,62})?")
_DESCRIPTION_LONGEST = 100
_JOINERS = re.compile("[\u200c\u200d]")
"""What makes one sign of several: in Persian, in families of emoji."""
_NAME_BYTES = 63  # NAMEDATALEN less the closing NUL
_AGENT = re.compile(r"fence_[a-z0-9_]{1,40}")
_AGENT_PARAMETER = re.compile(r"[a-z][a-zA-Z0-9_]{0,40}")  # fence_azure_arm has resourceGroup
_SECRET = ("passw", "passphrase", "secret", "token", "apikey")
# ``parameters`` of the renderer, and what would change which node a device switches.
_SET_BY_TUCHANKA = frozenset(
    {
        "action",
        "ipmitool_path",
        "nodename",
        "pcmk_host_check",
        "pcmk_host_list",
        "pcmk_host_map",
        "pcmk_off_timeout",
        "pcmk_reboot_action",
        "pcmk_reboot_timeout",
        "port_as_ip",
        "watchdog_timeout",
    }
)
_AGENT_VALUE = re.compile(r"[A-Za-z0-9_.,:/@+-]{1,200}")
_FILE_PATH = re.compile(r"(~/|[^~$\x00-\x1f\x7f])[^\x00-\x1f\x7f]{0,249}")
_FILE_OR_VARIABLE = re.compile(f"{REFERENCE.pattern}|{_FILE_PATH.pattern}")
_FILE_HINT = "use an absolute path, ~/FILE, or a path relative to the topology file"
_PERCENT = re.compile(r"([1-9][0-9]?)%")
_LIMIT = re.compile(rf"{_PERCENT.pattern}|{_SIZE.pattern}")
_TCP_PORT = r"(6553[0-5]|655[0-2][0-9]|65[0-4][0-9]{2}|6[0-4][0-9]{3}|[1-5][0-9]{4}|[1-9][0-9]{0,3})"
_ENDPOINT = re.compile(rf"[a-z0-9]([a-z0-9.-]{{0,200}}[a-z0-9])?(:{_TCP_PORT})?")
_BUCKET = re.compile(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]")
_REGION = re.compile(r"[a-z0-9][a-z0-9-]{0,39}")
ROLE = _DATABASE = re.compile(r"[a-z_][a-z0-9_]{0,62}")
"""What a role of PostgreSQL may be called."""
_PERSON = re.compile(r"[a-z][a-z0-9_.-]{0,31}")
_HBA_RULE = re.compile(
    r"(?!.*(bindpasswd|radiussecret))host((no)?(ssl|gssenc))?([ \t]+[^\x00-\x20\x7f-\x9f\\]{1,200}){4,40}"
)
_STATEMENT = re.compile(r"[^\x00-\x08\x0b-\x1f\x7f]{1,1000}")
# Not @reboot: pg_cron would run it after every promotion.
_SCHEDULE = re.compile(
    r"[1-5]?[0-9] seconds?|@(hourly|daily|midnight|weekly|monthly|yearly|annually)"
    r"|[0-9a-zA-Z*,/$-]{1,60}( [0-9a-zA-Z*,/$-]{1,60}){4}"
)
_SSH_KEY = re.compile(
    r"\s*(ssh-ed25519|ssh-rsa|ecdsa-sha2-nistp(256|384|521)|sk-ssh-ed25519@openssh\.com"
    r"|sk-ecdsa-sha2-nistp256@openssh\.com) +[A-Za-z0-9+/]{40,4000}={0,3}( [^\x00-\x1f\x7f]{0,200})?\s*"
)
SSH_HOST = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@-]{0,252}")
_OWN_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@:/-]{0,252}")
_SERVER_PATH = re.compile(r"/[A-Za-z0-9_.@+/-]{0,250}")
_EXTENSION = re.compile(r"(?!.*--)[A-Za-z0-9_][A-Za-z0-9_-]{0,62}")
_PACKAGE = re.compile(r"[^\W_]([\w.+-]|\{version\}){0,100}([\w+]|\{version\})", re.ASCII)  # "name-" is a removal
_NODE_FILE = re.compile(r"(/(?!\.\.?(/|$))([A-Za-z0-9_.@+-]|\{version\}){1,100}){1,20}")
_URL = re.compile(rf"https?://(\{{\}}|[A-Za-z0-9_.-]{{1,253}}):{_TCP_PORT}")

_NAME = "use 1 to 32 lower-case letters, digits and hyphens, starting with a letter"


def _host_name(value: object) -> str:
    text = require_text(value)
    if "." in text and _DOMAIN.fullmatch(text):
        name = text.partition(".")[0]
        raise ValueError(
            "includes a domain", f'use "{name}", and set the domain of all machines with the top-level key domain'
        )
    if not _LABEL.fullmatch(text):
        raise ValueError(
            "isn't a host name (RFC 1123)",
            "use 1 to 63 lower-case letters, digits and inner hyphens",
        )
    # Pacemaker takes a number for a node's id; and the other two already have a meaning in /etc/hosts.
    if text.isdigit() or text in {"localhost", "ip6-localhost"}:
        raise ValueError("can't be the name of a machine", "use a name that contains a letter and is not localhost")
    return text


def _domain(value: object) -> str:
    text = require_text(value)
    if len(text) > 180 or not all(_LABEL.fullmatch(label) for label in text.split(".")):
        raise ValueError("isn't a domain name", 'use lower-case labels separated by dots, such as "lab.example"')
    return text


def _address(value: object) -> IPv4Address:
    text = require_text(value)
    if _SUBNET.fullmatch(text):
        raise ValueError("has a prefix length", f'use "{text.partition("/")[0]}"; network.subnet has the length')
    try:
        return IPv4Address(text)
    except ValueError as error:
        raise ValueError("isn't an IPv4 address", 'use an address such as "192.168.89.11"') from error


def _subnet(value: object, longest: int = 29) -> IPv4Network:
    """Parse an IPv4 network for machines, with a prefix length from 8 to ``longest``, or raise ``ValueError``."""
    text = require_text(value)
    try:
        network = IPv4Network(text, strict=False)
    except ValueError as error:
        raise ValueError("isn't an IPv4 network", 'use a value such as "192.168.89.0/24"') from error
    if "/" not in text or not text.rpartition("/")[2].isdecimal():
        raise ValueError("has no prefix length", f'add one, as in "{network.network_address}/24"')
    if text.split("/")[0] != str(network.network_address):
        raise ValueError("has host bits set", f'use "{network}"')
    if not 8 <= network.prefixlen <= longest:
        raise ValueError(f"has the prefix length {network.prefixlen}", f"use a length from 8 to {longest}")
    is_special = network.is_loopback or network.is_multicast or network.is_reserved or network.is_link_local
    if is_special or network.overlaps(IPv4Network("0.0.0.0/8")):
        raise ValueError("is not usable as the machines' network", 'use a private network such as "192.168.89.0/24"')
    return network


def _size(value: object) -> int:
    size = _bytes(value)
    if not 256 * UNITS["M"] <= size <= 1024 * UNITS["T"]:
        raise ValueError("is too small or too big for a machine", 'use "256MiB" to "1024TiB"')
    return size


def _bytes(value: object) -> int:
    """Return the bytes of a size such as "512MiB", or raise ``ValueError(what, hint)``."""
    match = _SIZE.fullmatch(require_text(value))
    if not match:
        raise ValueError("isn't a size", 'use a whole number with its unit, such as "512MiB" or "1GiB"')
    return int(match[1]) * UNITS[match[2]]


def _limit(value: object) -> str:
    """Return a percentage unchanged, or a size such as "1GiB" as its bytes in decimal; else raise ``ValueError``."""
    text = require_text(value)
    if _PERCENT.fullmatch(text):
        return text
    if not _SIZE.fullmatch(text):
        raise ValueError("is neither a percentage nor a size", 'use a value such as "25%" or "1GiB"')
    return str(_bytes(text))


def _agent_parameter(value: object) -> str:
    """Return the name of a fence agent's parameter; raise ``ValueError`` if it is invalid, secret or reserved."""
    text = require_text(value)
    if not _AGENT_PARAMETER.fullmatch(text):
        raise ValueError(
            "isn't a parameter of a fence agent", 'use a name from its manual page, such as "power_wait"'
        )
    if text.lower() in _SET_BY_TUCHANKA or any(word in text.lower() for word in _SECRET):
        raise ValueError(
            "is a secret, or a parameter that tuchanka sets itself",
            "remove the parameter; put a password in the file specified by password_file",
        )
    return text


def _agent_value(value: object) -> str:
    if isinstance(value, bool):
        return "1" if value else "0"
    if isinstance(value, int) and abs(value) < 2**31:
        return str(value)
    text = require_text(value)
    if not _AGENT_VALUE.fullmatch(text):
        raise ValueError(
            "contains a character that is not allowed in a fence agent's parameter",
            "use up to 200 letters, digits and _.,:/@+-",
        )
    return text


def _parameter_name(value: object) -> str:
    """Return the name as the server takes it, in small letters; PostgreSQL's own pages write ``DateStyle``."""
    text = require_text(value).lower()
    if not _PARAMETER.fullmatch(text) or text in DIRECTIVES:
        raise ValueError(
            "isn't the name of a PostgreSQL parameter",
            'use letters, digits and underscores, such as "shared_buffers"',
        )
    return text


def controlled(name: str) -> bool:
    """Say whether tuchanka manages the PostgreSQL parameter itself, so that a topology may not set it."""
    return name in CONTROLLED or name.startswith("recovery_target")


def advise_on_controlled(name: str) -> str:
    """Return the hint for a user who has set a PostgreSQL parameter that tuchanka manages itself."""
    if name in _SET_BY_KEY:
        return f"remove the parameter, and use {_SET_BY_KEY[name]}"
    return "remove the parameter, because tuchanka derives it from the topology"


def _parameter(value: object, info: ValidationInfo) -> str:
    """Return a valid PostgreSQL parameter name; refuse one that tuchanka manages, except in an existing lab."""
    text = _parameter_name(value)
    # What an existing lab was built from was fine for the version that built it.
    if controlled(text) and not (info.context or {}).get(EXISTING):
        raise ValueError("this PostgreSQL parameter is controlled by tuchanka", advise_on_controlled(text))
    return text


def _parameter_value(value: object) -> str:
    """Return a TOML scalar as the value of a PostgreSQL parameter; raise ``ValueError`` if it is unsafe to write."""
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, int) and abs(value) < 2**63:
        return str(value)
    if isinstance(value, float) and math.isfinite(value):
        return repr(value)
    if not isinstance(value, str):
        raise ValueError("must be a string, a number or a boolean", 'use a value such as "256MB"')  # noqa: TRY004
    if len(value) > 200 or not value.isprintable() or set(value) & set("'\"\\`$"):
        raise ValueError(
            "contains a character that is unsafe in postgresql.conf or a shell script",
            "use up to 200 printable characters without quotes, backslash, backquote and $",
        )
    return value


def is_setting(name: str, value: str) -> bool:
    """Say whether this PostgreSQL parameter and value may be copied into an adopted instance's ``settings``."""
    try:
        _parameter_value(value)
        return not controlled(_parameter_name(name)) and name not in {*LOG_FILES, "lc_messages"}
    except ValueError:
        return False


def is_agent_parameter(name: str, value: str) -> bool:
    """Say whether a topology accepts this name and value as a parameter of a fence agent."""
    try:
        return bool(_agent_parameter(name) and _agent_value(value))
    except ValueError:
        return False


def _ssh_key(value: object) -> str:
    """Return the line of a .pub file. What follows the key is for people, and means nothing to a server."""
    text = require_text(value)
    if not _SSH_KEY.fullmatch(text):
        raise ValueError("isn't an SSH public key", 'use the line of the .pub file, "ssh-ed25519 AAAA… name"')
    return text.strip()


def _words(value: object) -> str:
    """Return a string value in Unicode NFC, with each run of whitespace replaced by one space."""
    return " ".join(unicodedata.normalize("NFC", require_text(value)).split())


def _description(value: object) -> str:
    text = _words(value)
    if len(text) > _DESCRIPTION_LONGEST or not _JOINERS.sub("", text).isprintable():
        raise ValueError("isn't a description", f"use up to {_DESCRIPTION_LONGEST} printable characters")
    return text


def _job_name(value: object) -> str:
    text = _words(value)
    if not text or len(text.encode(errors="replace")) > _NAME_BYTES or not text.isprintable():
        raise ValueError("isn't a valid job name", f"use up to {_NAME_BYTES} bytes of printable characters")
    return text


def _schedule(value: object) -> str:
    text = " ".join(require_text(value).split())
    text = text if text.count(" ") > 1 else text.lower()
    if not _SCHEDULE.fullmatch(text):
        raise ValueError(
            "isn't a schedule",
            'use a value such as "5 * * * *" or "30 seconds"; @reboot would run after every promotion',
        )
    return text


def expand_home(name: str) -> Path:
    """Return a ``FilePath`` with the user's home directory in place of a leading ``~/``."""
    return Path(name).expanduser() if name.startswith("~/") else Path(name)


def _like(*patterns: re.Pattern[str], **more: object) -> WithJsonSchema:
    """Return the JSON Schema annotation of a string that matches all ``patterns`` fully, with ``more`` keywords."""
    rules = [{"pattern": f"^({pattern.pattern})$"} for pattern in patterns]
    return WithJsonSchema({"type": "string", **(rules[0] if len(rules) == 1 else {"allOf": rules}), **more})


def _text(pattern: re.Pattern[str], what: str, hint: str) -> Any:
    """Return the type of the strings that match the pattern."""
    return Annotated[str, Matching(pattern, what, hint)]


TopologyName = _text(_TOPOLOGY_NAME, "isn't a valid name for a deployment", _NAME)
GroupName = _text(_TOPOLOGY_NAME, "isn't a valid name for a site or a cluster", _NAME)
ProviderName = _text(_TOPOLOGY_NAME, "isn't a valid provider name", _NAME)
FaultName = _text(re.compile(r"[a-z][a-z0-9-]{0,60}"), "isn't a valid fault name", _NAME)
_TIME = r"([01][0-9]|2[0-3]):[0-5][0-9]"
Window = _text(re.compile(f"{_TIME}-{_TIME}"), "isn't a time window", 'use a value such as "22:00-04:30"')
ServiceName = _text(_TOPOLOGY_NAME, "isn't a valid service name", _NAME)
InstanceName = _text(
    _INSTANCE,
    "isn't a valid instance name",
    "use 1 to 40 lower-case letters, digits and underscores, not starting with a digit",
)
HostName = Annotated[
    str,
    BeforeValidator(_host_name),
    _like(_LABEL, _WITH_A_LETTER, **{"not": {"enum": ["localhost", "ip6-localhost"]}}),
]
Domain = Annotated[str, BeforeValidator(_domain), _like(_DOMAIN, maxLength=180)]
Address = Annotated[IPv4Address, BeforeValidator(_address), _like(_IPV4)]
Subnet = Annotated[IPv4Network, BeforeValidator(_subnet), _like(_SUBNET)]
_LINK_SUBNET = re.compile(rf"{_IPV4.pattern}/([89]|[12][0-9]|3[01])")
LinkSubnet = Annotated[IPv4Network, BeforeValidator(lambda value: _subnet(value, 31)), _like(_LINK_SUBNET)]
_NETWORK = re.compile(rf"subnet|{_IPV4.pattern}(/([0-9]|[12][0-9]|3[0-2]))?")


def _add_prefix_length(text: str) -> str:
    return f"{text}/32" if _IPV4.fullmatch(text) else text


ClientNetwork = Annotated[
    str,
    Matching(_NETWORK, "isn't a network", 'use "subnet", or an IPv4 network like "10.1.0.0/16"'),
    AfterValidator(_add_prefix_length),
]


def _any_client_network(value: object) -> str:
    with suppress(ValueError):
        if isinstance(value, str) and _ANY_NETWORK.fullmatch(value):
            return str(IPv6Network(value, strict=False)) if ":" in value else _add_prefix_length(value)
    raise ValueError("isn't a network", 'use "subnet", or a network like "10.1.0.0/16" or "2001:db8::/48"')


_ANY_NETWORK = re.compile(rf"{_NETWORK.pattern}|[0-9a-fA-F]*:[0-9a-fA-F:]+(/[0-9]{{1,3}})?")
AnyClientNetwork = Annotated[str, BeforeValidator(_any_client_network), _like(_ANY_NETWORK)]
ListenAddress = _text(
    re.compile(rf"\*|{_IPV4.pattern}"), "isn't an address to listen on", 'use "*" or an IPv4 address'
)
Size = Annotated[int, BeforeValidator(_size), _like(_SIZE)]
Lag = Annotated[int, BeforeValidator(_bytes), _like(_SIZE)]
Locale = _text(_LOCALE, "isn't a locale", 'use a value such as "C.UTF-8" or "en_US.UTF-8"')
TimeZone = _text(_TIMEZONE, "isn't a time zone", 'use a value such as "Etc/UTC" or "Europe/Berlin"')
Description = Annotated[str, BeforeValidator(_description), WithJsonSchema({"type": "string"})]
SshKey = Annotated[str, BeforeValidator(_ssh_key), _like(_SSH_KEY)]
ParameterName = Annotated[str, BeforeValidator(_parameter_name), _like(_PARAMETER)]
Parameter = Annotated[str, BeforeValidator(_parameter), _like(_PARAMETER)]
ParameterValue = Annotated[
    str,
    BeforeValidator(_parameter_value),
    WithJsonSchema({"type": ["string", "number", "boolean"], "maxLength": 200}),
]
AgentName = _text(_AGENT, "isn't the name of a fence agent", 'use a value such as "fence_ipmilan"')
AgentParameter = Annotated[str, BeforeValidator(_agent_parameter), _like(_AGENT_PARAMETER)]
AgentValue = Annotated[
    str,
    BeforeValidator(_agent_value),
    WithJsonSchema({"type": ["string", "integer", "boolean"], "pattern": f"^({_AGENT_VALUE.pattern})$"}),
]
FilePath = _text(_FILE_PATH, "isn't a valid file name", _FILE_HINT)
FileOrVariable = _text(_FILE_OR_VARIABLE, "isn't a valid file name or $VARIABLE", _FILE_HINT)
SshHost = _text(SSH_HOST, "isn't a valid SSH host", "use NAME or USER@NAME")
OwnName = _text(_OWN_NAME, "isn't a name", "use letters, digits and _.@:/-")
ServerPath = _text(_SERVER_PATH, "isn't a path", "use an absolute path of letters, digits and _.@+-")
Directory = Annotated[
    str | dict[str, str], BeforeValidator(read_directory), WithJsonSchema({"type": ["string", "object"]})
]
ArchiveDirectory = Annotated[str, BeforeValidator(read_archive_directory)]
RepositoryHost = _text(_ENDPOINT, "isn't the name of a machine", 'use name or name:port, like "vault"')
Url = _text(_URL, "isn't an address", 'use a value such as "http://10.0.0.1:2379"')
Duration = Annotated[int, BeforeValidator(read_duration), _like(DURATION)]
"""Seconds."""
Wait = Annotated[int, BeforeValidator(read_wait), _like(re.compile(f"0s|{DURATION.pattern}"))]
Limit = Annotated[str, BeforeValidator(_limit), _like(_LIMIT)]
"""A share of a disk, like ``25%``, or a number of bytes."""
Endpoint = _text(_ENDPOINT, "isn't the address of an S3 service", 'use host or host:port, such as "s3.example.com"')
ServerAddress = _text(_ENDPOINT, "isn't the address of a server", 'use host or host:port, such as "dc1.example.com"')
Bucket = _text(_BUCKET, "isn't the name of a bucket", "use 3 to 63 lower-case letters, digits, dots and hyphens")
Region = _text(_REGION, "isn't the name of a region", 'use a value such as "eu-central-1"')
JobName = Annotated[str, BeforeValidator(_job_name), WithJsonSchema({"type": "string"})]
Schedule = Annotated[str, BeforeValidator(_schedule), _like(_SCHEDULE)]
DatabaseName = _text(
    _DATABASE,
    "isn't a valid database name",
    "use lower-case letters, digits and underscores, not starting with a digit",
)
PersonName = _text(
    _PERSON, "isn't a name for a person or a group", "use lower-case letters, digits and _.-, starting with a letter"
)
RoleName = _text(
    ROLE, "isn't a valid role name", "use lower-case letters, digits and underscores, not starting with a digit"
)
HbaRule = _text(
    _HBA_RULE,
    "isn't a host line of pg_hba.conf without a secret",
    'use a value such as "host shop clerk 10.1.0.0/16 scram-sha-256"',
)
ShellCommand = _text(_STATEMENT, "isn't a command", "use up to 1000 characters")
BodyTemplate = Annotated[str, AfterValidator(check_template)]
ReceiverName = _text(_TOPOLOGY_NAME, "isn't a valid name for a receiver", _NAME)
TimeOfDay = _text(re.compile(_TIME), "isn't a time of day", 'use a value such as "02:30"')
Statement = _text(_STATEMENT, "isn't a statement", "use up to 1000 characters")
Extension = _text(_EXTENSION, "isn't an extension", "use its name in CREATE EXTENSION")
Package = _text(_PACKAGE, "isn't a package", 'use a name such as "postgresql-{version}-pgvector"')
NodeFile = _text(_NODE_FILE, "isn't a path", "use an absolute path of letters, digits and _.@+-")
WholeNumber = int

TAKEN_PORTS = {2224: "pcsd", 3121: "pacemaker_remoted", 5403: "corosync-qnetd"}


def _port(value: int) -> int:
    """Return the port, or raise ``ValueError(what, hint)`` if a cluster daemon uses it."""
    if value in TAKEN_PORTS:
        raise ValueError(f"belongs to {TAKEN_PORTS[value]}", "use another port, such as 5432")
    return value


Version = Annotated[int, Field(ge=13, le=19)]
Port = Annotated[
    int, Field(ge=1024, le=65535, json_schema_extra={"not": {"enum": [*TAKEN_PORTS]}}), AfterValidator(_port)
]


# RFC 4514, with the spaces that people and Active Directory's own tools write.
_PART = r'[A-Za-z][A-Za-z0-9-]* *= *([^\\,+"<>;\x00-\x1f]|\\[^\x00-\x1f])+'
_DN = re.compile(f"{_PART}([,+] *{_PART})*")
# Of everything else, pg_hba.conf can't have quotes in it.
_BIND = re.compile(r'[^"\x00-\x1f]{1,250}')
_LOGIN = re.compile(r'[^"{}\x00-\x1f]{0,250}\{\}[^"{}\x00-\x1f]{0,250}')
_GROUP = re.compile(r"[^\x00-\x20]([^\x00-\x1f]{0,62}[^\x00-\x20])?")
_REALM = re.compile(r"[A-Z0-9]([A-Z0-9.-]{0,200}[A-Z0-9])?")
DistinguishedName = _text(_DN, "isn't a distinguished name", 'use a value such as "dc=example,dc=com"')
DirectoryGroup = _text(_GROUP, "isn't a name for a group", "use up to 64 characters, and no space at either end")
BindName = _text(_BIND, "isn't a valid bind name", 'use a value such as "cn=reader,dc=example,dc=com"')
LoginName = _text(
    _LOGIN, "has no {} for a person's name", 'use a value such as "{}@example.com" or "uid={},dc=example,dc=com"'
)
RealmName = Annotated[str, Matching(_REALM, "isn't the name of a realm", 'use a value such as "EXAMPLE.COM"')]
